//! Reads the node registry, which [`crate::membership`] maintains.

use std::sync::Arc;

use protocol::{NodeId, cluster::NodeTable};
use raft_store::{Store, StoreError};

use super::{Groups, ProposeError, Setting, group};
use crate::roster::{NodeRegistry, Roster};

/// The roster as of a count of [`super::notifications::Notifications::cluster_changes`].
pub(super) type CachedRoster = parking_lot::RwLock<(Option<u64>, Arc<Roster>)>;

/// Why the node registry could not be read or updated.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TableError {
    #[error("there is no node {0}")]
    Unknown(NodeId),
    #[error("node {0} was removed from the cluster")]
    Removed(NodeId),
    #[error("cannot remove the last node of the cluster")]
    Last,
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("failed to read the node registry: {0}")]
    Unreadable(String),
}

impl Groups {
    /// The table as applied here.
    ///
    /// # Errors
    /// [`TableError::Unreadable`].
    pub fn node_table(&self) -> Result<Setting<NodeTable>, TableError> {
        read_table(self.store())
    }

    pub(crate) fn registry(&self) -> Result<NodeRegistry, TableError> {
        read_registry(self.store())
    }

    /// The roster as applied here. Cheap.
    pub fn roster(&self) -> Arc<Roster> {
        let changes = Some(self.notifications().cluster_changes());
        let (cached_at, cached) = self.0.roster.read().clone();
        if cached_at == changes {
            return cached;
        }
        match read_roster(self.store()).map(Arc::new) {
            Ok(roster) => {
                *self.0.roster.write() = (changes, Arc::clone(&roster));
                roster
            }
            Err(error) => {
                tracing::error!(%error, "failed to read the roster; using the last one");
                cached
            }
        }
    }

    /// Changes after every setting of the cluster, which includes the roster and the feature level, and every session.
    pub fn watch_cluster(&self) -> tokio::sync::watch::Receiver<u64> {
        self.notifications().of_cluster()
    }
}

pub(crate) fn read_registry(store: &Store) -> Result<NodeRegistry, TableError> {
    loop {
        let Setting { revision, value: table } = read_table(store)?;
        let roster = read_roster(store)?;
        // A compute node that has departed between the reads would seem to have the role `all`.
        if read_table(store)?.revision == revision {
            return Ok(NodeRegistry { revision, table, roster });
        }
    }
}

fn read_table(store: &Store) -> Result<Setting<NodeTable>, TableError> {
    let table = group::setting(store, NodeTable::SETTING).map_err(unreadable)?;
    table.ok_or_else(|| TableError::Unreadable("registry not found".to_owned()))
}

fn read_roster(store: &Store) -> Result<Roster, TableError> {
    let roster = group::setting(store, Roster::SETTING).map_err(unreadable)?;
    Ok(roster.map(|roster| roster.value).unwrap_or_default())
}

pub(crate) fn unreadable(error: StoreError) -> TableError {
    TableError::Unreadable(error.to_string())
}
