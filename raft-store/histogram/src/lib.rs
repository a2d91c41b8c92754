//! The part of `base2histogram` that openraft calls, with one bucket per power of two and no lookup tables.
//!
//! openraft fills its histograms even without the feature `runtime-stats`, and Whisp never reads them. This crate is
//! internal.

use std::{fmt::Write, marker::PhantomData};

const BUCKETS: usize = u64::BITS as usize + 1;

/// Counts values by their number of significant bits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    buckets: [u64; BUCKETS],
    metadata: PhantomData<T>,
}

/// Each percentile is the upper bound of its bucket, or 0 without samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self { buckets: [0; BUCKETS], metadata: PhantomData }
    }
}

impl<T> Histogram<T> {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    pub fn record_n(&mut self, value: u64, count: u64) {
        let bucket = &mut self.buckets[(u64::BITS - value.leading_zeros()) as usize];
        *bucket = bucket.saturating_add(count);
    }

    pub fn percentile_stats(&self) -> PercentileStats {
        let samples = self.buckets.iter().copied().fold(0, u64::saturating_add);
        let [p0_1, p1, p5, p10, p50, p90, p99, p99_9] = [1, 10, 50, 100, 500, 900, 990, 999]
            .map(|permille| self.at_rank((u128::from(samples) * permille).div_ceil(1000)));
        PercentileStats { samples, p0_1, p1, p5, p10, p50, p90, p99, p99_9 }
    }

    fn at_rank(&self, rank: u128) -> u64 {
        let mut seen = 0;
        let bits = self.buckets.iter().take_while(|count| {
            seen += u128::from(**count);
            seen < rank
        });
        u64::MAX.unbounded_shr(u64::BITS.saturating_sub(bits.count() as u32))
    }
}

impl std::fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "[samples: {}, p50: {}, p99: {}]", self.samples, self.p50, self.p99)
    }
}

/// Describes several histograms, one per line.
#[derive(Debug, Default)]
pub struct AsciiChart(String);

impl AsciiChart {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn add(mut self, name: &str, histogram: Histogram) -> Self {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "{name}: {}", histogram.percentile_stats());
        self
    }

    pub fn detailed(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_upper_bound_of_its_bucket() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p99, 0);
        histogram.record(0);
        histogram.record_n(5, 97);
        histogram.record(1000);
        histogram.record(u64::MAX);
        let stats = histogram.percentile_stats();
        assert_eq!([stats.samples, stats.p1, stats.p50, stats.p99, stats.p99_9], [100, 0, 7, 1023, u64::MAX]);
    }
}
