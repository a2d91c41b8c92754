//! Answers join requests, and refuses binaries that do not support the cluster's feature level. No node
//! joins while the token is rotated.

use protocol::{
    cluster::NodeEntry,
    level::FeatureLevel,
    peer::{
        join::{Join, Joined},
        level::{Admission, VersionedJoin},
    },
};
use tokio::runtime::Handle;

use super::{TableError, tokens};
use crate::{data_key::DataKey, raft::Groups};

const LOG_TARGET: &str = "node::cluster::table";

impl Groups {
    /// Starts serving join requests.
    pub fn let_in(&self, key: &DataKey) {
        let admit = {
            let (groups, key) = (self.clone(), key.clone());
            move |request: VersionedJoin| {
                let (groups, key) = (groups.clone(), key.clone());
                async move {
                    groups.admit(&request, &key).await.unwrap_or_else(|error| Admission::Failed(error.to_string()))
                }
            }
        };
        let versioned = admit.clone();
        self.peers().serve(&Handle::current(), move |_, request: VersionedJoin| versioned(request));
        self.peers().serve(&Handle::current(), move |_, join: Join| {
            let admission = admit(VersionedJoin { join, highest: FeatureLevel::ACTIONS });
            async move {
                match admission.await {
                    Admission::Admitted { joined, .. } => Ok(joined),
                    Admission::TooOld { required } => Err(too_old(required, FeatureLevel::ACTIONS)),
                    Admission::Failed(cause) => Err(cause),
                }
            }
        });
    }

    /// Registers a new node and builds its join response. Idempotent: the same ticket gets the same node id.
    async fn admit(&self, request: &VersionedJoin, key: &DataKey) -> Result<Admission, TableError> {
        let VersionedJoin { join, highest } = request;
        // The caller has the token of both clusters, and most likely means the other.
        if let Some(cluster) = self.displaced_cluster().and_then(|caller| caller.cluster_id) {
            return Ok(Admission::Failed(format!(
                "this node is empty, and has the address of a member of cluster {cluster}"
            )));
        }
        let registered = self.change_table(|table| {
            // This check must stay inside the compare-and-swap. Finalizing rewrites the registry together with the
            // level, so an admission that raced with it conflicts and is checked again.
            let level = self.feature_level().max(self.store().data_version());
            if *highest < level {
                return Ok(Err(Admission::TooOld { required: level }));
            }
            if let Some(entry) = table.0.iter_mut().find(|entry| entry.ticket == join.ticket) {
                join.address.clone_into(&mut entry.address);
                return if entry.removed { Err(TableError::Removed(entry.node)) } else { Ok(Ok((entry.node, level))) };
            }
            // A new node would have only one of the two tokens. Starting a rotation also rewrites the registry.
            if self.token_rotation().map_err(|error| TableError::Unreadable(error.to_string()))?.is_some() {
                return Ok(Err(Admission::Failed(tokens::UNFINISHED.to_owned())));
            }
            let node = table.next();
            table.0.push(NodeEntry {
                node,
                name: join.name.clone(),
                address: join.address.clone(),
                ticket: join.ticket.clone(),
                removed: false,
            });
            Ok(Ok((node, level)))
        });
        let (node, level) = match registered.await? {
            Ok(admitted) => admitted,
            Err(refusal) => return Ok(refusal),
        };
        tracing::info!(target: LOG_TARGET, %node, name = join.name, "node joined the cluster");
        let members = self.node_table()?.value;
        let members = members.members().map(|entry| (entry.node, entry.address.clone())).collect();
        let joined = Joined { node, cluster_id: self.settings().cluster_id.clone(), data_key: key.bytes(), members };
        Ok(Admission::Admitted { joined, level })
    }
}

/// The refusal that the joining node reports.
pub(super) fn too_old(required: FeatureLevel, highest: FeatureLevel) -> String {
    format!(
        "the cluster needs feature level {required}, but this node supports only level {highest}; \
         upgrade it to the version that the cluster runs"
    )
}
