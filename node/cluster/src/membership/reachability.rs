//! Which members this node can reach, and whether they are a quorum. For diagnostics only: openraft keeps naming a
//! leader until it hears of another.

use std::collections::BTreeSet;

use openraft::async_runtime::WatchReceiver;
use protocol::{NodeId, cluster::ShardMap, peer::Lane};
use raft_store::{GroupId, StoreError};
use whisp_transport::liveness::Members;

use crate::raft::Groups;

/// How many of a group's voters this node can reach.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    pub group: GroupId,
    pub voters: usize,
    pub unreachable: Vec<NodeId>,
}

impl Quorum {
    pub fn reachable(&self) -> usize {
        self.voters - self.unreachable.len()
    }

    pub fn is_lost(&self) -> bool {
        2 * self.reachable() <= self.voters && self.voters > 0
    }
}

/// The nodes that gossip lists as live or that have an open connection. Either suffices, because a firewall may block
/// gossip, and not all nodes connect to each other.
#[doc(hidden)]
pub struct Reachable(Option<BTreeSet<NodeId>>);

impl Reachable {
    pub fn contains(&self, node: NodeId) -> bool {
        self.0.as_ref().is_none_or(|nodes| nodes.contains(&node))
    }

    fn quorum(&self, group: GroupId, voters: impl ExactSizeIterator<Item = NodeId>) -> Quorum {
        Quorum { group, voters: voters.len(), unreachable: voters.filter(|voter| !self.contains(*voter)).collect() }
    }
}

impl Groups {
    /// Includes every node before [`Groups::use_gossip`].
    #[doc(hidden)]
    pub fn reachable(&self) -> Reachable {
        Reachable(self.gossip().map(|members: &Members| {
            let connected = self.peers().report().into_iter().filter(|peer| peer.connected.contains(&Lane::Control));
            let live = members.live();
            connected.map(|peer| NodeId(peer.node)).chain(live.iter().map(|it| it.node)).chain([self.node()]).collect()
        }))
    }

    /// The quorum of `meta` and of every shard, including those without a replica on this node.
    ///
    /// # Errors
    /// If the shard map cannot be read.
    #[doc(hidden)]
    pub fn quorums(&self, reachable: &Reachable) -> Result<Vec<Quorum>, StoreError> {
        let map = self.setting::<ShardMap>(ShardMap::SETTING)?;
        let shards = self.shards().filter_map(|shard| {
            let group = GroupId::Shard(shard);
            let placed = || Some(reachable.quorum(group, map.as_ref()?.value.replicas(shard).iter().copied()));
            self.local_quorum(group, reachable).or_else(placed)
        });
        Ok(self.local_quorum(GroupId::Meta, reachable).into_iter().chain(shards).collect())
    }

    /// `None` without a local replica that knows its voters. A membership change needs both its old and new quorum.
    pub(crate) fn local_quorum(&self, group: GroupId, reachable: &Reachable) -> Option<Quorum> {
        let voters = self.hosted(group)?.metrics().borrow_watched().membership_config.get_joint_config().clone();
        let quorums = voters.iter().map(|voters| reachable.quorum(group, voters.iter().copied().map(NodeId)));
        quorums.max_by_key(Quorum::is_lost)
    }
}
