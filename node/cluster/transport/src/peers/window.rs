//! The send window of a bulk connection: how many bytes the kernel may hold unacknowledged. No I/O, no clock.
//!
//! TCP fills the queue in front of a slow link until packets are dropped, and heartbeats and gossip share that queue.
//! The window grows only while the round trip stays near that of the empty link, and shrinks when it does not.
//! Decision 0061 has the reasons.

use std::time::Duration;

use tokio::time::Instant;

/// The time that this connection's bytes may add to the round trip.
const QUEUE_DELAY: Duration = Duration::from_millis(15);
/// The smallest window also holds several segments, because a receiver delays its acknowledgement of a single one.
const MIN_BYTES: u64 = 16 << 10;
const MIN_SEGMENTS: u64 = 4;
const MAX_BYTES: u64 = 16 << 20;
/// The base round trip is measured again after this long, since routes and other traffic change.
const BASE_LIFETIME: Duration = Duration::from_secs(5);
/// A connection whose packets stay unacknowledged for this long is replaced. TCP would back off for up to two minutes.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The kernel signals no acknowledgements, so the socket is polled: less often, the longer nothing has moved.
const MIN_POLL: Duration = Duration::from_millis(1);
const MAX_POLL: Duration = Duration::from_millis(100);

/// The bytes in a socket's send buffer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Buffered {
    pub unacknowledged: u64,
    /// Those of them that have not left this host.
    pub unsent: u64,
}

/// Positions are counted in bytes from the start of the connection.
#[derive(Debug)]
pub(super) struct Window {
    min: u64,
    size: u64,
    written: u64,
    acknowledged: u64,
    /// When `acknowledged` last grew.
    moved_at: Instant,
    /// Since when packets have been in flight without any acknowledgement.
    silent_since: Option<Instant>,
    /// The window doubles until it has first caused a queue.
    is_starting: bool,
    base: Option<Base>,
    sample: Option<Sample>,
}

/// The round trip without a queue of this connection's bytes.
#[derive(Debug, Clone, Copy)]
struct Base {
    round_trip: Duration,
    expires: Instant,
}

/// Times the round trip of one byte. Polling gives a lower and an upper bound, which are far apart on a busy machine.
#[derive(Debug)]
struct Sample {
    position: u64,
    /// The bytes in flight when it was written.
    in_flight: u64,
    /// Whether it began with the smallest window, to measure the base.
    is_base: bool,
    last_unsent: Instant,
    first_sent: Option<Instant>,
    last_unacknowledged: Instant,
}

impl Window {
    pub fn new(segment_bytes: u64, now: Instant) -> Self {
        let min = MIN_BYTES.max(MIN_SEGMENTS * segment_bytes);
        Self {
            min,
            size: min,
            written: 0,
            acknowledged: 0,
            moved_at: now,
            silent_since: None,
            is_starting: true,
            base: None,
            sample: None,
        }
    }

    pub fn written(&self) -> u64 {
        self.written
    }

    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    fn in_flight(&self) -> u64 {
        self.written - self.acknowledged
    }

    fn segment(&self) -> u64 {
        self.min / MIN_SEGMENTS
    }

    fn needs_base(&self, now: Instant) -> bool {
        self.base.is_none_or(|base| base.expires <= now)
    }

    /// Whether [`Self::observe`] must precede a write of `bytes`. Most small calls save its system calls.
    pub fn needs_observation(&self, bytes: usize) -> bool {
        self.is_sampling() || self.in_flight() + bytes as u64 >= self.min
    }

    /// Whether the socket must be polled even if there is nothing to write.
    pub fn is_sampling(&self) -> bool {
        self.sample.is_some()
    }

    pub fn poll_interval(&self, now: Instant) -> Duration {
        ((now - self.moved_at) / 16).clamp(MIN_POLL, MAX_POLL)
    }

    pub fn is_stalled(&self, now: Instant) -> bool {
        self.silent_since.is_some_and(|since| now - since >= STALL_TIMEOUT)
    }

    /// How many of `bytes` may be written now. None are, rather than a few that would each need a packet.
    pub fn allowance(&self, bytes: usize, now: Instant) -> usize {
        let size = if self.needs_base(now) { self.min } else { self.size };
        let free = size.saturating_sub(self.in_flight());
        if free < self.segment().min(bytes as u64) { 0 } else { bytes.min(free as usize) }
    }

    pub fn wrote(&mut self, bytes: usize, now: Instant) {
        if self.in_flight() == 0 {
            self.moved_at = now;
        }
        self.written += bytes as u64;
        let in_flight = self.in_flight();
        // A sample from before the window was filled would not show the queue that it causes.
        let enough = self.sample.as_ref().map_or(self.min, |sample| sample.in_flight + sample.in_flight / 8);
        if in_flight >= enough {
            self.sample = Some(Sample {
                // The acknowledgement of the last segment may be delayed.
                position: self.written - self.segment(),
                in_flight,
                is_base: self.needs_base(now),
                last_unsent: now,
                first_sent: None,
                last_unacknowledged: now,
            });
        }
    }

    pub fn observe(&mut self, buffered: Buffered, now: Instant) {
        let acknowledged = self.written.saturating_sub(buffered.unacknowledged);
        if acknowledged > self.acknowledged {
            self.acknowledged = acknowledged;
            self.moved_at = now;
            self.silent_since = None;
        } else if buffered.unacknowledged > buffered.unsent {
            // A peer that applies backpressure has acknowledged all that was sent.
            self.silent_since.get_or_insert(now);
        }
        let Some(mut sample) = self.sample.take() else { return };
        if self.acknowledged >= sample.position {
            return self.resize(&sample, now);
        }
        if self.written.saturating_sub(buffered.unsent) < sample.position {
            sample.last_unsent = now;
        } else {
            sample.first_sent.get_or_insert(now);
        }
        sample.last_unacknowledged = now;
        self.sample = Some(sample);
    }

    /// Uses the bounds so that a late poll never looks like a queue.
    fn resize(&mut self, sample: &Sample, now: Instant) {
        let at_most = now - sample.last_unsent;
        let at_least = sample.first_sent.map_or(Duration::ZERO, |sent| sample.last_unacknowledged - sent);
        let kept = self.base.filter(|base| !sample.is_base && base.round_trip < at_most);
        let base = kept.unwrap_or(Base { round_trip: at_most, expires: now + BASE_LIFETIME });
        self.base = Some(base);

        let target = base.round_trip + QUEUE_DELAY;
        self.is_starting &= at_least <= base.round_trip + QUEUE_DELAY / 2;
        let factor = if self.is_starting { 2.0 } else { target.div_duration_f64(at_least).min(2.0) };
        let fitting = (sample.in_flight as f64 * factor) as u64;
        // A window that was not filled is no reason to shrink it.
        let size = if at_least > target { fitting } else { fitting.max(self.size) };
        self.size = size.clamp(self.min, MAX_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const SEGMENT: u64 = 1448;

    /// Senders with endless data that share one link, in steps of a millisecond.
    struct Simulation {
        now: Instant,
        busy_until: Instant,
        /// Each with the sizes of its packets in flight, and when they will be acknowledged.
        senders: Vec<(Window, VecDeque<(u64, Instant)>)>,
    }

    impl Simulation {
        fn new() -> Self {
            Self { now: Instant::now(), busy_until: Instant::now(), senders: Vec::new() }
        }

        fn add_sender(&mut self) {
            self.senders.push((Window::new(SEGMENT, self.now), VecDeque::new()));
        }

        /// Returns the share of the time in which the link was used, and its longest queue in milliseconds.
        fn run(&mut self, seconds: u32, mbit: f64, round_trip_ms: u64) -> (f64, u128) {
            let (mut used, mut longest) = (Duration::ZERO, Duration::ZERO);
            for _ in 0..1000 * seconds {
                self.now += Duration::from_millis(1);
                for (window, packets) in &mut self.senders {
                    packets.retain(|(_, acknowledged)| *acknowledged > self.now);
                    let unacknowledged = packets.iter().map(|(bytes, _)| bytes).sum();
                    window.observe(Buffered { unacknowledged, unsent: 0 }, self.now);
                    while let bytes @ 1.. = window.allowance(4 * SEGMENT as usize, self.now) {
                        window.wrote(bytes, self.now);
                        let time = Duration::from_secs_f64(8.0 * bytes as f64 / mbit / 1e6);
                        used += time;
                        self.busy_until = self.busy_until.max(self.now) + time;
                        packets.push_back((bytes as u64, self.busy_until + Duration::from_millis(round_trip_ms)));
                    }
                }
                longest = longest.max(self.busy_until - self.now);
            }
            (used.as_secs_f64() / f64::from(seconds), longest.as_millis())
        }
    }

    #[test]
    fn senders_fill_a_link_and_leave_time_for_a_heartbeat() {
        for (senders, mbit, round_trip_ms) in [(1, 10.0, 1), (2, 10.0, 1), (4, 10.0, 1), (2, 50.0, 20), (1, 50.0, 100)]
        {
            let mut link = Simulation::new();
            for _ in 0..senders {
                link.add_sender();
                link.run(2, mbit, round_trip_ms);
            }
            let (used, queue_ms) = link.run(120, mbit, round_trip_ms);
            let case =
                format!("{senders} senders, {mbit} Mbit/s, {round_trip_ms} ms: used {used}, queue {queue_ms} ms");
            assert!(used > 0.8 && queue_ms < 150, "{case}");
        }
    }

    #[test]
    fn the_window_follows_a_link_that_changes() {
        let mut link = Simulation::new();
        link.add_sender();
        for (mbit, round_trip_ms) in [(200.0, 1), (10.0, 1), (50.0, 60), (50.0, 1)] {
            link.run(7, mbit, round_trip_ms);
            let (used, queue_ms) = link.run(10, mbit, round_trip_ms);
            assert!(
                used > 0.8 && queue_ms < 100,
                "{mbit} Mbit/s, {round_trip_ms} ms: used {used}, queue {queue_ms} ms"
            );
        }
    }

    #[test]
    fn lost_packets_stall_a_connection_and_backpressure_does_not() {
        for (unsent, is_stalled) in [(0, true), (MIN_BYTES, false)] {
            let start = Instant::now();
            let mut window = Window::new(SEGMENT, start);
            window.wrote(MIN_BYTES as usize, start);
            window.observe(Buffered { unacknowledged: MIN_BYTES, unsent }, start);
            assert_eq!(window.allowance(1, start), 0);
            assert!(!window.is_stalled(start + STALL_TIMEOUT / 2));
            assert_eq!(window.is_stalled(start + STALL_TIMEOUT), is_stalled);
        }
    }
}
