//! The metrics that name functions, for a namespace's scrape and for a node's.

use std::{fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};
use protocol::call_stats::{CallCounts, HTTP_CLASSES, OTHER, TimeHistogram};
use whisp_base::{
    clock,
    metrics::list::{Metric, functions},
};
use whisp_invoke::usage::{NodeSeries, SeriesKey};

/// Indexed like [`CallCounts::outcomes`].
const OUTCOMES: [&str; 4] = ["success", "application_error", "developer_error", "internal_error"];
/// The bounds of buckets are powers of two, from 1 ms to 262 s.
const MAX_EXPONENT: u32 = 18;
/// The text of a part is about 30 KB, and 300 KB with the longest names.
const FUNCTIONS_PER_PART: usize = 16;

type Series = (SeriesKey, CallCounts);
/// A metric, and how to write one function's samples.
type Family = (&'static Metric, fn(&mut MetricEncoder, &Series) -> fmt::Result);

static FAMILIES: [Family; 8] = [
    (&functions::CALLS, |out, series| counters(out, series, "outcome", OUTCOMES, series.1.outcomes)),
    (&functions::RESPONSES, |out, series| counters(out, series, "status", HTTP_CLASSES, series.1.http_statuses)),
    (&functions::ERRORS, |out, series| sample(out, series, &ConstCounter::new(series.1.errors))),
    (&functions::COLD_STARTS, |out, series| sample(out, series, &ConstCounter::new(series.1.cold_starts))),
    (&functions::DURATION, |out, series| histogram(out, series, &series.1.duration, 1)),
    (&functions::WAIT, |out, series| histogram(out, series, &series.1.wait, 2)),
    // What was not measured is left out rather than shown as 0.
    (&functions::CPU, |out, series| match series.1.cpu_us {
        0 => Ok(()),
        cpu_us => sample(out, series, &ConstCounter::new(cpu_us as f64 / 1e6)),
    }),
    (&functions::MEMORY, |out, series| match series.1.memory_samples {
        0 => Ok(()),
        _ => sample(out, series, &ConstGauge::new(series.1.peak_memory_mb << 20)),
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
pub(crate) fn in_parts(all: Vec<Series>) -> impl Iterator<Item = Registry> {
    let all: Arc<[Series]> = all.into();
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
    all: Arc<[Series]>,
    start: usize,
}

impl Collector for Part {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let end = self.all.len().min(self.start + FUNCTIONS_PER_PART);
        encode(&mut encoder, self.family, &self.all[self.start..end])
    }
}

fn encode(encoder: &mut DescriptorEncoder, (metric, write): &Family, all: &[Series]) -> fmt::Result {
    let mut out = metric.encode(encoder)?;
    all.iter().try_for_each(|series| write(&mut out, series))
}

/// A valid name has no character that needs escaping.
fn labels(((namespace, callee), _): &Series) -> [(&'static str, &str); 3] {
    let namespace = namespace.as_ref().map_or(OTHER, |namespace| namespace.as_str());
    [("namespace", namespace), ("function", &callee.name), ("type", callee.call_type.as_str())]
}

fn sample(out: &mut MetricEncoder, series: &Series, value: &dyn EncodeMetric) -> fmt::Result {
    value.encode(out.encode_family(&labels(series))?)
}

/// A function has all `values` of `label` or none, so that `rate` sees its first failure.
fn counters<const N: usize>(
    out: &mut MetricEncoder,
    series: &Series,
    label: &'static str,
    values: [&str; N],
    counts: [u64; N],
) -> fmt::Result {
    if counts == [0; N] {
        return Ok(());
    }
    let [namespace, function, call_type] = labels(series);
    for (value, count) in values.into_iter().zip(counts) {
        let labels = [namespace, function, call_type, (label, value)];
        ConstCounter::new(count).encode(out.encode_family(&labels)?)?;
    }
    Ok(())
}

fn histogram(
    out: &mut MetricEncoder,
    series: &Series,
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
