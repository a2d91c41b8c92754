//! The crate's error type.

use std::{io, path::PathBuf};

use raft_store::StoreError;
use whisp_cluster::{documents::DocumentError, raft::ProposeError};

/// Why a certificate cannot be loaded, issued or ordered.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("cannot use the certificate {}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("{0}")]
    Certificate(String),
    /// The operator asked for something impossible.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Order(String),
    #[error("{}", whisp_egress::describe(.0))]
    Acme(#[from] instant_acme::Error),
    #[error("the {0} was not encrypted with this node's data key")]
    Sealed(&'static str),
    #[error("too many concurrent updates; try again")]
    Contended,
    #[error("cannot generate a certificate: {0}")]
    Generate(#[from] rcgen::Error),
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Document(#[from] DocumentError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl TlsError {
    /// Whether repeating the request cannot help.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_))
    }
}
