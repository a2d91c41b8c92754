//! Sums activation records into a time series.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use protocol::{
    Activation, ActivationStatus,
    entity::SemVer,
    level::FeatureLevel,
    usage::{DAY_MS, Totals, usage_at},
};
use serde::Serialize;
use whisp_admin_api::Prices;

const MAX_BUCKETS: u64 = 500;
const DEFAULT_BUCKETS: u64 = 60;
/// The default steps in seconds, below a day.
const STEPS: [u64; 16] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 10_800, 21_600, 43_200];
const MAX_ACTIONS: usize = 20;
/// Exceeds the longest history of an action.
const MAX_VERSIONS: usize = 64;
const MB_MS_PER_GB_SECOND: f64 = 1024.0 * 1000.0;

/// A time range and its division into buckets, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Range {
    /// A multiple of `step`, so that repeated requests have the same buckets.
    pub since: u64,
    /// Inclusive.
    pub upto: u64,
    step: u64,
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
        let shortest = upto.checked_sub(since).ok_or(RangeError::Reversed)? / DEFAULT_BUCKETS;
        let round = || STEPS.iter().map(|seconds| seconds * 1000).find(|step| *step >= shortest);
        let step = step.or_else(round).unwrap_or_else(|| shortest.next_multiple_of(DAY_MS));
        let since = since - since.checked_rem(step).ok_or(RangeError::Step)?;
        if (upto - since) / step < MAX_BUCKETS { Ok(Self { since, upto, step }) } else { Err(RangeError::Step) }
    }

    fn index(&self, ms: u64) -> usize {
        (ms.saturating_sub(self.since) / self.step) as usize
    }
}

/// Sequences do not run themselves, so counting them next to their steps would count the work twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sequences {
    Ignored,
    Counted,
}

/// Accumulates records, which must come newest first.
pub struct Aggregator {
    range: Range,
    sequences: Sequences,
    /// The number of records that may be added.
    limit: usize,
    records: usize,
    /// The start of the newest record that exceeded the limit.
    truncated_at: Option<u64>,
    total: Samples,
    buckets: Vec<Samples>,
    actions: BTreeMap<Arc<str>, Samples>,
    /// Only if all records are of one action.
    versions: Option<BTreeMap<SemVer, Samples>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Stats {
    #[serde(flatten)]
    range: Range,
    records: usize,
    truncated: bool,
    /// Every record that started at this time or later was read.
    complete_since: u64,
    total: Figures,
    /// Only those that begin at `complete_since` or later.
    buckets: Vec<Bucket>,
    actions: Vec<ActionFigures>,
    /// Highest version first.
    #[serde(skip_serializing_if = "Option::is_none")]
    versions: Option<Vec<VersionFigures>>,
}

#[derive(Debug, Serialize)]
struct Bucket {
    start: u64,
    #[serde(flatten)]
    figures: Figures,
}

#[derive(Debug, Serialize)]
struct VersionFigures {
    version: SemVer,
    #[serde(flatten)]
    figures: Figures,
}

#[derive(Debug, Serialize)]
struct ActionFigures {
    name: Arc<str>,
    #[serde(flatten)]
    figures: Figures,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Figures {
    activations: u64,
    failures: u64,
    application_errors: u64,
    developer_errors: u64,
    internal_errors: u64,
    cold_starts: u64,
    gb_seconds: f64,
    cost: f64,
    duration: Option<Percentiles>,
    wait: Option<Percentiles>,
}

#[derive(Debug, Serialize)]
struct Percentiles {
    p50: u64,
    p95: u64,
    p99: u64,
    max: u64,
}

#[derive(Debug, Clone, Default)]
struct Samples {
    /// Indexed by status code.
    statuses: [u64; 4],
    usage: Totals,
    durations: Vec<u64>,
    waits: Vec<u64>,
}

impl Aggregator {
    pub fn new(range: Range, sequences: Sequences, limit: usize) -> Self {
        let (total, buckets) = (Samples::default(), vec![Samples::default(); range.index(range.upto) + 1]);
        Self {
            range,
            sequences,
            limit,
            records: 0,
            truncated_at: None,
            total,
            buckets,
            actions: BTreeMap::new(),
            versions: None,
        }
    }

    /// Also sums the records of each version. They must all be of one action.
    pub fn split_by_version(&mut self) {
        self.versions = Some(BTreeMap::new());
    }

    /// How many more records to read. One beyond the limit shows that the series is truncated.
    pub fn wanted(&self) -> usize {
        if self.truncated_at.is_some() { 0 } else { self.limit - self.records + 1 }
    }

    pub fn add(&mut self, record: &Activation) {
        if self.records == self.limit {
            self.truncated_at.get_or_insert(record.start_ms);
            return;
        }
        self.records += 1;
        // Triggers have no duration.
        let Some(duration_ms) = record.duration_ms else { return };
        let usage = match usage_at(FeatureLevel::NEWEST, record) {
            Some((_, usage)) => usage,
            // A composition shares its name with its conductor's activations, which are counted.
            None if self.sequences == Sequences::Ignored || record.annotations.get("conductor").is_some() => return,
            None => Totals::default(),
        };
        let wait_ms = record.annotations.get("waitTime").and_then(|wait| wait.read::<u64>().ok());
        let action = self.actions.entry(Arc::clone(&record.filter_name)).or_default();
        let bucket = self.buckets.get_mut(self.range.index(record.start_ms));
        let version = self.versions.as_mut().map(|versions| versions.entry(record.version).or_default());
        for samples in [&mut self.total, action].into_iter().chain(bucket).chain(version) {
            samples.statuses[usize::from(record.response.status.code())] += 1;
            samples.usage.add(&usage);
            samples.durations.push(duration_ms);
            samples.waits.extend(wait_ms);
        }
    }

    pub fn finish(self, prices: &Prices) -> Stats {
        let Self { range, records, truncated_at, total, buckets, actions, versions, .. } = self;
        let complete_since = truncated_at.map_or(range.since, |start_ms| start_ms + 1);
        let buckets = buckets.into_iter().zip(0..).map(|(samples, n)| (range.since + n * range.step, samples));
        let buckets = buckets.filter(|(start, _)| *start >= complete_since);
        let mut actions: Vec<_> = actions.into_iter().collect();
        actions.sort_by_key(|(_, samples)| Reverse(samples.durations.len()));
        actions.truncate(MAX_ACTIONS);
        Stats {
            range,
            records,
            truncated: truncated_at.is_some(),
            complete_since,
            total: total.figures(prices),
            buckets: buckets.map(|(start, samples)| Bucket { start, figures: samples.figures(prices) }).collect(),
            actions: actions
                .into_iter()
                .map(|(name, it)| ActionFigures { name, figures: it.figures(prices) })
                .collect(),
            versions: versions.map(|versions| {
                let highest = versions.into_iter().rev().take(MAX_VERSIONS);
                highest.map(|(version, it)| VersionFigures { version, figures: it.figures(prices) }).collect()
            }),
        }
    }
}

impl Samples {
    fn figures(self, prices: &Prices) -> Figures {
        let Self { statuses, usage, durations, waits } = self;
        let count = |status: ActivationStatus| statuses[usize::from(status.code())];
        let activations = statuses.iter().sum();
        let gb_seconds = usage.billed_mb_ms as f64 / MB_MS_PER_GB_SECOND;
        let cost = gb_seconds * prices.per_gb_second + usage.activations as f64 / 1e6 * prices.per_million_activations;
        Figures {
            activations,
            failures: activations - count(ActivationStatus::Success),
            application_errors: count(ActivationStatus::ApplicationError),
            developer_errors: count(ActivationStatus::DeveloperError),
            internal_errors: count(ActivationStatus::WhiskError),
            cold_starts: usage.cold_starts,
            gb_seconds,
            // Hide the error of binary floating point.
            cost: (cost * 1e12).round() / 1e12,
            duration: Percentiles::of(durations),
            wait: Percentiles::of(waits),
        }
    }
}

impl Percentiles {
    /// By the nearest-rank method, so each percentile is one of the `values`.
    fn of(mut values: Vec<u64>) -> Option<Self> {
        values.sort_unstable();
        let max = *values.last()?;
        let [p50, p95, p99] = [50, 95, 99].map(|percent| values[(values.len() * percent).div_ceil(100) - 1]);
        Some(Self { p50, p95, p99, max })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::activations::scan::tests::record;

    fn stats(records: &[Activation], sequences: Sequences, limit: usize) -> Value {
        let mut aggregator = Aggregator::new(Range::new(1500, 3999, Some(1000)).unwrap(), sequences, limit);
        records.iter().take(aggregator.wanted()).for_each(|record| aggregator.add(record));
        let prices = Prices { per_gb_second: 2.0, per_million_activations: 1e4, ..Prices::default() };
        json!(aggregator.finish(&prices))
    }

    fn counts(stats: &Value) -> Value {
        stats["buckets"].as_array().unwrap().iter().map(|it| json!([it["start"], it["activations"]])).collect()
    }

    #[test]
    fn ranges_have_round_steps_and_a_bounded_number_of_buckets() {
        assert_eq!(Range::new(61_000, 3_661_000, None), Ok(Range { since: 60_000, upto: 3_661_000, step: 60_000 }));
        assert_eq!(Range::new(7, 7, None), Ok(Range { since: 0, upto: 7, step: 1000 }));
        assert!(Range::new(0, i64::MAX as u64, None).is_ok() && Range::new(0, 499, Some(1)).is_ok());
        assert_eq!(Range::new(0, 500, Some(1)), Err(RangeError::Step));
        assert_eq!(Range::new(0, 1, Some(0)), Err(RangeError::Step));
        assert_eq!(Range::new(2, 1, None), Err(RangeError::Reversed));
    }

    #[test]
    fn percentiles_failures_and_cost_are_exact() {
        let mut records: Vec<_> = (1..=100).map(|n| record(n, 3000, n.into())).collect();
        records[0].response.status = ActivationStatus::DeveloperError;
        records[1].annotations.set("initTime", 1_u64);
        records[2].annotations.set("waitTime", 7_u64);
        let stats = stats(&records, Sequences::Ignored, 100);
        let expected = json!({
            "activations": 100, "failures": 1, "applicationErrors": 0, "developerErrors": 1, "internalErrors": 0,
            "coldStarts": 1, "gbSeconds": 2.5, "cost": 6.0,
            "duration": { "p50": 50, "p95": 95, "p99": 99, "max": 100 },
            "wait": { "p50": 7, "p95": 7, "p99": 7, "max": 7 },
        });
        assert_eq!((&stats["total"], &stats["truncated"]), (&expected, &json!(false)));
        assert_eq!(counts(&stats), json!([[1000, 0], [2000, 0], [3000, 100]]));
    }

    #[test]
    fn a_truncated_series_has_no_partial_bucket() {
        let records = [3999, 3000, 2500, 2000, 1000].map(|start_ms| record(0, start_ms, 1));
        let stats = stats(&records, Sequences::Ignored, 3);
        assert_eq!((&stats["truncated"], &stats["completeSince"]), (&json!(true), &json!(2001)));
        assert_eq!((counts(&stats), &stats["total"]["activations"]), (json!([[3000, 2]]), &json!(3)));
    }

    #[test]
    fn a_sequence_counts_only_on_request_and_costs_nothing() {
        let (mut sequence, trigger) = (record(0, 3000, 1), Activation { duration_ms: None, ..record(1, 3000, 0) });
        sequence.annotations.set("kind", json!("sequence"));
        let records = [sequence, trigger];
        assert_eq!(stats(&records, Sequences::Ignored, 9)["total"]["activations"], 0);
        let total = &stats(&records, Sequences::Counted, 9)["total"];
        assert_eq!((&total["activations"], &total["cost"]), (&json!(1), &json!(0.0)));
    }
}
