//! Exponential backoff. Each user chooses only the first and the longest delay.

use std::time::Duration;

/// A delay that doubles with each consecutive failure, up to a maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, failures: 0 }
    }

    /// The delay after so many consecutive `failures`, for callers that store the count. It is zero without a failure.
    pub fn delay_after(&self, failures: u32) -> Duration {
        let Some(doublings) = failures.checked_sub(1) else { return Duration::ZERO };
        self.first.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.delay_after(self.failures)
    }

    /// Like [`Self::next_delay`], but begins again if the failed attempt has run for as long as the longest delay.
    pub fn restart_delay(&mut self, uptime: Duration) -> Duration {
        if uptime >= self.max {
            self.reset();
        }
        self.next_delay()
    }

    /// Counts a failure, and sleeps until the next attempt.
    pub async fn sleep(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }

    pub fn failures(&self) -> u32 {
        self.failures
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

    #[test]
    fn the_delay_doubles_up_to_its_maximum_and_never_overflows() {
        let delays = [0, 1, 2, 6, 7, 33, u32::MAX].map(|failures| BACKOFF.delay_after(failures).as_secs());
        assert_eq!(delays, [0, 1, 2, 32, 60, 60, 60]);
    }

    #[test]
    fn restarts_back_off_until_an_attempt_stays_up() {
        let mut backoff = BACKOFF;
        let uptimes = [0, 0, 59, 0, 0, 0, 0, 0, 60, 0].map(Duration::from_secs);
        assert_eq!(uptimes.map(|uptime| backoff.restart_delay(uptime).as_secs()), [1, 2, 4, 8, 16, 32, 60, 60, 1, 2]);
    }
}
