//! The last hour of each app's requests, in the memory of the nodes that received them. It also rations records.
//! `cluster` sums the counts of all nodes.

mod cluster;

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use parking_lot::Mutex;
use protocol::entity::SemVer;
use serde::{Deserialize, Serialize};

pub(super) const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// Counts are kept for [`PERIODS`] periods of this length.
const PERIOD_MS: u64 = 60_000;
const PERIODS: u64 = 60;
/// Requests count toward an app's health for this long.
pub(super) const RECENT_MS: u64 = 5 * PERIOD_MS;
/// Latencies are counted in steps of a quarter of an octave, from 1 us.
const STEPS_PER_OCTAVE: f64 = 4.0;
const STEPS: usize = 120;
/// Of each version's requests, a node records the first success, the slowest ones and [`FAILURES_PER_WINDOW`] failures in
/// this time.
const RECORD_WINDOW_MS: u64 = 60_000;
const FAILURES_PER_WINDOW: u32 = 20;
/// A quicker request is not recorded for being the slowest.
const MIN_SLOWEST: Duration = Duration::from_millis(100);
/// After this many slowest requests in a window, the next must be a tenth slower, which bounds their number.
const SLOWEST_PER_WINDOW: u32 = 10;
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// The index in [`CLASSES`].
pub(super) fn class(status: u16) -> usize {
    usize::from(status / 100).clamp(1, CLASSES.len()) - 1
}

pub(super) struct Sample {
    pub status: u16,
    pub latency: Duration,
    pub is_cold: bool,
    /// `None` for a request that never gets a record.
    pub is_failure: Option<bool>,
    /// Whether it shows that the app works.
    pub is_success: bool,
}

/// The requests to one version within [`RECENT_MS`].
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct RecentRequests {
    pub total: u64,
    pub errors: u64,
    /// Milliseconds since the epoch, or 0. It can be older than the counts.
    pub last_success_ms: u64,
}

impl RecentRequests {
    pub fn merge(&mut self, other: Self) {
        self.total += other.total;
        self.errors += other.errors;
        self.last_success_ms = self.last_success_ms.max(other.last_success_ms);
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Counts {
    statuses: [u64; CLASSES.len()],
    cold_starts: u64,
    /// By step. Sparse, as most apps use a dozen.
    latencies: BTreeMap<u8, u64>,
}

impl Counts {
    fn requests(&self) -> u64 {
        self.statuses.iter().sum()
    }

    fn errors(&self) -> u64 {
        self.statuses[class(500)]
    }

    fn add(&mut self, other: &Self) {
        self.statuses.iter_mut().zip(other.statuses).for_each(|(sum, count)| *sum += count);
        self.cold_starts += other.cold_starts;
        other.latencies.iter().for_each(|(step, count)| *self.latencies.entry(*step).or_default() += count);
    }

    /// The middle of the step that holds the quantile.
    fn quantile_ms(&self, quantile: f64) -> f64 {
        let mut rank = (self.latencies.values().sum::<u64>() as f64 * quantile).ceil() as u64;
        let step = self.latencies.iter().find(|(_, count)| {
            rank = rank.saturating_sub(**count);
            rank == 0
        });
        step.map_or(0.0, |(step, _)| ((f64::from(*step) + 0.5) / STEPS_PER_OCTAVE).exp2().round() / 1e3)
    }
}

/// One version of one app.
#[derive(Default)]
struct Row {
    /// By period since the epoch, oldest first.
    periods: Vec<(u64, Counts)>,
    last_success_ms: u64,
    record_window: u64,
    recorded_successes: u32,
    recorded_failures: u32,
    recorded_slowest: u32,
    /// The longest latency among the window's records.
    slowest: Duration,
}

impl Row {
    fn add(&mut self, sample: &Sample, now_ms: u64) {
        if sample.is_success {
            self.last_success_ms = now_ms;
        }
        let period = now_ms / PERIOD_MS;
        if self.periods.last().is_none_or(|(last, _)| *last != period) {
            self.periods.push((period, Counts::default()));
        }
        let Some((_, counts)) = self.periods.last_mut() else { return };
        counts.statuses[class(sample.status)] += 1;
        counts.cold_starts += u64::from(sample.is_cold);
        let step = ((sample.latency.as_micros().max(1) as f64).log2() * STEPS_PER_OCTAVE) as usize;
        *counts.latencies.entry(step.min(STEPS) as u8).or_default() += 1;
    }

    fn take_record(&mut self, is_failure: bool, latency: Duration, now_ms: u64) -> bool {
        if now_ms.abs_diff(self.record_window) >= RECORD_WINDOW_MS {
            (self.record_window, self.recorded_successes, self.recorded_failures) = (now_ms, 0, 0);
            (self.recorded_slowest, self.slowest) = (0, Duration::ZERO);
        }
        let (taken, allowed) = match is_failure {
            true => (&mut self.recorded_failures, FAILURES_PER_WINDOW),
            false => (&mut self.recorded_successes, 1),
        };
        *taken = taken.saturating_add(1);
        let is_recorded = *taken <= allowed || self.take_slowest(latency);
        if is_recorded {
            self.slowest = self.slowest.max(latency);
        }
        is_recorded
    }

    /// A request is recorded as soon as it is the slowest so far, so that it can be found while its visitor complains.
    fn take_slowest(&mut self, latency: Duration) -> bool {
        let margin = if self.recorded_slowest < SLOWEST_PER_WINDOW { Duration::ZERO } else { self.slowest / 10 };
        let is_slowest = latency >= MIN_SLOWEST && latency > self.slowest + margin;
        self.recorded_slowest += u32::from(is_slowest);
        is_slowest
    }
}

/// Only versions that had a request within the hour take memory.
#[derive(Default)]
pub(super) struct Stats(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// By the action's full name.
    apps: HashMap<String, BTreeMap<SemVer, Row>>,
    expired_in: u64,
}

impl Table {
    fn expire(&mut self, now_ms: u64) {
        let now = now_ms / PERIOD_MS;
        if std::mem::replace(&mut self.expired_in, now) != now {
            self.apps.retain(|_, versions| {
                versions.values_mut().for_each(|row| row.periods.retain(|(period, _)| period.abs_diff(now) < PERIODS));
                versions.retain(|_, row| !row.periods.is_empty());
                !versions.is_empty()
            });
        }
    }
}

impl Stats {
    /// Returns whether the request gets a record.
    pub fn add(&self, app: &str, version: SemVer, sample: &Sample, now_ms: u64) -> bool {
        let mut table = self.0.lock();
        table.expire(now_ms);
        let versions = match table.apps.get_mut(app) {
            Some(versions) => versions,
            None => table.apps.entry(app.to_owned()).or_default(),
        };
        let row = versions.entry(version).or_default();
        row.add(sample, now_ms);
        sample.is_failure.is_some_and(|is_failure| row.take_record(is_failure, sample.latency, now_ms))
    }

    pub fn recent(&self, app: &str, version: SemVer, now_ms: u64) -> RecentRequests {
        let (table, mut recent) = (self.0.lock(), RecentRequests::default());
        let Some(row) = table.apps.get(app).and_then(|versions| versions.get(&version)) else { return recent };
        let first = now_ms.saturating_sub(RECENT_MS) / PERIOD_MS;
        for (_, counts) in row.periods.iter().filter(|(period, _)| *period >= first) {
            recent.total += counts.requests();
            recent.errors += counts.errors();
        }
        RecentRequests { last_success_ms: row.last_success_ms, ..recent }
    }

    /// The counts of all versions, by period since the epoch.
    fn timeline(&self, app: &str) -> BTreeMap<u64, Counts> {
        let (table, mut timeline) = (self.0.lock(), BTreeMap::<u64, Counts>::new());
        let rows = table.apps.get(app).into_iter().flat_map(BTreeMap::values);
        for (period, counts) in rows.flat_map(|row| &row.periods) {
            timeline.entry(*period).or_default().add(counts);
        }
        timeline
    }

    fn of(&self, app: &str, now_ms: u64) -> Vec<(SemVer, Counts)> {
        let mut table = self.0.lock();
        table.expire(now_ms);
        let sum = |(version, row): (&SemVer, &Row)| {
            let mut sum = Counts::default();
            row.periods.iter().for_each(|(_, counts)| sum.add(counts));
            (*version, sum)
        };
        table.apps.get(app).into_iter().flatten().map(sum).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1000 * PERIOD_MS;

    fn add(stats: &Stats, status: u16, latency_ms: u64, after_ms: u64) -> bool {
        let sample = Sample {
            status,
            latency: Duration::from_millis(latency_ms),
            is_cold: false,
            is_failure: Some(status >= 500),
            is_success: status < 500,
        };
        stats.add("/a/b", SemVer::FIRST, &sample, START_MS + after_ms)
    }

    #[test]
    fn quantiles_are_within_a_tenth() {
        let stats = Stats::default();
        (1..=1000).for_each(|latency_ms| _ = add(&stats, 200, latency_ms, 0));
        let [(_, counts)] = &stats.of("/a/b", START_MS)[..] else { panic!("one version") };
        for (quantile, exact) in [(0.5, 500.0), (0.99, 990.0)] {
            assert!((counts.quantile_ms(quantile) / exact - 1.0).abs() < 0.1, "{}", counts.quantile_ms(quantile));
        }
    }

    #[test]
    fn counts_expire_after_an_hour() {
        let stats = Stats::default();
        add(&stats, 200, 1, 0);
        add(&stats, 404, 1, PERIOD_MS);
        let statuses =
            |periods| stats.of("/a/b", START_MS + periods * PERIOD_MS).pop().map(|(_, counts)| counts.statuses);
        assert_eq!([59, 60, 61].map(statuses), [Some([0, 1, 0, 1, 0]), Some([0, 0, 0, 1, 0]), None]);
        assert!(stats.0.lock().apps.is_empty());
    }

    #[test]
    fn health_sees_five_minutes_and_the_timeline_each_minute() {
        let stats = Stats::default();
        for (status, minute) in [(200, 0), (500, 0), (200, 3), (502, 6)] {
            add(&stats, status, 1, minute * PERIOD_MS);
        }
        let recent = stats.recent("/a/b", SemVer::FIRST, START_MS + 6 * PERIOD_MS);
        assert_eq!((recent.total, recent.errors, recent.last_success_ms), (2, 1, START_MS + 3 * PERIOD_MS));
        let timeline = stats.timeline("/a/b").into_iter().map(|(period, it)| (period, it.requests(), it.errors()));
        assert_eq!(timeline.collect::<Vec<_>>(), [(1000, 2, 1), (1003, 1, 0), (1006, 1, 1)]);
    }

    #[test]
    fn the_slowest_request_of_a_minute_is_recorded_and_a_steady_rise_is_not() {
        let stats = Stats::default();
        let recorded = [5, 99, 2500, 300, 2501].map(|latency_ms| add(&stats, 200, latency_ms, 0));
        assert_eq!(recorded, [true, false, true, false, true]);
        let rising = (100..10_000).filter(|latency_ms| add(&stats, 200, *latency_ms, RECORD_WINDOW_MS)).count();
        assert!((40..70).contains(&rising), "{rising}");
    }

    #[test]
    fn failures_and_successes_have_their_own_share_of_records() {
        let stats = Stats::default();
        let recorded = |status, after_ms| (0..100).filter(|_| add(&stats, status, 1, after_ms)).count();
        assert_eq!([recorded(200, 0), recorded(502, 1), recorded(200, RECORD_WINDOW_MS - 1)], [1, 20, 0]);
        assert_eq!([recorded(502, RECORD_WINDOW_MS), recorded(200, RECORD_WINDOW_MS)], [20, 1]);
    }
}
