//! Stores this node's profile in the roster.

use whisp_base::task::boxed;

use super::TableError;
use crate::{raft::Groups, roster::NodeProfile};

#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    /// The node must not run with this role.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Table(#[from] TableError),
}

/// Writes nothing if the roster has `profile` already.
#[boxed]
pub async fn publish(groups: &Groups, profile: &NodeProfile) -> Result<(), ProfileError> {
    let (node, role) = (groups.node(), profile.labels.role);
    let published = groups.change_registry(|registry| {
        if !role.stores_data() && registry.storage_nodes().all(|other| other == node) {
            return Err(TableError::Last);
        }
        // A node that has departed sends its profile when it rejoins.
        if registry.table.get(node).is_some() {
            registry.roster.set_profile(node, profile.clone());
        }
        Ok(())
    });
    published.await.map_err(|error| match error {
        TableError::Last => ProfileError::Refused(
            "this node cannot have the role compute, because no other member stores data; add one first".to_owned(),
        ),
        error => error.into(),
    })
}
