//! Raft's instants on the clock of leases.

use std::time::Duration;

/// Reading two clocks takes a moment; less than this is no sleep.
const NOISE: Duration = Duration::from_millis(1);

/// Remembers when the machine slept, which instants do not count and leases do. A leader that wakes up takes the last answer
/// of its quorum for a fresh one, though another may lead since.
///
/// Instants are given as durations since some moment before the first of them.
#[derive(Debug)]
pub struct Naps {
    /// How much further the boot clock was than that of instants.
    ahead: Duration,
    /// An instant.
    awake_since: Duration,
}

impl Naps {
    /// `boot` is read before `instant`, here and below.
    pub fn new(boot: Duration, instant: Duration) -> Self {
        Self { ahead: boot.saturating_sub(instant), awake_since: Duration::ZERO }
    }

    /// The boot time of `past`, an instant; `None` if the machine may have slept since. `boot` and `instant` are now.
    pub fn boot_time(&mut self, past: Duration, boot: Duration, instant: Duration) -> Option<Duration> {
        let ahead = boot.saturating_sub(instant);
        if ahead > self.ahead + NOISE {
            self.ahead = ahead;
            self.awake_since = instant;
        }
        // Not at that very instant: it may have slept once more in it. And a pause between the two readings makes `past` look
        // older, which does no harm.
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
        let mut naps = Naps::new(s(100), s(0));
        assert_eq!(naps.boot_time(s(4), s(105), s(5)), Some(s(104)));
        // Slept for an hour.
        assert_eq!(naps.boot_time(s(5), s(3706), s(6)), None);
        assert_eq!(naps.boot_time(s(5), s(3707), s(7)), None);
        assert_eq!(naps.boot_time(s(7), s(3708), s(8)), Some(s(3707)));
    }
}
