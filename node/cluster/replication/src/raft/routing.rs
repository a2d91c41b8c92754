//! Finds the leader of a group: from the local replica, from earlier answers, or by way of another replica.

use std::sync::atomic::Ordering;

use openraft::async_runtime::WatchReceiver;
use protocol::{NodeId, SessionId, ShardId, cluster::ShardMap};
use raft_store::GroupId;
use rand::seq::IteratorRandom;
use tokio::sync::MutexGuard;

use super::{Groups, group, leader::Leader};

impl Groups {
    /// Whether this node leads `shard`. Periodic shard maintenance runs on the leader.
    pub fn leads(&self, shard: ShardId) -> bool {
        matches!(self.leader(GroupId::Shard(shard)), Leader::Here(_))
    }

    /// Whether the leader of `shard` would take back any work that this node took on, because their link is down
    /// and they have no detour.
    pub fn is_cut_off_from(&self, shard: ShardId) -> bool {
        self.is_unhealthy()
            && matches!(self.leader(GroupId::Shard(shard)), Leader::There(leader) if self.health().is_cut_off(leader))
    }

    /// Who leads `group`, as far as this node knows.
    pub(crate) fn leader(&self, group: GroupId) -> Leader {
        if let Some(raft) = self.hosted(group) {
            let leader = raft.metrics().borrow_watched().current_leader;
            if leader == Some(self.0.node.0) {
                return Leader::Here(raft);
            }
            // A replica outside the membership does not learn of elections.
            let has_joined = leader.is_some() || raft.voter_ids().any(|voter| voter == self.0.node.0);
            if has_joined && self.should_hold(group) {
                return leader.map_or(Leader::Unknown, |leader| Leader::There(NodeId(leader)));
            }
        }
        match self.0.leaders[group.number() as usize].load(Ordering::Relaxed) {
            0 => self.some_replica(group).map_or(Leader::Unknown, Leader::There),
            leader => Leader::There(NodeId(leader)),
        }
    }

    pub(super) fn should_hold(&self, group: GroupId) -> bool {
        let GroupId::Shard(shard) = group else { return true };
        // If the disk cannot be read, this node is of no use anyway.
        group::is_held_by(&self.0.store, shard, self.0.node).unwrap_or(true)
    }

    /// Any other node that should hold `group`: it knows who leads.
    fn some_replica(&self, group: GroupId) -> Option<NodeId> {
        let GroupId::Shard(shard) = group else { return None };
        let map = self.setting::<ShardMap>(ShardMap::SETTING).ok()??;
        let (others, lost) =
            (map.value.replicas(shard).iter().copied().filter(|node| *node != self.0.node), self.lost());
        // Not always the same one, in case it is gone.
        let health = self.health();
        let living =
            others.clone().filter(|node| !lost.contains(node) && health.is_linked(*node)).choose(&mut rand::rng());
        living.or_else(|| others.choose(&mut rand::rng()))
    }

    /// The last session of each node that has none any more.
    pub(crate) fn ended_sessions(&self) -> Vec<SessionId> {
        // If the disk cannot be read, this node is of no use anyway.
        let sessions = self.0.store.meta().sessions().unwrap_or_default();
        sessions.iter().filter(|newest| !newest.open).map(|newest| newest.session).collect()
    }

    /// Nodes whose last session has ended. Requests to them are likely to time out.
    pub(crate) fn lost(&self) -> Vec<NodeId> {
        self.ended_sessions().iter().map(|session| session.node).collect()
    }

    /// Clears leader hints that point to lost nodes, or to those that this node could not ask whether they still lead.
    pub(crate) fn forget_lost_leaders(&self) {
        let (lost, health) = (self.lost(), self.health());
        for leader in &self.0.leaders {
            let hint = NodeId(leader.load(Ordering::Relaxed));
            if lost.contains(&hint) || health.is_cut_off(hint) {
                leader.store(0, Ordering::Relaxed);
            }
        }
    }

    /// Keeps a transfer of leadership and a change of voters apart. openraft never cancels a transfer, so a leader whose
    /// successor loses its vote would refuse writes until it restarts.
    pub(crate) async fn lock_voters(&self, group: GroupId) -> MutexGuard<'_, ()> {
        self.0.voter_locks[group.number() as usize].lock().await
    }

    /// Updates the leader hint of `group`.
    pub(crate) fn led_by(&self, group: GroupId, leader: Option<NodeId>) {
        let leader = leader.filter(|leader| *leader != self.0.node).map_or(0, |leader| leader.0);
        self.0.leaders[group.number() as usize].store(leader, Ordering::Relaxed);
    }
}
