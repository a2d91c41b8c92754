//! Who votes in each group, brought about by its leader: new nodes learn first and vote once they have caught up, and who is
//! gone for long is replaced.
//!
//! Each step looks at the membership anew and changes one thing, so it does not matter who did the last one, or whether it
//! ended.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use openraft::{BasicNode, ChangeMembers, Instant as _, async_runtime::WatchReceiver};
use protocol::{
    NodeId, SessionId,
    cluster::{NodeTable, ShardMap},
};
use raft_store::{
    GroupId, Raft, StoreError,
    mistakes::{Mistake, makes},
};

use super::shard_placement;
use crate::raft::{Groups, leader::is_alone};

const LOG_TARGET: &str = "node::cluster::membership";

/// Voters of `meta` at most. All other nodes learn.
const MOST_VOTERS: usize = 5;
/// Between two looks while something is to be done, and else.
const SOON: Duration = Duration::from_millis(200);
const LATER: Duration = Duration::from_secs(1);
/// Who lacks no more entries than this has caught up.
const NEAR: u64 = 100;
/// A change that is not committed by then is looked at again.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Leadership goes back to where it belongs only after so long: a node that has just come is busy.
const SETTLED: Duration = Duration::from_secs(5);

/// What the leader of a group knows of its members.
pub(crate) struct Standing {
    here: u64,
    last_log: u64,
    matched: BTreeMap<u64, u64>,
    heard: BTreeMap<u64, Duration>,
    /// For how long this node has led.
    led_for: Duration,
}

impl Standing {
    fn of(raft: &Raft, led_for: Duration) -> Self {
        let metrics = raft.metrics().borrow_watched().clone();
        let matched = metrics.replication.iter().flatten();
        let heard = metrics.heartbeat.iter().flatten();
        Self {
            here: metrics.id,
            last_log: metrics.last_log_index.unwrap_or(0),
            matched: matched.filter_map(|(node, id)| Some((*node, id.as_ref()?.index))).collect(),
            heard: heard.filter_map(|(node, at)| Some((*node, at.as_ref()?.elapsed()))).collect(),
            led_for,
        }
    }

    /// How long `node` has been silent, as far as this node can know.
    fn silent_for(&self, node: u64) -> Duration {
        if node == self.here { Duration::ZERO } else { self.heard.get(&node).copied().unwrap_or(self.led_for) }
    }

    fn answers(&self, node: u64) -> bool {
        self.silent_for(node) < LATER
    }

    /// It has all but the last entries, and answers.
    fn has_caught_up(&self, node: u64) -> bool {
        let near = self.matched.get(&node).is_some_and(|matched| matched + NEAR >= self.last_log);
        node == self.here || (near && self.answers(node))
    }
}

/// The members that a group should have. The first voter leads best.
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

/// The voters of `meta`: an odd number, at most five. Who votes goes on unless it is gone for good and another is ready.
/// `members`: the fittest first; they come first, and stay if there are too many.
fn meta_voters(
    members: &[u64],
    now: &BTreeSet<u64>,
    is_gone: impl Fn(u64) -> bool,
    is_ready: impl Fn(u64) -> bool,
) -> Vec<u64> {
    let number = members.len().clamp(1, MOST_VOTERS);
    let number = number - usize::from(number.is_multiple_of(2));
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

/// May `goal` vote instead of `now`, though those `without` lack code? Who comes has to have all of it, and so does a majority, as
/// after an upload: a voter without room for what it lacks keeps no other from voting.
fn keep_code(goal: &BTreeSet<u64>, now: &BTreeSet<u64>, without: &BTreeSet<u64>) -> bool {
    without.is_subset(now) && 2 * without.len() < goal.len()
}

/// Removed nodes that run still: they have to hear of it, and end their work first.
fn leaving(groups: &Groups, table: &NodeTable) -> Result<Vec<u64>, StoreError> {
    let sessions = groups.store().meta().sessions()?;
    let runs = |node: NodeId| sessions.iter().any(|newest| newest.open && newest.session.node == node);
    Ok(table.0.iter().filter(|entry| entry.removed && runs(entry.node)).map(|entry| entry.node.0).collect())
}

/// Sees to the groups that this node leads, until they stop. `evict_after`: how long a silent node keeps its votes and shards.
/// `may_lead`: may this node get leadership now? `prepare`: brings a learner's code up to date before it votes in `meta`.
pub async fn run<P>(
    groups: Groups,
    evict_after: Duration,
    may_lead: impl Fn(NodeId) -> bool + Send + Sync + 'static,
    prepare: impl Fn(NodeId) -> P + Send + Sync + 'static,
) where
    P: Future<Output = bool> + Send,
{
    let stopped = groups.stopped();
    let mut reconciler = Reconciler {
        groups,
        evict_after,
        may_lead: Box::new(may_lead),
        since: BTreeMap::new(),
        ended: BTreeMap::new(),
    };
    let forever = async {
        let mut news = reconciler.groups.news().of_cluster();
        loop {
            news.mark_unchanged();
            let busy = reconciler.round(&prepare).await;
            let alone = reconciler.groups.are_alone();
            let pause = async {
                match (busy, alone) {
                    (true, _) => tokio::time::sleep(SOON).await,
                    (false, false) => tokio::time::sleep(LATER).await,
                    // Nothing changes by itself.
                    (false, true) => std::future::pending().await,
                }
            };
            tokio::select! {
                () = pause => {}
                _ = news.changed() => {}
            }
        }
    };
    stopped.run_until_cancelled(forever).await;
}

struct Reconciler {
    groups: Groups,
    evict_after: Duration,
    may_lead: Box<dyn Fn(NodeId) -> bool + Send + Sync>,
    /// Since when this node leads each group, and in which term.
    since: BTreeMap<GroupId, (u64, Instant)>,
    /// Sessions that have ended without a successor, and when this node saw that first. Kept also while another leads: a new leader
    /// must not give the dead another `evict_after`.
    ended: BTreeMap<SessionId, Instant>,
}

impl Reconciler {
    fn follow_sessions(&mut self) {
        let first_seen = |session| (session, self.ended.get(&session).copied().unwrap_or_else(Instant::now));
        self.ended = self.groups.ended_sessions().into_iter().map(first_seen).collect();
    }

    /// Has `node` been silent, or without a session, for so long that others take its place?
    fn is_gone(&self, standing: &Standing, node: u64) -> bool {
        let ended = self.ended.iter().find(|(session, _)| session.node.0 == node);
        let without_session = ended.map_or(Duration::ZERO, |(_, since)| since.elapsed());
        standing.silent_for(node).max(without_session) >= self.evict_after
    }

    /// One step in each group. True: there is more to do.
    async fn round<P: Future<Output = bool> + Send>(&mut self, prepare: &(impl Fn(NodeId) -> P + Sync)) -> bool {
        let here = self.groups.node().0;
        let mut busy = false;
        self.follow_sessions();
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
            let standing = Standing::of(&raft, since.1.elapsed());
            let step = self.step(group, &raft, &standing, prepare);
            match tokio::time::timeout(STEP_TIMEOUT, step).await {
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

    async fn step<P: Future<Output = bool> + Send>(
        &self,
        group: GroupId,
        raft: &Raft,
        standing: &Standing,
        prepare: &(impl Fn(NodeId) -> P + Sync),
    ) -> Result<bool, String> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let table = self.groups.setting::<NodeTable>(NodeTable::SETTING).map_err(|error| text(&error))?;
        let Some(table) = table else { return Ok(false) };
        let effective = raft.metrics().borrow_watched().membership_config.membership().clone();
        let (voters, nodes) = (effective.voter_ids().collect::<BTreeSet<_>>(), effective.nodes());
        let nodes: BTreeSet<u64> = nodes.map(|(node, _)| *node).collect();
        // Without a majority this node is the one that is gone, and judges nobody.
        let is_lost = |voters: &BTreeSet<u64>| {
            let answering = voters.iter().filter(|node| standing.answers(**node)).count();
            answering <= voters.len() / 2
        };
        if effective.get_joint_config().iter().any(is_lost) {
            return Ok(true);
        }
        let wanted = match group {
            GroupId::Meta => {
                let mut members: Vec<u64> = table.value.members().map(|entry| entry.node.0).collect();
                // Who is silent, drained or has no room on its disk votes if no other can.
                members.sort_by_cached_key(|node| {
                    (!standing.has_caught_up(*node), !(self.may_lead)(NodeId(*node)), *node != standing.here)
                });
                let gone = |node| self.is_gone(standing, node);
                let wanted = meta_voters(&members, &voters, gone, |node| standing.has_caught_up(node) && !gone(node));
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
        // At first: who comes may take its time.
        if !(self.may_lead)(NodeId(standing.here)) && self.hand_over(group, raft, standing, &goal).await? {
            return Ok(true);
        }

        let new = wanted.voters.iter().chain(&wanted.learners).find(|node| !nodes.contains(node));
        if let Some(node) = new {
            // While it was alone it needed neither ticks nor a lease.
            raft.runtime_config().tick(true);
            if group == GroupId::Meta {
                self.groups.reads().grow();
            }
            let address = table.value.get(NodeId(*node)).map_or_else(String::new, |entry| entry.address.clone());
            tracing::info!(target: LOG_TARGET, %group, node, address, "adding learner");
            let added = raft.add_learner(*node, BasicNode::new(address), false).await;
            return added.map(|_| true).map_err(|error| text(&error));
        }

        let is_joint = effective.get_joint_config().len() > 1;
        if voters != goal || is_joint {
            let late = goal.iter().find(|node| !voters.contains(node) && !standing.has_caught_up(**node));
            if !is_joint && late.is_some() {
                return Ok(true);
            }
            if !goal.contains(&standing.here) {
                if !goal.is_disjoint(&voters) {
                    return self.hand_over(group, raft, standing, &goal).await;
                }
                // None of them could take over yet: at first they vote beside this node.
                goal.insert(standing.here);
            }
            // Who votes keeps all code. Of what one lacks, those who leave may have the last copies.
            let is_lost = !voters.is_subset(&goal);
            let mut without = BTreeSet::new();
            for node in goal.iter().filter(|node| group == GroupId::Meta && (is_lost || !voters.contains(node))) {
                if !standing.answers(*node) || !prepare(NodeId(*node)).await {
                    without.insert(*node);
                    if !keep_code(&goal, &voters, &without) {
                        return Ok(true);
                    }
                }
            }
            // The change counts from when it is written on: without this majority, too, nothing would be committed any more.
            let answering = goal.iter().filter(|node| standing.answers(**node)).count();
            if !is_joint && answering <= goal.len() / 2 {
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

        // Shards are led where the map says, so that the work of leading is shared.
        let best = wanted.voters[0];
        let belongs_elsewhere = group != GroupId::Meta
            && best != standing.here
            && standing.led_for > SETTLED
            && standing.has_caught_up(best)
            && (self.may_lead)(NodeId(best));
        if belongs_elsewhere {
            return self.hand_over(group, raft, standing, &BTreeSet::from([best])).await;
        }
        Ok(false)
    }

    /// Gives leadership to the first of `heirs` that has caught up and may lead, else to another voter. False: there is none.
    async fn hand_over(
        &self,
        group: GroupId,
        raft: &Raft,
        standing: &Standing,
        heirs: &BTreeSet<u64>,
    ) -> Result<bool, String> {
        let voters: BTreeSet<u64> = raft.voter_ids().collect();
        let fit = |node: &&u64| {
            **node != standing.here
                && voters.contains(node)
                && standing.has_caught_up(**node)
                && (self.may_lead)(NodeId(**node))
        };
        let Some(heir) = heirs.iter().find(fit).or_else(|| voters.iter().find(fit)) else { return Ok(false) };
        transfer(&self.groups, group, raft, NodeId(*heir)).await?;
        Ok(true)
    }
}

/// Lets this node take no new work and lead nothing, or does so no more. All go by `draining`, and the next process by the disk.
///
/// # Errors
/// If the disk refuses.
pub async fn drain(groups: &Groups, draining: &AtomicBool, on: bool) -> Result<(), StoreError> {
    draining.store(on, Ordering::SeqCst);
    groups.store().set_drained(on).await
}

/// Gives up every leadership that another can take, before this node stops: to one that `may_lead`, if there is any.
pub async fn step_down(groups: &Groups, may_lead: impl Fn(NodeId) -> bool) {
    for (group, raft) in groups.hosted_groups() {
        if raft.metrics().borrow_watched().current_leader != Some(groups.node().0) || is_alone(&raft) {
            continue;
        }
        let standing = Standing::of(&raft, Duration::ZERO);
        let heirs = raft.voter_ids().filter(|node| *node != standing.here && standing.has_caught_up(*node));
        let Some(heir) = heirs.min_by_key(|node| !may_lead(NodeId(*node))) else { continue };
        if let Err(error) = transfer(groups, group, &raft, NodeId(heir)).await {
            tracing::warn!(target: LOG_TARGET, %group, error, "failed to transfer leadership; the group will elect a leader after this node stops");
        }
    }
}

/// Hands the leadership of `group` to `heir`. Of `meta` only after every lease has ended.
///
/// # Errors
/// For a person.
pub(crate) async fn transfer(groups: &Groups, group: GroupId, raft: &Raft, heir: NodeId) -> Result<(), String> {
    tracing::info!(target: LOG_TARGET, %group, to = %heir, "transferring leadership");
    // Kept until another leads, or nobody could be found.
    let has_leases = group == GroupId::Meta && !makes(Mistake::HandsOverDuringLeases);
    let _leases = if has_leases { Some(groups.reads().end_all().await) } else { None };
    raft.trigger().transfer_leader(heir.0).await.map_err(|error| error.to_string())?;
    let here = groups.node().0;
    let wait = raft.wait(Some(Duration::from_secs(1)));
    let moved = wait.metrics(|now| now.current_leader.is_some_and(|leader| leader != here), "leadership transfer").await;
    moved.map(drop).map_err(|_| format!("node {heir} did not take over leadership"))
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
    fn who_is_gone_votes_until_another_is_ready() {
        assert_eq!(voters(&[1, 2, 3], &[1, 2, 3], &[2], &[]), [1, 2, 3]);
        assert_eq!(voters(&[1, 2, 3, 4], &[1, 2, 3], &[2], &[]), [1, 2, 3]);
        assert_eq!(voters(&[1, 2, 3, 4], &[1, 2, 3], &[2], &[4]), [1, 3, 4]);
        assert_eq!(voters(&[2, 3], &[1, 2, 3], &[2], &[]), [3]);
        assert_eq!(voters(&[1, 2, 3], &[1], &[], &[3]), [1], "the second of two comes soon");
        assert_eq!(voters(&[1, 3, 4, 5], &[1, 2, 3], &[], &[4, 5]), [1, 3, 4]);
    }
}
