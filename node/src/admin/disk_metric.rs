//! The metric of disk use. It is sampled, because scrapes need no key and must not list directories.

use std::time::Duration;

use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use tokio::runtime::Handle;
use whisp_base::background::{self, loops};

use crate::{disk_meter::DiskMeter, metrics::list};

const INTERVAL: Duration = Duration::from_secs(60);

type UsedBytes = Family<[(&'static str, &'static str); 1], Gauge>;

pub(crate) fn start(meter: DiskMeter, runtime: &Handle, registry: &mut Registry) {
    let used = UsedBytes::default();
    list::DISK_USED.register(registry, used.clone());
    loops::DISK_METRIC.spawn(runtime, meter, move |meter| keep_sampling(meter, used.clone()));
}

async fn keep_sampling(meter: DiskMeter, used: UsedBytes) {
    loop {
        let meter = meter.clone();
        let usage = background::blocking(move || meter.measure()).await;
        for (category, bytes) in usage.categories() {
            used.get_or_create(&[("category", category)]).set(bytes as i64);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
