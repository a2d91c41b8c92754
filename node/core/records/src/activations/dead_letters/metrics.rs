//! Metrics of dead letters. The gauges cover the shards that this node leads, so their sum over all nodes is the total.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::gauge::ConstGauge,
    registry::Registry,
};
use protocol::letter_share;
use whisp_base::metrics::list;

use super::DeadLetters;

pub(super) fn register(registry: &mut Registry, letters: DeadLetters) {
    list::DEAD_LETTERS_REDRIVEN.register(registry, letters.redriven.clone());
    list::DEAD_LETTERS_PURGED.register(registry, letters.purged.clone());
    list::DEAD_LETTER_REFUSALS.register(registry, letters.refusals.clone());
    registry.register_collector(Box::new(Sizes(letters)));
}

struct Sizes(DeadLetters);

impl fmt::Debug for Sizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sizes")
    }
}

impl Collector for Sizes {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let (groups, limit) = (&self.0.groups, self.0.limit());
        let (mut count, mut bytes, mut full) = (0, 0, 0);
        for shard in groups.shards().filter(|shard| groups.leads(*shard)) {
            // Unreadable sizes are left out rather than shown as 0.
            let reader = groups.store().shard(shard);
            let Ok(sizes) = reader.dead_letter_sizes() else { return Ok(()) };
            for (namespace, size) in sizes {
                count += size.count;
                bytes += size.bytes;
                // No share is full before the namespace's total has the size of one.
                if size.reaches(&limit) {
                    let Ok(usage) = reader.share_usage(&namespace) else { return Ok(()) };
                    full += u64::from(!groups.has_level(letter_share::LEVEL) || usage.refuses_work(limit));
                }
            }
        }
        for (metric, value) in
            [(list::DEAD_LETTERS, count), (list::DEAD_LETTER_BYTES, bytes), (list::DEAD_LETTERS_FULL, full)]
        {
            ConstGauge::new(value as i64).encode(metric.encode(&mut encoder)?)?;
        }
        Ok(())
    }
}
