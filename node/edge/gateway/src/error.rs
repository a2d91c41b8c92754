//! Why a management operation failed.

use whisp_cluster::{documents::DocumentError, raft::ProposeError};

#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// The request is wrong, and nothing was changed. The text is for the caller.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Document(#[from] DocumentError),
    #[error("the stored API `{0}` cannot be decrypted or parsed")]
    Unreadable(String),
    #[error("the write kept conflicting with other writes; nothing was changed")]
    Contended,
}

impl From<String> for GatewayError {
    fn from(text: String) -> Self {
        Self::Refused(text)
    }
}

/// Runs a read of the store, or other slow work, on the blocking pool.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, GatewayError> + Send + 'static,
) -> Result<T, GatewayError> {
    // Fails only if `work` panics or the runtime shuts down.
    tokio::task::spawn_blocking(work).await.map_err(|_| ProposeError::Stopped)?
}
