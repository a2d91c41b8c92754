//! What the parts of this crate share, and its reads of `meta`.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use protocol::{
    ErrorCode, NodeId, Revision,
    command::{Condition, MetaOp},
};
use raft_store::StoreError;
use tokio::runtime::Handle;
use whisp_base::fair_permits::SharedBudget;
use whisp_base::live::LiveSetting;
use whisp_cluster::{
    data_key::DataKey,
    documents::DocumentError,
    entities::EntityError,
    raft::{Groups, PROPOSE_TIMEOUT, ProposeError},
};
use whisp_transport::liveness::Members;

use crate::{
    Limits, changes::Changes, connector::Connectors, host::Host, metrics::Metrics, monitor::Monitors,
    placement::Placement,
};

pub(crate) struct Context {
    pub limits: LiveSetting<Limits>,
    pub groups: Groups,
    pub members: Members,
    pub key: DataKey,
    pub host: Box<dyn Host>,
    pub draining: Arc<AtomicBool>,
    pub public_url: String,
    pub runtime: Handle,
    pub started_ms: u64,
    pub changes: Arc<Changes>,
    pub connectors: Connectors,
    pub monitors: Monitors,
    pub metrics: Metrics,
    /// Permits for pushed events that await their commit.
    pub pushes: SharedBudget,
}

/// Why the cluster's state cannot be read or written now, as a user may read it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unavailable(pub String);

impl Unavailable {
    /// Logs `cause`, which is not for users.
    pub(crate) fn unreadable(cause: impl std::fmt::Display) -> Self {
        tracing::error!(%cause, "failed to read a feed's state");
        Self("The feed's stored state cannot be read.".to_owned())
    }
}

impl From<ProposeError> for Unavailable {
    fn from(error: ProposeError) -> Self {
        Self(error.text().to_owned())
    }
}

impl From<StoreError> for Unavailable {
    fn from(error: StoreError) -> Self {
        Self::unreadable(error)
    }
}

impl From<DocumentError> for Unavailable {
    fn from(error: DocumentError) -> Self {
        Self::unreadable(error)
    }
}

impl From<Unavailable> for EntityError {
    fn from(Unavailable(text): Unavailable) -> Self {
        Self::refused(ErrorCode::Unavailable, text)
    }
}

impl Context {
    /// Runs `read`, which may block on the disk.
    pub async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Self) -> Result<T, Unavailable> + Send + 'static,
    ) -> Result<T, Unavailable> {
        let context = Arc::clone(self);
        match self.runtime.spawn_blocking(move || read(&context)).await {
            Ok(outcome) => outcome,
            Err(error) if error.is_cancelled() => Err(ProposeError::Stopped.into()),
            Err(error) => Err(Unavailable::unreadable(error)),
        }
    }

    /// Like [`Self::read`], and sees every acknowledged write.
    pub async fn read_latest<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Self) -> Result<T, Unavailable> + Send + 'static,
    ) -> Result<T, Unavailable> {
        if !self.groups.has_lease() {
            self.groups.up_to_date(PROPOSE_TIMEOUT).await?;
        }
        self.read(read).await
    }

    /// Like [`Groups::write_if`], and waits until this node has applied the write, or the one that it conflicted with.
    pub async fn write_if(
        &self,
        conditions: Vec<Condition>,
        ops: Vec<MetaOp>,
    ) -> Result<Option<Revision>, Unavailable> {
        let written = self.groups.write_if(conditions, ops).await?;
        match written {
            Some(revision) => self.groups.applied(revision.0, PROPOSE_TIMEOUT).await?,
            None => self.groups.up_to_date(PROPOSE_TIMEOUT).await?,
        }
        Ok(written)
    }

    /// The nodes that run feeds, as this node sees them.
    pub fn placement(&self) -> Placement {
        let takes_work = |node: NodeId| {
            if node == self.groups.node() {
                !self.draining.load(Ordering::Relaxed)
                    && !self.groups.store().space().was_short()
                    && !self.members.is_impaired()
            } else {
                self.members.takes_work(node)
            }
        };
        Placement::new(self.changes.open_sessions(), takes_work)
    }
}
