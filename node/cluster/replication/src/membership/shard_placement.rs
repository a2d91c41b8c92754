//! Shard placement. The leader of `meta` computes the shard map, each node opens and closes its replicas to match, and
//! each shard's leader changes the membership ([`super::reconciler`]).

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use openraft::async_runtime::WatchReceiver;
use protocol::{
    NodeId, ShardId,
    cluster::ShardMap,
    peer::{
        PeerCall,
        leader::{MembersOf, NotDone},
    },
};
use raft_store::{GroupId, Raft};
use whisp_base::{
    background::{self, PassError, loops},
    task::boxed,
};

use crate::{
    health::ReplicaState,
    raft::{Groups, group, leader::LeaderCall},
    roster::{NodeRegistry, Roster},
};

/// Replication factor, given enough nodes.
pub(super) const REPLICAS: usize = 3;
/// Interval between checks whether a departing replica can be deleted.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for fetching a shard's membership from its leader.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Rebalances `now` over `nodes`: [`REPLICAS`] replicas per shard in as many zones as possible, and otherwise with replicas
/// and leaders spread evenly. Moves no more replicas than necessary.
fn balanced(now: &ShardMap, nodes: &[NodeId], roster: &Roster) -> ShardMap {
    let copies = REPLICAS.min(nodes.len());
    if copies == 0 {
        return now.clone();
    }
    let mut map: Vec<Vec<NodeId>> =
        now.0.iter().map(|replicas| replicas.iter().copied().filter(|node| nodes.contains(node)).collect()).collect();
    let mut held: BTreeMap<NodeId, usize> = nodes.iter().map(|node| (*node, 0)).collect();
    for replicas in &mut map {
        replicas.truncate(copies);
        replicas.iter().for_each(|node| *held.entry(*node).or_default() += 1);
    }
    // The best node for one more of `replicas`, of which those in `staying` remain.
    let best = |held: &BTreeMap<NodeId, usize>, replicas: &[NodeId], staying: &[NodeId]| {
        let others = held.iter().filter(|(node, _)| !replicas.contains(node));
        others.map(|(node, count)| (roster.zone_mates(*node, staying.iter().copied()), *count, *node)).min()
    };
    for replicas in &mut map {
        while replicas.len() < copies
            && let Some((.., node)) = best(&held, replicas, replicas)
        {
            replicas.push(node);
            *held.entry(node).or_default() += 1;
        }
    }
    // Out of crowded zones, and from the fullest nodes to the emptiest, while that makes a difference.
    loop {
        let places = (0..map.len()).flat_map(|shard| (0..copies).map(move |place| (shard, place)));
        let moves = places.filter_map(|(shard, place)| {
            let mut staying = map[shard].clone();
            let from = staying.remove(place);
            let (mates_after, held_there, to) = best(&held, &map[shard], &staying)?;
            let mates = roster.zone_mates(from, staying);
            let is_better = (mates_after, held_there + 1) < (mates, held[&from]);
            is_better.then(|| ((mates - mates_after, Reverse(held_there), held[&from]), shard, place, to))
        });
        let Some((_, shard, place, to)) = moves.max() else { break };
        *held.entry(map[shard][place]).or_default() -= 1;
        *held.entry(to).or_default() += 1;
        map[shard][place] = to;
    }
    // Balance the preferred leaders (the first replica of each shard), changing no more than necessary.
    let mut leads: BTreeMap<NodeId, usize> = nodes.iter().map(|node| (*node, 0)).collect();
    let most = map.len().div_ceil(nodes.len());
    for replicas in &mut map {
        if leads[&replicas[0]] >= most
            && let Some(place) = (0..replicas.len()).min_by_key(|place| leads[&replicas[*place]])
        {
            replicas.swap(0, place);
        }
        *leads.entry(replicas[0]).or_default() += 1;
    }
    ShardMap(map)
}

/// The nodes eligible for replicas: all storage nodes except those that are gone, or `lost` and without a replica `now`.
/// Excluded nodes fill the list up to [`REPLICAS`], since a replica that may return is better than none.
fn holders(registry: &NodeRegistry, now: &ShardMap, lost: &[NodeId], is_gone: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let members = registry.storage_nodes();
    let (mut gone, mut holders): (Vec<_>, Vec<_>) =
        members.partition(|node| is_gone(*node) || lost.contains(node) && !now.names(*node));
    gone.sort_by_key(|node| !now.names(*node));
    let missing = REPLICAS.saturating_sub(holders.len());
    holders.extend(gone.into_iter().take(missing));
    holders
}

/// The placement that follows `now`.
pub(super) fn next_map(
    registry: &NodeRegistry,
    now: &ShardMap,
    lost: &[NodeId],
    is_gone: impl Fn(NodeId) -> bool,
) -> ShardMap {
    balanced(now, &holders(registry, now, lost, is_gone), &registry.roster)
}

/// Like [`balanced`], except that the `stuck` shards keep their replicas. A shard without a quorum cannot move, and once all
/// its replicas are down, only the map says where its data is.
fn balanced_except(now: &ShardMap, nodes: &[NodeId], roster: &Roster, stuck: &[GroupId]) -> ShardMap {
    let can_move = |index: &usize| !stuck.contains(&GroupId::Shard(ShardId(*index as u16)));
    let movable: Vec<usize> = (0..now.0.len()).filter(can_move).collect();
    let moved = balanced(&ShardMap(movable.iter().map(|index| now.0[*index].clone()).collect()), nodes, roster);
    let mut next = now.clone();
    for (index, replicas) in movable.into_iter().zip(moved.0) {
        next.0[index] = replicas;
    }
    next
}

/// Commits a new shard map if the placement has changed. Runs on the leader of `meta`.
///
/// # Errors
/// A message for the log.
pub(crate) async fn place(
    groups: &Groups,
    registry: &NodeRegistry,
    is_gone: impl Fn(NodeId) -> bool,
) -> Result<(), String> {
    let now = groups.setting::<ShardMap>(ShardMap::SETTING).map_err(|error| error.to_string())?;
    let Some(now) = now else { return Ok(()) };
    let health = groups.health();
    let mut lost = groups.lost();
    lost.extend(registry.storage_nodes().filter(|node| health.progress(*node) == ReplicaState::Stalled));
    let nodes = holders(registry, &now.value, &lost, is_gone);
    let mut next = balanced(&now.value, &nodes, &registry.roster);
    if next != now.value && !lost.is_empty() {
        let quorums = groups.surveyed_quorums(&groups.reachable()).await.map_err(|error| error.to_string())?;
        let stuck: Vec<GroupId> = quorums.iter().filter(|quorum| quorum.is_lost()).map(|quorum| quorum.group).collect();
        next = balanced_except(&now.value, &nodes, &registry.roster, &stuck);
    }
    if next == now.value {
        return Ok(());
    }
    tracing::info!(members = nodes.len(), "rebalancing shards");
    // After a conflicting update, the next round recomputes the map.
    let written = groups.change_setting(ShardMap::SETTING, Some(now.revision), &next).await;
    written.map(drop).map_err(|error| error.to_string())
}

impl LeaderCall for MembersOf {
    type Done = (Vec<NodeId>, u64);

    const WRITES: bool = false;

    fn group(&self) -> GroupId {
        GroupId::Shard(self.shard)
    }

    async fn lead(&self, _groups: &Groups, raft: Raft) -> <Self as PeerCall>::Answer {
        let (now, committed) = {
            let metrics = raft.metrics();
            let now = metrics.borrow_watched();
            (now.membership_config.clone(), now.committed_membership_config.clone())
        };
        if now != committed {
            return Err(NotDone::NotLeader(None));
        }
        let since = now.log_id().map_or(0, |id| id.index);
        Ok((now.membership().nodes().map(|(node, _)| NodeId(*node)).collect(), since))
    }
}

/// Those of `nodes` that have left every shard in the cluster. Empty if any shard's leader does not respond: one of the
/// nodes may hold that shard's only replica.
pub(crate) async fn released(groups: &Groups, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    for shard in groups.shards() {
        nodes.retain(|node| group::is_held_by(groups.store(), shard, *node).is_ok_and(|is_held| !is_held));
        if nodes.is_empty() {
            break;
        }
        let answer = groups.ask(&MembersOf { shard }, ASK_TIMEOUT).await;
        nodes.retain(|node| answer.as_ref().is_ok_and(|(members, _)| !members.contains(node)));
    }
    nodes
}

/// Opens the shards that this node is to hold, and closes those that it does not hold any more, until the groups stop.
#[boxed]
pub async fn host(groups: Groups) {
    groups.answer::<MembersOf>();
    let stopped = groups.stopped();
    let forever = async {
        let mut notifications = groups.notifications().of_cluster();
        loop {
            notifications.mark_unchanged();
            let leaving = loops::SHARD_REPLICAS.retry(|| round(&groups)).await;
            let pause =
                async { if leaving { tokio::time::sleep(POLL_INTERVAL).await } else { std::future::pending().await } };
            tokio::select! {
                () = pause => {}
                _ = notifications.changed() => {}
            }
        }
    };
    stopped.run_until_cancelled(forever).await;
}

/// Returns true while a local replica is waiting to be removed.
async fn round(groups: &Groups) -> Result<bool, PassError> {
    let map = groups.setting::<ShardMap>(ShardMap::SETTING)?;
    let Some(map) = map else { return Ok(false) };
    let mut leaving = false;
    for shard in groups.shards() {
        let (wanted, hosted) = (is_wanted(&map.value, shard, groups.node()), groups.hosted(GroupId::Shard(shard)));
        match hosted {
            None if wanted => {
                tracing::info!(%shard, "opening shard replica");
                groups.host().open(GroupId::Shard(shard)).await?;
            }
            Some(raft) if !wanted => leaving |= !leave(groups, shard, &raft).await?,
            _ => {}
        }
    }
    Ok(leaving)
}

fn is_wanted(map: &ShardMap, shard: ShardId, node: NodeId) -> bool {
    map.replicas(shard).contains(&node)
}

/// Closes and deletes a replica once the shard's leader confirms that this node is no longer a member. Returns false
/// without that confirmation.
async fn leave(groups: &Groups, shard: ShardId, raft: &Raft) -> Result<bool, PassError> {
    let Ok((members, since)) = groups.ask(&MembersOf { shard }, ASK_TIMEOUT).await else { return Ok(false) };
    if members.contains(&groups.node()) {
        return Ok(false);
    }
    tracing::info!(%shard, "removing shard replica");
    let group = GroupId::Shard(shard);
    groups.close(group);
    raft.shutdown().await?;
    let store = groups.store().clone();
    background::blocking(move || store.forget(group, since)).await?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: impl IntoIterator<Item = u64>) -> Vec<NodeId> {
        ids.into_iter().map(NodeId).collect()
    }

    fn balanced(now: &ShardMap, nodes: &[NodeId]) -> ShardMap {
        super::balanced(now, nodes, &Roster::default())
    }

    fn moves(before: &ShardMap, after: &ShardMap) -> usize {
        let added =
            |(before, after): (&Vec<NodeId>, &Vec<NodeId>)| after.iter().filter(|node| !before.contains(node)).count();
        before.0.iter().zip(&after.0).map(added).sum()
    }

    fn check(map: &ShardMap, nodes: &[NodeId]) {
        let copies = REPLICAS.min(nodes.len());
        let count = |node: &NodeId| map.0.iter().filter(|replicas| replicas.contains(node)).count();
        let leads = |node: &NodeId| map.0.iter().filter(|replicas| replicas[0] == *node).count();
        for replicas in &map.0 {
            assert_eq!(replicas.len(), copies);
            assert!(replicas.iter().all(|node| nodes.contains(node)));
            assert!((1..copies).all(|place| !replicas[..place].contains(&replicas[place])), "{replicas:?}");
        }
        let held: Vec<usize> = nodes.iter().map(count).collect();
        assert!(held.iter().max().unwrap() - held.iter().min().unwrap() <= 1, "{held:?}");
        let most = map.0.len().div_ceil(nodes.len());
        assert!(nodes.iter().all(|node| leads(node) <= most + 1), "{map:?}");
        assert_eq!(balanced(map, nodes), *map, "it is settled");
    }

    /// Nodes 2 to 5, and 1, which was removed.
    fn table() -> NodeRegistry {
        let mut registry = NodeRegistry::in_zones("-----");
        registry.table.0[0].removed = true;
        registry
    }

    #[test]
    fn who_is_gone_keeps_its_shards_while_nobody_can_have_them() {
        let now = ShardMap(vec![nodes([2, 4, 5])]);
        let gone = |gone: &'static [u64]| holders(&table(), &now, &[], |node| gone.contains(&node.0));
        assert_eq!(gone(&[]), nodes([2, 3, 4, 5]));
        assert_eq!(gone(&[4]), nodes([2, 3, 5]));
        assert_eq!(gone(&[3, 4]), nodes([2, 5, 4]));
    }

    /// A leader that has just started does not know for how long anybody has been away.
    #[test]
    fn who_was_replaced_gets_no_shard_before_it_is_back() {
        let now = ShardMap(vec![nodes([2, 4, 5])]);
        assert_eq!(holders(&table(), &now, &nodes([3, 4]), |_| false), nodes([2, 4, 5]));
    }

    #[test]
    fn a_shard_without_a_quorum_keeps_its_placement_while_the_others_move() {
        let (live, stuck) = (nodes(1..=3), [GroupId::Shard(ShardId(0))]);
        let next = balanced_except(&ShardMap(vec![nodes(4..=6), nodes([1, 2, 4])]), &live, &Roster::default(), &stuck);
        assert_eq!(next, ShardMap(vec![nodes(4..=6), nodes(1..=3)]));
        assert_eq!(balanced_except(&next, &live, &Roster::default(), &stuck), next);
    }

    #[test]
    fn shards_follow_the_nodes_that_come_and_go() {
        for shards in [1, 8, 64] {
            let mut map = ShardMap(vec![nodes([1]); shards]);
            check(&map, &nodes([1]));
            for last in 2..=9 {
                let now = nodes(1..=last);
                let next = balanced(&map, &now);
                check(&next, &now);
                // One node more takes its share, and nothing else moves.
                let share = (shards * REPLICAS.min(now.len())).div_ceil(now.len());
                if last > 3 {
                    assert!(moves(&map, &next) <= share, "{} moves of {share}", moves(&map, &next));
                }
                map = next;
            }
            for first in 2..=9 {
                let now = nodes(first..=9);
                map = balanced(&map, &now);
                check(&map, &now);
            }
        }
    }
}
