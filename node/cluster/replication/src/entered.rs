//! The result of bootstrap, from which a node chooses its timers and opens its groups.

use protocol::{NodeId, cluster::ClusterSettings};
use raft_store::Member;

use crate::data_key::DataKey;

/// A node's membership after bootstrap.
pub struct Entered {
    pub member: Member,
    pub key: DataKey,
    /// Peers listed in the join response.
    pub known: Vec<(NodeId, String)>,
}

impl Entered {
    /// The settings of the new cluster, if this node is its founder.
    pub fn founding(&self, shards: u16) -> Option<ClusterSettings> {
        let cluster_id = self.member.cluster_id.clone();
        self.member.founding.then_some(ClusterSettings { cluster_id, shards })
    }
}
