//! A histogram of milliseconds. It uses only integers, so that all replicas compute the same bytes.

use serde::{Deserialize, Serialize};

/// The middle of a bin is thus within 6.25 % of each of its values.
const BINS_PER_OCTAVE: u64 = 8;
/// Longer times share the last bin. This is 50 days.
const MAX_MS: u64 = 1 << 32;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeHistogram {
    /// The bins that have values, in ascending order, with their counts.
    bins: Vec<(u8, u64)>,
    sum_ms: u64,
    max_ms: u64,
}

impl TimeHistogram {
    pub fn observe(&mut self, ms: u64) {
        self.increase(bin_of(ms), 1);
        self.sum_ms = self.sum_ms.saturating_add(ms);
        self.max_ms = self.max_ms.max(ms);
    }

    pub fn add(&mut self, other: &Self) {
        for (bin, count) in &other.bins {
            self.increase(*bin, *count);
        }
        self.sum_ms = self.sum_ms.saturating_add(other.sum_ms);
        self.max_ms = self.max_ms.max(other.max_ms);
    }

    pub fn count(&self) -> u64 {
        self.count_up_to(MAX_MS)
    }

    pub fn sum_ms(&self) -> u64 {
        self.sum_ms
    }

    /// How many values are at most `ms`. This is exact for a power of two.
    pub fn count_up_to(&self, ms: u64) -> u64 {
        let last = bin_of(ms);
        self.bins.iter().take_while(|(bin, _)| *bin <= last).map(|(_, count)| count).sum()
    }

    /// By the nearest-rank method. The maximum is exact. `None` without values.
    pub fn percentile(&self, percent: u64) -> Option<u64> {
        let total = self.count();
        let rank = (total * percent).div_ceil(100);
        let mut seen = 0;
        let (bin, _) = self.bins.iter().find(|(_, count)| {
            seen += count;
            seen >= rank
        })?;
        Some(if rank == total { self.max_ms } else { middle_of(*bin).min(self.max_ms) })
    }

    fn increase(&mut self, bin: u8, count: u64) {
        match self.bins.binary_search_by_key(&bin, |(bin, _)| *bin) {
            Ok(at) => self.bins[at].1 += count,
            Err(at) => self.bins.insert(at, (bin, count)),
        }
    }
}

/// Times up to 16 ms have a bin each. As in Prometheus, a bin includes its upper bound.
fn bin_of(ms: u64) -> u8 {
    let Some(below) = ms.min(MAX_MS).checked_sub(1) else { return 0 };
    let shift = (below / BINS_PER_OCTAVE).checked_ilog2().unwrap_or(0);
    (1 + u64::from(shift) * BINS_PER_OCTAVE + (below >> shift)) as u8
}

fn middle_of(bin: u8) -> u64 {
    let Some(index) = u64::from(bin).checked_sub(1) else { return 0 };
    let shift = (index / BINS_PER_OCTAVE).saturating_sub(1);
    let lowest = ((index - shift * BINS_PER_OCTAVE) << shift) + 1;
    lowest + ((1 << shift) - 1) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(values: impl IntoIterator<Item = u64>) -> TimeHistogram {
        let mut histogram = TimeHistogram::default();
        values.into_iter().for_each(|ms| histogram.observe(ms));
        histogram
    }

    #[test]
    fn every_time_is_within_a_sixteenth_of_the_middle_of_its_bin() {
        let edges = (12..32).flat_map(|bits| [(1 << bits) + 1, 3 << (bits - 1), 2 << bits]);
        for ms in (0..5000).chain(edges) {
            assert!(middle_of(bin_of(ms)).abs_diff(ms) * 16 <= ms, "{ms}");
        }
        assert_eq!([0, 16, 17, 18, 19, u64::MAX].map(bin_of), [0, 16, 17, 17, 18, 240]);
    }

    #[test]
    fn merged_histograms_equal_one_of_all_values() {
        let mut merged = of((1..=1000).step_by(2));
        merged.add(&of((2..=1000).rev().step_by(2)));
        assert_eq!(merged, of(1..=1000));
        assert_eq!([50, 95, 100].map(|percent| merged.percentile(percent).unwrap()), [496, 928, 1000]);
        assert_eq!([1, 16, 512].map(|ms| merged.count_up_to(ms)), [1, 16, 512]);
        assert_eq!((of([]).percentile(50), of([301]).percentile(50)), (None, Some(301)));
    }
}
