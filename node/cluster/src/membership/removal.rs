//! Decides whether a node may be removed now, and what the removal has to wait for.
//!
//! A removal cannot be undone and stops the node's API, so one that could not finish is refused. Quorums do not depend
//! on this check: a node may fail just after it, and [`super::reconciler`] then waits.

use protocol::{
    NodeId,
    cluster::{NodeTable, ShardMap},
};
use raft_store::GroupId;
use whisp_base::task::boxed;

use super::{
    TableError,
    reachability::{Quorum, Reachable},
    reconciler::meta_voter_count,
    registry::mark_removed,
    shard_placement::{REPLICAS, next_map},
};
use crate::raft::Groups;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Removal {
    /// The node is removed. Some of its replicas cannot move while the nodes in `waits_for` are down.
    Accepted { waits_for: Vec<NodeId> },
    /// Refused, because the other members are no quorum while these are down.
    NeededForQuorum { down: Vec<NodeId> },
    /// Refused, because the node votes in a group that cannot change its members.
    NoQuorum { group: GroupId, down: Vec<NodeId> },
}

impl Groups {
    /// Like [`Self::remove_node`], unless too few nodes answer.
    #[doc(hidden)]
    #[boxed]
    pub async fn request_removal(&self, node: NodeId) -> Result<Removal, TableError> {
        let health = Health::of(self).await?;
        // Inside the compare-and-swap, so that of two concurrent removals, the second accounts for the first.
        self.change_table(|table| health.remove(table, node)).await
    }
}

/// Removes this node if all its replicas can move at once, to at least three running nodes. Returns whether it did.
#[boxed]
pub async fn leave(groups: &Groups) -> Result<bool, TableError> {
    let health = Health::of(groups).await?;
    groups.change_table(|table| health.leave(table, groups.node())).await
}

struct Health {
    live: Reachable,
    quorums: Vec<Quorum>,
    map: ShardMap,
    /// Nodes without a session.
    lost: Vec<NodeId>,
}

impl Health {
    async fn of(groups: &Groups) -> Result<Self, TableError> {
        let (live, quorums) = groups.live_quorums().await?;
        let map = groups.setting::<ShardMap>(ShardMap::SETTING);
        let map = map.map_err(|error| TableError::Unreadable(error.to_string()))?;
        Ok(Self { live, quorums, map: map.map(|map| map.value).unwrap_or_default(), lost: groups.lost() })
    }

    /// No operator has decided on this removal, so it must not cost a replica.
    fn leave(&self, table: &mut NodeTable, node: NodeId) -> Result<bool, TableError> {
        let others = table.members().filter(|entry| entry.node != node && self.live.contains(entry.node)).count();
        let mut next = table.clone();
        if others >= REPLICAS && self.remove(&mut next, node)? == (Removal::Accepted { waits_for: Vec::new() }) {
            *table = next;
        }
        Ok(table.get(node).is_some_and(|entry| entry.removed))
    }

    /// Changes `table` only if the removal is accepted.
    fn remove(&self, table: &mut NodeTable, node: NodeId) -> Result<Removal, TableError> {
        let mut next = table.clone();
        mark_removed(&mut next, node)?;
        if next != *table
            && let Some(refusal) = self.refusal(&next, node)
        {
            return Ok(refusal);
        }
        *table = next;
        Ok(Removal::Accepted { waits_for: self.blockers(table, node) })
    }

    fn refusal(&self, next: &NodeTable, node: NodeId) -> Option<Removal> {
        let is_needed = |quorum: &&Quorum| quorum.group == GroupId::Meta || quorum.has_voter(node);
        if let Some(lost) = self.quorums.iter().filter(is_needed).find(|quorum| quorum.is_lost()) {
            return Some(Removal::NoQuorum { group: lost.group, down: lost.unreachable.clone() });
        }
        let (live, down): (Vec<_>, Vec<_>) =
            next.members().map(|entry| entry.node).partition(|it| self.live.contains(*it));
        let members = live.len() + down.len();
        let largest_group = meta_voter_count(members).max(members.min(REPLICAS));
        (self.live.contains(node) && 2 * live.len() <= largest_group).then_some(Removal::NeededForQuorum { down })
    }

    /// The nodes that are down and that a shard of `node` needs, as a new voter or for its next quorum.
    fn blockers(&self, table: &NodeTable, node: NodeId) -> Vec<NodeId> {
        let map = next_map(table, &self.map, &self.lost, |_| false);
        let mut blockers = Vec::new();
        for now in self.quorums.iter().filter(|quorum| quorum.has_voter(node)) {
            let GroupId::Shard(shard) = now.group else { continue };
            let Some(next) = self.live.quorum(now.group, &[map.replicas(shard).to_vec()]) else { continue };
            blockers.extend(next.unreachable.iter().copied().filter(|down| next.is_lost() || !now.has_voter(*down)));
        }
        blockers.sort_unstable();
        blockers.dedup();
        blockers
    }
}

#[cfg(test)]
mod tests {
    use protocol::{ShardId, cluster::NodeEntry};

    use super::*;

    const SHARD: GroupId = GroupId::Shard(ShardId(0));

    fn nodes(ids: impl IntoIterator<Item = u64>) -> Vec<NodeId> {
        ids.into_iter().map(NodeId).collect()
    }

    /// The outcome of the last of the removals, in a cluster whose first nodes vote and hold its only shard.
    fn remove(size: u64, down: &[u64], removed: &[u64]) -> Removal {
        let text = String::new;
        let entry = |node| NodeEntry { node, name: text(), address: text(), ticket: text(), removed: false };
        let mut table = NodeTable(nodes(1..=size).into_iter().map(entry).collect());
        let live = Reachable(Some((1..=size).filter(|id| !down.contains(id)).map(NodeId).collect()));
        let map = ShardMap(vec![nodes(1..=size.min(3))]);
        let meta = live.quorum(GroupId::Meta, &[nodes(1..=meta_voter_count(size as usize) as u64)]);
        let quorums = meta.into_iter().chain(live.quorum(SHARD, &map.0)).collect();
        let health = Health { live, quorums, map, lost: vec![] };
        let mut last = None;
        for node in removed.iter().copied().map(NodeId) {
            let outcome = health.remove(&mut table, node).unwrap();
            assert_eq!(table.get(node).unwrap().removed, matches!(outcome, Removal::Accepted { .. }));
            last = Some(outcome);
        }
        last.unwrap()
    }

    #[test]
    fn a_removal_proceeds_waits_or_is_refused() {
        let proceeds = Removal::Accepted { waits_for: vec![] };
        assert_eq!(remove(3, &[], &[1, 2]), proceeds);
        assert_eq!(remove(3, &[3], &[3]), proceeds);
        assert_eq!(remove(4, &[3], &[1]), proceeds);
        assert_eq!(remove(4, &[4], &[1]), Removal::Accepted { waits_for: nodes([4]) });
        assert_eq!(remove(3, &[3], &[1]), Removal::NeededForQuorum { down: nodes([3]) });
        assert_eq!(remove(4, &[3], &[1, 2]), Removal::NeededForQuorum { down: nodes([3]) });
        assert_eq!(remove(2, &[2], &[2]), Removal::NoQuorum { group: SHARD, down: nodes([2]) });
        assert_eq!(remove(5, &[2, 3], &[1]), Removal::NoQuorum { group: SHARD, down: nodes([2, 3]) });
    }
}
