//! Turns observations into the states of a health report. No I/O, no clock.
//!
//! Time is counted in the monitor's ticks, one per second, so a pause of this process is no evidence against a peer.

use crate::health::{DiskState, LinkState, ReplicaState};

pub(super) type Tick = u64;

/// A link is broken after this many failed probes, unless [`HOLD_DOWN`] passes between two of them.
const MAX_FAILURES: u32 = 3;
/// A fault counts for this long after its last sign, so that a flapping link is one outage.
pub(super) const HOLD_DOWN: Tick = 10;
/// A follower lags if it takes this long to store an entry.
const LAG_AFTER: Tick = 2;
/// A follower or a disk has stalled after this long without progress.
pub(super) const STALL_AFTER: Tick = 5;

/// Judges one direction of a link by its probes.
#[derive(Debug, Default)]
pub(super) struct LinkDetector {
    failures: u32,
    last_failure: Tick,
    pub is_failing: bool,
    /// Since when the peer has not gossiped either, and when that last ended.
    down_since: Option<Tick>,
    returned: Option<Tick>,
}

impl LinkDetector {
    pub fn record(&mut self, is_answered: bool, now: Tick) {
        self.is_failing = !is_answered;
        if self.is_failing {
            self.failures = self.failures.saturating_add(1);
            self.last_failure = now;
        } else if self.down_since.take().is_some() {
            self.returned = Some(now);
        } else if now >= self.last_failure + HOLD_DOWN {
            self.failures = 0;
        }
    }

    /// The peer is down, which says nothing about its link unless that keeps happening to one process.
    pub fn mark_down(&mut self, now: Tick) {
        let since = *self.down_since.get_or_insert(now);
        let is_flapping = self.returned.is_some_and(|returned| since <= returned + HOLD_DOWN);
        self.failures = if is_flapping { MAX_FAILURES } else { 0 };
    }

    pub fn state(&self) -> LinkState {
        match self.failures {
            0 => LinkState::Working,
            1..MAX_FAILURES => LinkState::Suspect,
            _ if self.is_failing => LinkState::Broken,
            _ => LinkState::Unstable,
        }
    }
}

/// What a leader knows about one follower at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct FollowerSample {
    pub last_log: Option<u64>,
    pub matched: Option<u64>,
    /// Entries or a snapshot have just moved towards it.
    pub is_receiving: bool,
    /// If not, the follower or its link is down, which explains any lag.
    pub is_linked: bool,
    /// The additional time that appends take on this cluster's disks and links.
    pub allowance: Tick,
}

/// Judges a follower by the time that it needs to store an entry. A count of entries says nothing about their size.
#[derive(Debug)]
pub(super) struct FollowerDetector {
    /// The end of the leader's log at the tick `goal_set`.
    goal: Option<u64>,
    goal_set: Tick,
    matched: Option<u64>,
    progressed: Tick,
    lagging_since: Option<Tick>,
}

impl FollowerDetector {
    /// A follower lags until it has shown otherwise.
    pub fn new(last_log: Option<u64>, now: Tick) -> Self {
        Self { goal: last_log, goal_set: now, matched: None, progressed: now, lagging_since: Some(now) }
    }

    pub fn observe(&mut self, sample: FollowerSample, now: Tick) -> ReplicaState {
        let has_reached_goal = sample.matched >= self.goal;
        let is_late = now >= self.goal_set + LAG_AFTER + sample.allowance && sample.matched < sample.last_log;
        if is_late {
            self.lagging_since.get_or_insert(now);
        } else if has_reached_goal {
            self.lagging_since = None;
        }
        if has_reached_goal {
            (self.goal, self.goal_set) = (sample.last_log, now);
        }
        if has_reached_goal || sample.matched > self.matched || sample.is_receiving || !sample.is_linked {
            self.progressed = now;
        }
        if !sample.is_linked {
            self.lagging_since = self.lagging_since.and(Some(now));
        }
        self.matched = sample.matched;
        match self.lagging_since {
            None => ReplicaState::Current,
            Some(_) if now >= self.progressed + STALL_AFTER + sample.allowance => ReplicaState::Stalled,
            Some(since) if now >= since + STALL_AFTER => ReplicaState::Behind,
            Some(_) => ReplicaState::Lagging,
        }
    }
}

/// Judges this node's disk by the duration of its probes.
#[derive(Debug, Default)]
pub(super) struct DiskDetector {
    /// The start of the fsync in progress.
    pub pending_since: Option<Tick>,
    slow_until: Tick,
}

impl DiskDetector {
    pub fn observe(&mut self, is_full: bool, now: Tick) -> DiskState {
        let pending_for = self.pending_since.map_or(0, |since| now - since);
        if pending_for > 0 {
            self.slow_until = now + STALL_AFTER;
        }
        match pending_for {
            STALL_AFTER.. => DiskState::Hanging,
            _ if is_full => DiskState::Full,
            _ if now < self.slow_until => DiskState::Slow,
            _ => DiskState::Working,
        }
    }
}

/// Tells bulk data from the heartbeats and small writes that even a lossy link carries.
#[derive(Debug, Default)]
pub(super) struct TrafficDetector {
    total_bytes: u64,
    bulk_until: Tick,
}

impl TrafficDetector {
    /// About a sixth of what the narrowest supported link carries in one tick.
    const BULK_BYTES: u64 = 200_000;
    /// A burst of large records has gaps.
    const LASTS: Tick = 2;

    /// Takes the bytes that the node has sent and received so far, once per tick.
    pub fn has_bulk_traffic(&mut self, total_bytes: u64, now: Tick) -> bool {
        let before: u64 = std::mem::replace(&mut self.total_bytes, total_bytes);
        if total_bytes.saturating_sub(before) >= Self::BULK_BYTES {
            self.bulk_until = now + Self::LASTS;
        }
        now < self.bulk_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn initial(state: impl std::fmt::Debug) -> char {
        format!("{state:?}").remove(0)
    }

    fn link(probes: &str) -> String {
        let mut link = LinkDetector::default();
        let states = probes.chars().zip(0..).map(|(probe, now)| {
            link.record(probe == '.', now);
            if probe == 'd' {
                link.mark_down(now);
            }
            initial(link.state())
        });
        states.collect()
    }

    /// `at` returns the leader's and the follower's index.
    fn follower(is_receiving: bool, linked_from: Tick, at: impl Fn(Tick) -> (u64, u64)) -> String {
        let mut follower = FollowerDetector::new(Some(at(0).0), 0);
        let states = (0..12).map(|now| {
            let (last_log, matched) = (Some(at(now).0), Some(at(now).1));
            let sample =
                FollowerSample { last_log, matched, is_receiving, is_linked: now >= linked_from, allowance: 0 };
            initial(follower.observe(sample, now))
        });
        states.collect()
    }

    #[test]
    fn a_flapping_link_is_one_outage_and_rare_failures_are_none() {
        assert_eq!(link(".xxx.........."), "WSSBUUUUUUUUUW");
        assert_eq!(link("xx....xx....xx."), "SSSSSSBBUUUUBBU");
        assert_eq!(link("xx..........xx"), "SSSSSSSSSSSWSS");
    }

    #[test]
    fn only_a_peer_that_keeps_disappearing_has_an_unstable_link() {
        assert_eq!(link("xddd...xddd.."), "SWWWWWWSBBBUU");
        assert_eq!(link("d...........d."), "WWWWWWWWWWWWWW");
    }

    #[test]
    fn a_follower_of_a_busy_leader_is_current() {
        assert_eq!(follower(false, 0, |now| (1000 * now + 500, 1000 * now)), "LCCCCCCCCCCC");
    }

    #[test]
    fn a_follower_stalls_on_a_single_entry() {
        assert_eq!(follower(false, 0, |now| (if now < 3 { 7 } else { 8 }, 7)), "CCCCCLLLSSSS");
    }

    #[test]
    fn a_follower_that_catches_up_never_stalls() {
        assert_eq!(follower(false, 0, |now| (10, now.min(10))), "LLLLLBBBBBCC");
        assert_eq!(follower(true, 0, |now| (10, if now < 10 { 0 } else { 10 })), "LLLLLBBBBBCC");
    }

    #[test]
    fn the_time_that_a_follower_was_down_does_not_count() {
        assert_eq!(follower(false, 6, |_| (10, 0)), "LLLLLLLLLLSS");
    }

    #[test]
    fn a_disk_stays_slow_after_it_has_hung() {
        let mut disk = DiskDetector::default();
        let states = (0..12).map(|now| {
            disk.pending_since = (now < 7).then_some(0);
            initial(disk.observe(false, now))
        });
        assert_eq!(states.collect::<String>(), "WSSSSHHSSSSW");
    }
}
