//! Detects packet loss on this node's own links, from gossip requests that get no response. No I/O, no clock.
//!
//! Gossip sends at a steady rate whatever is lost, whereas TCP backs off and yields few samples. A request counts as
//! lost only after its peer has answered a later one, so a peer that is dead, paused or short of CPU causes no loss.
//!
//! A link that is merely full drops datagrams too, but TCP adapts to that, and another leader would fill its own link.
//! So losses do not count while the node moves bulk data and responses wait in a queue.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    net::SocketAddr,
    time::{Duration, Instant},
};

use super::TICK;

/// Responses and losses count for this long.
const WINDOW: Duration = Duration::from_secs(3);
/// How long a response may lag behind that to another request.
const REORDER_TIMEOUT: Duration = Duration::from_millis(250);
/// This many consecutive requests without a response are an outage, which elections handle, and not packet loss.
const OUTAGE: usize = 7;
/// Links are lossy from this many losses in the window, if they are also a tenth of the requests.
const MIN_LOSSES: usize = 4;
/// Links stay lossy for this long after the last evidence, so that leadership does not flap.
const HOLD_DOWN: Duration = Duration::from_secs(10);
/// A response that takes this long has waited in a queue.
const QUEUE_DELAY: Duration = Duration::from_millis(40);
/// Links count as congested for this long after such a response.
const CONGESTED_FOR: Duration = Duration::from_secs(2);
/// One link yields few samples, so they count for longer.
const SINGLE_LINK_WINDOW: Duration = Duration::from_secs(8);
/// The losses of a single link must span this long. By then, an end that loses packets on all its links has noticed that.
const SINGLE_LINK_SPAN: Duration = Duration::from_secs(4);
/// A single link is lossy from this many losses in its window, if they are also a seventh of the requests.
const SINGLE_LINK_LOSSES: usize = 6;

/// Where this node's gossip is lost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PacketLoss {
    pub is_on_most_links: bool,
    /// The peers behind lossy links, while this node's other links work.
    pub peers: BTreeSet<SocketAddr>,
}

#[derive(Debug, Default)]
pub struct LossDetector {
    /// Whether the node's connections carry much more than heartbeats.
    pub has_bulk_traffic: bool,
    last_delayed: Option<Instant>,
    links: HashMap<SocketAddr, Link>,
    last_event: Option<Instant>,
    lossy_until: Option<Instant>,
}

#[derive(Debug)]
struct Link {
    last_used: Instant,
    last_request: Instant,
    /// Requests sent since the last response.
    pending: usize,
    /// For each unanswered request, when the response to another one arrived.
    overtaken: VecDeque<Instant>,
    losses: VecDeque<Instant>,
    responses: VecDeque<Instant>,
    lossy_until: Option<Instant>,
}

impl LossDetector {
    pub fn request_sent(&mut self, to: SocketAddr, now: Instant) {
        let link = self.link(to, now);
        link.pending += 1;
        link.last_request = now;
    }

    pub fn response_received(&mut self, from: SocketAddr, now: Instant) -> PacketLoss {
        let link = self.link(from, now);
        let is_delayed = now >= link.last_request + QUEUE_DELAY;
        link.match_response(now);
        if is_delayed {
            self.last_delayed = Some(now);
        }
        if self.has_bulk_traffic && self.last_delayed.is_some_and(|delayed| now < delayed + CONGESTED_FOR) {
            self.links.values_mut().for_each(Link::forget_losses);
        }
        if self.exceeds_threshold(now) {
            self.lossy_until = Some(now + HOLD_DOWN);
        }
        let is_on_most_links = self.lossy_until.is_some_and(|until| now < until);
        // With a single peer, the node cannot tell a lossy link from a lossy end, and has no other way to that peer.
        let has_single_peer = self.links.values().filter(|link| link.recent(now).responses > 0).count() < 2;
        let peers =
            if is_on_most_links || has_single_peer { self.forget_single_links() } else { self.lossy_peers(now) };
        PacketLoss { is_on_most_links, peers }
    }

    fn lossy_peers(&mut self, now: Instant) -> BTreeSet<SocketAddr> {
        self.links.iter_mut().filter_map(|(peer, link)| link.judge(now).then_some(*peer)).collect()
    }

    fn forget_single_links(&mut self) -> BTreeSet<SocketAddr> {
        for link in self.links.values_mut() {
            link.lossy_until = None;
        }
        BTreeSet::new()
    }

    /// Expires old samples and returns the link to `peer`.
    fn link(&mut self, peer: SocketAddr, now: Instant) -> &mut Link {
        // Requests are sent every tick, so a longer gap means that this process stalled with responses unread.
        let has_stalled = self.last_event.replace(now).is_some_and(|last| now > last + 2 * TICK);
        self.links.retain(|_, link| {
            if has_stalled {
                link.overtaken.clear();
            }
            for samples in [&mut link.losses, &mut link.responses] {
                samples.drain(..samples.partition_point(|at| *at + SINGLE_LINK_WINDOW <= now));
            }
            now < link.last_used + WINDOW
        });
        let link = self.links.entry(peer).or_insert_with(|| Link {
            last_used: now,
            last_request: now,
            pending: 0,
            overtaken: VecDeque::new(),
            losses: VecDeque::new(),
            responses: VecDeque::new(),
            lossy_until: None,
        });
        link.last_used = now;
        link
    }

    /// Ignores the worst links, which may be the fault of the peer: as many as a cluster of this size tolerates.
    fn exceeds_threshold(&self, now: Instant) -> bool {
        let mut links: Vec<RecentSamples> = self.links.values().map(|link| link.recent(now)).collect();
        links.retain(|link| link.responses > 0);
        links.sort_unstable();
        links.truncate(links.len().saturating_sub(if links.len() < 4 { 1 } else { 2 }));
        let losses: usize = links.iter().map(|link| link.losses).sum();
        let responses: usize = links.iter().map(|link| link.responses).sum();
        // A single short outage also loses several requests, but says nothing about the links after it.
        let is_recurring = links.iter().any(|link| link.has_recurring_losses);
        is_recurring && losses >= MIN_LOSSES && 10 * losses >= losses + responses
    }
}

/// The samples of one link within [`WINDOW`]. A worse link sorts later.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RecentSamples {
    losses: usize,
    responses: usize,
    has_recurring_losses: bool,
}

impl Link {
    /// Returns whether this link is lossy.
    fn judge(&mut self, now: Instant) -> bool {
        let losses: usize = self.losses.len();
        if let (Some(first), Some(last)) = (self.losses.front(), self.losses.back())
            && *last >= *first + SINGLE_LINK_SPAN
            && losses >= SINGLE_LINK_LOSSES
            && 7 * losses >= losses + self.responses.len()
        {
            self.lossy_until = Some(*last + HOLD_DOWN);
        }
        self.lossy_until.is_some_and(|until| now < until)
    }

    fn forget_losses(&mut self) {
        self.losses.clear();
        self.overtaken.clear();
    }

    fn recent(&self, now: Instant) -> RecentSamples {
        let first_recent = |samples: &VecDeque<Instant>| samples.partition_point(|at| *at + WINDOW <= now);
        let first_loss: usize = first_recent(&self.losses);
        RecentSamples {
            losses: self.losses.len() - first_loss,
            responses: self.responses.len() - first_recent(&self.responses),
            // Consecutive requests are counted as lost at the same instant, so different instants mean separate gaps.
            has_recurring_losses: self.losses.get(first_loss).is_some_and(|first| Some(first) != self.losses.back()),
        }
    }

    /// Messages carry no sequence numbers, so a response is matched with the newest request that lacks one.
    fn match_response(&mut self, now: Instant) {
        self.responses.push_back(now);
        match std::mem::take(&mut self.pending) {
            0 => _ = self.overtaken.pop_back().or_else(|| self.losses.pop_back()),
            pending if pending <= OUTAGE => self.overtaken.extend(std::iter::repeat_n(now, pending - 1)),
            _ => {}
        }
        let overdue = self.overtaken.partition_point(|at| *at + REORDER_TIMEOUT < now);
        self.losses.extend(self.overtaken.drain(..overdue).map(|_| now));
    }
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng, rngs::StdRng};

    use super::*;

    /// Sends ten requests a second to each of `peers` for a minute. `delay` gives the round trip of a request to a peer
    /// at a time, or `None` if it is lost. Returns the times at which the links were lossy. All are milliseconds.
    fn lossy_times(peers: u16, delay: impl FnMut(u16, u64) -> Option<u64>) -> Vec<u64> {
        lossy_times_of(LossDetector::default(), peers, delay)
    }

    fn lossy_times_of(detector: LossDetector, peers: u16, delay: impl FnMut(u16, u64) -> Option<u64>) -> Vec<u64> {
        let verdicts = verdicts(detector, peers, delay).into_iter();
        verdicts.filter(|(_, loss)| loss.is_on_most_links).map(|(at, _)| at).collect()
    }

    fn verdicts(
        mut detector: LossDetector,
        peers: u16,
        mut delay: impl FnMut(u16, u64) -> Option<u64>,
    ) -> Vec<(u64, PacketLoss)> {
        let mut events = Vec::new();
        for (at, peer) in (0..60_000).step_by(100).flat_map(|at| (0..peers).map(move |peer| (at, peer))) {
            events.push((at, false, peer));
            events.extend(delay(peer, at).map(|delay| (at + delay, true, peer)));
        }
        events.sort_unstable();
        let (start, mut lossy) = (Instant::now(), Vec::new());
        for (at, is_response, peer) in events {
            let (peer, now) = (([127, 0, 0, 1], peer).into(), start + Duration::from_millis(at));
            if !is_response {
                detector.request_sent(peer, now);
            } else {
                lossy.push((at, detector.response_received(peer, now)));
            }
        }
        lossy
    }

    #[test]
    fn loss_on_all_links_is_detected_soon_and_forgotten_after_the_hold_down() {
        for (peers, seed) in [2, 4, 8].into_iter().flat_map(|peers| (0..20).map(move |seed| (peers, seed))) {
            let mut rng = StdRng::seed_from_u64(seed);
            // 30% in each direction.
            let lossy =
                lossy_times(peers, |_, at| (!(10_000..20_000).contains(&at) || rng.random_bool(0.49)).then_some(1));
            let (first, last) = (lossy[0], lossy[lossy.len() - 1]);
            assert!((10_000..13_000).contains(&first) && (27_000..34_000).contains(&last), "{first} to {last}");
        }
    }

    #[test]
    fn losses_are_congestion_only_with_both_bulk_traffic_and_a_queue() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut is_lossy = |has_bulk_traffic, delay| {
            let detector = LossDetector { has_bulk_traffic, ..LossDetector::default() };
            !lossy_times_of(detector, 2, |_, _| rng.random_bool(0.6).then_some(delay)).is_empty()
        };
        assert_eq!([is_lossy(true, 80), is_lossy(true, 1), is_lossy(false, 80)], [false, true, true]);
    }

    #[test]
    fn lossy_peers_are_not_blamed_on_this_node() {
        let mut rng = StdRng::seed_from_u64(1);
        for (peers, faulty) in [(1, 1), (2, 1), (3, 1), (4, 2)] {
            assert_eq!(lossy_times(peers, |peer, _| (peer >= faulty || rng.random_bool(0.4)).then_some(1)), [0_u64; 0]);
        }
    }

    #[test]
    fn a_single_lossy_link_is_named_unless_the_other_links_lose_packets_too() {
        for seed in 0..20 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut named = |peers, faulty, lossy: std::ops::Range<u64>| {
                // 20% in each direction.
                let delay = |peer, at| (peer >= faulty || !lossy.contains(&at) || rng.random_bool(0.64)).then_some(1);
                let verdicts = verdicts(LossDetector::default(), peers, delay).into_iter();
                Vec::from_iter(verdicts.flat_map(|(at, loss)| loss.peers.into_iter().map(move |it| (at, it.port()))))
            };
            let single = named(2, 1, 10_000..30_000);
            let (first, last) = (single[0].0, single[single.len() - 1].0);
            assert!((14_000..17_000).contains(&first) && (38_000..42_000).contains(&last), "{first} to {last}");
            assert!(single.iter().all(|(_, peer)| *peer == 0));
            assert_eq!(named(2, 2, 10_000..30_000), [], "all links");
            assert_eq!(named(1, 1, 10_000..30_000), [], "the only link");
            assert_eq!(named(2, 1, 10_000..11_000), [], "a moment");
        }
    }

    #[test]
    fn a_single_outage_of_any_length_is_not_packet_loss() {
        for peers in [2, 4, 8] {
            for length in (100..=1500).step_by(100) {
                let outage = 10_000..10_000 + length;
                let lossy = lossy_times(peers, |_, at| (!outage.contains(&at)).then_some(1));
                assert_eq!(lossy.first(), None, "{peers} peers, {length} ms");
            }
        }
    }

    #[test]
    fn outages_pauses_delays_and_rare_losses_are_not_packet_loss() {
        let mut rng = StdRng::seed_from_u64(1);
        assert_eq!(lossy_times(2, |_, at| (at % 5000 >= 1000).then_some(1)), [0_u64; 0], "outages");
        for pause in [300, 600, 2000] {
            assert_eq!(
                lossy_times(2, |_, at| Some(1 + pause - (at % 3000).min(pause))),
                [0_u64; 0],
                "pauses of {pause} ms"
            );
        }
        assert_eq!(lossy_times(4, |_, _| Some(rng.random_range(50..200))), [0_u64; 0], "jitter");
        assert_eq!(lossy_times(2, |_, _| rng.random_bool(0.99).then_some(1)), [0_u64; 0], "rare losses");
    }
}
