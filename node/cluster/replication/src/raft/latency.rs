//! Measured round trips and fsyncs, and the timeouts that grow with them.
//!
//! Fixed timeouts that suit a slow cluster would make a fast one wait seconds before it refuses a write without a
//! quorum. No safety property depends on these measurements.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{
    NodeId,
    peer::timers::{ClusterTimers, Timing},
};

/// Number of probes whose median is a peer's round trip.
const SAMPLES: usize = 5;
/// A peer that stops answering is forgotten after this long. It still counts during the failover that it causes.
const FORGET_AFTER: Duration = Duration::from_secs(30);
/// An election, the new leader's first commit and a write take about this many appends in sequence.
const APPENDS_PER_FAILOVER: u32 = 12;
/// The part of a request's timeout that is left for those appends after a failed leader was detected.
const SPARE: Duration = Duration::from_millis(500);
/// The most that a request's timeout grows.
const MAX_EXTENSION: Duration = Duration::from_secs(8);

/// The latencies between this node and its peers. All are zero on a single node.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    peers: Mutex<BTreeMap<NodeId, Samples>>,
    /// The worst values among `peers`, in microseconds, for lock-free reads by requests.
    round_trip_us: AtomicU64,
    append_us: AtomicU64,
}

#[derive(Debug)]
struct Samples {
    round_trips: VecDeque<Duration>,
    timing: Timing,
    answered: Instant,
}

/// What is known about one peer.
#[derive(Debug, Clone, Copy)]
pub struct Peer {
    pub node: NodeId,
    pub round_trip: Duration,
    /// Whether enough probes were answered to trust `round_trip`. The first one includes connecting.
    pub is_settled: bool,
    pub fsync: Duration,
    pub timers: ClusterTimers,
}

/// The longest time that an append or a vote takes: the receiver waits for the fsync in progress, and then for its own.
pub fn append_time(round_trip: Duration, fsync: Duration) -> Duration {
    round_trip.saturating_add(fsync.saturating_mul(2))
}

impl Latency {
    pub fn round_trip(&self) -> Duration {
        Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed))
    }

    /// The quickest recent round trip to `node`. The median also grows while a near node is short of CPU.
    pub fn shortest_round_trip(&self, node: NodeId) -> Duration {
        let peers = self.peers.lock();
        peers.get(&node).and_then(|samples| samples.round_trips.iter().min().copied()).unwrap_or_default()
    }

    /// The time for `count` appends in sequence, at most [`MAX_EXTENSION`].
    pub fn appends(&self, count: u32) -> Duration {
        self.append().saturating_mul(count).min(MAX_EXTENSION)
    }

    /// Extends the timeout of a request so that it outlasts a failover. Adds nothing on fast disks and links.
    pub fn extend(&self, timeout: Duration) -> Duration {
        let failover = self.append().saturating_mul(APPENDS_PER_FAILOVER);
        timeout.saturating_add(failover.saturating_sub(SPARE).min(MAX_EXTENSION))
    }

    fn append(&self) -> Duration {
        Duration::from_micros(self.append_us.load(Ordering::Relaxed))
    }

    /// Records one round of probes: the round trip and answer of each peer that answered.
    pub fn record(&self, answers: &[(NodeId, Duration, Timing)], own_fsync: Duration, now: Instant) {
        {
            let mut peers = self.peers.lock();
            for (node, round_trip, timing) in answers {
                let mut round_trips = peers.remove(node).map(|samples| samples.round_trips).unwrap_or_default();
                round_trips.truncate(SAMPLES - 1);
                round_trips.push_front(*round_trip);
                peers.insert(*node, Samples { round_trips, timing: *timing, answered: now });
            }
            peers.retain(|_, samples| now.saturating_duration_since(samples.answered) < FORGET_AFTER);
        }
        let peers = self.peers();
        let worst = |time: &dyn Fn(&Peer) -> Duration| {
            u64::try_from(peers.iter().map(time).max().unwrap_or_default().as_micros()).unwrap_or(u64::MAX)
        };
        self.round_trip_us.store(worst(&|peer| peer.round_trip), Ordering::Relaxed);
        self.append_us.store(worst(&|peer| append_time(peer.round_trip, peer.fsync.max(own_fsync))), Ordering::Relaxed);
    }

    /// Forgets all peers.
    pub fn clear(&self) {
        self.peers.lock().clear();
        self.record(&[], Duration::ZERO, Instant::now());
    }

    pub fn peers(&self) -> Vec<Peer> {
        let peer = |(node, samples): (&NodeId, &Samples)| {
            let mut sorted = Vec::from(samples.round_trips.clone());
            sorted.sort_unstable();
            Peer {
                node: *node,
                round_trip: sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or_default(),
                is_settled: sorted.len() == SAMPLES,
                fsync: Duration::from_micros(samples.timing.fsync_us),
                timers: samples.timing.running,
            }
        };
        self.peers.lock().iter().map(peer).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{GroupTimers, PROPOSE_TIMEOUT};

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn probe(latency: &Latency, round_trip_ms: u64, fsync_ms: u64, now: Instant) {
        let timers = GroupTimers::DEFAULT.into();
        let timing = Timing { running: timers, cluster: timers, may_differ: true, fsync_us: fsync_ms * 1000 };
        latency.record(&[(NodeId(2), ms(round_trip_ms), timing)], ms(1), now);
    }

    #[test]
    fn timeouts_grow_only_on_slow_disks_and_links_and_up_to_a_limit() {
        for (round_trip, fsync, timeout) in [(1, 20, 2_000), (100, 1, 2_724), (100, 200, 7_500), (900, 9_000, 10_000)] {
            let latency = Latency::default();
            probe(&latency, round_trip, fsync, Instant::now());
            assert_eq!(latency.extend(PROPOSE_TIMEOUT), ms(timeout));
        }
    }

    #[test]
    fn outliers_are_ignored_and_silent_peers_are_forgotten() {
        let (latency, now) = (Latency::default(), Instant::now());
        for round_trip in [300, 10, 1_900, 10] {
            probe(&latency, round_trip, 1, now);
            assert!(!latency.peers()[0].is_settled);
        }
        probe(&latency, 10, 1, now);
        assert!(latency.peers()[0].is_settled);
        assert_eq!(latency.round_trip(), ms(10));

        latency.record(&[], ms(50), now + FORGET_AFTER / 2);
        assert_eq!(latency.appends(1), ms(110), "the slower disk of the two counts");
        latency.record(&[], ms(50), now + FORGET_AFTER);
        assert_eq!(latency.appends(1), Duration::ZERO);
    }
}
