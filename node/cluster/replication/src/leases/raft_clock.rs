//! Converts Raft's monotonic instants to the boot clock that leases use.

use std::time::Duration;

/// Differences below this come from reading two clocks in turn, not from a suspend.
const NOISE: Duration = Duration::from_millis(1);

/// Detects system suspend, which the boot clock counts and instants do not. Otherwise a resumed leader would treat its
/// last quorum acknowledgement as fresh, although another leader may have been elected.
///
/// Instants are given as durations since some moment before the first of them.
#[derive(Debug)]
pub struct RaftClock {
    /// Offset of the boot clock from the monotonic clock.
    boot_offset: Duration,
    /// The instant at which the last suspend was detected.
    awake_since: Duration,
}

impl RaftClock {
    /// Starts from a reading of both clocks. The caller must read `boot` before `instant`, as for [`Self::boot_time`].
    pub fn new(boot: Duration, instant: Duration) -> Self {
        Self { boot_offset: boot.saturating_sub(instant), awake_since: Duration::ZERO }
    }

    /// Converts the instant `past` to boot time, or returns `None` if the machine may have been suspended since.
    /// `boot` and `instant` are the current readings of the two clocks.
    pub fn boot_time(&mut self, past: Duration, boot: Duration, instant: Duration) -> Option<Duration> {
        let boot_offset = boot.saturating_sub(instant);
        if boot_offset > self.boot_offset + NOISE {
            self.boot_offset = boot_offset;
            self.awake_since = instant;
        }
        // `past` must be strictly later than `awake_since`, because the machine may have been suspended again at that
        // instant. A pause between the two clock readings only makes `past` look older, which is safe.
        (past > self.awake_since).then(|| boot.saturating_sub(instant.saturating_sub(past)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn what_was_before_a_sleep_is_too_old() {
        let mut raft_clock = RaftClock::new(s(100), s(0));
        assert_eq!(raft_clock.boot_time(s(4), s(105), s(5)), Some(s(104)));
        // Slept for an hour.
        assert_eq!(raft_clock.boot_time(s(5), s(3706), s(6)), None);
        assert_eq!(raft_clock.boot_time(s(5), s(3707), s(7)), None);
        assert_eq!(raft_clock.boot_time(s(7), s(3708), s(8)), Some(s(3707)));
    }
}
