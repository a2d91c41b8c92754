//! Keeps [`whisp_base::clock`] anchored to the time of the cluster's majority, or else to its earliest clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use protocol::NodeId;
use raft_store::{GroupId, Store};
use tokio::{runtime::Handle, sync::watch};
use whisp_base::{clock, task::boxed};
use whisp_transport::{liveness::Members, peers::Peers};

use super::{
    report::{ClockReport, GetClock, Stage},
    verdict::{ClockVerdict, Readings},
};
use crate::raft::{Groups, node_table::read_registry};

/// Interval between comparisons while this clock is right and has not jumped.
const CALM_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between checks for a jump, and between all other comparisons. Shorter than an election timeout.
const TICK: Duration = Duration::from_millis(500);
/// Interval between comparisons while the node's start waits for one.
const STARTING_INTERVAL: Duration = Duration::from_millis(100);
const MIN_REFERENCES: usize = 3;
const MAX_REFERENCES: usize = 5;

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct ClockMonitor(Arc<watch::Sender<State>>);

/// Times are expressed as the moment of this machine's boot, which does not change as time passes.
#[derive(Clone, Default)]
struct State {
    verdict: ClockVerdict,
    stage: Stage,
    /// The time that this node believes. `None` if it takes the system's unchecked.
    own: Option<i64>,
    /// The peers' last reports during a dispute. A member's silence does not settle it.
    disputants: BTreeMap<NodeId, ClockReport>,
}

impl ClockMonitor {
    /// Answers peers on `runtime`, and makes the first comparison. Call it before Raft starts: a leader stamps commands.
    #[boxed]
    pub async fn start(node: NodeId, peers: &Peers, store: &Store, runtime: &Handle) -> Self {
        let monitor = Self::default();
        let shared = monitor.clone();
        peers.serve(runtime, move |_, _: GetClock| std::future::ready(shared.report()));
        super::serve(peers, runtime);
        // The voters are not known yet.
        let electorate = references(store, peers).into_iter().chain([node]).collect();
        monitor.compare(node, peers, store, &[electorate]).await;
        monitor
    }

    pub fn verdict(&self) -> ClockVerdict {
        self.0.borrow().verdict
    }

    /// Waits until this node has read the clocks of a quorum of `meta`, or that of a peer which has.
    pub async fn compared(&self) {
        // The sender is in `self`, so the channel is open.
        let _ = self.0.subscribe().wait_for(|state| state.stage != Stage::Starting).await;
    }

    /// Runs until the groups stop.
    #[boxed]
    pub async fn run(self, groups: Groups, members: Members) {
        let mut changes = groups.watch_cluster();
        let forever = async {
            loop {
                members.set_wrong_clock(matches!(self.verdict(), ClockVerdict::Wrong { .. }));
                changes.mark_unchanged();
                let mut electorates = Vec::new();
                if self.0.borrow().stage == Stage::Starting {
                    tokio::time::sleep(STARTING_INTERVAL).await;
                    electorates = meta_voters(&groups);
                } else if references(groups.store(), groups.peers()) == [groups.node()]
                    && self.verdict() == ClockVerdict::Unknown
                {
                    clock::set_anchor(None, None);
                    self.0.send_modify(|state| state.own = None);
                    // The sender lives as long as the groups.
                    let _ = changes.changed().await;
                } else {
                    self.pause().await;
                }
                self.compare(groups.node(), groups.peers(), groups.store(), &electorates).await;
            }
        };
        groups.stopped().run_until_cancelled(forever).await;
    }

    async fn pause(&self) {
        let began = Instant::now();
        tokio::time::sleep(TICK).await;
        while self.verdict() == ClockVerdict::Right && !clock::is_corrected() && began.elapsed() < CALM_INTERVAL {
            tokio::time::sleep(TICK).await;
        }
    }

    fn report(&self) -> ClockReport {
        let state = self.0.borrow();
        let system_ms = clock::system_ms().cast_signed();
        ClockReport { system_ms, own_ms: state.own.map_or(system_ms, |own| own + uptime_ms()), stage: state.stage }
    }

    /// A starting node also asks the members of `electorates`, and has compared once it has read most clocks of one.
    async fn compare(&self, node: NodeId, peers: &Peers, store: &Store, electorates: &[BTreeSet<NodeId>]) {
        let before = self.0.borrow().clone();
        let mut reports = of_members(store, before.disputants);
        let mut asked = BTreeSet::from_iter(references(store, peers));
        asked.extend(electorates.iter().flatten().chain(reports.keys()));
        let is_reference = asked.remove(&node);
        let calls = asked.iter().map(|peer| async move { Some((*peer, ClockReport::fetch(peers, *peer).await?)) });
        reports.extend(join_all(calls).await.into_iter().flatten());

        let system = clock::system_ms().cast_signed() - uptime_ms();
        // A node that runs without any peer has nobody to wait for.
        let is_alone = reports.is_empty() && open_sessions(store).iter().all(|open| *open == node);
        let readings = Readings {
            peers: reports.values().map(|report| report.relative_to(system)).collect(),
            silent: asked.len() - reports.len(),
            is_reference,
            own: before.own.filter(|_| !is_alone).map_or(0, |own| own - system),
        };
        let decision = readings.decide();
        let stage = match readings.majority() {
            Some(_) => Stage::Confirmed,
            None if before.stage != Stage::Starting || are_enough(&reports, node, electorates) => Stage::Compared,
            None => Stage::Starting,
        };

        let (earliest, latest) = decision.dispute.unzip();
        clock::set_anchor(Some(system + earliest.unwrap_or(decision.own)), latest.map(|latest| system + latest));
        clock::set_awaits_comparison(stage == Stage::Starting);
        let disputants = if decision.dispute.is_some() { reports } else { BTreeMap::new() };
        self.0.send_replace(State { verdict: decision.verdict, stage, own: Some(system + decision.own), disputants });
        log_change(before.verdict, decision.verdict);
    }
}

/// Whether the starting `node` may act on `reports`.
fn are_enough(reports: &BTreeMap<NodeId, ClockReport>, node: NodeId, electorates: &[BTreeSet<NodeId>]) -> bool {
    let is_read = |voter: &&NodeId| **voter == node || reports.contains_key(*voter);
    let has_quorum = electorates.iter().any(|voters| 2 * voters.iter().filter(is_read).count() > voters.len());
    has_quorum || reports.values().any(|report| report.stage != Stage::Starting)
}

/// Two sets during a change of the membership.
fn meta_voters(groups: &Groups) -> Vec<BTreeSet<NodeId>> {
    let Some(raft) = groups.hosted(GroupId::Meta) else { return Vec::new() };
    let membership = raft.metrics().borrow_watched().membership_config.clone();
    membership.get_joint_config().iter().map(|voters| voters.iter().copied().map(NodeId).collect()).collect()
}

/// `reports` without those of nodes that have left.
fn of_members(store: &Store, mut reports: BTreeMap<NodeId, ClockReport>) -> BTreeMap<NodeId, ClockReport> {
    if !reports.is_empty()
        && let Ok(registry) = read_registry(store)
    {
        reports.retain(|node, _| registry.table.members().any(|entry| entry.node == *node));
    }
    reports
}

/// The nodes whose clocks count. Compute nodes only fill up a small cluster, so that many copies of one faulty machine
/// cannot outvote the nodes that store data.
pub(super) fn references(store: &Store, peers: &Peers) -> Vec<NodeId> {
    let Ok(registry) = read_registry(store) else {
        // A node that has just joined knows only addresses. The oldest members come first.
        return peers.report().iter().map(|peer| NodeId(peer.node)).take(MIN_REFERENCES).collect();
    };
    let open = open_sessions(store);
    let mut nodes: Vec<NodeId> = registry.table.members().map(|entry| entry.node).collect();
    nodes.sort_by_key(|node| (!registry.roster.role(*node).stores_data(), !open.contains(node)));
    nodes.truncate(registry.storage_nodes().count().clamp(MIN_REFERENCES, MAX_REFERENCES));
    nodes
}

/// Empty on a disk error, which stops the groups too.
fn open_sessions(store: &Store) -> BTreeSet<NodeId> {
    let sessions = store.meta().sessions().unwrap_or_default();
    sessions.iter().filter(|newest| newest.open).map(|newest| newest.session.node).collect()
}

fn uptime_ms() -> i64 {
    clock::boot_now().as_millis() as i64
}

fn log_change(before: ClockVerdict, now: ClockVerdict) {
    match now {
        _ if std::mem::discriminant(&before) == std::mem::discriminant(&now) => {}
        ClockVerdict::Wrong { ahead_ms } => tracing::warn!(
            ahead_ms,
            "this node's clock is wrong; using the cluster's time, and giving up feeds and leadership"
        ),
        ClockVerdict::Disputed { spread_ms } => {
            tracing::warn!(
                spread_ms,
                "the nodes' clocks differ, and no majority agrees; the earliest decides what is due"
            );
        }
        ClockVerdict::Right if before != ClockVerdict::Unknown => {
            tracing::info!("this node's clock agrees with the cluster's again");
        }
        ClockVerdict::Right | ClockVerdict::Unknown => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_starting_node_needs_the_clocks_of_a_quorum_or_of_a_peer_that_has_compared() {
        for (voters, peer, expected) in [
            (1, None, true),
            (3, None, false),
            (3, Some(Stage::Starting), true),
            (5, Some(Stage::Starting), false),
            (5, Some(Stage::Compared), true),
        ] {
            let reports =
                BTreeMap::from_iter(peer.map(|stage| (NodeId(2), ClockReport { system_ms: 0, own_ms: 0, stage })));
            let electorate = (1..=voters).map(NodeId).collect();
            assert_eq!(are_enough(&reports, NodeId(1), &[electorate]), expected, "{voters} {peer:?}");
        }
    }
}
