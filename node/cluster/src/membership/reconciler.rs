//! Membership reconciler, run by each group's leader. New nodes join as learners and become voters once they have
//! caught up; nodes that stay unresponsive are replaced.
//!
//! Each step rereads the membership and makes one change, so any leader can continue after an interrupted step.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use futures_util::future::{BoxFuture, join_all};
use openraft::{BasicNode, ChangeMembers, async_runtime::WatchReceiver};
use protocol::{
    NodeId, SessionId,
    cluster::{NodeTable, ShardMap},
};
use raft_store::{
    GroupId, NewestSession, Raft, StoreError,
    mistakes::{Mistake, makes},
};
use whisp_base::task::boxed;
use whisp_transport::liveness::Members;

use super::{progress::Progress, shard_placement};
use crate::raft::{Groups, leader::is_alone};

const LOG_TARGET: &str = "node::cluster::membership";

/// Maximum number of `meta` voters. All other nodes are learners.
const MAX_VOTERS: usize = 5;
/// Intervals between rounds, with and without pending changes.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// A change that is not committed within this time is retried.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the successor to take over, beyond its election's round trips and fsyncs.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time to lead before yielding to the preferred leader: a node that has just started is busy.
const SETTLED: Duration = Duration::from_secs(5);
/// For this long after its start, a node of a new cluster yields at once, because the cluster has no work yet.
const FORMING: Duration = Duration::from_secs(30);

/// The target membership of a group. The first voter is a shard's preferred leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
}

impl Wanted {
    fn includes(&self, node: u64) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }
}

/// The number of `meta` voters among so many members: odd, and at most five.
pub(super) fn meta_voter_count(members: usize) -> usize {
    let number = members.clamp(1, MAX_VOTERS);
    number - usize::from(number.is_multiple_of(2))
}

/// Chooses the voters of `meta`. Members that are gone do not count, unless fewer than three others remain.
/// `members` is in order of preference, both for promotion and for staying when there are too many voters.
fn meta_voters(
    members: &[u64],
    now: &BTreeSet<u64>,
    is_gone: impl Fn(u64) -> bool,
    is_ready: impl Fn(u64) -> bool,
) -> Vec<u64> {
    let present = members.iter().filter(|node| !is_gone(**node)).count();
    let number = meta_voter_count(present.max(members.len().min(shard_placement::REPLICAS)));
    let mut voters: Vec<u64> = members.iter().copied().filter(|node| now.contains(node)).collect();
    let mut ready: Vec<u64> =
        members.iter().copied().filter(|node| !now.contains(node) && is_ready(*node)).rev().collect();
    // Those that are gone last, so that they are the first to be dropped.
    voters.sort_by_key(|voter| is_gone(*voter));
    voters.truncate(number);
    // Two by two, so that the number stays odd.
    while voters.len() < number && (voters.len().is_multiple_of(2) && !ready.is_empty() || ready.len() > 1) {
        voters.extend(ready.pop());
    }
    for voter in &mut voters {
        if is_gone(*voter)
            && let Some(node) = ready.pop()
        {
            *voter = node;
        }
    }
    voters.sort_unstable();
    voters
}

/// Whether the voters may change from `now` to `goal` while the nodes in `without` lack code blobs. Every new voter and
/// a majority must have all blobs, as after an upload. One existing voter with a full disk thus does not block the
/// change.
fn keep_code(goal: &BTreeSet<u64>, now: &BTreeSet<u64>, without: &BTreeSet<u64>) -> bool {
    without.is_subset(now) && 2 * without.len() < goal.len()
}

/// Whether the voters may change from `now` to `goal`. A membership takes effect when it is appended, so without a `live`
/// quorum of `goal`, the group could neither commit it nor undo it.
fn keeps_quorum(goal: &BTreeSet<u64>, now: &BTreeSet<u64>, live: &BTreeSet<u64>) -> bool {
    goal.difference(now).all(|new| live.contains(new)) && 2 * goal.intersection(live).count() > goal.len()
}

/// Removed nodes that are still running. They must learn of their removal and finish their work first.
fn leaving(groups: &Groups, table: &NodeTable) -> Result<Vec<u64>, StoreError> {
    let sessions = groups.store().meta().sessions()?;
    let runs = |node: NodeId| sessions.iter().any(|newest| newest.open && newest.session.node == node);
    Ok(table.0.iter().filter(|entry| entry.removed && runs(entry.node)).map(|entry| entry.node.0).collect())
}

/// Reconciles the groups that this node leads, until they stop. `evict_after`: how long an unresponsive node keeps its
/// votes and shards. `may_lead`: whether a node may take leadership now. `prepare`: syncs a learner's code blobs before
/// it votes in `meta`.
pub async fn run<P>(
    groups: Groups,
    evict_after: Duration,
    may_lead: impl Fn(NodeId) -> bool + Send + Sync + 'static,
    prepare: impl Fn(NodeId) -> P + Send + Sync + 'static,
) where
    P: Future<Output = bool> + Send,
{
    let (since, ended) = (BTreeMap::new(), BTreeMap::new());
    let reconciler =
        Reconciler { groups, evict_after, may_lead: Box::new(may_lead), started: Instant::now(), since, ended };
    reconcile(reconciler, &|node| Box::pin(prepare(node))).await;
}

/// The argument `prepare` of [`run`], without its type.
type Prepare<'a> = dyn Fn(NodeId) -> BoxFuture<'a, bool> + Sync + 'a;

#[boxed]
async fn reconcile<'a>(mut reconciler: Reconciler, prepare: &'a Prepare<'a>) {
    let stopped = reconciler.groups.stopped();
    let forever = async {
        let mut notifications = reconciler.groups.notifications().of_cluster();
        loop {
            notifications.mark_unchanged();
            let busy = reconciler.round(prepare).await;
            let alone = reconciler.groups.are_alone();
            let pause = async {
                match (busy, alone) {
                    (true, _) => tokio::time::sleep(BUSY_INTERVAL).await,
                    // A node is not notified when it gains leadership.
                    (false, false) if reconciler.is_forming() => tokio::time::sleep(BUSY_INTERVAL).await,
                    (false, false) => tokio::time::sleep(IDLE_INTERVAL).await,
                    // A single node only needs to react to notifications.
                    (false, true) => std::future::pending().await,
                }
            };
            tokio::select! {
                () = pause => {}
                _ = notifications.changed() => {}
            }
        }
    };
    stopped.run_until_cancelled(forever).await;
}

struct Reconciler {
    groups: Groups,
    evict_after: Duration,
    may_lead: Box<dyn Fn(NodeId) -> bool + Send + Sync>,
    started: Instant,
    /// Since when this node leads each group, and in which term.
    since: BTreeMap<GroupId, (u64, Instant)>,
    /// Sessions that ended without a successor, and when this node first saw that. Tracked on followers too, so that a
    /// leader change does not restart `evict_after`.
    ended: BTreeMap<SessionId, Instant>,
}

impl Reconciler {
    fn follow_sessions(&mut self) {
        let first_seen = |session| (session, self.ended.get(&session).copied().unwrap_or_else(Instant::now));
        self.ended = self.groups.ended_sessions().into_iter().map(first_seen).collect();
    }

    /// Whether `node` has been unresponsive or without a session for `evict_after`.
    fn is_gone(&self, progress: &Progress, node: u64) -> bool {
        let ended = self.ended.iter().find(|(session, _)| session.node.0 == node);
        let without_session = ended.map_or(Duration::ZERO, |(_, since)| since.elapsed());
        progress.silent_for(node).max(without_session) >= self.evict_after
    }

    /// Whether this process has just started, in a cluster in which no node has ever restarted.
    fn is_forming(&self) -> bool {
        let is_new = |sessions: Vec<NewestSession>| sessions.iter().all(|newest| newest.session.incarnation == 1);
        self.started.elapsed() < FORMING && self.groups.store().meta().sessions().is_ok_and(is_new)
    }

    /// One step in each group. True: there is more to do.
    async fn round(&mut self, prepare: &Prepare<'_>) -> bool {
        let here = self.groups.node().0;
        let mut busy = false;
        self.follow_sessions();
        // Such a node would take healthy peers for unresponsive, and it is about to lead nothing.
        if self.groups.gossip().is_some_and(Members::is_lossy_outlier) {
            return false;
        }
        for (group, raft) in self.groups.hosted_groups() {
            let (leader, term) = {
                let metrics = raft.metrics();
                let now = metrics.borrow_watched();
                (now.current_leader, now.current_term)
            };
            if leader != Some(here) {
                self.since.remove(&group);
                continue;
            }
            let since = self.since.entry(group).or_insert_with(|| (term, Instant::now()));
            if since.0 != term {
                *since = (term, Instant::now());
            }
            let progress = Progress::of(&raft, since.1.elapsed());
            let step = self.step(group, &raft, &progress, prepare);
            match tokio::time::timeout(self.groups.timers().latency.extend(STEP_TIMEOUT), step).await {
                Ok(Ok(more)) => busy |= more,
                Ok(Err(error)) => {
                    tracing::warn!(target: LOG_TARGET, %group, error, "failed to change group membership; retrying");
                    busy = true;
                }
                Err(_elapsed) => busy = true,
            }
        }
        busy
    }

    async fn step(
        &self,
        group: GroupId,
        raft: &Raft,
        progress: &Progress,
        prepare: &Prepare<'_>,
    ) -> Result<bool, String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let table = self.groups.setting::<NodeTable>(NodeTable::SETTING).map_err(|error| text(&error))?;
        let Some(table) = table else { return Ok(false) };
        let effective = raft.metrics().borrow_watched().membership_config.membership().clone();
        let (voters, nodes) = (effective.voter_ids().collect::<BTreeSet<_>>(), effective.nodes());
        let nodes: BTreeSet<u64> = nodes.map(|(node, _)| *node).collect();
        // Without a quorum this node may be the partitioned one, so it must not evict others.
        let is_lost = |voters: &BTreeSet<u64>| {
            let answering = voters.iter().filter(|node| progress.answers(**node)).count();
            answering <= voters.len() / 2
        };
        if effective.get_joint_config().iter().any(is_lost) {
            return Ok(true);
        }
        let wanted = match group {
            GroupId::Meta => {
                let mut members: Vec<u64> = table.value.members().map(|entry| entry.node.0).collect();
                // Nodes that are unresponsive, drained or low on disk space vote only as a last resort.
                members.sort_by_cached_key(|node| {
                    (!progress.has_caught_up(*node), !(self.may_lead)(NodeId(*node)), *node != progress.here)
                });
                let gone = |node| self.is_gone(progress, node);
                let wanted = meta_voters(&members, &voters, gone, |node| progress.has_caught_up(node) && !gone(node));
                shard_placement::place(&self.groups, &table.value, |node| gone(node.0)).await?;
                let mut learners = leaving(&self.groups, &table.value).map_err(|error| text(&error))?;
                learners.extend(members.into_iter().filter(|node| !wanted.contains(node)));
                Wanted { learners, voters: wanted }
            }
            GroupId::Shard(shard) => {
                let map = self.groups.setting::<ShardMap>(ShardMap::SETTING).map_err(|error| text(&error))?;
                let Some(map) = map else { return Ok(false) };
                let replicas = map.value.replicas(shard);
                if replicas.is_empty() {
                    return Ok(false);
                }
                Wanted { voters: replicas.iter().map(|node| node.0).collect(), learners: vec![] }
            }
        };

        let mut goal: BTreeSet<u64> = wanted.voters.iter().copied().collect();
        // Transfer leadership first: new members may take long to catch up.
        if !(self.may_lead)(NodeId(progress.here)) && self.hand_over(group, raft, progress, &goal).await? {
            return Ok(true);
        }

        let new = wanted.voters.iter().chain(&wanted.learners).find(|node| !nodes.contains(node));
        if let Some(node) = new {
            // Ticks and read leases are disabled while a group has a single member.
            raft.runtime_config().tick(true);
            if group == GroupId::Meta {
                self.groups.reads().grow();
            }
            let address = table.value.get(NodeId(*node)).map_or_else(String::new, |entry| entry.address.clone());
            tracing::info!(target: LOG_TARGET, %group, node, address, "adding learner");
            let added = raft.add_learner(*node, BasicNode::new(address), false).await;
            return added.map(|_| true).map_err(|error| text(&error));
        }

        // Finish an interrupted change before the next one.
        let is_joint = effective.get_joint_config().len() > 1;
        if let [_, next] = effective.get_joint_config().as_slice() {
            goal.clone_from(next);
        }
        if voters != goal || is_joint {
            let caught_up = goal.iter().copied().filter(|node| progress.has_caught_up(*node)).collect();
            if !keeps_quorum(&goal, &voters, &caught_up) {
                return Ok(true);
            }
            if !goal.contains(&progress.here) {
                if !goal.is_disjoint(&voters) {
                    return self.hand_over(group, raft, progress, &goal).await;
                }
                // No target node can lead yet, so this node stays a voter for one more step.
                goal.insert(progress.here);
            }
            // Voters must hold all code blobs, and departing voters may hold the last copies.
            let is_lost = !voters.is_subset(&goal);
            let mut without = BTreeSet::new();
            for node in goal.iter().filter(|node| group == GroupId::Meta && (is_lost || !voters.contains(node))) {
                if !progress.answers(*node) || !prepare(NodeId(*node)).await {
                    without.insert(*node);
                    if !keep_code(&goal, &voters, &without) {
                        return Ok(true);
                    }
                }
            }
            // Last, because copying the code may have taken long.
            if !keeps_quorum(&goal, &voters, &progress.confirm(raft, goal.clone()).await) {
                return Ok(true);
            }
            tracing::info!(target: LOG_TARGET, %group, voters = ?goal, "changing voters");
            let changed = raft.change_membership(goal, true).await;
            return changed.map(|_| true).map_err(|error| text(&error));
        }

        let extra: BTreeSet<u64> = nodes.into_iter().filter(|node| !wanted.includes(*node)).collect();
        if !extra.is_empty() {
            tracing::info!(target: LOG_TARGET, %group, nodes = ?extra, "removing nodes from group");
            let changed = raft.change_membership(ChangeMembers::<u64, BasicNode>::RemoveNodes(extra), true).await;
            return changed.map(|_| true).map_err(|error| text(&error));
        }

        // Move leadership to the shard's preferred leader, to spread the load.
        let best = wanted.voters[0];
        let belongs_elsewhere = group != GroupId::Meta
            && best != progress.here
            && (progress.led_for > SETTLED || self.is_forming())
            && progress.has_caught_up(best)
            && (self.may_lead)(NodeId(best));
        if belongs_elsewhere {
            return self.hand_over(group, raft, progress, &BTreeSet::from([best])).await;
        }
        Ok(false)
    }

    /// Gives leadership to the first of `successors` that has caught up and may lead, else to another voter. False: there is none.
    async fn hand_over(
        &self,
        group: GroupId,
        raft: &Raft,
        progress: &Progress,
        successors: &BTreeSet<u64>,
    ) -> Result<bool, String> {
        let others = raft.voter_ids().filter(|node| *node != progress.here && (self.may_lead)(NodeId(*node))).collect();
        let fit = progress.confirm(raft, others).await;
        let Some(successor) = successors.intersection(&fit).next().or(fit.first()) else { return Ok(false) };
        transfer(&self.groups, group, raft, NodeId(*successor)).await?;
        Ok(true)
    }
}

/// Turns drain mode on or off. A drained node takes no new work and gives up leadership. Sets `draining` for this
/// process and persists the mode for the next.
///
/// # Errors
/// On a disk error.
#[boxed]
pub async fn drain(groups: &Groups, draining: &AtomicBool, on: bool) -> Result<(), StoreError> {
    draining.store(on, Ordering::SeqCst);
    groups.store().set_drained(on).await
}

/// Transfers leadership wherever possible before shutdown, preferring nodes that `may_lead`.
pub async fn step_down(groups: &Groups, may_lead: impl Fn(NodeId) -> bool) {
    let mut transfers = Vec::new();
    for (group, raft) in groups.hosted_groups() {
        if raft.metrics().borrow_watched().current_leader != Some(groups.node().0) || is_alone(&raft) {
            continue;
        }
        let progress = Progress::of(&raft, Duration::ZERO);
        let others: BTreeSet<u64> = raft.voter_ids().filter(|node| *node != progress.here).collect();
        let preferred: BTreeSet<u64> = others.iter().copied().filter(|node| may_lead(NodeId(*node))).collect();
        transfers.push(async move {
            let fit = progress.confirm(&raft, others).await;
            let Some(successor) = preferred.intersection(&fit).next().or(fit.first()) else { return (group, Ok(())) };
            (group, transfer(groups, group, &raft, NodeId(*successor)).await)
        });
    }
    // Concurrently, because `meta` waits for its leases and each election for several fsyncs.
    for (group, outcome) in join_all(transfers).await {
        if let Err(error) = outcome {
            tracing::warn!(
                target: LOG_TARGET,
                %group,
                error,
                "failed to transfer leadership; the group will elect a leader after this node stops"
            );
        }
    }
}

/// Transfers leadership of `group` to `successor`. For `meta`, first waits for all read leases to expire.
///
/// # Errors
/// A message for the log.
pub(crate) async fn transfer(groups: &Groups, group: GroupId, raft: &Raft, successor: NodeId) -> Result<(), String> {
    tracing::info!(target: LOG_TARGET, %group, to = %successor, "transferring leadership");
    // The guard suspends lease grants until the transfer succeeds or fails.
    let has_leases = group == GroupId::Meta && !makes(Mistake::HandsOverDuringLeases);
    let _leases = if has_leases { Some(groups.reads().end_all().await) } else { None };
    raft.trigger().transfer_leader(successor.0).await.map_err(|error| error.to_string())?;
    let here = groups.node().0;
    let wait = raft.wait(Some(TRANSFER_TIMEOUT + groups.timers().latency.appends(4)));
    let moved =
        wait.metrics(|now| now.current_leader.is_some_and(|leader| leader != here), "leadership transfer").await;
    moved.map(drop).map_err(|_| format!("node {successor} did not take over leadership"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(members: &[u64], now: &[u64], gone: &[u64], ready: &[u64]) -> Vec<u64> {
        meta_voters(members, &now.iter().copied().collect(), |node| gone.contains(&node), |node| ready.contains(&node))
    }

    #[test]
    fn an_odd_number_votes_and_at_most_five() {
        assert_eq!(voters(&[1], &[1], &[], &[]), [1]);
        assert_eq!(voters(&[1, 2], &[1], &[], &[2]), [1]);
        assert_eq!(voters(&[1, 2, 3], &[1], &[], &[2, 3]), [1, 2, 3]);
        assert_eq!(voters(&[1, 2, 3, 4], &[1, 2, 3], &[], &[4]), [1, 2, 3]);
        assert_eq!(voters(&[1, 2, 3, 4, 5, 6, 7], &[1, 2, 3], &[], &[4, 5, 6, 7]), [1, 2, 3, 4, 5]);
        assert_eq!(voters(&[1, 2], &[1, 2, 3], &[], &[]), [1]);
    }

    #[test]
    fn evicted_members_stop_voting_down_to_three_and_vote_again_when_they_return() {
        let all = [1, 2, 3, 4, 5];
        assert_eq!(voters(&all, &all, &[1], &[]), [2, 3, 4]);
        assert_eq!(voters(&all, &all, &[1, 2], &[]), [3, 4, 5]);
        assert_eq!(voters(&all, &[3, 4, 5], &[1, 2, 3], &[]), [3, 4, 5]);
        assert_eq!(voters(&all, &[3, 4, 5], &[], &[1, 2]), all);
        assert_eq!(voters(&[1, 2, 3, 4, 5, 6], &all, &[1], &[6]), [2, 3, 4, 5, 6]);
    }

    #[test]
    fn of_too_many_voters_the_fittest_stay() {
        assert_eq!(voters(&[2, 1], &[1, 2, 3], &[], &[]), [2]);
        assert_eq!(voters(&[2, 3, 4, 1], &[1, 2, 3, 4, 5], &[], &[]), [2, 3, 4]);
    }

    #[test]
    fn who_comes_has_all_code_and_so_does_a_majority() {
        let keep = |goal: &[u64], without: &[u64]| {
            let set = |nodes: &[u64]| nodes.iter().copied().collect::<BTreeSet<_>>();
            keep_code(&set(goal), &set(&[1, 2, 3]), &set(without))
        };
        assert!(keep(&[1, 3, 4], &[]) && keep(&[1, 3, 4], &[3]), "one that stays may have no room");
        assert!(!keep(&[1, 3, 4], &[4]) && !keep(&[1, 3, 4], &[1, 3]));
        assert!(keep(&[3], &[]) && !keep(&[3], &[3]), "nobody else would have it");
    }

    #[test]
    fn a_change_needs_every_new_voter_and_a_majority_alive() {
        let keeps = |goal: &[u64], live: &[u64]| {
            let set = |nodes: &[u64]| nodes.iter().copied().collect::<BTreeSet<_>>();
            keeps_quorum(&set(goal), &set(&[1, 2, 3]), &set(live))
        };
        assert!(keeps(&[1, 2], &[1, 2]) && keeps(&[2, 3, 4], &[1, 2, 4]));
        assert!(!keeps(&[2, 3], &[1, 2]) && !keeps(&[3], &[1, 2]));
        assert!(!keeps(&[2, 3, 4], &[1, 2, 3]));
    }

    #[test]
    fn who_is_gone_votes_until_another_is_ready() {
        assert_eq!(voters(&[1, 2, 3], &[1, 2, 3], &[2], &[]), [1, 2, 3]);
        assert_eq!(voters(&[1, 2, 3, 4], &[1, 2, 3], &[2], &[]), [1, 2, 3]);
        assert_eq!(voters(&[1, 2, 3, 4], &[1, 2, 3], &[2], &[4]), [1, 3, 4]);
        assert_eq!(voters(&[2, 3], &[1, 2, 3], &[2], &[]), [3]);
        assert_eq!(voters(&[1, 2, 3], &[1], &[], &[3]), [1], "the second of two comes soon");
        assert_eq!(voters(&[1, 3, 4, 5], &[1, 2, 3], &[], &[4, 5]), [1, 3, 4]);
    }
}
