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
    NodeId,
    cluster::{NodeTable, ShardMap},
};
use raft_store::{
    GroupId, NewestSession, Raft, StoreError,
    mistakes::{Mistake, makes},
};
use whisp_base::{live::LiveSetting, task::boxed};
use whisp_transport::liveness::Members;

use super::{
    eviction::Absences,
    progress::Progress,
    shard_placement,
    voters::{keep_code, keeps_quorum, meta_voters, next_voters},
};
use crate::{
    raft::{Groups, leader::is_alone},
    roster::NodeRegistry,
};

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
    run_with(groups, evict_after.into(), may_lead, prepare).await;
}

/// Like [`run`], with an `evict_after` that can change.
pub async fn run_with<P>(
    groups: Groups,
    evict_after: LiveSetting<Duration>,
    may_lead: impl Fn(NodeId) -> bool + Send + Sync + 'static,
    prepare: impl Fn(NodeId) -> P + Send + Sync + 'static,
) where
    P: Future<Output = bool> + Send,
{
    let absences = Absences::new(groups.clone(), evict_after);
    let reconciler = Reconciler {
        groups,
        absences,
        may_lead: Box::new(may_lead),
        since: BTreeMap::new(),
        startup: StartupPeriod::new(Instant::now()),
    };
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

/// Whether a leader can keep its group if no successor is sure to do better.
#[derive(Clone, Copy)]
enum Handover {
    Optional,
    /// The leader is about to lose its vote.
    Required,
}

struct Reconciler {
    groups: Groups,
    absences: Absences,
    may_lead: Box<dyn Fn(NodeId) -> bool + Send + Sync>,
    /// Since when this node leads each group, and in which term.
    since: BTreeMap<GroupId, (u64, Instant)>,
    startup: StartupPeriod,
}

/// The first [`FORMING`] of this process, and the other nodes that have led each group in it.
struct StartupPeriod {
    end: Instant,
    leaders: BTreeSet<(GroupId, u64)>,
}

impl StartupPeriod {
    fn new(now: Instant) -> Self {
        Self { end: now + FORMING, leaders: BTreeSet::new() }
    }

    fn observe(&mut self, group: GroupId, leader: Option<u64>, now: Instant) {
        self.leaders.extend(leader.filter(|_| now < self.end).map(|leader| (group, leader)));
    }

    /// A node that has led `group` has given it up for a reason, which may not have reached this node yet.
    fn yields_at_once(&self, group: GroupId, to: u64, now: Instant) -> bool {
        now < self.end && !self.leaders.contains(&(group, to))
    }
}

impl Reconciler {
    /// Whether this process has just started, in a cluster in which no node has ever restarted.
    fn is_forming(&self) -> bool {
        let is_new = |sessions: Vec<NewestSession>| sessions.iter().all(|newest| newest.session.incarnation == 1);
        Instant::now() < self.startup.end && self.groups.store().meta().sessions().is_ok_and(is_new)
    }

    fn yields_at_once(&self, group: GroupId, node: u64) -> bool {
        self.startup.yields_at_once(group, node, Instant::now()) && self.is_forming()
    }

    fn may_succeed(&self, node: NodeId, voters: &[NodeId], handover: Handover) -> bool {
        let health = self.groups.health();
        let is_fit = match handover {
            Handover::Optional => health.can_elect(node, voters) && !health.is_worse_leader(node),
            Handover::Required => health.is_linked(node),
        };
        is_fit && (self.may_lead)(node)
    }

    /// Whether an fsync is quick enough for an election right now. Health needs seconds to notice shared storage that has
    /// become slow, and a transfer in that time would leave its group without a leader.
    async fn syncs_in_time(&self, group: GroupId) -> bool {
        let (store, election_min) = (self.groups.store(), self.groups.timers().groups().of(group).election_min);
        // A write to a full disk would stop the node.
        !store.space().is_full()
            && matches!(tokio::time::timeout(election_min * 2 / 3, store.sync_async()).await, Ok(Ok(())))
    }

    /// One step in each group. True: there is more to do.
    async fn round(&mut self, prepare: &Prepare<'_>) -> bool {
        let here = self.groups.node().0;
        let mut busy = false;
        self.absences.observe();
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
                self.startup.observe(group, leader, Instant::now());
                continue;
            }
            let since = self.since.entry(group).or_insert_with(|| (term, Instant::now()));
            if since.0 != term {
                *since = (term, Instant::now());
            }
            let progress = Progress::of(group, &raft, &self.groups.health(), since.1.elapsed());
            let step = self.step(group, &raft, &progress, prepare);
            match tokio::time::timeout(self.groups.timers().latency.extend(STEP_TIMEOUT), step).await {
                Ok(Ok(more)) => busy |= more,
                Ok(Err(error)) => {
                    tracing::warn!(%group, error, "failed to change group membership; retrying");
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
        let registry = self.groups.registry().map_err(|error| text(&error))?;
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
                if self.absences.record(&registry, progress, &voters).await.map_err(|error| text(&error))? {
                    return Ok(true);
                }
                let is_gone = |node| self.absences.is_gone(&registry.roster, progress, node);
                shard_placement::place(&self.groups, &registry, is_gone).await?;
                self.wanted_for_meta(&registry, progress, &voters).map_err(|error| text(&error))?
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
        if !(self.may_lead)(NodeId(progress.here))
            && self.hand_over(group, raft, progress, &goal, Handover::Optional).await?
        {
            return Ok(true);
        }

        let new = wanted.voters.iter().chain(&wanted.learners).find(|node| !nodes.contains(node));
        if let Some(node) = new {
            // Ticks and read leases are disabled while a group has a single member.
            raft.runtime_config().tick(true);
            if group == GroupId::Meta {
                self.groups.reads().grow();
            }
            let address = registry.table.get(NodeId(*node)).map_or_else(String::new, |entry| entry.address.clone());
            tracing::info!(%group, node, address, "adding learner");
            let added = raft.add_learner(*node, BasicNode::new(address), false).await;
            return added.map(|_| true).map_err(|error| text(&error));
        }

        // Finish an interrupted change before the next one.
        let is_joint = effective.get_joint_config().len() > 1;
        let caught_up = nodes.iter().copied().filter(|node| progress.has_caught_up(*node)).collect();
        goal = match effective.get_joint_config().as_slice() {
            [_, next] => next.clone(),
            _ => next_voters(&voters, &goal, &caught_up, progress.here, &registry.roster),
        };
        if voters != goal || is_joint {
            if !keeps_quorum(&goal, &voters, &caught_up) {
                return Ok(true);
            }
            if !goal.contains(&progress.here) {
                if !goal.is_disjoint(&voters) {
                    return self.hand_over(group, raft, progress, &goal, Handover::Required).await;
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
            tracing::info!(%group, voters = ?goal, "changing voters");
            let _voters = self.groups.lock_voters(group).await;
            let changed = raft.change_membership(goal, true).await;
            return changed.map(|_| true).map_err(|error| text(&error));
        }

        let extra: BTreeSet<u64> = nodes.into_iter().filter(|node| !wanted.includes(*node)).collect();
        if !extra.is_empty() {
            tracing::info!(%group, nodes = ?extra, "removing nodes from group");
            let changed = raft.change_membership(ChangeMembers::<u64, BasicNode>::RemoveNodes(extra), true).await;
            return changed.map(|_| true).map_err(|error| text(&error));
        }

        // Move leadership to the shard's preferred leader, to spread the load.
        let best = wanted.voters[0];
        let belongs_elsewhere = group != GroupId::Meta
            && best != progress.here
            && (progress.led_for > SETTLED || self.yields_at_once(group, best))
            && progress.has_caught_up(best)
            && self.may_succeed(NodeId(best), &Vec::from_iter(raft.voter_ids().map(NodeId)), Handover::Optional);
        if belongs_elsewhere && self.syncs_in_time(group).await {
            return self.hand_over(group, raft, progress, &BTreeSet::from([best]), Handover::Optional).await;
        }
        Ok(false)
    }

    fn wanted_for_meta(
        &self,
        registry: &NodeRegistry,
        progress: &Progress,
        now: &BTreeSet<u64>,
    ) -> Result<Wanted, StoreError> {
        let mut candidates: Vec<u64> = registry.storage_nodes().map(|node| node.0).collect();
        // Nodes that are unresponsive, drained or low on disk space vote only as a last resort.
        candidates.sort_by_cached_key(|node| {
            (!progress.has_caught_up(*node), !(self.may_lead)(NodeId(*node)), *node != progress.here)
        });
        let is_gone = |node| self.absences.is_gone(&registry.roster, progress, NodeId(node));
        let is_ready = |node| progress.has_caught_up(node) && !is_gone(node);
        let voters = meta_voters(&candidates, now, &registry.roster, is_gone, is_ready);
        let mut learners = leaving(&self.groups, &registry.table)?;
        learners.extend(registry.table.members().map(|entry| entry.node.0).filter(|node| !voters.contains(node)));
        Ok(Wanted { voters, learners })
    }

    /// Gives leadership to the first of `successors` that has caught up and may lead, else to another voter. False: there is none.
    async fn hand_over(
        &self,
        group: GroupId,
        raft: &Raft,
        progress: &Progress,
        successors: &BTreeSet<u64>,
        handover: Handover,
    ) -> Result<bool, String> {
        let voters: Vec<NodeId> = raft.voter_ids().map(NodeId).collect();
        let may_succeed = |node: &u64| *node != progress.here && self.may_succeed(NodeId(*node), &voters, handover);
        let others = raft.voter_ids().filter(may_succeed).collect();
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
        let progress = Progress::of(group, &raft, &groups.health(), Duration::ZERO);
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
    let timeout = TRANSFER_TIMEOUT + groups.timers().latency.appends(4);
    let voters = tokio::time::timeout(timeout, groups.lock_voters(group)).await;
    let _voters = voters.map_err(|_| "the voters are changing".to_owned())?;
    // The metrics may lag behind a change that has just ended.
    let keeps_vote = raft.with_raft_state(move |state| {
        let next_voters = state.membership_state.effective().membership().get_joint_config().last();
        next_voters.is_some_and(|voters| voters.contains(&successor.0))
    });
    if !keeps_vote.await.map_err(|error| error.to_string())? {
        return Err(format!("node {successor} is losing its vote"));
    }
    tracing::info!(%group, to = %successor, "transferring leadership");
    // The guard suspends lease grants until the transfer succeeds or fails.
    let has_leases = group == GroupId::Meta && !makes(Mistake::HandsOverDuringLeases);
    let _leases = if has_leases { Some(groups.reads().end_all().await) } else { None };
    raft.trigger().transfer_leader(successor.0).await.map_err(|error| error.to_string())?;
    let here = groups.node().0;
    let wait = raft.wait(Some(timeout));
    let moved =
        wait.metrics(|now| now.current_leader.is_some_and(|leader| leader != here), "leadership transfer").await;
    moved.map(drop).map_err(|_| format!("node {successor} did not take over leadership"))
}

#[cfg(test)]
mod tests {
    use protocol::ShardId;

    use super::*;

    #[test]
    fn a_new_cluster_returns_no_shard_at_once_to_a_node_that_gave_it_up() {
        let (now, shard, other) = (Instant::now(), GroupId::Shard(ShardId(0)), GroupId::Shard(ShardId(1)));
        let mut startup = StartupPeriod::new(now);
        assert!(startup.yields_at_once(shard, 3, now));
        startup.observe(shard, Some(3), now);
        assert!(!startup.yields_at_once(shard, 3, now));
        assert!(startup.yields_at_once(shard, 2, now) && startup.yields_at_once(other, 3, now));
        assert!(!startup.yields_at_once(other, 3, now + FORMING));
    }
}
