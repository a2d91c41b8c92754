//! The errors that stop a node.

use std::net::SocketAddr;

use protocol::NodeId;
use whisp_cluster::{
    blobs::files::BlobError,
    membership::{TableError, bootstrap::EnterError, identity_check::Rejection, profile::ProfileError},
    raft::StartError,
    sessions::lifecycle::SessionError,
};
use whisp_containers::{
    backend::{docker, process},
    manifest::ManifestError,
};
use whisp_entities::auth;

/// Why a node failed to start or stopped.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("cannot create the data directory {path}: {source}")]
    DataDir { path: String, source: std::io::Error },
    #[error("{0} contains an incomplete restore; wait for `whisp cluster restore` to finish, or run it again")]
    HalfRestored(String),
    #[error("cannot listen on {address}: {source}")]
    Listen { address: SocketAddr, source: std::io::Error },
    #[error("cannot listen on {address}, where actions call the API with their keys: {source}; choose another port")]
    ActionsAddressTaken { address: SocketAddr, source: std::io::Error },
    #[error(
        "cannot resolve the proxy {proxy}, which containers must be kept from: {source}; set egress.proxy to its \
         address, or to \"\" for none"
    )]
    UnresolvedProxy { proxy: String, source: std::io::Error },
    #[error(transparent)]
    Enter(#[from] EnterError),
    #[error(transparent)]
    Migration(#[from] whisp_cluster::migration::MigrationError),
    #[error(transparent)]
    RollbackCopy(#[from] crate::legacy::CopyError),
    #[error(transparent)]
    Table(#[from] TableError),
    #[error(transparent)]
    Open(#[from] raft_store::OpenError),
    #[error(transparent)]
    Store(#[from] raft_store::StoreError),
    #[error(transparent)]
    Groups(#[from] StartError),
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error(transparent)]
    Blobs(#[from] BlobError),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(transparent)]
    Process(#[from] process::StartError),
    #[error(transparent)]
    Docker(#[from] docker::StartError),
    #[error("failed to update the guest user: {0}")]
    Guest(#[from] auth::UserError),
    #[error("a Raft group failed: {0}; fix the cause and restart the node")]
    Failed(String),
    #[error("node {0} was removed from the cluster; it can join as a new node with an empty data directory")]
    Removed(NodeId),
    #[error("cannot use this data directory: {0}")]
    Rejected(#[from] Rejection),
    #[error("{what}: {source}")]
    Io { what: &'static str, source: std::io::Error },
}

impl From<ProfileError> for NodeError {
    fn from(error: ProfileError) -> Self {
        match error {
            ProfileError::Refused(reason) => EnterError::Refused(reason).into(),
            ProfileError::Table(error) => error.into(),
        }
    }
}

impl NodeError {
    pub(super) fn io(what: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Io { what, source }
    }
}
