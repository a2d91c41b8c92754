//! The time range of statistics, and which part of it the counts cover.

use protocol::{
    call_stats::{Period, Resolution},
    usage::DAY_MS,
};

const MAX_BUCKETS: u64 = 500;
const DEFAULT_BUCKETS: u64 = 60;
/// The default steps in seconds, below a day.
const STEPS: [u64; 16] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 10_800, 21_600, 43_200];

/// A time range and its division into buckets, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// A multiple of `step`, so that repeated requests have the same buckets.
    pub since: u64,
    /// Inclusive.
    pub upto: u64,
    pub step: u64,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    #[error("`since` is after `upto`")]
    Reversed,
    #[error("`step` must divide the range into 1 to {MAX_BUCKETS} buckets")]
    Step,
}

impl Range {
    pub fn new(since: u64, upto: u64, step: Option<u64>) -> Result<Self, RangeError> {
        let length = upto.checked_sub(since).ok_or(RangeError::Reversed)?;
        let step = step.unwrap_or_else(|| default_step(length, |_| true));
        let since = since - since.checked_rem(step).ok_or(RangeError::Step)?;
        if (upto - since) / step < MAX_BUCKETS { Ok(Self { since, upto, step }) } else { Err(RangeError::Step) }
    }

    /// Like [`Self::new`] in a cluster that counts calls. The default step is the shortest for which the counts reach
    /// back far enough, and `upto` is rounded up to the end of a counted period.
    pub fn for_counts(since: u64, upto: u64, step: Option<u64>, now_ms: u64) -> Result<Self, RangeError> {
        let has_expired = upto < Resolution::COARSEST.oldest_kept(now_ms).start_ms();
        let suits = |step: u64| {
            let reaches_back = |it: Resolution| it.oldest_kept(now_ms).start_ms() <= since - since % step;
            has_expired || Resolution::for_step(step).is_some_and(|it| it == Resolution::COARSEST || reaches_back(it))
        };
        let step = step.unwrap_or_else(|| default_step(upto.saturating_sub(since), suits));
        let range = Self::new(since, upto, Some(step))?;
        let Some((_, last)) = range.counted_periods(now_ms) else { return Ok(range) };
        let end = Period(last.0 + 1).start_ms() - 1;
        Ok(Self { upto: upto.max(end.min(now_ms)), ..range })
    }

    /// The first and the last period that is still kept, if the steps consist of whole periods.
    pub fn counted_periods(&self, now_ms: u64) -> Option<(Period, Period)> {
        let resolution = Resolution::for_step(self.step)?;
        let first = resolution.period_at(self.since).max(resolution.oldest_kept(now_ms));
        // Adjacent ranges share the millisecond between them, but must not share a period.
        let upto = self.upto.saturating_sub(1).max(self.since);
        // Another node's clock may be in the next period already.
        let last = resolution.period_at(upto.min(now_ms + resolution.length_ms));
        (first <= last).then_some((first, last))
    }

    pub(super) fn bucket_starts(self) -> impl Iterator<Item = u64> {
        (0..=(self.upto - self.since) / self.step).map(move |index| self.since + index * self.step)
    }
}

fn default_step(length: u64, suits: impl Fn(u64) -> bool) -> u64 {
    let shortest = length / DEFAULT_BUCKETS;
    let round = STEPS.iter().map(|seconds| seconds * 1000).find(|step| *step >= shortest && suits(*step));
    round.unwrap_or_else(|| shortest.next_multiple_of(DAY_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;
    const HOUR: u64 = 60 * MINUTE;
    const NOW: u64 = 20_000 * DAY_MS + 7 * MINUTE + 5;

    #[test]
    fn ranges_have_round_steps_and_a_bounded_number_of_buckets() {
        assert_eq!(Range::new(61_000, 3_661_000, None), Ok(Range { since: 60_000, upto: 3_661_000, step: 60_000 }));
        assert_eq!(Range::new(7, 7, None), Ok(Range { since: 0, upto: 7, step: 1000 }));
        assert!(Range::new(0, i64::MAX as u64, None).is_ok() && Range::new(0, 499, Some(1)).is_ok());
        assert_eq!(Range::new(0, 500, Some(1)), Err(RangeError::Step));
        assert_eq!(Range::new(0, 1, Some(0)), Err(RangeError::Step));
        assert_eq!(Range::new(2, 1, None), Err(RangeError::Reversed));
        assert_eq!(Range::for_counts(NOW, 1, None, NOW), Err(RangeError::Reversed));
    }

    #[test]
    fn the_default_step_grows_with_age_so_that_counts_cover_thirty_days() {
        for (age, length, step) in [
            (1000, 1000, MINUTE),
            (HOUR, HOUR, MINUTE),
            (10 * HOUR, MINUTE, 5 * MINUTE),
            (3 * DAY_MS, MINUTE, HOUR),
            (7 * DAY_MS, 7 * DAY_MS, 3 * HOUR),
            (30 * DAY_MS, MINUTE, 3 * HOUR),
            (30 * DAY_MS, 30 * DAY_MS, 12 * HOUR),
        ] {
            let range = Range::for_counts(NOW - age, NOW - age + length, None, NOW).unwrap();
            assert_eq!((range.step, range.counted_periods(NOW).unwrap().0.start_ms()), (step, range.since), "{age}");
            assert!(range.upto == NOW || (range.upto + 1).is_multiple_of(step), "{range:?}");
        }
    }

    #[test]
    fn a_range_that_ends_where_a_period_begins_leaves_that_period_out() {
        let hour = NOW - NOW % HOUR;
        let range = Range::for_counts(hour - HOUR, hour, None, NOW).unwrap();
        assert_eq!((range.upto, range.counted_periods(NOW).unwrap().1.start_ms()), (hour, hour - MINUTE));
    }

    #[test]
    fn short_steps_and_expired_periods_have_no_counts() {
        let periods = |since, upto, step| Range::for_counts(since, upto, step, NOW).unwrap().counted_periods(NOW);
        assert_eq!(periods(NOW - MINUTE, NOW, Some(1000)), None);
        assert_eq!(periods(NOW - 11 * HOUR, NOW - 10 * HOUR, Some(MINUTE)), None);
        assert_eq!(periods(NOW - 40 * DAY_MS, NOW - 39 * DAY_MS, None), None);
        let (first, last) = periods(0, i64::MAX as u64, None).unwrap();
        assert_eq!(last.0 - first.0, 31 * 8 + 1);
    }
}
