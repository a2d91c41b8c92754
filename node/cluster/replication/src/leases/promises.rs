//! The election timeouts that a leader's followers have stated in their acknowledgements.

use std::{collections::BTreeMap, time::Duration};

/// Bounds how long a leader may rely on a quorum's acknowledgement while nodes run different timers.
///
/// Every acknowledgement is a promise to reject candidates for the follower's `election_max`. Raft does not tell which
/// followers formed a quorum, so the shortest recent promise of any follower counts.
#[derive(Debug)]
pub struct Promises {
    /// The leader's own `election_max`.
    own_refusal: Duration,
    /// Each shorter value that a follower has stated, and when it last did. The map grows only with the number of
    /// distinct configurations.
    shorter_refusals: BTreeMap<Duration, Duration>,
}

impl Promises {
    pub fn new(own_refusal: Duration) -> Self {
        Self { own_refusal, shorter_refusals: BTreeMap::new() }
    }

    /// Records the promise of an acknowledgement that arrived at `now`, before Raft counts it.
    pub fn record(&mut self, refusal: Duration, now: Duration) {
        if refusal < self.own_refusal {
            let last = self.shorter_refusals.entry(refusal).or_default();
            *last = now.max(*last);
        }
    }

    /// The shortest promise among the acknowledgements that were still usable at `at`, or have arrived since. Call it
    /// after reading Raft's quorum, so that it covers every acknowledgement in that quorum.
    pub fn refusal(&self, at: Duration) -> Duration {
        let is_recent = |last: Duration| last.saturating_add(self.own_refusal) >= at;
        self.shorter_refusals
            .iter()
            .find(|(_, last)| is_recent(**last))
            .map_or(self.own_refusal, |(refusal, _)| *refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_recent_promise_counts() {
        let ms = Duration::from_millis;
        let mut promises = Promises::new(ms(900));
        promises.record(ms(2000), ms(1000));
        assert_eq!(promises.refusal(ms(1000)), ms(900));
        promises.record(ms(200), ms(1000));
        promises.record(ms(600), ms(1500));
        let refusals = [500, 1900, 1901, 2400, 2401].map(|at| promises.refusal(ms(at)));
        assert_eq!(refusals, [200, 200, 600, 600, 900].map(ms));
    }
}
