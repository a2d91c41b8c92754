//! A case's fault with its victims: how it is injected and repaired.

use std::{
    fmt,
    ops::Range,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context, Result};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::SliceRandom};
use tempfile::TempPath;

use super::{
    Case, Kind, Target,
    load::Load,
    testbed::{Testbed, name},
};
use crate::{
    network::{Filter, Link, Network},
    node::StalledLog,
};

const MAX_PACKET_BYTES: usize = 1400;
const NARROW_BITS_PER_SECOND: u32 = 10_000_000;
/// Ten seconds of traffic on the narrow link.
const BACKLOG_BYTES: usize = 12_000_000;
/// How long a flapping link stays down and up. An outage may be shorter or longer than a session.
const DOWN_MS: Range<u64> = 2000..5000;
const UP_MS: Range<u64> = 1000..3000;
/// A vote needs an fsync, and the default timers wait 800 ms for it.
const SLOW_FSYNC: Duration = Duration::from_secs(1);
const LOSS_PERCENT: [u32; 3] = [20, 30, 35];
/// Most probes still succeed at this share.
const LINK_LOSS: f64 = 0.2;
/// With this many warm functions on each node, the gossip that a restarted node lacks exceeds one Ethernet frame.
const WARM_FUNCTIONS: usize = 110;

pub(super) struct Fault {
    pub kind: Kind,
    /// The victim, and for a link the other end. A uniform fault has none.
    pub nodes: Vec<usize>,
    /// The share of packets that [`Kind::PacketLoss`] drops.
    loss: f64,
    /// The victims with their roles.
    description: String,
}

/// A fault in effect.
pub(super) enum Injection {
    Network,
    /// The thread ends when the sender is dropped.
    Flapping(mpsc::Sender<()>, JoinHandle<()>),
    FullDisk(usize),
    HangingDisk(TempPath),
    /// It has the ID of the process, which the operator may have stopped since.
    SlowDisk(i32),
    SlowDisks,
    StalledLog(StalledLog),
}

impl Fault {
    /// Where no eligible node has the role that `case` asks for, another takes its place.
    pub fn aim(case: Case, testbed: &Testbed, rng: &mut StdRng) -> Result<Self> {
        if case.kind.is_uniform() {
            return Ok(Self { kind: case.kind, nodes: Vec::new(), loss: 0.0, description: "all nodes".to_owned() });
        }
        let mut candidates = Vec::from_iter(testbed.nodes());
        let groups = testbed.groups(&testbed.statuses(&candidates)?);
        let roles_of = |node: usize| {
            let leads_meta = groups[0].leader == Some(node);
            let roles = [
                (Target::MetaLeader, leads_meta),
                (Target::ShardLeader, !leads_meta && groups.iter().any(|group| group.leader == Some(node))),
                (Target::WorkerHolder, testbed.cluster.nodes[node].metric("whisp_app_workers") > 0.0),
                (Target::Compute, !testbed.stores_data(node)),
            ];
            Vec::from_iter(roles.into_iter().filter_map(|(role, has_role)| has_role.then_some(role)))
        };
        let roles = Vec::from_iter(testbed.nodes().map(roles_of));
        let pick = |candidates: &[usize], role| {
            candidates.iter().copied().min_by_key(|node| !roles[*node].contains(&role)).context("no node is eligible")
        };
        candidates.shuffle(rng);
        candidates.retain(|node| match case.kind {
            // A compute node has no records to catch up on, and does not vote.
            Kind::Bandwidth | Kind::Congestion | Kind::SlowDisk => testbed.stores_data(*node),
            // The victim must be a follower in `meta` and in some shard. `takeover` tests a lossy leader.
            Kind::PacketLoss => {
                groups[0].leader != Some(*node) && groups[1..].iter().any(|shard| shard.leader != Some(*node))
            }
            Kind::LastLink => !testbed.stores_data(*node),
            _ => true,
        });
        let victim = pick(&candidates, case.victim)?;
        let mut nodes = vec![victim];
        if case.kind.has_peer() {
            candidates.retain(|node| *node != victim);
            nodes.push(pick(&candidates, case.peer)?);
        }
        let described = Vec::from_iter(nodes.iter().map(|node| format!("{} {:?}", name(*node), roles[*node])));
        let (mut description, mut loss) = (described.join(" to "), 0.0);
        if case.kind == Kind::PacketLoss {
            let percent = LOSS_PERCENT[rng.random_range(0..LOSS_PERCENT.len())];
            description = format!("{percent}% at {description}");
            loss = f64::from(percent) / 100.0;
        }
        Ok(Self { kind: case.kind, nodes, loss, description })
    }

    /// The nodes that are not witnesses.
    pub fn impaired(&self) -> &[usize] {
        if self.kind.is_harmless() { &[] } else { &self.nodes }
    }

    /// Takes the slow steps that must precede the fault, while the cluster is healthy.
    pub fn prepare(&self, testbed: &mut Testbed, load: &Load) -> Result<()> {
        match self.kind {
            Kind::Fragments => load.start_functions(&Vec::from_iter(testbed.nodes()), WARM_FUNCTIONS)?,
            Kind::StalledLog => {
                load.avoid(&self.nodes);
                let victim = &mut testbed.cluster.nodes[self.nodes[0]];
                victim.stop();
                victim.pipe_log();
                victim.start_again();
            }
            _ => {}
        }
        Ok(())
    }

    pub fn inject(&self, testbed: &mut Testbed, load: &Load, rng: &mut StdRng) -> Result<Injection> {
        let network = Arc::clone(&testbed.network);
        let victim = || self.nodes[0];
        let hosts = Vec::from_iter(self.nodes.iter().map(|node| node + 1));
        match self.kind {
            Kind::Link => block_both_ways(&network, &hosts, Filter::All),
            Kind::OneWay => network.block(hosts[0], hosts[1], Filter::All),
            Kind::PeerPort => block_both_ways(&network, &hosts, Filter::Tcp),
            Kind::GossipPort => testbed.nodes().for_each(|node| network.block(node + 1, hosts[0], Filter::Udp)),
            Kind::LargePackets => block_both_ways(&network, &hosts, Filter::LargerThan(MAX_PACKET_BYTES)),
            Kind::Bandwidth => {
                testbed.cluster.nodes[victim()].stop();
                load.write_records(BACKLOG_BYTES, 0..testbed.cluster.shards, rng)?;
                network.limit_bandwidth(hosts[0], NARROW_BITS_PER_SECOND);
                testbed.cluster.nodes[victim()].launch();
            }
            Kind::Congestion => {
                network.limit_bandwidth(hosts[0], NARROW_BITS_PER_SECOND);
                load.write_records(BACKLOG_BYTES, 0..testbed.cluster.shards, rng)?;
            }
            Kind::Flapping => {
                let (stop, stopped) = mpsc::channel();
                let rng = StdRng::from_rng(rng);
                return Ok(Injection::Flapping(stop, thread::spawn(move || flap(&network, &hosts, &stopped, rng))));
            }
            Kind::FullDisk => {
                testbed.disk(victim()).fill();
                return Ok(Injection::FullDisk(victim()));
            }
            Kind::HangingDisk => {
                return Ok(Injection::HangingDisk(testbed.slow_disks.hang(&testbed.cluster.nodes[victim()])));
            }
            Kind::SlowDisk => {
                let victim = &testbed.cluster.nodes[victim()];
                testbed.slow_disks.set(victim, SLOW_FSYNC);
                return Ok(Injection::SlowDisk(victim.pid()));
            }
            Kind::SlowDisks => {
                testbed.slow_disks.set_all(SLOW_FSYNC);
                return Ok(Injection::SlowDisks);
            }
            Kind::PacketLoss => network.set_all(hosts[0], Link { loss: self.loss, ..Link::default() }),
            Kind::LossyLink => {
                let link = Link { loss: LINK_LOSS, ..Link::default() };
                network.set(hosts[0], hosts[1], link);
                network.set(hosts[1], hosts[0], link);
            }
            Kind::NarrowLinks => {
                testbed.nodes().for_each(|node| network.limit_bandwidth(node + 1, NARROW_BITS_PER_SECOND));
                let shard = rng.random_range(0..testbed.cluster.shards);
                load.write_records(BACKLOG_BYTES, shard..shard + 1, rng)?;
            }
            Kind::Fragments => {
                for from in testbed.nodes() {
                    testbed.nodes().for_each(|to| network.block(from + 1, to + 1, Filter::Fragments));
                }
                testbed.cluster.nodes[victim()].stop();
                testbed.cluster.nodes[victim()].start_again();
            }
            Kind::LastLink => {
                for node in testbed.nodes_except(&[victim(), voter_of_fewest_groups(testbed)?]) {
                    block_both_ways(&network, &[hosts[0], node + 1], Filter::All);
                }
            }
            Kind::StalledLog => return Ok(Injection::StalledLog(testbed.cluster.nodes[victim()].stall_log())),
        }
        Ok(Injection::Network)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} of {}", self.kind, self.description)
    }
}

impl Injection {
    pub fn repair(self, testbed: &mut Testbed) {
        match self {
            Self::Network => testbed.network.heal(),
            Self::Flapping(stop, thread) => {
                drop(stop);
                thread.join().expect("the link stops flapping");
            }
            Self::FullDisk(node) => testbed.disk(node).clear(),
            Self::HangingDisk(marker) => drop(marker),
            Self::SlowDisk(pid) => testbed.slow_disks.unset(pid),
            Self::SlowDisks => testbed.slow_disks.set_all(Duration::ZERO),
            Self::StalledLog(stall) => drop(stall),
        }
    }
}

/// A group in which this node does not vote cannot make it the leader, so it has to pass requests on.
fn voter_of_fewest_groups(testbed: &Testbed) -> Result<usize> {
    let groups = testbed.groups(&testbed.statuses(&Vec::from_iter(testbed.nodes()))?);
    let votes = |node: &usize| groups.iter().filter(|group| group.voters.contains(node)).count();
    testbed.nodes().filter(|node| testbed.stores_data(*node)).min_by_key(votes).context("no node stores data")
}

fn block_both_ways(network: &Network, hosts: &[usize], filter: Filter) {
    network.block(hosts[0], hosts[1], filter);
    network.block(hosts[1], hosts[0], filter);
}

/// Returns with the link up.
fn flap(network: &Network, hosts: &[usize], stopped: &mpsc::Receiver<()>, mut rng: StdRng) {
    let mut wait = |range_ms: Range<u64>| stopped.recv_timeout(Duration::from_millis(rng.random_range(range_ms)));
    loop {
        block_both_ways(network, hosts, Filter::All);
        let outage = wait(DOWN_MS);
        network.heal();
        if outage != Err(RecvTimeoutError::Timeout) || wait(UP_MS) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}
