//! The form of an image that a client uploads: a blackbox action whose large files are the configuration and the layers.

use protocol::{
    entity::{Action, Exec},
    large_file::{ChunkHash, CodeFile, CodeFiles, LargeFile},
};
use serde::{Deserialize, Serialize};

/// Begins the name of every uploaded image. No registry can have this domain (RFC 2606).
pub const NAME_PREFIX: &str = "uploaded.invalid/";
/// Begins the paths of an image's large files.
pub const FILE_PREFIX: &str = ".whisp-image/";
pub const CONFIG_FILE: &str = ".whisp-image/config.json";
/// Less than a chunk, so the hash of that chunk is the image's ID.
pub const MAX_CONFIG_BYTES: u64 = 1 << 20;
/// Docker's limit.
pub const MAX_LAYERS: usize = 125;

/// Rust's name and OCI's.
const ARCHITECTURES: [(&str, &str); 2] = [("x86_64", "amd64"), ("aarch64", "arm64")];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadedImage {
    /// Such as `amd64`.
    pub architecture: String,
    pub config: LargeFile,
    /// Tar archives that may be compressed, lowest first.
    pub layers: Vec<LargeFile>,
}

pub fn is_uploaded(image: &str) -> bool {
    image.starts_with(NAME_PREFIX)
}

/// `amd64` for `x86_64`.
pub fn oci_architecture(of_node: &str) -> &str {
    ARCHITECTURES.iter().find(|(rust, _)| *rust == of_node).map_or(of_node, |&(_, oci)| oci)
}

/// The image's name, if `exec` has an uploaded one.
pub fn name_in(exec: &Exec) -> Option<&str> {
    match exec {
        Exec::Blackbox { image, .. } if is_uploaded(image) => Some(image),
        _ => None,
    }
}

impl UploadedImage {
    /// The image of a stored or planned version, whose namespace therefore owns all of it.
    pub fn of(action: &Action) -> Option<Self> {
        Self::parse(name_in(&action.exec)?, &CodeFiles::of(action).files).ok()
    }

    /// # Errors
    /// A clause that says why `files` are not the image `name`.
    pub fn parse(name: &str, files: &[CodeFile]) -> Result<Self, String> {
        let content = |path: &str| match files.iter().find(|file| file.path == path) {
            Some(file) => Ok(file.content.clone()),
            None => Err(format!("it lacks the large file {path}")),
        };
        let config = content(CONFIG_FILE)?;
        if !(1..=MAX_CONFIG_BYTES).contains(&config.size) {
            return Err(format!("its configuration must have 1 to {MAX_CONFIG_BYTES} bytes"));
        }
        let count = files.iter().filter(|file| file.path.starts_with(FILE_PREFIX)).count() - 1;
        if !(1..=MAX_LAYERS).contains(&count) {
            return Err(format!("it has {count} layers, but must have 1 to {MAX_LAYERS}"));
        }
        let layers = (0..count).map(|index| content(&layer_path(index))).collect::<Result<_, _>>()?;
        let architecture = name.split(['/', ':']).nth(1).unwrap_or_default().to_owned();
        let image = Self { architecture, config, layers };
        if image.name() != name {
            return Err(format!("its name must be {NAME_PREFIX}ARCHITECTURE:{}", image.id()));
        }
        Ok(image)
    }

    /// The SHA-256 of the configuration, in hexadecimal.
    pub fn id(&self) -> String {
        self.config.chunks.iter().map(ToString::to_string).collect()
    }

    /// The `image` of the action.
    pub fn name(&self) -> String {
        format!("{NAME_PREFIX}{}:{}", self.architecture, self.id())
    }

    pub fn files(&self) -> Vec<CodeFile> {
        let layers = self.layers.iter().enumerate().map(|(index, layer)| (layer_path(index), layer));
        let all = [(CONFIG_FILE.to_owned(), &self.config)].into_iter().chain(layers);
        all.map(|(path, content)| CodeFile { path, executable: false, content: content.clone() }).collect()
    }

    /// `x86_64` for `amd64`.
    pub fn node_architecture(&self) -> &str {
        let known = ARCHITECTURES.iter().find(|(_, oci)| *oci == self.architecture);
        known.map_or(self.architecture.as_str(), |&(rust, _)| rust)
    }

    /// Identifies the image in caches. Unlike [`Self::id`], only a namespace that has every byte can have the same.
    pub fn content_hash(&self) -> ChunkHash {
        let ids: Vec<u8> = [&self.config].into_iter().chain(&self.layers).flat_map(LargeFile::id).collect();
        ChunkHash::of(&ids)
    }

    /// What a backend gets in place of an image's name. It is JSON, which no action can have as its `image`.
    pub fn descriptor(&self) -> String {
        serde_json::json!(self).to_string()
    }

    pub fn from_descriptor(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }
}

pub fn layer_path(index: usize) -> String {
    format!("{FILE_PREFIX}layers/{index}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(config: &str, layers: &[&str]) -> UploadedImage {
        let file = |text: &&str| LargeFile { size: text.len() as u64, chunks: vec![ChunkHash::of(text.as_bytes())] };
        UploadedImage { architecture: "arm64".into(), config: file(&config), layers: layers.iter().map(file).collect() }
    }

    #[test]
    fn the_stored_form_is_frozen() {
        let image = image("{}", &["a", "b"]);
        let name = "uploaded.invalid/arm64:44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a";
        let mut files = image.files();
        files.reverse();
        let paths = Vec::from_iter(files.iter().map(|file| file.path.as_str()));
        assert_eq!(paths, [".whisp-image/layers/1", ".whisp-image/layers/0", ".whisp-image/config.json"]);
        assert_eq!(UploadedImage::parse(name, &files), Ok(image));
    }

    #[test]
    fn the_files_must_be_complete_and_match_the_name() {
        let valid = image("{}", &["a", "b"]);
        let mut with_gap = valid.files();
        with_gap.remove(1);
        for (files, cause) in [
            (Vec::new(), "lacks the large file .whisp-image/config.json"),
            (with_gap, "lacks the large file .whisp-image/layers/0"),
            (image("{}", &[]).files(), "0 layers"),
            (image("{}", &["a"; MAX_LAYERS + 1]).files(), "126 layers"),
            (image(&" ".repeat(MAX_CONFIG_BYTES as usize + 1), &["a"]).files(), "1 to 1048576 bytes"),
            (image("{ }", &["a"]).files(), "its name must be"),
        ] {
            let error = UploadedImage::parse(&valid.name(), &files).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
