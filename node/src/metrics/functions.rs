//! The metrics that name functions, for a namespace's scrape and for a node's.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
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

/// The calls that this node has counted since its start.
#[derive(Debug)]
pub(crate) struct NodeFunctionMetrics(pub NodeSeries);

impl Collector for NodeFunctionMetrics {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        FunctionMetrics(self.0.read(clock::unix_ms())).encode(encoder)
    }
}

#[derive(Debug)]
pub(crate) struct FunctionMetrics(pub Vec<(SeriesKey, CallCounts)>);

impl Collector for FunctionMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let encoder = &mut encoder;
        self.counters(encoder, &functions::CALLS, "outcome", OUTCOMES, |counts| counts.outcomes)?;
        self.counters(encoder, &functions::RESPONSES, "status", HTTP_CLASSES, |counts| counts.http_statuses)?;
        self.family(encoder, &functions::ERRORS, |counts, out| ConstCounter::new(counts.errors).encode(out))?;
        self.family(encoder, &functions::COLD_STARTS, |counts, out| ConstCounter::new(counts.cold_starts).encode(out))?;
        self.family(encoder, &functions::DURATION, |counts, out| histogram(&counts.duration, 1, out))?;
        self.family(encoder, &functions::WAIT, |counts, out| histogram(&counts.wait, 2, out))?;
        // What was not measured is left out rather than shown as 0.
        self.family(encoder, &functions::CPU, |counts, out| match counts.cpu_us {
            0 => Ok(()),
            cpu_us => ConstCounter::new(cpu_us as f64 / 1e6).encode(out),
        })?;
        self.family(encoder, &functions::MEMORY, |counts, out| match counts.memory_samples {
            0 => Ok(()),
            _ => ConstGauge::new(counts.peak_memory_mb << 20).encode(out),
        })
    }
}

impl FunctionMetrics {
    fn family(
        &self,
        encoder: &mut DescriptorEncoder,
        metric: &Metric,
        encode: fn(&CallCounts, MetricEncoder) -> fmt::Result,
    ) -> fmt::Result {
        let mut family = metric.encode(encoder)?;
        self.0.iter().try_for_each(|(series, counts)| encode(counts, family.encode_family(&labels(series))?))
    }

    /// A function has all `values` of `label` or none, so that `rate` sees its first failure.
    fn counters<const N: usize>(
        &self,
        encoder: &mut DescriptorEncoder,
        metric: &Metric,
        label: &'static str,
        values: [&str; N],
        read: fn(&CallCounts) -> [u64; N],
    ) -> fmt::Result {
        let mut family = metric.encode(encoder)?;
        for (series, counts) in self.0.iter().filter(|(_, counts)| read(counts) != [0; N]) {
            let [namespace, function, call_type] = labels(series);
            for (value, count) in values.into_iter().zip(read(counts)) {
                let labels = [namespace, function, call_type, (label, value)];
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

/// A valid name has no character that needs escaping.
fn labels((namespace, callee): &SeriesKey) -> [(&'static str, &str); 3] {
    let namespace = namespace.as_ref().map_or(OTHER, |namespace| namespace.as_str());
    [("namespace", namespace), ("function", &callee.name), ("type", callee.call_type.as_str())]
}

fn histogram(times: &TimeHistogram, octaves_per_bucket: usize, mut encoder: MetricEncoder) -> fmt::Result {
    let mut buckets: Vec<(f64, u64)> = Vec::new();
    let mut below = 0;
    for bound_ms in (0..=MAX_EXPONENT).step_by(octaves_per_bucket).map(|exponent| 1 << exponent) {
        let up_to = times.count_up_to(bound_ms);
        buckets.push((bound_ms as f64 / 1e3, up_to - below));
        below = up_to;
    }
    // The encoder writes this bound as `+Inf`.
    buckets.push((f64::MAX, times.count() - below));
    encoder.encode_histogram::<NoLabelSet>(times.sum_ms() as f64 / 1e3, times.count(), &buckets, None)
}
