//! Errors of entity operations.

use std::io;

use protocol::{ErrorCode, error::Malformed, level::LevelTooLow, messages};
use raft_store::StoreError;

use crate::{
    blob_error::{BlobError, ShareError},
    raft::ProposeError,
};

/// A client error, reported to the caller, or a server error whose detail is only logged.
#[derive(Debug, thiserror::Error)]
pub enum EntityError {
    /// A client error. The text is upstream's.
    #[error("{1}")]
    Refused(ErrorCode, String),
    #[error("failed to read the store: {0}")]
    Store(#[from] StoreError),
    #[error("write failed: {0}")]
    Propose(#[from] ProposeError),
    #[error("action code: {0}")]
    Blob(ShareError),
    /// The named stored value cannot be decoded.
    #[error("stored value is corrupted: {0}")]
    Corrupted(String),
    /// Writes are rejected until disk space is freed.
    #[error("the disk is almost full")]
    NoSpace,
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Internal(String),
}

impl EntityError {
    pub fn refused(code: ErrorCode, text: impl Into<String>) -> Self {
        Self::Refused(code, text.into())
    }

    pub fn bad_request(text: impl Into<String>) -> Self {
        Self::refused(ErrorCode::BadRequest, text)
    }

    pub fn conflict(text: impl Into<String>) -> Self {
        Self::refused(ErrorCode::Conflict, text)
    }

    /// The entity does not exist.
    pub fn missing() -> Self {
        Self::refused(ErrorCode::NotFound, messages::RESOURCE_DOES_NOT_EXIST)
    }

    /// `name` as the caller is told it: without a leading slash.
    pub fn forbidden(name: impl std::fmt::Display) -> Self {
        Self::refused(ErrorCode::Forbidden, messages::not_authorized(name))
    }

    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Refused(code, _) => *code,
            Self::Store(_) | Self::Corrupted(_) | Self::Internal(_) => ErrorCode::Internal,
            Self::Blob(error) => error.code(),
            Self::Propose(ProposeError::TooLarge { .. }) => ErrorCode::TooLarge,
            Self::Propose(_) | Self::NoSpace | Self::Unavailable(_) => ErrorCode::Unavailable,
        }
    }

    /// The message for the client.
    pub fn text(&self) -> &str {
        match self {
            Self::Refused(_, text) => text,
            Self::Corrupted(_) => messages::CORRUPTED,
            Self::NoSpace => messages::DISK_FULL,
            Self::Propose(error) => error.text(),
            other => messages::default_text(other.code()),
        }
    }
}

impl From<ShareError> for EntityError {
    fn from(error: ShareError) -> Self {
        match error {
            ShareError::Local(BlobError::Io { source, .. }) if source.kind() == io::ErrorKind::StorageFull => {
                Self::NoSpace
            }
            other => Self::Blob(other),
        }
    }
}

impl From<BlobError> for EntityError {
    fn from(error: BlobError) -> Self {
        ShareError::from(error).into()
    }
}

impl From<Malformed> for EntityError {
    fn from(error: Malformed) -> Self {
        Self::bad_request(messages::malformed_content(error))
    }
}

impl From<LevelTooLow> for EntityError {
    fn from(error: LevelTooLow) -> Self {
        Self::bad_request(error.to_string())
    }
}
