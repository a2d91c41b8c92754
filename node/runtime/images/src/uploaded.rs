//! Checks an image that a client has uploaded. The store verifies only its chunks, and not what the configuration says.

mod docker_archive;

use std::io::{self, Read};

use serde::Deserialize;
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

pub use self::docker_archive::{DockerArchive, OWNER_LABEL, OpenLayer};
use crate::{RunConfig, reference::is_digest};

/// The configuration of an image that this machine can run.
pub struct UploadedConfig {
    pub run: RunConfig,
    document: Document,
}

#[derive(Deserialize)]
struct Document {
    architecture: String,
    config: Option<Map<String, Value>>,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Vec<String>,
}

impl UploadedConfig {
    /// # Errors
    /// A clause, unless `bytes` describe an image for this machine with that many `layers`.
    pub fn parse(bytes: &[u8], layers: usize) -> Result<Self, String> {
        let run = RunConfig::parse(bytes)?;
        let document: Document =
            serde_json::from_slice(bytes).map_err(|error| format!("the image's configuration is invalid: {error}"))?;
        let digests = &document.rootfs.diff_ids;
        if digests.len() != layers {
            return Err(format!("the image has {layers} layers, but its configuration names {}", digests.len()));
        }
        if !digests.iter().all(|digest| is_digest(digest)) {
            return Err("the image's configuration has a digest that is not SHA-256".to_owned());
        }
        Ok(Self { run, document })
    }

    /// Of the decompressed layers, lowest first.
    pub fn digests(&self) -> &[String] {
        &self.document.rootfs.diff_ids
    }
}

/// Hashes and bounds a decompressed layer while it is read.
pub(crate) struct HashedLayer<R> {
    source: R,
    hash: Sha256,
    bytes: u64,
    max_bytes: u64,
}

impl<R: Read> HashedLayer<R> {
    pub fn new(source: R, max_bytes: u64) -> Self {
        Self { source, hash: Sha256::new(), bytes: 0, max_bytes }
    }

    /// Reads the rest of the layer, and compares all of it with `digest`.
    pub fn verify(&mut self, digest: &str) -> io::Result<()> {
        io::copy(self, &mut io::sink())?;
        if format!("sha256:{}", hex::encode(self.hash.finalize_reset())) != digest {
            return Err(io::Error::other("its content does not match its digest in the image's configuration"));
        }
        Ok(())
    }
}

impl<R: Read> Read for HashedLayer<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer)?;
        self.hash.update(&buffer[..read]);
        self.bytes += read as u64;
        if self.bytes > self.max_bytes {
            return Err(io::Error::other("the unpacked image exceeds the node's setting images.max_size"));
        }
        Ok(read)
    }
}
