//! Metrics of installations and of their disk space.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::Counter, family::Family, gauge::ConstGauge},
    registry::Registry,
};
use whisp_base::metrics::list;

use super::{Toolchains, store::Store};

type Counters = Family<[(&'static str, &'static str); 1], Counter>;

pub(super) struct InstallMetrics {
    installs: Counters,
    pub installed: Counter,
    pub failed: Counter,
    received: Counters,
    pub from_channel: Counter,
    pub from_cluster: Counter,
}

impl InstallMetrics {
    pub fn new() -> Self {
        let (installs, received) = (Counters::default(), Counters::default());
        let [installed, failed] = ["installed", "failed"].map(|it| installs.get_or_create(&[("outcome", it)]).clone());
        let [from_channel, from_cluster] =
            ["channel", "cluster"].map(|it| received.get_or_create(&[("source", it)]).clone());
        Self { installs, installed, failed, received, from_channel, from_cluster }
    }
}

impl Toolchains {
    pub fn register_metrics(&self, registry: &mut Registry) {
        let metrics = &self.installer.metrics;
        list::TOOLCHAIN_INSTALLS.register(registry, metrics.installs.clone());
        list::TOOLCHAIN_RECEIVED.register(registry, metrics.received.clone());
        registry.register_collector(Box::new(StoreSize(Arc::downgrade(&self.store))));
    }
}

#[derive(Debug)]
struct StoreSize(Weak<Store>);

impl Collector for StoreSize {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(store) = self.0.upgrade() else { return Ok(()) };
        for (metric, bytes) in [(list::TOOLCHAIN_DISK, store.used_bytes()), (list::TOOLCHAIN_CAPACITY, store.capacity)]
        {
            ConstGauge::new(bytes as i64).encode(metric.encode(&mut encoder)?)?;
        }
        Ok(())
    }
}
