//! The archive from which a Docker engine loads an uploaded image.
//!
//! An engine gives an image or a layer that it has to any archive or registry that names its digest. The node therefore
//! verifies the layers itself, and adds a secret to them, so that no user knows their digests in the engine.
//!
//! Source: moby/docker-image-spec `spec.md`.

use std::io::{self, BufRead, Read, Write};

use serde_json::{Value, json};

use super::{HashedLayer, UploadedConfig};
use crate::unpack::compression::decode;

/// Marks an uploaded image in an engine. Its value is the node's secret.
pub const OWNER_LABEL: &str = "whisp.uploaded";

/// The engine ignores the case of keys, so it must get none that a user has chosen.
const KEPT_SETTINGS: [&str; 8] =
    ["Cmd", "Entrypoint", "Env", "ExposedPorts", "StopSignal", "User", "Volumes", "WorkingDir"];

/// Ends a tar archive, even one that lacks its last padding.
const END_OF_TAR: [u8; 1536] = [0; 1536];

/// Reads the layer with an index as it was uploaded. Every call must give the same bytes.
pub type OpenLayer = Box<dyn Fn(usize) -> Box<dyn BufRead> + Send>;

pub struct DockerArchive {
    config: Value,
    open: OpenLayer,
    /// Of the decompressed layers.
    sizes: Vec<u64>,
    /// Follows each layer.
    trailer: Vec<u8>,
}

impl DockerArchive {
    /// Reads all layers.
    ///
    /// # Errors
    /// If one cannot be read or does not match `config`, or if they exceed `max_bytes` together.
    pub fn verify(config: &UploadedConfig, open: OpenLayer, secret: &str, max_bytes: u64) -> io::Result<Self> {
        let trailer = [&END_OF_TAR[..], secret.as_bytes()].concat();
        let (mut sizes, mut digests) = (Vec::<u64>::new(), Vec::new());
        for (index, digest) in config.digests().iter().enumerate() {
            let numbered = |error: io::Error| io::Error::other(format!("layer {}: {error}", index + 1));
            let mut layer = HashedLayer::new(decode(open(index))?, max_bytes - sizes.iter().sum::<u64>());
            layer.verify(digest).map_err(numbered)?;
            sizes.push(layer.bytes);
            digests.push(layer.digest_with(&trailer));
        }
        let mut settings = config.document.config.clone().unwrap_or_default();
        settings.retain(|name, _| KEPT_SETTINGS.contains(&name.as_str()));
        settings.insert("Labels".to_owned(), json!({ OWNER_LABEL: secret }));
        let config = json!({
            "os": "linux",
            "architecture": config.document.architecture,
            "config": settings,
            "rootfs": { "type": "layers", "diff_ids": digests },
        });
        Ok(Self { config, open, sizes, trailer })
    }

    /// Writes the layers decompressed, because older engines lack zstd.
    pub fn write(&self, tag: &str, to: impl Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(to);
        let paths = Vec::from_iter((0..self.sizes.len()).map(|index| format!("{index}.tar")));
        for (index, (path, size)) in paths.iter().zip(&self.sizes).enumerate() {
            let layer = decode((self.open)(index))?.chain(self.trailer.as_slice());
            archive.append_data(&mut header(size + self.trailer.len() as u64), path, layer)?;
        }
        // The manifest comes last, so that an incomplete archive loads nothing.
        let manifest = json!([{ "Config": "config.json", "RepoTags": [tag], "Layers": paths }]);
        for (path, text) in [("config.json", self.config.to_string()), ("manifest.json", manifest.to_string())] {
            archive.append_data(&mut header(text.len() as u64), path, text.as_bytes())?;
        }
        archive.into_inner()?.flush()
    }
}

fn header(size: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o600);
    header.set_size(size);
    header
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    fn digest() -> String {
        format!("sha256:{}", hex::encode(Sha256::digest("layer")))
    }

    fn verify(content: &'static str, max_bytes: u64) -> io::Result<DockerArchive> {
        let architecture = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
        let rootfs = json!({ "diff_ids": [digest(), digest()] });
        let settings = json!({ "Cmd": ["a"], "Labels": { "b": "c" }, "labels": null });
        let config = json!({ "os": "linux", "architecture": architecture, "config": settings, "rootfs": rootfs, "RootFS": rootfs });
        let config = UploadedConfig::parse(config.to_string().as_bytes(), 2).unwrap();
        DockerArchive::verify(&config, Box::new(move |_| Box::new(content.as_bytes())), "secret", max_bytes)
    }

    #[test]
    fn the_engine_gets_no_digest_or_label_of_the_user() {
        let config = verify("layer", 10).unwrap().config;
        assert_eq!(config["config"], json!({ "Cmd": ["a"], "Labels": { OWNER_LABEL: "secret" } }));
        assert!(!config.to_string().contains(&digest()), "{config}");
    }

    #[test]
    fn layers_must_match_their_digests_and_fit_together() {
        let refusal = |content, max_bytes| verify(content, max_bytes).map(drop).unwrap_err().to_string();
        assert!(refusal("other", 10).starts_with("layer 1: its content does not match"));
        assert!(refusal("layer", 9).starts_with("layer 2: the unpacked image exceeds"));
    }
}
