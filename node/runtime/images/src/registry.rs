//! The node's side of a pull. It trusts neither the registry nor the worker, and checks every size and digest itself.

mod client;
mod retry;
mod wire;
mod worker;

use protocol::ByteSize;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt, BufReader},
    net::UnixStream,
};
use whisp_egress::{Egress, Worker, WorkerSpec};

use self::wire::{Frame, Request, Target};
pub use self::worker::{PULL_COMMAND, pull_main};
use crate::{
    config::RunConfig,
    manifest::{Descriptor, Document, Manifest},
    reference::Reference,
};

const WORKER_MEMORY: ByteSize = ByteSize::mib(128);

/// The largest manifest or configuration. Registries accept manifests of this size.
const MAX_DOCUMENT_BYTES: usize = 4 << 20;

/// How to connect to a registry. Not `Debug`, because it holds secrets.
#[derive(Clone, Serialize, Deserialize)]
pub struct Access {
    pub auth: Auth,
    pub plain_http: bool,
    /// PEM certificates that are trusted in addition to the host's.
    pub authorities: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Auth {
    Anonymous,
    Basic { user: String, password: String },
    Bearer(String),
}

/// Why a pull failed. The texts may quote the registry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PullError {
    /// The registry is unreachable or refuses, or the image is unusable.
    #[error("{0}")]
    Image(String),
    /// The node's fault.
    #[error("{0}")]
    Node(String),
}

/// A worker for one image. Dropping it kills the worker. It is unusable after an error or a cancelled call.
pub struct Session {
    reference: Reference,
    worker: Worker,
    connection: BufReader<UnixStream>,
}

impl Session {
    /// # Errors
    /// If no worker can be started.
    pub async fn open(egress: &Egress, reference: &Reference, access: Access) -> Result<Self, PullError> {
        let spec = WorkerSpec { name: "pull".to_owned(), command: PULL_COMMAND, memory: WORKER_MEMORY };
        let (worker, connection) = egress.spawn(spec).await.map_err(|error| PullError::Node(error.to_string()))?;
        let connection = UnixStream::from_std(connection).map_err(|error| PullError::Node(error.to_string()))?;
        let mut session = Self { reference: reference.clone(), worker, connection: BufReader::new(connection) };
        let (registry, repository) = (reference.registry().to_owned(), reference.repository().to_owned());
        session.send(&Target { registry, repository, access }).await?;
        Ok(session)
    }

    /// The digest that the registry reports for the reference. It is unverified, and good only for detecting a change.
    ///
    /// # Errors
    /// [`PullError`].
    pub async fn current_digest(&mut self) -> Result<String, PullError> {
        let digest = self.document(&Request::Digest { tag: self.reference.version().to_owned() }).await?;
        Ok(String::from_utf8_lossy(&digest).into_owned())
    }

    /// Downloads the manifest for this machine, through the index if there is one.
    ///
    /// # Errors
    /// [`PullError`].
    pub async fn manifest(&mut self) -> Result<Manifest, PullError> {
        let bytes = self.document(&Request::Manifest { version: self.reference.version().to_owned() }).await?;
        let digest = digest_of(Sha256::new_with_prefix(&bytes));
        if let Some(pinned) = self.reference.digest().filter(|pinned| *pinned != digest) {
            return Err(mismatch(pinned));
        }
        let mut document = Document::parse(&bytes).map_err(PullError::Image)?;
        if let Document::Index(entry) = &document {
            let bytes = self.verified(&Request::Manifest { version: entry.digest.clone() }, entry).await?;
            document = Document::parse(&bytes).map_err(PullError::Image)?;
        }
        match document {
            Document::Image { config, layers } => Ok(Manifest { digest, config, layers }),
            Document::Index(_) => Err(PullError::Image("nested indexes are not supported".to_owned())),
        }
    }

    /// # Errors
    /// [`PullError`].
    pub async fn config(&mut self, manifest: &Manifest) -> Result<RunConfig, PullError> {
        let bytes = self.verified(&Request::Blob { digest: manifest.config.digest.clone() }, &manifest.config).await?;
        RunConfig::parse(&bytes).map_err(PullError::Image)
    }

    /// Streams the layers to `unpacker` in the format of [`unpack`](crate::unpack), and calls `progress` with the size
    /// of each chunk. A layer is verified only at its end, so the caller must discard the files after an error.
    ///
    /// Returns `false` if the unpacker stopped reading intact data.
    ///
    /// # Errors
    /// [`PullError`].
    pub async fn send_layers(
        &mut self,
        manifest: &Manifest,
        mut unpacker: impl AsyncWrite + Unpin,
        progress: impl Fn(usize),
    ) -> Result<bool, PullError> {
        for layer in &manifest.layers {
            self.send(&Request::Blob { digest: layer.digest.clone() }).await?;
            let mut is_reading = unpacker.write_u64(layer.size).await.is_ok();
            let (mut hash, mut remaining) = (Sha256::new(), layer.size);
            // Read to the end even if the unpacker fails, since a wrong digest explains that best.
            while let Some(chunk) = self.next_chunk().await? {
                remaining = remaining.checked_sub(chunk.len() as u64).ok_or_else(|| mismatch(&layer.digest))?;
                hash.update(&chunk);
                progress(chunk.len());
                is_reading = is_reading && unpacker.write_all(&chunk).await.is_ok();
                // The runtime's task budget counts operations, and would allow hashing many chunks in a row.
                tokio::task::yield_now().await;
            }
            if remaining > 0 || digest_of(hash) != layer.digest {
                return Err(mismatch(&layer.digest));
            }
            if !is_reading {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn verified(&mut self, request: &Request, expected: &Descriptor) -> Result<Vec<u8>, PullError> {
        let bytes = self.document(request).await?;
        if bytes.len() as u64 != expected.size || digest_of(Sha256::new_with_prefix(&bytes)) != expected.digest {
            return Err(mismatch(&expected.digest));
        }
        Ok(bytes)
    }

    async fn document(&mut self, request: &Request) -> Result<Vec<u8>, PullError> {
        self.send(request).await?;
        let mut bytes = Vec::new();
        while let Some(chunk) = self.next_chunk().await? {
            bytes.extend(chunk);
            if bytes.len() > MAX_DOCUMENT_BYTES {
                let text = format!("a manifest or configuration exceeds {MAX_DOCUMENT_BYTES} bytes");
                return Err(PullError::Image(text));
            }
        }
        Ok(bytes)
    }

    async fn send(&mut self, message: &(impl Serialize + Sync)) -> Result<(), PullError> {
        match wire::write_line(&mut self.connection, message).await {
            Ok(()) => Ok(()),
            Err(_) => Err(PullError::Node(self.worker.exit_reason().await)),
        }
    }

    /// `None` at the end of a response.
    async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, PullError> {
        match wire::read_frame(&mut self.connection).await {
            Ok(Frame::Data(chunk)) => Ok(Some(chunk)),
            Ok(Frame::End) => Ok(None),
            Ok(Frame::Error(cause)) => Err(PullError::Image(cause)),
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                Err(PullError::Node("the pull worker sent an invalid frame".to_owned()))
            }
            Err(_) => Err(PullError::Node(self.worker.exit_reason().await)),
        }
    }
}

fn digest_of(hash: Sha256) -> String {
    format!("sha256:{}", hex::encode(hash.finalize()))
}

fn mismatch(digest: &str) -> PullError {
    PullError::Image(format!("the content of {digest} does not match its digest or size"))
}
