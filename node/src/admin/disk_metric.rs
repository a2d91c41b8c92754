//! The metric of disk use. It is sampled, because scrapes need no key and must not list directories.

use std::time::Duration;

use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use whisp_base::task;

use crate::{metrics::list, node::reclaim::DiskMeter};

const INTERVAL: Duration = Duration::from_secs(60);

/// Returns the task that updates the metric.
pub(crate) fn register(meter: DiskMeter, registry: &mut Registry) -> impl Future<Output = ()> + use<> {
    let used: Family<[(&'static str, &'static str); 1], Gauge> = Family::default();
    list::DISK_USED.register(registry, used.clone());
    async move {
        loop {
            let meter = meter.clone();
            // This fails only when the runtime shuts down.
            let Ok(usage) = task::blocking(move || meter.measure()).await else { return };
            for (category, bytes) in usage.categories() {
                used.get_or_create(&[("category", category)]).set(bytes as i64);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
