//! OCI images built in memory, to be pushed to a [`Registry`](crate::registry::Registry).

use std::{io::Write, path::Path};

use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tar::{EntryType, Header};

use crate::images;

/// This machine's architecture as images name it.
pub const ARCHITECTURE: &str = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };

/// An image for one platform.
#[derive(Debug, Clone)]
pub struct Image {
    pub architecture: &'static str,
    /// The `config` member of its configuration: `Cmd`, `Env` and so on.
    pub settings: Value,
    /// Lowest first.
    pub layers: Vec<Blob>,
    /// Digests of the uncompressed layers.
    diff_ids: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct Blob {
    pub media_type: &'static str,
    pub digest: String,
    pub bytes: Vec<u8>,
}

/// The changes of one layer.
pub struct Layer(tar::Builder<Vec<u8>>);

impl Image {
    /// Without layers.
    pub fn new(command: &[&str]) -> Self {
        Self {
            architecture: ARCHITECTURE,
            settings: json!({ "Cmd": command }),
            layers: Vec::new(),
            diff_ids: Vec::new(),
        }
    }

    /// Serves with this machine's Node.js and `tests/images/server.js`.
    pub fn nodejs() -> Self {
        Self::new(&["node", "/server.js"]).with_tar(images::nodejs_files(&images::nodejs_program()))
    }

    /// Serves with a part of this machine's Python and `tests/images/server.py`. Actions can also import `modules`.
    pub fn python(modules: &[&str]) -> Self {
        Self::new(&["/python3", "-I", "-S", "/server.py"]).with_tar(images::python_files(modules))
    }

    /// Serves with `program`.
    pub fn compiled(program: &Path) -> Self {
        Self::new(&["/server"]).with_tar(images::program_files(program))
    }

    /// Adds a layer compressed with gzip.
    ///
    /// # Panics
    /// Never: it writes to memory.
    pub fn with_layer(mut self, layer: Layer) -> Self {
        let tar = layer.0.into_inner().expect("a tar in memory");
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&tar).expect("memory takes it");
        let bytes = encoder.finish().expect("memory takes it");
        self.diff_ids.push(digest(&tar));
        self.layers.push(Blob::new("application/vnd.oci.image.layer.v1.tar+gzip", bytes));
        self
    }

    /// Adds an uncompressed layer, which is faster for large ones.
    fn with_tar(mut self, tar: Vec<u8>) -> Self {
        let layer = Blob::new("application/vnd.oci.image.layer.v1.tar", tar);
        self.diff_ids.push(layer.digest.clone());
        self.layers.push(layer);
        self
    }

    /// Sets a member of [`Image::settings`].
    pub fn with(mut self, name: &str, value: Value) -> Self {
        self.settings[name] = value;
        self
    }

    pub fn config(&self) -> Blob {
        let rootfs = json!({ "type": "layers", "diff_ids": self.diff_ids });
        let config =
            json!({ "os": "linux", "architecture": self.architecture, "config": self.settings, "rootfs": rootfs });
        Blob::new("application/vnd.oci.image.config.v1+json", config.to_string().into_bytes())
    }

    pub fn manifest(&self) -> Blob {
        let layers: Vec<Value> = self.layers.iter().map(Blob::descriptor).collect();
        let fields = json!({ "config": self.config().descriptor(), "layers": layers });
        Blob::document("application/vnd.oci.image.manifest.v1+json", fields)
    }
}

/// The index of a multi-architecture image.
pub(crate) fn index(images: &[&Image]) -> Blob {
    let entry = |image: &&Image| {
        let mut descriptor = image.manifest().descriptor();
        descriptor["platform"] = json!({ "os": "linux", "architecture": image.architecture });
        descriptor
    };
    let entries: Vec<Value> = images.iter().map(entry).collect();
    Blob::document("application/vnd.oci.image.index.v1+json", json!({ "manifests": entries }))
}

impl Blob {
    fn new(media_type: &'static str, bytes: Vec<u8>) -> Self {
        Self { media_type, digest: digest(&bytes), bytes }
    }

    fn document(media_type: &'static str, mut fields: Value) -> Self {
        fields["schemaVersion"] = 2.into();
        fields["mediaType"] = media_type.into();
        Self::new(media_type, fields.to_string().into_bytes())
    }

    fn descriptor(&self) -> Value {
        json!({ "mediaType": self.media_type, "digest": self.digest, "size": self.bytes.len() })
    }
}

fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

impl Default for Layer {
    fn default() -> Self {
        Self(tar::Builder::new(Vec::new()))
    }
}

impl Layer {
    /// A file that root owns. A name that begins with `.wh.` makes it a whiteout.
    pub fn file(self, path: &str, content: impl AsRef<[u8]>) -> Self {
        self.file_with_mode(path, content, 0o644)
    }

    /// # Panics
    /// If `path` is absolute or contains `..`.
    pub fn file_with_mode(mut self, path: &str, content: impl AsRef<[u8]>, mode: u32) -> Self {
        let mut header = header(EntryType::Regular, mode, content.as_ref().len());
        self.0.append_data(&mut header, path, content.as_ref()).expect("a valid path");
        self
    }

    /// Gives the next entry these extended headers.
    ///
    /// # Panics
    /// Never, because the layer is in memory.
    pub fn extended(mut self, records: &[(&str, &[u8])]) -> Self {
        self.0.append_pax_extensions(records.iter().copied()).expect("memory takes any write");
        self
    }

    /// # Panics
    /// If `path` is absolute or contains `..`.
    pub fn symlink(mut self, path: &str, target: impl AsRef<Path>) -> Self {
        self.0.append_link(&mut header(EntryType::Symlink, 0o777, 0), path, target).expect("a valid path");
        self
    }

    /// # Panics
    /// If `path` is absolute or contains `..`.
    pub fn hard_link(mut self, path: &str, target: &str) -> Self {
        self.0.append_link(&mut header(EntryType::Link, 0o644, 0), path, target).expect("a valid path");
        self
    }
}

fn header(kind: EntryType, mode: u32, size: usize) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size as u64);
    header
}
