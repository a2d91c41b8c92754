//! How a backend reads uploaded images from the cluster's store (decision 0057).

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::large_file::LargeFile;
use whisp_images::{PullError, uploaded::UploadedConfig};
pub use whisp_plan::uploaded_image::UploadedImage;

use super::{ContainerSpec, CreateError};

pub const NEEDS_SANDBOX: &str = "An image needs the sandbox, which the node's --unsafe-no-sandbox disables.";

/// A cause may quote a registry or an archive, and ends up in logs and activation records.
const MAX_CAUSE_CHARS: usize = 500;

/// Reads a file of one chunk, and verifies it.
pub type ReadChunk = Arc<dyn Fn(LargeFile) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// The store opens after the backend has started, and is connected then. Cheap to clone.
#[derive(Clone, Default)]
pub struct ImageSource(Arc<Mutex<Option<ReadChunk>>>);

impl ImageSource {
    pub fn connect(&self, read: ReadChunk) {
        *self.0.lock() = Some(read);
    }

    /// Ends the loads in progress, and lets the store close.
    pub(super) fn disconnect(&self) {
        *self.0.lock() = None;
    }

    pub(super) async fn read(&self, chunk: LargeFile) -> Result<Bytes, PullError> {
        let read = self.0.lock().clone().ok_or_else(|| PullError::Node("the store is not open".to_owned()))?;
        read(chunk).await.map_err(PullError::Node)
    }

    pub(super) async fn config(&self, image: &UploadedImage) -> Result<UploadedConfig, PullError> {
        let bytes = self.read(image.config.clone()).await?;
        UploadedConfig::parse(&bytes, image.layers.len()).map_err(PullError::Image)
    }
}

impl ContainerSpec {
    pub(super) fn uploaded_image(&self) -> Option<UploadedImage> {
        UploadedImage::from_descriptor(self.image.as_deref()?)
    }
}

/// Each chunk of `file` as a file of its own.
pub(super) fn chunks(file: &LargeFile) -> Vec<LargeFile> {
    file.sized_chunks().map(|(hash, size)| LargeFile { size, chunks: vec![hash] }).collect()
}

/// It begins like the configuration's key in the code cache, so the image becomes obsolete with that file.
pub(super) fn cache_key(image: &UploadedImage) -> String {
    format!("{}.{}", hex::encode(image.config.id()), image.content_hash())
}

/// The key of a pulled image is a single hash.
pub(super) fn is_cache_key(key: &str) -> bool {
    key.contains('.')
}

pub(super) fn not_loaded(error: PullError) -> CreateError {
    match printable(error) {
        PullError::Image(cause) => CreateError::Developer(format!("The uploaded image cannot be loaded: {cause}.")),
        PullError::Node(cause) => CreateError::Platform(format!("cannot load an uploaded image: {cause}")),
    }
}

pub(super) fn printable(error: PullError) -> PullError {
    let clean =
        |text: String| text.chars().take(MAX_CAUSE_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect();
    match error {
        PullError::Image(cause) => PullError::Image(clean(cause)),
        PullError::Node(cause) => PullError::Node(clean(cause)),
    }
}
