//! Keeps [`Groups::health`] current: probes every peer and the local disk, and watches this node's followers.

mod detectors;
mod followers;
pub(crate) mod probe;
mod slowness;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use protocol::NodeId;
use tokio::{runtime::Handle, time::MissedTickBehavior};
use whisp_base::task::boxed;
use whisp_transport::{liveness::Members, peers::PeerError};

use self::{
    detectors::{DiskDetector, LinkDetector, STALL_AFTER, Tick, TrafficDetector},
    followers::Followers,
    probe::{JUMBO_PADDING_BYTES, PADDING_BYTES, Probe, ProbeAnswer},
};
use crate::{
    health::{self, ClusterHealth, DiskState, HealthReport, LinkState, MemberFault, ReplicaState},
    raft::{Groups, reads::SESSION_TIMEOUT},
};

/// The interval between probes of a link.
const TICK: Duration = Duration::from_secs(1);
/// Longer on slow links.
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);
/// An idle node writes nothing else that would show a hanging disk.
const DISK_PROBE_INTERVAL: Tick = 2;
/// A node declares itself unhealthy only after this long, because leadership moves around most faults before.
const UNHEALTHY_AFTER: Tick = 5;

struct HealthMonitor {
    groups: Groups,
    members: Members,
    process: u64,
    now: Tick,
    peers: BTreeMap<NodeId, ProbedPeer>,
    irreplaceable: BTreeSet<NodeId>,
    storage_nodes: BTreeSet<NodeId>,
    followers: Followers,
    disk: DiskDetector,
    traffic: TrafficDetector,
    last_healthy: Tick,
}

#[derive(Default)]
struct ProbedPeer {
    link: LinkDetector,
    is_probing: bool,
    process: Option<u64>,
    report: Option<HealthReport>,
    /// The number of consecutive answers while gossip did not list the peer.
    answers_without_gossip: u64,
}

/// Runs until the groups stop.
#[boxed]
pub(crate) async fn run(groups: Groups, members: Members) {
    let monitor = Arc::new(Mutex::new(HealthMonitor::new(groups.clone(), members)));
    let served = Arc::clone(&monitor);
    groups.peers().serve(&Handle::current(), move |_, probe: Probe| std::future::ready(served.lock().answer(&probe)));
    groups.stopped().run_until_cancelled(probe_forever(&groups, &monitor)).await;
}

async fn probe_forever(groups: &Groups, monitor: &Mutex<HealthMonitor>) {
    let mut registry = groups.notifications().of_cluster();
    registry.mark_changed();
    let mut lossy_nodes = monitor.lock().members.watch_lossy_nodes();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut probes, mut fsyncs) = (FuturesUnordered::new(), FuturesUnordered::new());
    loop {
        let has_peers = !monitor.lock().peers.is_empty();
        tokio::select! {
            biased;
            // A failed write stops the node.
            Some(_) = fsyncs.next() => monitor.lock().disk.pending_since = None,
            Some((node, answer)) = probes.next() => monitor.lock().record(node, answer),
            _ = ticks.tick(), if has_peers => {
                let mut monitor = monitor.lock();
                monitor.now += 1;
                monitor.observe_traffic();
                monitor.publish();
                probes.extend(monitor.begin_probes().into_iter().map(|(node, probe)| send(groups, node, probe)));
                fsyncs.extend(monitor.begin_fsync().then(|| groups.store().sync_async()));
            }
            _ = registry.changed() => monitor.lock().follow_registry(),
            Ok(()) = lossy_nodes.changed() => monitor.lock().publish(),
            () = groups.shared_health().refresh.notified() => monitor.lock().publish(),
        }
    }
}

async fn send(groups: &Groups, node: NodeId, probe: Probe) -> (NodeId, Result<ProbeAnswer, PeerError>) {
    // A probe that has to connect takes four round trips.
    let timeout = PROBE_TIMEOUT + 4 * groups.timers().latency.round_trip();
    (node, groups.peers().call(node, &probe, timeout).await)
}

impl HealthMonitor {
    fn new(groups: Groups, members: Members) -> Self {
        let (peers, irreplaceable, followers, disk) = Default::default();
        Self {
            groups,
            members,
            process: rand::random(),
            now: 0,
            peers,
            irreplaceable,
            storage_nodes: BTreeSet::new(),
            followers,
            disk,
            traffic: TrafficDetector::default(),
            last_healthy: 0,
        }
    }

    fn follow_registry(&mut self) {
        // A node that has just joined has no registry yet.
        let table = self.groups.node_table().map(|table| table.value).unwrap_or_default();
        let roster = self.groups.roster();
        self.irreplaceable = health::irreplaceable(&roster);
        let members = table.members().map(|entry| entry.node);
        self.storage_nodes = members.filter(|node| roster.role(*node).stores_data()).collect();
        let mut departed = std::mem::take(&mut self.peers);
        for entry in table.members().filter(|entry| entry.node != self.groups.node()) {
            self.peers.insert(entry.node, departed.remove(&entry.node).unwrap_or_default());
        }
        if self.peers.is_empty() {
            self.followers = Followers::default();
        }
        departed.into_keys().for_each(|node| self.members.relay_gossip(node, None));
        self.publish();
    }

    fn observe_traffic(&mut self) {
        let totals = self.groups.peers().totals();
        let has_bulk_traffic = self.traffic.has_bulk_traffic(totals.sent_bytes + totals.received_bytes, self.now);
        self.members.set_bulk_traffic(has_bulk_traffic);
    }

    fn begin_probes(&mut self) -> Vec<(NodeId, Probe)> {
        let health = self.groups.health();
        let mut probes = Vec::new();
        for (node, peer) in self.peers.iter_mut().filter(|(_, peer)| !peer.is_probing) {
            peer.is_probing = true;
            let is_doubted = peer.link.state() > LinkState::Working || health.progress(*node) > ReplicaState::Current;
            let padding = vec![0; if is_doubted { JUMBO_PADDING_BYTES } else { PADDING_BYTES }];
            probes.push((*node, Probe { padding, wants_gossip: !self.members.has_gossiped_values(*node) }));
        }
        probes
    }

    /// Returns whether a probe of the disk is due. A write to a full disk would stop the node.
    fn begin_fsync(&mut self) -> bool {
        // The median of the last fsyncs needs several samples to follow a change.
        let is_doubted = self.own_report().disk == DiskState::Slow || self.members.own_conditions().has_slow_disk;
        let is_due = (is_doubted || self.now.is_multiple_of(DISK_PROBE_INTERVAL))
            && self.disk.pending_since.is_none()
            && !self.groups.store().space().is_full();
        if is_due {
            self.disk.pending_since = Some(self.now);
        }
        is_due
    }

    fn answer(&mut self, probe: &Probe) -> ProbeAnswer {
        // A finding may have ended since the last tick, and an operator may be waiting for that.
        if self.own_report() != HealthReport::default() {
            self.publish();
        }
        let gossip = probe.wants_gossip.then(|| self.members.own_gossip()).flatten();
        ProbeAnswer { process: self.process, report: self.own_report(), gossip }
    }

    fn own_report(&self) -> HealthReport {
        self.groups.health().reports.get(&self.groups.node()).cloned().unwrap_or_default()
    }

    fn record(&mut self, node: NodeId, answer: Result<ProbeAnswer, PeerError>) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let before = (peer.link.state(), peer.link.is_failing, peer.report.clone());
        peer.is_probing = false;
        peer.link.record(matches!(answer, Ok(_) | Err(PeerError::Unserved(_))), self.now);
        // A quick restart ends before the follower would count as late, although it may have missed much.
        let may_have_restarted: bool = match &answer {
            Ok(answer) => peer.process.is_some_and(|process| process != answer.process),
            Err(error) => peer.process.is_some() && matches!(error, PeerError::Unreachable(_) | PeerError::Unserved(_)),
        };
        if may_have_restarted {
            self.followers.forget(node);
        }
        let mut gossip = None;
        match answer {
            Ok(answer) => {
                if peer.process.replace(answer.process) != Some(answer.process) {
                    peer.link = LinkDetector::default();
                }
                (peer.report, gossip) = (Some(answer.report), answer.gossip);
            }
            // A process that is starting.
            Err(PeerError::Unserved(_)) if peer.process.is_some() => *peer = ProbedPeer::default(),
            Err(PeerError::Unserved(_)) => {}
            Err(error) => tracing::debug!(%node, %error, "probe failed"),
        }
        peer.answers_without_gossip = if gossip.is_some() { peer.answers_without_gossip + 1 } else { 0 };
        self.members.relay_gossip(node, gossip);
        if may_have_restarted || before != (peer.link.state(), peer.link.is_failing, peer.report.clone()) {
            self.publish();
        }
    }

    fn publish(&mut self) {
        let here = self.groups.node();
        // A single node does not tick, so it could not withdraw a finding.
        let mut health = if self.peers.is_empty() { ClusterHealth::new(here) } else { self.observe_nodes() };
        let followers = self.followers.observe(&self.groups, &health, self.now);
        let own = health.reports.entry(here).or_default();
        own.followers = followers;
        own.uplink = self.followers.uplink(self.now);

        // A node that receives nothing sends no new values, so it claims to lead long after its session has ended.
        let is_deposed = |node: NodeId| {
            own.links.get(&node).is_some_and(|link| *link >= LinkState::Unstable) && self.groups.lost().contains(&node)
        };
        let leaders =
            self.peers.keys().copied().filter(|node| self.members.conditions(*node).leads && !is_deposed(*node));
        // A node that has lost its peers altogether knows no leader, but has not recovered.
        let is_flapping = own.links.values().any(|link| *link >= LinkState::Unstable);
        // Its lease ends before gossip gives the peers up, whereas `is_isolated` follows later.
        let lacks_lease = self.groups.isolated_for() >= TICK / 2;
        let stays_unhealthy = lacks_lease && (is_flapping || self.members.own_conditions().is_unhealthy);
        let leaders: Vec<NodeId> = leaders.chain(self.followed_leaders()).collect();
        if health.is_healthy(leaders.into_iter()) && !stays_unhealthy {
            self.last_healthy = self.now;
        }
        let is_unhealthy = self.now >= self.last_healthy + UNHEALTHY_AFTER || !health.disk(here).takes_writes();
        self.members.publish_health(is_unhealthy, self.followers.exist());

        let valid_for = if self.peers.is_empty() { Duration::MAX } else { STALL_AFTER as u32 * TICK };
        if let Some(before) = self.groups.shared_health().replace(health, valid_for) {
            let after = self.groups.health();
            self.groups.peers().set_detours(after.detours());
            self.log_changes(&before, &after);
        }
    }

    /// The leaders of this node's replicas, which gossip may not name yet.
    fn followed_leaders(&self) -> impl Iterator<Item = NodeId> {
        let replicas = self.groups.hosted_groups().into_iter();
        replicas.filter_map(|(_, raft)| raft.metrics().borrow_watched().current_leader.map(NodeId))
    }

    fn observe_nodes(&mut self) -> ClusterHealth {
        let mut health = ClusterHealth::new(self.groups.node());
        health.irreplaceable.clone_from(&self.irreplaceable);
        let mut own = HealthReport {
            disk: self.disk.observe(self.groups.store().space().is_full(), self.now),
            is_isolated: self.groups.isolated_for() >= SESSION_TIMEOUT,
            ..HealthReport::default()
        };
        for (node, peer) in &mut self.peers {
            if peer.link.is_failing && !self.members.is_gossiping(*node) {
                peer.link.mark_down(self.now);
                peer.report = None;
                health.down.insert(*node);
            }
            let link = peer.link.state();
            own.links.extend((link > LinkState::Working).then_some((*node, link)));
            own.without_gossip.extend((peer.answers_without_gossip >= STALL_AFTER).then_some(*node));
            match &peer.report {
                _ if link == LinkState::Broken || health.down.contains(node) => {}
                Some(report) => _ = health.reports.insert(*node, report.clone()),
                None => _ = health.unreporting.insert(*node),
            }
        }
        // A node without a report has not said whether its low disk is full.
        for node in health.unreporting.iter().filter(|node| self.members.conditions(**node).is_disk_short) {
            health.reports.insert(*node, HealthReport { disk: DiskState::Full, ..HealthReport::default() });
        }
        health.reports.insert(health.here, own);
        health.storage_nodes.clone_from(&self.storage_nodes);
        let running: BTreeSet<NodeId> = &self.storage_nodes - &health.down;
        health.faults.extend(slowness::observe(&self.groups, &self.members, &running));
        health.lossy_links = self.members.lossy_links();
        let lossy_nodes = self.members.watch_lossy_nodes();
        health.faults.extend(lossy_nodes.borrow().iter().map(|node| (*node, MemberFault::LosesPackets)));
        health
    }

    fn log_changes(&self, before: &ClusterHealth, after: &ClusterHealth) {
        let here = after.here;
        for node in self.peers.keys().filter(|node| !after.down.contains(node)) {
            match [before, after].map(|health| health.link(here, *node) >= LinkState::Unstable) {
                [false, true] => tracing::warn!(%node, "the link to a running peer is down"),
                [true, false] => tracing::info!(%node, "the link to a peer works again"),
                _ => {}
            }
        }
        match [before, after].map(|health| health.faults.contains(&(here, MemberFault::SlowDisk))) {
            [false, true] => tracing::warn!("this node's disk is too slow for the Raft timers"),
            [true, false] => tracing::info!("this node's disk is fast enough again"),
            _ => {}
        }
        match [before, after].map(|health| health.disk(here) == DiskState::Hanging) {
            [false, true] => tracing::error!("this node's disk hangs"),
            [true, false] => tracing::info!("this node's disk works again"),
            _ => {}
        }
    }
}
