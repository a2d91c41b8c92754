//! Reads the node registry, which [`crate::membership`] maintains.

use protocol::{NodeId, cluster::NodeTable};

use super::{Groups, ProposeError, Setting};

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
        match self.setting(NodeTable::SETTING) {
            Ok(Some(table)) => Ok(table),
            Ok(None) => Err(TableError::Unreadable("registry not found".to_owned())),
            Err(error) => Err(TableError::Unreadable(error.to_string())),
        }
    }
}
