//! The archive from which a Docker engine loads an uploaded image.
//!
//! An engine gives an image or a layer that it has to any archive or registry that names its digest. The node therefore
//! verifies the layers itself, and adds a secret to them, so that no user knows their digests in the engine.
//!
//! Source: moby/docker-image-spec `spec.md`.

use std::io::{self, BufRead, Read, Write};

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tar::EntryType;

use super::{HashedLayer, UploadedConfig};
use crate::{
    layers::{self, OwnerRewriter},
    unpack::compression::decode,
};

/// Marks an uploaded image in an engine. Its value is the node's secret.
pub const OWNER_LABEL: &str = "whisp.uploaded";

/// The engine ignores the case of keys, so it must get none that a user has chosen.
const KEPT_SETTINGS: [&str; 6] = ["Cmd", "Entrypoint", "Env", "ExposedPorts", "StopSignal", "WorkingDir"];

const TAR_BLOCK: u64 = 512;

/// Reads the layer with an index as it was uploaded. Every call must give the same bytes.
pub type OpenLayer = Box<dyn Fn(usize) -> Box<dyn BufRead> + Send>;

pub struct DockerArchive {
    config: Value,
    open: OpenLayer,
    /// Of the rewritten layers.
    sizes: Vec<u64>,
    /// Follows each layer.
    secret: String,
    /// The node's own layers.
    lowest: Vec<u8>,
    highest: Vec<u8>,
}

/// Hashes and counts what is written to it.
#[derive(Default)]
struct LayerMeter {
    hash: Sha256,
    bytes: u64,
}

impl Write for LayerMeter {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.hash.update(buffer);
        self.bytes += buffer.len() as u64;
        Ok(buffer.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl DockerArchive {
    /// Reads all layers.
    ///
    /// # Errors
    /// If one cannot be read or does not match `config`, or if they exceed `max_bytes` together.
    pub fn verify(config: &UploadedConfig, open: OpenLayer, secret: &str, mut max_bytes: u64) -> io::Result<Self> {
        let with_secret = |layer: Vec<u8>| [&layer, secret.as_bytes()].concat();
        let lowest = with_secret(layers::directories(&config.run)?);
        let mut digests = vec![layers::digest(&lowest)];
        let mut sizes = Vec::new();
        let mut owners = OwnerRewriter::default();
        for (index, digest) in config.digests().iter().enumerate() {
            let numbered = |error: io::Error| io::Error::other(format!("layer {}: {error}", index + 1));
            let mut layer = HashedLayer::new(decode(open(index))?, max_bytes);
            let mut meter = LayerMeter::default();
            owners.rewrite(&mut layer, &mut meter).map_err(numbered)?;
            layer.verify(digest).map_err(numbered)?;
            meter.write_all(secret.as_bytes())?;
            max_bytes -= layer.bytes;
            sizes.push(meter.bytes);
            digests.push(format!("sha256:{}", hex::encode(meter.hash.finalize())));
        }
        let highest = with_secret(owners.accounts_layer(&config.run.user)?);
        digests.push(layers::digest(&highest));
        let mut settings = config.document.config.clone().unwrap_or_default();
        settings.retain(|name, _| KEPT_SETTINGS.contains(&name.as_str()));
        settings.insert("Labels".to_owned(), json!({ OWNER_LABEL: secret }));
        let config = json!({
            "os": "linux",
            "architecture": config.document.architecture,
            "config": settings,
            "rootfs": { "type": "layers", "diff_ids": digests },
        });
        Ok(Self { config, open, sizes, secret: secret.to_owned(), lowest, highest })
    }

    /// Writes the layers decompressed, because older engines lack zstd.
    pub fn write(&self, tag: &str, to: impl Write) -> io::Result<()> {
        let header = |size: u64| layers::header(EntryType::Regular, 0o600, size);
        let mut archive = tar::Builder::new(to);
        let paths = Vec::from_iter((0..self.sizes.len() + 2).map(|index| format!("{index}.tar")));
        for (index, size) in self.sizes.iter().copied().enumerate() {
            // The content is produced by a writer, so the builder gets only the header.
            archive.append_data(&mut header(size), &paths[index + 1], io::empty())?;
            let to = archive.get_mut();
            OwnerRewriter::default().rewrite(decode((self.open)(index))?, &mut *to)?;
            to.write_all(self.secret.as_bytes())?;
            io::copy(&mut io::repeat(0).take(size.next_multiple_of(TAR_BLOCK) - size), to)?;
        }
        let manifest = json!([{ "Config": "config.json", "RepoTags": [tag], "Layers": paths }]);
        // The manifest comes last, so that an incomplete archive loads nothing.
        for (path, content) in [
            (paths[0].as_str(), self.lowest.as_slice()),
            (&paths[paths.len() - 1], &self.highest),
            ("config.json", self.config.to_string().as_bytes()),
            ("manifest.json", manifest.to_string().as_bytes()),
        ] {
            archive.append_data(&mut header(content.len() as u64), path, content)?;
        }
        archive.into_inner()?.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An empty archive.
    const LAYER: &[u8] = &[0; 1024];

    fn digest() -> String {
        layers::digest(LAYER)
    }

    fn verify(content: &'static [u8], max_bytes: u64) -> io::Result<DockerArchive> {
        let architecture = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
        let rootfs = json!({ "diff_ids": [digest(), digest()] });
        let settings = json!({ "Cmd": ["a"], "Labels": { "b": "c" }, "labels": null });
        let config = json!({ "os": "linux", "architecture": architecture, "config": settings, "rootfs": rootfs, "RootFS": rootfs });
        let config = UploadedConfig::parse(config.to_string().as_bytes(), 2).unwrap();
        DockerArchive::verify(&config, Box::new(move |_| Box::new(content)), "secret", max_bytes)
    }

    #[test]
    fn the_engine_gets_no_digest_or_label_of_the_user() {
        let config = verify(LAYER, 2048).unwrap().config;
        assert_eq!(config["config"], json!({ "Cmd": ["a"], "Labels": { OWNER_LABEL: "secret" } }));
        assert!(!config.to_string().contains(&digest()), "{config}");
    }

    #[test]
    fn layers_must_match_their_digests_and_fit_together() {
        let refusal = |content, max_bytes| verify(content, max_bytes).map(drop).unwrap_err().to_string();
        assert!(refusal(&[0; 512], 2048).starts_with("layer 1: its content does not match"));
        assert!(refusal(LAYER, 2047).starts_with("layer 2: the unpacked image exceeds"));
    }
}
