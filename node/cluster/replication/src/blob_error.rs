//! Errors of [`crate::blobs`], which entity operations also return.

use std::{io, path::PathBuf};

use protocol::ErrorCode;

/// Why code cannot be stored or read.
#[derive(Debug, thiserror::Error)]
pub enum ShareError {
    #[error(transparent)]
    Local(#[from] BlobError),
    /// Nothing was proposed; a retry may succeed.
    #[error("failed to replicate code to a majority ({have} of {of} voters stored it): {causes}")]
    NoMajority { have: usize, of: usize, causes: String },
    #[error(transparent)]
    NotGiven(#[from] NotGiven),
    /// The remaining disk space is reserved for accepted work.
    #[error("the disk is almost full")]
    NoSpace,
    #[error("the node is stopping")]
    Stopping,
}

impl ShareError {
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Local(_) => ErrorCode::Internal,
            Self::NotGiven(error) if error.lost => ErrorCode::Internal,
            Self::NotGiven(_) | Self::NoMajority { .. } | Self::NoSpace | Self::Stopping => ErrorCode::Unavailable,
        }
    }
}

/// Why code cannot be stored or read.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    #[error("cannot {doing} {}: {source}", path.display())]
    Io { doing: &'static str, path: PathBuf, source: io::Error },
    #[error("checksum mismatch in code blob {}", .0.display())]
    Corrupted(PathBuf),
    /// The uploaded bytes do not match the declared hash.
    #[error("uploaded code does not match checksum {}", hex::encode(.0))]
    Mistaken([u8; 32]),
}

impl BlobError {
    /// Is the file just not there?
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

/// A missing blob could not be fetched from any peer.
#[derive(Debug, Clone, thiserror::Error)]
#[error("failed to fetch code blob {} from any node: {causes}", hex::encode(sha256))]
pub struct NotGiven {
    pub sha256: [u8; 32],
    pub causes: String,
    /// A majority of the voters lacks the blob, so retrying will not help.
    pub lost: bool,
}
