//! Metrics of pulls and of the image cache.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{
        counter::Counter,
        family::Family,
        gauge::ConstGauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use whisp_base::metrics::list;

use super::store::Store;

#[derive(Debug, Clone, Copy)]
pub(super) enum Outcome {
    Downloaded,
    Unchanged,
    Failed,
}

#[derive(Debug)]
pub(super) struct PullMetrics {
    pulls: Family<[(&'static str, &'static str); 1], Counter>,
    pub download_seconds: Histogram,
    pub downloaded_bytes: Counter,
}

impl PullMetrics {
    pub fn new() -> Self {
        // 0.1 s to 819 s.
        let download_seconds = Histogram::new(exponential_buckets(0.1, 2.0, 14));
        let metrics = Self { pulls: Family::default(), download_seconds, downloaded_bytes: Counter::default() };
        // Export zeros, so that the first failure shows as an increase.
        for outcome in [Outcome::Downloaded, Outcome::Unchanged, Outcome::Failed] {
            metrics.pulls(outcome);
        }
        metrics
    }

    pub fn pulls(&self, outcome: Outcome) -> Counter {
        let label = match outcome {
            Outcome::Downloaded => "downloaded",
            Outcome::Unchanged => "unchanged",
            Outcome::Failed => "failed",
        };
        self.pulls.get_or_create(&[("outcome", label)]).clone()
    }
}

pub(super) fn register(registry: &mut Registry, store: &Arc<Store>) {
    let metrics = &store.puller().metrics;
    list::IMAGE_PULLS.register(registry, metrics.pulls.clone());
    list::IMAGE_DOWNLOAD.register(registry, metrics.download_seconds.clone());
    list::IMAGE_DOWNLOADED.register(registry, metrics.downloaded_bytes.clone());
    registry.register_collector(Box::new(CacheSize(Arc::downgrade(store))));
}

#[derive(Debug)]
struct CacheSize(Weak<Store>);

impl Collector for CacheSize {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(store) = self.0.upgrade() else { return Ok(()) };
        let report = store.report();
        for (metric, bytes) in [(list::IMAGE_CACHE, report.used_bytes), (list::IMAGE_CAPACITY, report.capacity_bytes)] {
            ConstGauge::new(bytes as i64).encode(metric.encode(&mut encoder)?)?;
        }
        Ok(())
    }
}
