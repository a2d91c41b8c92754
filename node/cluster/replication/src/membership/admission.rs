//! Answers join requests, and refuses binaries that do not support the cluster's feature level. No node
//! joins while the token is rotated.

use protocol::{
    NodeId,
    cluster::NodeEntry,
    level::FeatureLevel,
    peer::{
        Call, PeerCall,
        join::{Join, Joined},
        level::{Admission, VersionedJoin},
    },
};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::{TableError, tokens};
use crate::{
    data_key::DataKey,
    raft::{Groups, node_table::unreadable},
    roster::{NodeProfile, NodeRegistry},
};

/// A join request with the caller's profile, which is stored in the same write.
#[derive(Clone, Serialize, Deserialize)]
pub struct ProfiledJoin {
    pub request: VersionedJoin,
    pub profile: NodeProfile,
    /// The ID that the caller was given earlier. It has departed if the table lacks it.
    pub node: Option<NodeId>,
}

impl PeerCall for ProfiledJoin {
    const CALL: Call = Call::PROFILED_JOIN;
    /// `Err`: why the cluster does not take a node with this profile.
    type Answer = Result<Admission, String>;
}

impl Groups {
    /// Starts serving join requests.
    pub fn let_in(&self, key: &DataKey) {
        let (groups, key) = (self.clone(), key.clone());
        self.peers().serve(&Handle::current(), move |_, request: ProfiledJoin| {
            let (groups, key) = (groups.clone(), key.clone());
            async move {
                Ok(groups.admit(&request, &key).await.unwrap_or_else(|error| Admission::Failed(error.to_string())))
            }
        });
    }

    /// Registers a new node and builds its join response. Idempotent: the same ticket gets the same node id.
    async fn admit(&self, request: &ProfiledJoin, key: &DataKey) -> Result<Admission, TableError> {
        // The caller has the token of both clusters, and most likely means the other.
        if let Some(cluster) = self.displaced_cluster().and_then(|caller| caller.cluster_id) {
            return Ok(Admission::Failed(format!(
                "this node is empty, and has the address of a member of cluster {cluster}"
            )));
        }
        let (node, level) = match self.change_registry(|registry| self.enlist(registry, request)).await? {
            Ok(admitted) => admitted,
            Err(refusal) => return Ok(refusal),
        };
        if request.node.is_none() {
            tracing::info!(%node, name = request.request.join.name, "node joined the cluster");
        }
        let members = self.node_table()?.value;
        let members = members.members().map(|entry| (entry.node, entry.address.clone())).collect();
        let joined = Joined { node, cluster_id: self.settings().cluster_id.clone(), data_key: key.bytes(), members };
        Ok(Admission::Admitted { joined, level })
    }

    /// Adds the caller to `registry`, or returns the refusal.
    fn enlist(
        &self,
        registry: &mut NodeRegistry,
        ProfiledJoin { request: VersionedJoin { join, highest }, profile, node }: &ProfiledJoin,
    ) -> Result<Result<(NodeId, FeatureLevel), Admission>, TableError> {
        // This check must stay inside the compare-and-swap. Finalizing rewrites the registry together with the
        // level, so an admission that raced with it conflicts and is checked again.
        let level = self.feature_level().max(self.store().data_version());
        if *highest < level {
            return Ok(Err(Admission::TooOld { required: level }));
        }
        let is_caller = |entry: &&mut NodeEntry| Some(entry.node) == *node || entry.ticket == join.ticket;
        if let Some(entry) = registry.table.0.iter_mut().find(is_caller) {
            // A node that has run registers a new address itself, once it has shown that it is no clone.
            let sessions = self.store().meta().sessions().map_err(unreadable)?;
            if sessions.iter().all(|newest| Some(newest.session.node) != *node) {
                join.address.clone_into(&mut entry.address);
            }
            return if entry.removed { Err(TableError::Removed(entry.node)) } else { Ok(Ok((entry.node, level))) };
        }
        // A new node would have only one of the two tokens. Starting a rotation also rewrites the registry.
        if self.token_rotation().map_err(unreadable)?.is_some() {
            return Ok(Err(Admission::Failed(tokens::UNFINISHED.to_owned())));
        }
        let node = node.unwrap_or_else(|| registry.next_id());
        let Join { ticket, name, address } = join.clone();
        registry.table.0.push(NodeEntry { node, name, address, ticket, removed: false });
        registry.table.0.sort_by_key(|entry| entry.node);
        registry.roster.set_profile(node, profile.clone());
        Ok(Ok((node, level)))
    }
}

/// The refusal that the joining node reports.
pub(super) fn too_old(required: FeatureLevel, highest: FeatureLevel) -> String {
    format!(
        "the cluster needs feature level {required}, but this node supports only level {highest}; \
         upgrade it to the version that the cluster runs"
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<super::ProfiledJoin>();
    }
}
