//! The metrics that name functions, for a namespace's scrape and for a node's.

use std::{fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};
use protocol::call_stats::{CallType, HTTP_CLASSES, OTHER, Refusals, TimeHistogram};
use whisp_base::{
    clock,
    metrics::list::{Metric, functions},
};
use whisp_records::usage::{FunctionSeries, NodeSeries};

/// Indexed like [`CallCounts::outcomes`](protocol::call_stats::CallCounts::outcomes).
const OUTCOMES: [&str; 4] = ["success", "application_error", "developer_error", "internal_error"];
/// The bounds of buckets are powers of two, from 1 ms to 262 s.
const MAX_EXPONENT: u32 = 18;
/// The text of a part is about 30 KB, and 300 KB with the longest names.
const FUNCTIONS_PER_PART: usize = 16;

/// A metric, and how to write one function's samples.
type Family = (&'static Metric, fn(&mut MetricEncoder, &FunctionSeries) -> fmt::Result);

static FAMILIES: [Family; 9] = [
    (&functions::CALLS, |out, series| counters(out, series, "outcome", OUTCOMES, series.counts.outcomes)),
    (&functions::RESPONSES, |out, series| match series.serves_http {
        true => counters(out, series, "status", HTTP_CLASSES, series.counts.http_statuses),
        false => Ok(()),
    }),
    (&functions::REFUSALS, |out, series| {
        let ([namespace, function, _], refusals) = (labels(series), Refusals::of(&series.counts));
        refusals.by_status().try_for_each(|(status, count)| {
            ConstCounter::new(count).encode(out.encode_family(&[
                namespace,
                function,
                ("status", &status.to_string()),
            ])?)
        })
    }),
    (&functions::ERRORS, |out, series| sample(out, series, &ConstCounter::new(series.counts.errors))),
    (&functions::COLD_STARTS, |out, series| sample(out, series, &ConstCounter::new(series.counts.cold_starts))),
    (&functions::DURATION, |out, series| histogram(out, series, &series.counts.duration, 1)),
    (&functions::WAIT, |out, series| histogram(out, series, &series.counts.wait, 2)),
    // What was not measured is left out rather than shown as 0.
    (&functions::CPU, |out, series| match series.counts.cpu_us {
        0 => Ok(()),
        cpu_us => sample(out, series, &ConstCounter::new(cpu_us as f64 / 1e6)),
    }),
    (&functions::MEMORY, |out, series| match series.counts.memory_samples {
        0 => Ok(()),
        _ => sample(out, series, &ConstGauge::new(series.counts.peak_memory_mb << 20)),
    }),
];

/// The calls that this node has counted since its start.
#[derive(Debug)]
pub(crate) struct NodeFunctionMetrics(pub NodeSeries);

impl Collector for NodeFunctionMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let all = self.0.read(clock::unix_ms());
        FAMILIES.iter().try_for_each(|family| encode(&mut encoder, family, &all))
    }
}

/// The metrics of `all` in order, each part with one family and a few functions. Their text can exceed 100 MB.
pub(crate) fn in_parts(all: Vec<FunctionSeries>) -> impl Iterator<Item = Registry> {
    let all: Arc<[FunctionSeries]> = all.into();
    let count = all.len().max(1);
    let starts = move |family| (0..count).step_by(FUNCTIONS_PER_PART).map(move |start| (family, start));
    FAMILIES.iter().flat_map(starts).map(move |(family, start)| {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(Part { family, all: Arc::clone(&all), start }));
        registry
    })
}

#[derive(Debug)]
struct Part {
    family: &'static Family,
    all: Arc<[FunctionSeries]>,
    start: usize,
}

impl Collector for Part {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let end = self.all.len().min(self.start + FUNCTIONS_PER_PART);
        encode(&mut encoder, self.family, &self.all[self.start..end])
    }
}

fn encode(encoder: &mut DescriptorEncoder, (metric, write): &Family, all: &[FunctionSeries]) -> fmt::Result {
    let mut out = metric.encode(encoder)?;
    let wants_refusals = metric.name == functions::REFUSALS.name;
    let is_wanted = |series: &&FunctionSeries| (series.key.1.call_type == CallType::Refusal) == wants_refusals;
    all.iter().filter(is_wanted).try_for_each(|series| write(&mut out, series))
}

/// A valid name has no character that needs escaping.
fn labels(series: &FunctionSeries) -> [(&'static str, &str); 3] {
    let (namespace, callee) = &series.key;
    let namespace = namespace.as_ref().map_or(OTHER, |namespace| namespace.as_str());
    [("namespace", namespace), ("function", &callee.name), ("type", callee.call_type.as_str())]
}

fn sample(out: &mut MetricEncoder, series: &FunctionSeries, value: &dyn EncodeMetric) -> fmt::Result {
    value.encode(out.encode_family(&labels(series))?)
}

/// A function has all `values` of `label`, so that `rate` sees its first failure.
fn counters<const N: usize>(
    out: &mut MetricEncoder,
    series: &FunctionSeries,
    label: &'static str,
    values: [&str; N],
    counts: [u64; N],
) -> fmt::Result {
    let [namespace, function, call_type] = labels(series);
    for (value, count) in values.into_iter().zip(counts) {
        let labels = [namespace, function, call_type, (label, value)];
        ConstCounter::new(count).encode(out.encode_family(&labels)?)?;
    }
    Ok(())
}

fn histogram(
    out: &mut MetricEncoder,
    series: &FunctionSeries,
    times: &TimeHistogram,
    octaves_per_bucket: usize,
) -> fmt::Result {
    let mut buckets: Vec<(f64, u64)> = Vec::new();
    let mut below = 0;
    for bound_ms in (0..=MAX_EXPONENT).step_by(octaves_per_bucket).map(|exponent| 1 << exponent) {
        let up_to = times.count_up_to(bound_ms);
        buckets.push((bound_ms as f64 / 1e3, up_to - below));
        below = up_to;
    }
    // The encoder writes this bound as `+Inf`.
    buckets.push((f64::MAX, times.count() - below));
    let sum = times.sum_ms() as f64 / 1e3;
    out.encode_family(&labels(series))?.encode_histogram::<NoLabelSet>(sum, times.count(), &buckets, None)
}
