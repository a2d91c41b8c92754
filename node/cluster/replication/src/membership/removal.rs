//! Decides whether a node may be removed now, and what the removal has to wait for.
//!
//! A removal cannot be undone and stops the node's API, so one that could not finish is refused. Quorums do not depend
//! on this check: a node may fail just after it, and [`super::reconciler`] then waits.

pub mod standing;

use std::collections::BTreeSet;

use protocol::{NodeId, cluster::ShardMap};
use raft_store::GroupId;
use whisp_base::task::boxed;

use super::{
    TableError,
    reachability::{Quorum, Reachable},
    registry::mark_removed,
    shard_placement::{REPLICAS, next_map},
    voters::meta_voter_count,
};
use crate::{
    health::LinkState,
    raft::{Groups, node_table::unreadable},
    roster::{NodeRegistry, Roster},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Removal {
    /// The node is removed. Some of its replicas cannot move while the nodes in `waits_for` are down.
    Accepted { waits_for: Vec<NodeId> },
    /// Refused, because the other members are no quorum while these are down, stalled or behind a broken link.
    NeededForQuorum { down: Vec<NodeId> },
    /// Refused, because the node votes in a group that cannot change its members.
    NoQuorum { group: GroupId, down: Vec<NodeId> },
    /// Refused by the caller's [`Review`], for this reason.
    Vetoed(String),
}

/// Gets the rosters before and after a removal that is about to be proposed, and may refuse it with a reason. It runs
/// again if the registry changes meanwhile.
pub type Review<'a> = dyn Fn(&Roster, &Roster) -> Result<(), String> + Sync + 'a;

const TOO_FEW: &str = "leaving needs three other running nodes that can take its replicas";

impl Groups {
    /// Like [`Self::remove_node`], unless too few nodes answer or `review` refuses.
    #[boxed]
    pub async fn request_removal<'a>(&self, node: NodeId, review: &'a Review<'a>) -> Result<Removal, TableError> {
        let health = Health::of(self).await?;
        // Inside the compare-and-swap, so that of two concurrent removals, the second accounts for the first.
        self.change_registry(|registry| health.remove(registry, node, review)).await
    }
}

/// Removes this node if all its replicas can move at once, to at least three running nodes. The inner error says why it
/// stays a member.
#[boxed]
pub async fn leave<'a>(groups: &Groups, review: &'a Review<'a>) -> Result<Result<(), String>, TableError> {
    let health = Health::of(groups).await?;
    let left = groups.change_registry(|registry| {
        if registry.is_removed(groups.node()) {
            return Ok(Ok(()));
        }
        // The node would miss the new token. Starting a rotation rewrites the registry, so this check cannot be late.
        if groups.token_rotation().map_err(unreadable)?.is_some() {
            return Ok(Err("a rotation of the cluster token is unfinished".to_owned()));
        }
        health.leave(registry, groups.node(), review)
    });
    left.await
}

struct Health {
    live: Reachable,
    quorums: Vec<Quorum>,
    faulty_links: BTreeSet<(NodeId, NodeId)>,
    map: ShardMap,
    /// Nodes without a session.
    lost: Vec<NodeId>,
}

impl Health {
    async fn of(groups: &Groups) -> Result<Self, TableError> {
        let (live, quorums, health) = groups.live_quorums().await?;
        let faulty_links = health.faulty_links(LinkState::Unstable);
        let map = groups.setting::<ShardMap>(ShardMap::SETTING);
        let map = map.map_err(|error| TableError::Unreadable(error.to_string()))?;
        Ok(Self { live, quorums, faulty_links, map: map.map(|map| map.value).unwrap_or_default(), lost: groups.lost() })
    }

    /// No operator has decided on this removal, so it must not cost a replica.
    fn leave(
        &self,
        registry: &mut NodeRegistry,
        node: NodeId,
        review: &Review<'_>,
    ) -> Result<Result<(), String>, TableError> {
        let others = registry.storage_nodes().filter(|other| *other != node && self.live.contains(*other)).count();
        let mut next = registry.clone();
        let moves_at_once = Removal::Accepted { waits_for: Vec::new() };
        if others < REPLICAS || self.remove(&mut next, node, &|_, _| Ok(()))? != moves_at_once {
            return Ok(Err(TOO_FEW.to_owned()));
        }
        next.mark_left(node);
        Ok(review(&registry.roster, &next.roster).map(|()| *registry = next))
    }

    /// Changes `registry` only if the removal is accepted.
    fn remove(&self, registry: &mut NodeRegistry, node: NodeId, review: &Review<'_>) -> Result<Removal, TableError> {
        let mut next = registry.clone();
        mark_removed(&mut next, node)?;
        next.normalize();
        let veto = || review(&registry.roster, &next.roster).err().map(Removal::Vetoed);
        if !registry.is_removed(node)
            && let Some(refusal) = self.refusal(&next, node).or_else(veto)
        {
            return Ok(refusal);
        }
        *registry = next;
        Ok(Removal::Accepted { waits_for: self.blockers(registry, node) })
    }

    fn refusal(&self, next: &NodeRegistry, node: NodeId) -> Option<Removal> {
        let is_needed = |quorum: &&Quorum| quorum.group == GroupId::Meta || quorum.has_voter(node);
        if let Some(lost) = self.quorums.iter().filter(is_needed).find(|quorum| quorum.is_lost()) {
            return Some(Removal::NoQuorum { group: lost.group, down: lost.unreachable.clone() });
        }
        let (live, down) = self.connected(next.storage_nodes().collect());
        let members = live.len() + down.len();
        let largest_group = meta_voter_count(members).max(members.min(REPLICAS));
        let is_counted = self.live.contains(node) && next.roster.role(node).stores_data();
        (is_counted && 2 * live.len() <= largest_group).then_some(Removal::NeededForQuorum { down })
    }

    /// Divides `nodes` into running ones that all have links to each other, and the rest.
    fn connected(&self, mut nodes: Vec<NodeId>) -> (Vec<NodeId>, Vec<NodeId>) {
        let is_cut = |one: NodeId, other: NodeId| self.faulty_links.contains(&(one.min(other), one.max(other)));
        let all = nodes.clone();
        nodes.sort_by_key(|node| all.iter().filter(|other| is_cut(*node, **other)).count());
        let (mut connected, mut rest) = (Vec::new(), Vec::new());
        for node in nodes {
            match self.live.contains(node) && !connected.iter().any(|other| is_cut(node, *other)) {
                true => connected.push(node),
                false => rest.push(node),
            }
        }
        (connected, rest)
    }

    /// The nodes that are down and that a shard of `node` needs, as a new voter or for its next quorum.
    fn blockers(&self, registry: &NodeRegistry, node: NodeId) -> Vec<NodeId> {
        let map = next_map(registry, &self.map, &self.lost, |_| false);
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
    use protocol::ShardId;

    use super::*;

    const SHARD: GroupId = GroupId::Shard(ShardId(0));

    fn nodes(ids: impl IntoIterator<Item = u64>) -> Vec<NodeId> {
        ids.into_iter().map(NodeId).collect()
    }

    /// The outcome of the last of the removals, in a cluster whose first nodes vote and hold its only shard.
    fn remove(size: u64, down: &[u64], removed: &[u64]) -> Removal {
        remove_beside(&[], size, down, removed)
    }

    fn remove_beside(faulty_links: &[(u64, u64)], size: u64, down: &[u64], removed: &[u64]) -> Removal {
        let faulty_links = faulty_links.iter().map(|(one, other)| (NodeId(*one), NodeId(*other))).collect();
        let mut registry = NodeRegistry::in_zones(&"-".repeat(size as usize));
        let live = Reachable(Some((1..=size).filter(|id| !down.contains(id)).map(NodeId).collect()));
        let map = ShardMap(vec![nodes(1..=size.min(3))]);
        let meta = live.quorum(GroupId::Meta, &[nodes(1..=meta_voter_count(size as usize) as u64)]);
        let quorums = meta.into_iter().chain(live.quorum(SHARD, &map.0)).collect();
        let health = Health { live, quorums, faulty_links, map, lost: vec![] };
        let mut last = None;
        for node in removed.iter().copied().map(NodeId) {
            let outcome = health.remove(&mut registry, node, &|_, _| Ok(())).unwrap();
            assert_eq!(registry.table.get(node).unwrap().removed, matches!(outcome, Removal::Accepted { .. }));
            last = Some(outcome);
        }
        last.unwrap()
    }

    #[test]
    fn the_remaining_nodes_must_reach_each_other() {
        let proceeds = Removal::Accepted { waits_for: vec![] };
        assert_eq!(remove_beside(&[(2, 3)], 3, &[], &[1]), Removal::NeededForQuorum { down: nodes([3]) });
        assert_eq!(remove_beside(&[(2, 3)], 3, &[], &[2]), proceeds);
        assert_eq!(remove_beside(&[(2, 3), (2, 4)], 4, &[], &[1]), proceeds);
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
