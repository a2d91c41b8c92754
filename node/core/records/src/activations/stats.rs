//! Builds a time series from the counts of calls, and from records where there are no counts.

mod figures;
mod range;

use std::cmp::Reverse;

use protocol::{
    Activation,
    call_stats::{CallCounts, CallKey, CallSummary, Callee, SummaryQuery, refused_rules},
    entity::SemVer,
    peer::leader::Which,
};
use whisp_admin_api::Prices;
use whisp_public_api::bodies::stats::{ActionFigures, BucketFigures, CallStats, StatsSource, VersionFigures};

use self::figures::figures_of;
pub use self::range::{Range, RangeError};

/// Which calls the counts include.
#[derive(Debug, Clone, Copy)]
pub struct CountCoverage {
    /// The periods before this time have expired.
    pub started_since_ms: u64,
    /// The shard began to count at this time.
    pub ended_since_ms: u64,
}

impl CountCoverage {
    fn since_ms(self) -> u64 {
        self.started_since_ms.max(self.ended_since_ms)
    }

    fn includes(self, record: &Activation) -> bool {
        record.start_ms >= self.started_since_ms && record.end_ms.unwrap_or(record.start_ms) >= self.ended_since_ms
    }
}

/// Takes the counts first, and then the records that they do not cover, newest first.
pub struct Aggregator {
    range: Range,
    query: SummaryQuery,
    summary: CallSummary,
    coverage: Option<CountCoverage>,
    max_records: usize,
    records: usize,
    /// The start of the newest record that exceeded the limit.
    truncated_at: Option<u64>,
}

impl Aggregator {
    pub fn new(range: Range, query: SummaryQuery, max_records: usize) -> Self {
        Self {
            range,
            query,
            summary: CallSummary::default(),
            coverage: None,
            max_records,
            records: 0,
            truncated_at: None,
        }
    }

    pub fn set_counts(&mut self, summary: CallSummary, coverage: CountCoverage) {
        self.summary = summary;
        self.coverage = Some(coverage);
    }

    /// The records to add, unless the counts cover the whole range.
    pub fn uncounted(&self) -> Option<Which> {
        let Range { since, upto, .. } = self.range;
        let counted_since = self.coverage.map_or(u64::MAX, CountCoverage::since_ms);
        let name = self.query.name.clone();
        (counted_since > since).then(|| Which {
            name,
            since_ms: Some(since),
            upto_ms: Some(upto.min(counted_since - 1)),
        })
    }

    /// How many more records to read. One beyond the limit shows that the series is truncated.
    pub fn wanted(&self) -> usize {
        if self.truncated_at.is_some() { 0 } else { self.max_records - self.records + 1 }
    }

    pub fn add(&mut self, record: &Activation) {
        if self.records == self.max_records {
            self.truncated_at.get_or_insert(record.start_ms);
            return;
        }
        self.records += 1;
        if self.coverage.is_some_and(|coverage| coverage.includes(record)) {
            return;
        }
        if let Some((key, counts)) = refused_rules(record) {
            self.summary.add(&self.query, record.start_ms, key, &counts);
        } else if let Some(key) = CallKey::of(record) {
            let mut counts = CallCounts::default();
            counts.add_record(record);
            self.summary.add(&self.query, record.start_ms, key, &counts);
        }
    }

    /// Lists the busiest `max_actions`.
    pub fn finish(self, prices: &Prices, max_actions: usize) -> CallStats {
        let Self { range, query, summary, coverage, records, truncated_at, .. } = self;
        let counted_since = coverage.map(CountCoverage::since_ms).filter(|since| *since <= range.upto);
        let source = match counted_since {
            None => StatsSource::Records,
            Some(since) if since > range.since => StatsSource::Mixed,
            Some(_) => StatsSource::Counts,
        };
        let complete_since = truncated_at.map_or(range.since, |start_ms| start_ms + 1);

        let mut total = CallCounts::default();
        summary.buckets.values().for_each(|counts| total.add(counts));
        let none = CallCounts::default();
        let bucket =
            |start| BucketFigures { start, figures: figures_of(summary.buckets.get(&start).unwrap_or(&none), prices) };
        let version = |(version, counts): (&SemVer, _)| VersionFigures {
            version: version.to_string(),
            figures: figures_of(counts, prices),
        };
        let versions = summary.versions.iter().rev().filter(|(_, counts)| counts.calls() > 0).map(version);
        let (actions, sequences) = summary.callees.into_iter().partition(|(callee, _)| query.sums(callee.call_type));
        CallStats {
            refusals: Vec::new(),
            since: range.since,
            upto: range.upto,
            step: range.step,
            source,
            counted_since,
            overflowed: summary.has_overflowed,
            records,
            truncated: truncated_at.is_some(),
            complete_since,
            total: figures_of(&total, prices),
            buckets: range.bucket_starts().filter(|start| *start >= complete_since).map(bucket).collect(),
            actions: busiest(actions, max_actions, prices),
            sequences: Some(busiest(sequences, max_actions, prices)),
            versions: query.name.map(|_| versions.collect()),
            prices: prices.clone(),
            stores_all_records: false,
        }
    }
}

fn busiest(mut callees: Vec<(Callee, CallCounts)>, limit: usize, prices: &Prices) -> Vec<ActionFigures> {
    // An idle app's server has samples, but no calls.
    callees.retain(|(_, counts)| counts.calls() > 0);
    callees.sort_by_key(|(_, counts)| Reverse(counts.calls()));
    let figures = |(Callee { name, call_type }, counts): (Callee, CallCounts)| ActionFigures {
        name: name.to_string(),
        r#type: Some(call_type.as_str().to_owned()),
        figures: figures_of(&counts, prices),
    };
    callees.into_iter().take(limit).map(figures).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::activations::scan::tests::record;

    fn aggregator(name: Option<&str>, max_records: usize) -> Aggregator {
        let query = SummaryQuery { name: name.map(str::to_owned), call_type: None, step_ms: 1000 };
        Aggregator::new(Range::new(1500, 3999, Some(1000)).unwrap(), query, max_records)
    }

    fn stats(records: &[Activation], mut aggregator: Aggregator) -> Value {
        records.iter().take(aggregator.wanted()).for_each(|record| aggregator.add(record));
        let prices = Prices { per_gb_second: 2.0, per_million_activations: 1e4, ..Prices::default() };
        json!(aggregator.finish(&prices, 20))
    }

    fn counts(stats: &Value) -> Value {
        stats["buckets"].as_array().unwrap().iter().map(|it| json!([it["start"], it["activations"]])).collect()
    }

    #[test]
    fn records_give_all_figures_but_the_cpu_time() {
        let mut records: Vec<_> = (1..=100).map(|n| record(n, 3000, n.into())).collect();
        records[0].response.status = protocol::ActivationStatus::DeveloperError;
        records[1].annotations.set("initTime", 1_u64);
        records[2].annotations.set("waitTime", 7_u64);
        records[3].annotations.set("httpStatus", 503_u64);
        records[4].annotations.set("httpStatus", 404_u64);
        records[5].annotations.set("peakMemory", 2_u64);
        let stats = stats(&records, aggregator(None, 100));
        let expected = json!({
            "activations": 100, "failures": 1, "applicationErrors": 0, "developerErrors": 1, "internalErrors": 0,
            "errors": 2, "httpStatuses": { "1xx": 0, "2xx": 0, "3xx": 0, "4xx": 1, "5xx": 1 },
            "coldStarts": 1, "gbSeconds": 2.5, "cost": 6.0,
            "duration": { "p50": 50, "p95": 92, "p99": 100, "max": 100 },
            "wait": { "p50": 7, "p95": 7, "p99": 7, "max": 7 },
            "cpu": null, "memory": { "samples": 1, "peakBytes": 2 << 20 },
        });
        assert_eq!((&stats["total"], &stats["truncated"]), (&expected, &json!(false)));
        assert_eq!((&stats["source"], &stats["countedSince"]), (&json!("records"), &Value::Null));
        assert_eq!(counts(&stats), json!([[1000, 0], [2000, 0], [3000, 100]]));
    }

    #[test]
    fn a_record_is_added_only_if_its_call_was_not_counted() {
        let mut aggregator = aggregator(None, 9);
        aggregator.set_counts(CallSummary::default(), CountCoverage { started_since_ms: 1000, ended_since_ms: 0 });
        assert_eq!(aggregator.uncounted(), None);

        aggregator.set_counts(CallSummary::default(), CountCoverage { started_since_ms: 2000, ended_since_ms: 2500 });
        assert_eq!(aggregator.uncounted().unwrap().upto_ms, Some(2499));
        let times = [(2400, 2499), (2400, 2500), (1999, 3000)];
        let stats =
            stats(&times.map(|(start, end)| Activation { end_ms: Some(end), ..record(0, start, 1) }), aggregator);
        assert_eq!(counts(&stats), json!([[1000, 1], [2000, 1], [3000, 0]]));
        assert_eq!((&stats["source"], &stats["countedSince"]), (&json!("mixed"), &json!(2500)));
    }

    #[test]
    fn the_refusals_of_a_fire_come_from_its_record_only_if_they_were_not_counted() {
        let mut aggregator = aggregator(None, 9);
        aggregator.set_counts(CallSummary::default(), CountCoverage { started_since_ms: 2000, ended_since_ms: 0 });
        let fires = [2000, 1999].map(|start_ms| {
            let mut fire = Activation { end_ms: None, duration_ms: None, ..record(0, start_ms, 0) };
            fire.annotations.set(protocol::rule_log::REFUSED_RULES, 2_u64);
            fire
        });
        let stats = stats(&fires, aggregator);
        assert_eq!((&stats["total"]["errors"], &stats["total"]["cost"]), (&json!(2), &json!(0.0)));
        assert_eq!(stats["actions"][0]["type"], "trigger");
    }

    #[test]
    fn a_truncated_series_has_no_partial_bucket() {
        let records = [3999, 3000, 2500, 2000, 1000].map(|start_ms| record(0, start_ms, 1));
        let stats = stats(&records, aggregator(None, 3));
        assert_eq!((&stats["truncated"], &stats["completeSince"]), (&json!(true), &json!(2001)));
        assert_eq!((counts(&stats), &stats["total"]["activations"]), (json!([[3000, 2]]), &json!(3)));
    }

    #[test]
    fn the_tasks_of_an_app_are_apart_from_its_requests() {
        let (mut request, mut task) = (record(0, 3000, 1), record(1, 3000, 900));
        request.annotations.set("request", json!({ "statusCode": 200 }));
        task.annotations.set("task", json!({}));
        let stats = stats(&[request, task], aggregator(None, 9));
        let entry = |it: &Value| json!([it["name"], it["type"], it["duration"]["max"]]);
        let entries: Value = stats["actions"].as_array().unwrap().iter().map(entry).collect();
        assert_eq!(entries, json!([["a", "app", 1], ["a", "task", 900]]));
    }

    #[test]
    fn only_a_deliberate_4xx_of_a_web_call_is_no_error() {
        use protocol::ActivationStatus::{ApplicationError, DeveloperError, Success};
        for (status, annotations, errors) in [
            (Success, json!({ "httpStatus": 404 }), 0),
            (Success, json!({ "httpStatus": 202 }), 0),
            (Success, json!({ "httpStatus": 202, "webError": {} }), 1),
            (Success, json!({ "httpStatus": 400, "webError": {} }), 1),
            (ApplicationError, json!({ "httpStatus": 404, "deliberateStatus": true }), 0),
            (ApplicationError, json!({ "httpStatus": 404 }), 1),
            (DeveloperError, json!({ "cancelled": true }), 0),
        ] {
            let mut record = record(0, 3000, 1);
            record.response.status = status;
            for (key, value) in annotations.as_object().unwrap() {
                record.annotations.set(key.clone(), value.clone());
            }
            assert_eq!(stats(&[record], aggregator(None, 9))["total"]["errors"], errors, "{status:?} {annotations}");
        }
    }

    #[test]
    fn a_sequence_counts_only_on_request_and_costs_nothing() {
        let (mut sequence, trigger) = (record(0, 3000, 1), Activation { duration_ms: None, ..record(1, 3000, 0) });
        sequence.annotations.set("kind", json!("sequence"));
        let mut composition = sequence.clone();
        composition.annotations.set("conductor", true);
        let records = [sequence, trigger, composition];
        let overview = stats(&records[..2], aggregator(None, 9));
        assert_eq!([&overview["total"]["activations"], &overview["sequences"][0]["activations"]], [0, 1]);
        let named = stats(&records, aggregator(Some("a"), 9));
        assert_eq!((&named["total"]["activations"], &named["total"]["cost"]), (&json!(1), &json!(0.0)));
        assert_eq!([&named["actions"][0]["type"], &named["sequences"][0]["type"]], ["sequence", "composition"]);
    }
}
