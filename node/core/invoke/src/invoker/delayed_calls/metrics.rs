//! Metrics of delayed calls. The gauges cover the shards that this node leads, so their sum over all nodes is the total.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::Counter, gauge::ConstGauge},
    registry::Registry,
};
use whisp_base::metrics::list;
use whisp_cluster::raft::Groups;

pub(super) fn register(registry: &mut Registry, groups: Groups, refusals: Counter) {
    list::DELAYED_CALL_REFUSALS.register(registry, refusals);
    registry.register_collector(Box::new(DelayedGauges(groups)));
}

struct DelayedGauges(Groups);

impl fmt::Debug for DelayedGauges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DelayedGauges")
    }
}

impl Collector for DelayedGauges {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let (mut count, mut bytes): (u64, u64) = (0, 0);
        for shard in self.0.shards().filter(|shard| self.0.leads(*shard)) {
            // Unreadable sizes are left out rather than shown as 0.
            let Ok(sizes) = self.0.store().shard(shard).delayed_sizes() else { return Ok(()) };
            for (_, size) in sizes {
                count += size.count;
                bytes += size.bytes;
            }
        }
        for (metric, value) in [(list::DELAYED_CALLS, count), (list::DELAYED_CALL_BYTES, bytes)] {
            ConstGauge::new(value as i64).encode(metric.encode(&mut encoder)?)?;
        }
        Ok(())
    }
}
