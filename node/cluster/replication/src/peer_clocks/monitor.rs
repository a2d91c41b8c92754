//! Keeps [`whisp_base::clock`] anchored to the time of the cluster's majority.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::{NodeId, peer::leader::WallClock};
use raft_store::Store;
use tokio::runtime::Handle;
use whisp_base::{clock, task::boxed};
use whisp_transport::{liveness::Members, peers::Peers};

use super::{
    CLOCK_TIMEOUT,
    verdict::{ClockVerdict, Readings},
};
use crate::raft::{Groups, node_table::read_registry};

const LOG_TARGET: &str = "node::cluster::clocks";

/// Interval between comparisons while this clock is right and has not jumped.
const CALM_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between checks for a jump, and between all other comparisons. Shorter than an election timeout.
const TICK: Duration = Duration::from_millis(500);
const MIN_REFERENCES: usize = 3;
const MAX_REFERENCES: usize = 5;

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct ClockMonitor(Arc<Mutex<ClockVerdict>>);

impl ClockMonitor {
    /// Answers peers on `runtime`, and makes the first comparison. Call it before Raft starts: a leader stamps commands.
    #[boxed]
    pub async fn start(node: NodeId, peers: &Peers, store: &Store, runtime: &Handle) -> Self {
        super::serve(peers, runtime);
        let monitor = Self::default();
        monitor.compare(node, peers, store).await;
        monitor
    }

    pub fn verdict(&self) -> ClockVerdict {
        *self.0.lock()
    }

    /// Runs until the groups stop.
    #[boxed]
    pub async fn run(self, groups: Groups, members: Members) {
        let mut changes = groups.watch_cluster();
        let forever = async {
            loop {
                members.set_wrong_clock(matches!(self.verdict(), ClockVerdict::Wrong { .. }));
                changes.mark_unchanged();
                if references(groups.store(), groups.peers()) == [groups.node()]
                    && self.verdict() == ClockVerdict::Unknown
                {
                    clock::set_anchor(None);
                    // The sender lives as long as the groups.
                    let _ = changes.changed().await;
                } else {
                    self.pause().await;
                }
                self.compare(groups.node(), groups.peers(), groups.store()).await;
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

    /// Times are expressed as the moment of this machine's boot, which does not change while the calls run.
    async fn compare(&self, node: NodeId, peers: &Peers, store: &Store) {
        let references = references(store, peers);
        let asked = references.iter().filter(|other| **other != node).map(|other| boot_time_by(peers, *other));
        let answers: Vec<i64> = join_all(asked).await.into_iter().flatten().collect();
        let system = boot_time(clock::system_ms());
        // A node that runs without any peer has nobody to wait for.
        let is_alone = answers.is_empty() && open_sessions(store).iter().all(|open| *open == node);
        let readings = Readings {
            peers: answers.iter().map(|peer| peer - system).collect(),
            is_reference: references.contains(&node),
            in_use: if is_alone { 0 } else { boot_time(clock::unix_ms()) - system },
        };
        let verdict = readings.verdict();
        let anchor = if let ClockVerdict::Wrong { ahead_ms } = verdict { system - ahead_ms } else { system };
        clock::set_anchor(u64::try_from(anchor).ok());
        log_change(std::mem::replace(&mut *self.0.lock(), verdict), verdict);
    }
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

/// `None` also if this process stalled during the call, which would make the answer look late.
async fn boot_time_by(peers: &Peers, node: NodeId) -> Option<i64> {
    let sent = clock::boot_now();
    let time_ms = peers.call(node, &WallClock, CLOCK_TIMEOUT).await.ok()?;
    let booted = boot_time(time_ms);
    (clock::boot_now() - sent <= CLOCK_TIMEOUT).then_some(booted)
}

fn boot_time(now_ms: u64) -> i64 {
    now_ms.cast_signed() - clock::boot_now().as_millis() as i64
}

fn log_change(before: ClockVerdict, now: ClockVerdict) {
    match now {
        _ if std::mem::discriminant(&before) == std::mem::discriminant(&now) => {}
        ClockVerdict::Wrong { ahead_ms } => tracing::warn!(
            target: LOG_TARGET,
            ahead_ms,
            "this node's clock is wrong; using the cluster's time, and giving up feeds and leadership"
        ),
        ClockVerdict::Disputed { spread_ms } => {
            tracing::warn!(target: LOG_TARGET, spread_ms, "the nodes' clocks differ, and no majority agrees");
        }
        ClockVerdict::Right if before != ClockVerdict::Unknown => {
            tracing::info!(target: LOG_TARGET, "this node's clock agrees with the cluster's again");
        }
        ClockVerdict::Right | ClockVerdict::Unknown => {}
    }
}
