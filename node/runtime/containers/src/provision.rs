//! How a new container gets its code, and why it cannot be provided.

use bytes::Bytes;

/// Why there is no container.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// The platform's fault: `whisk internal error`.
    #[error("{0}")]
    Platform(String),
    /// The user's: `action developer error` with this text.
    #[error("{0}")]
    Developer(String),
    /// The platform's fault too, but tenants may see this text.
    #[error(
        "The node cannot unpack the app, because its disk or its code cache is full or unavailable; see `whisp status`."
    )]
    NeedsCache,
}

/// An action's archive or executable.
#[derive(Debug, Clone, Copy)]
pub struct BinaryCode<'a> {
    pub sha256: &'a [u8; 32],
    /// The namespace that owns the action.
    pub namespace: &'a str,
    /// `None` at first, so that cached code is not read from the store.
    pub bytes: Option<&'a Bytes>,
}

/// How a container gets its code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PreparedCode {
    /// In the body of `/init`.
    Inline,
    /// It is unpacked in this directory of the container; `/init` names the directory instead of carrying the code.
    Directory(&'static str),
    /// It is not cached. Offer it again with its bytes.
    NeedsBytes,
}
