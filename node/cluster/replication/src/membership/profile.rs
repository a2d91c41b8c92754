//! Stores this node's profile in the roster.

use protocol::level::FeatureLevel;
use whisp_base::task::boxed;

use super::TableError;
use crate::{
    raft::Groups,
    roster::{NodeProfile, NodeRole, Roster},
};

#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    /// The node must not run with this role.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Table(#[from] TableError),
}

/// Writes nothing if the roster has `profile` already, or cannot have it at the cluster's feature level.
#[boxed]
pub async fn publish(groups: &Groups, profile: &NodeProfile) -> Result<(), ProfileError> {
    let (node, role) = (groups.node(), profile.labels.role);
    check_level(role, groups.feature_level()).map_err(ProfileError::Refused)?;
    if !groups.has_level(Roster::LEVEL) {
        return Ok(());
    }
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

/// Older binaries would give a compute node shards, and a data node work.
pub(super) fn check_level(role: NodeRole, level: FeatureLevel) -> Result<(), String> {
    if role == NodeRole::All || level >= Roster::LEVEL {
        return Ok(());
    }
    Err(format!(
        "the role {} needs feature level {}; upgrade every node and run `whisp cluster finalize` first",
        role.as_str(),
        Roster::LEVEL
    ))
}
