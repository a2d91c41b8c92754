//! Calls that time out on a lack of progress, however long they take. No I/O, no clock.

use std::time::Duration;

use tokio::time::Instant;

/// Interval between checks of a transfer's progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Progress is reported in steps of this size, which small packets alone do not reach.
const REPORTED_BYTES: u64 = 4 << 10;
/// How long a response may wait for its turn while the peer sends other large ones.
const MAX_TURN_WAIT: Duration = Duration::from_secs(30);

/// How to send a call whose request or response may be large.
#[derive(Clone, Copy)]
pub struct Transfer<'a> {
    /// The call fails after this long without progress. The peer's handler has this long too.
    pub stall_timeout: Duration,
    /// An urgent request gets every second frame of the connection, instead of taking turns with all others.
    pub is_urgent: bool,
    /// Called a few times per second while the request moves or has arrived.
    pub observer: &'a (dyn Fn(Stage) + Sync),
}

impl Transfer<'_> {
    pub fn new(stall_timeout: Duration) -> Self {
        Self { stall_timeout, is_urgent: false, observer: &|_| {} }
    }
}

/// How far the request of a [`Transfer`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The peer's host has acknowledged more of it, or of the bytes ahead of it.
    Moving,
    /// The peer's host has had all of it for this long.
    Delivered(Duration),
}

/// The state of a call and its connection. Positions are counted in bytes from the start of the connection.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Observation {
    pub acknowledged: u64,
    /// A position at or after the end of the request, once it has left the send queue.
    pub end: Option<u64>,
    /// When a frame of its response last arrived.
    pub own_frame: Option<Instant>,
    /// When a frame of any large response last arrived.
    pub any_frame: Option<Instant>,
}

/// When a call times out.
pub(super) enum Deadline<'a> {
    Fixed(Instant),
    Stall(Progress<'a>),
}

impl Deadline<'_> {
    /// When to ask [`Self::has_passed`].
    pub fn next_check(&self) -> Instant {
        match self {
            Self::Fixed(at) => *at,
            Self::Stall(progress) => progress.checked_at + CHECK_INTERVAL,
        }
    }

    pub fn has_passed(&mut self, now: Instant, observe: impl FnOnce() -> Observation) -> bool {
        match self {
            Self::Fixed(at) => now >= *at,
            Self::Stall(progress) => progress.is_stalled(observe(), now),
        }
    }
}

/// The progress of one transfer.
pub(super) struct Progress<'a> {
    transfer: Transfer<'a>,
    acknowledged: u64,
    end: Option<u64>,
    moved_at: Instant,
    checked_at: Instant,
}

impl<'a> Progress<'a> {
    pub fn new(transfer: Transfer<'a>, acknowledged: u64, began: Instant) -> Self {
        Self { transfer, acknowledged, end: None, moved_at: began, checked_at: began }
    }

    fn is_stalled(&mut self, seen: Observation, now: Instant) -> bool {
        self.checked_at = now;
        self.end = self.end.or(seen.end);
        // The bytes after the request are other calls' progress.
        let acknowledged = seen.acknowledged.min(self.end.unwrap_or(u64::MAX));
        if acknowledged >= self.acknowledged + REPORTED_BYTES {
            self.acknowledged = acknowledged;
            self.moved_at = now;
            (self.transfer.observer)(Stage::Moving);
        }
        let mut active_at = self.moved_at;
        if self.end == Some(acknowledged) {
            (self.transfer.observer)(Stage::Delivered(now - self.moved_at));
            let own = seen.own_frame.unwrap_or(active_at).max(active_at);
            active_at = seen.any_frame.map_or(own, |any| any.clamp(own, own + MAX_TURN_WAIT));
        }
        now - active_at >= self.transfer.stall_timeout
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const RATE: u64 = 10_000;

    /// Checks a transfer with a timeout of 2 s each second. Returns when it times out, and how often it was moving.
    fn run(observe: impl Fn(u64, &dyn Fn(u64) -> Option<Instant>) -> Observation) -> (u64, u64) {
        let (start, moves) = (Instant::now(), AtomicU64::new(0));
        let at = |second| start + Duration::from_secs(second);
        let observer = |stage| _ = moves.fetch_add(u64::from(stage == Stage::Moving), Ordering::Relaxed);
        let transfer = Transfer { observer: &observer, ..Transfer::new(Duration::from_secs(2)) };
        let mut progress = Progress::new(transfer, 0, start);
        let end = (1..1000).find(|now| progress.is_stalled(observe(*now, &|second| Some(at(second))), at(*now)));
        (end.expect("a timeout"), moves.load(Ordering::Relaxed))
    }

    #[test]
    fn a_request_lasts_as_long_as_it_moves() {
        assert_eq!(run(|now, _| Observation { acknowledged: now.min(100) * RATE, ..Default::default() }), (102, 100));
    }

    #[test]
    fn small_packets_and_later_calls_are_no_progress() {
        assert_eq!(run(|now, _| Observation { acknowledged: now * 100, ..Default::default() }), (2, 0));
        let busy = |now| Observation { acknowledged: now * RATE, end: Some(now * RATE), ..Default::default() };
        assert_eq!(run(|now, _| busy(now)), (3, 1));
    }

    #[test]
    fn a_response_lasts_as_long_as_it_arrives_and_waits_behind_others_for_a_limited_time() {
        let frames = |own_frame, any_frame| Observation { acknowledged: 50, end: Some(50), own_frame, any_frame };
        assert_eq!(run(|now, at| frames(at(now.min(100)), at(now.min(100)))), (102, 0));
        assert_eq!(run(|now, at| frames(None, at(now))), (MAX_TURN_WAIT.as_secs() + 2, 0));
    }
}
