//! Metrics of ordering keys. A background task samples the shards that this node leads, so a scrape reads no store.
//!
//! `/metrics` needs no credentials, so keys are labelled by their rank in age. The log says whose work is overdue.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::Counter, family::Family, gauge::ConstGauge},
    registry::Registry,
};
use protocol::{
    cancel::ActiveState,
    ordering::{
        OrderingRefusal, OrderingRefusalReason,
        status::{KeyPage, KeyStatus},
    },
};
use raft_store::StoreError;
use whisp_base::{background, clock, metrics::list};
use whisp_cluster::raft::Groups;

const RANKS: [&str; 5] = ["1", "2", "3", "4", "5"];
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a sample is at least this multiple of its duration, which limits sampling to 2% of a core.
const PAUSE_FACTOR: u32 = 50;
/// Work of this age is logged, and again at this interval.
const OVERDUE: Duration = Duration::from_secs(300);

/// Counts the work that ordering keys have refused.
#[derive(Debug)]
pub struct RefusalMetrics {
    key_full: Counter,
    table_busy: Counter,
}

impl RefusalMetrics {
    pub fn register(registry: &mut Registry) -> Self {
        let family: Family<[(&'static str, &'static str); 1], Counter> = Family::default();
        let [key_full, table_busy] =
            ["key_full", "table_busy"].map(|reason| family.get_or_create(&[("reason", reason)]).clone());
        list::ORDERING_REFUSALS.register(registry, family);
        Self { key_full, table_busy }
    }

    pub fn count_refusal(&self, refusal: &OrderingRefusal) {
        match refusal.reason {
            OrderingRefusalReason::KeyFull { .. } => self.key_full.inc(),
            OrderingRefusalReason::GroupBusy => self.table_busy.inc(),
        };
    }
}

/// The last sample of the busy keys. It is `None` after a failed read, so that the gauges are absent instead of 0.
#[derive(Debug, Clone)]
pub struct OrderingGauges(Arc<Mutex<Option<Sample>>>);

#[derive(Debug, Default)]
struct Sample {
    taken_ms: u64,
    page: KeyPage,
}

impl OrderingGauges {
    pub fn register(registry: &mut Registry) -> Self {
        let gauges = Self(Arc::new(Mutex::new(Some(Sample::default()))));
        registry.register_collector(Box::new(gauges.clone()));
        gauges
    }

    /// Runs until its runtime shuts down.
    pub async fn keep_sampling(self, groups: Groups) {
        let mut logged_at: Option<Instant> = None;
        loop {
            let (groups, began) = (groups.clone(), Instant::now());
            let sample = background::blocking(move || Sample::take(&groups)).await;
            let may_log = logged_at.is_none_or(|at| at.elapsed() >= OVERDUE);
            match &sample {
                Ok(sample) if may_log && sample.overdue().next().is_some() => {
                    sample.log_overdue();
                    logged_at = Some(began);
                }
                Ok(_) => {}
                Err(error) => tracing::error!(%error, "failed to read the ordering keys"),
            }
            *self.0.lock() = sample.ok();
            tokio::time::sleep(SAMPLE_INTERVAL.max(began.elapsed() * PAUSE_FACTOR)).await;
        }
    }
}

impl Sample {
    fn take(groups: &Groups) -> Result<Self, StoreError> {
        let mut sample = Self { taken_ms: clock::unix_ms(), page: KeyPage::default() };
        for shard in groups.shards().filter(|shard| groups.leads(*shard)) {
            sample.add(groups.store().shard(shard).all_ordering_keys(RANKS.len() as u32)?);
        }
        Ok(sample)
    }

    fn add(&mut self, shard: KeyPage) {
        self.page.keys += shard.keys;
        self.page.waiting += shard.waiting;
        self.page.oldest.extend(shard.oldest);
        self.page.oldest.sort_by_key(|key| key.since_ms);
        self.page.oldest.truncate(RANKS.len());
    }

    fn age(&self, key: &KeyStatus) -> Duration {
        Duration::from_millis(self.taken_ms.saturating_sub(key.since_ms))
    }

    fn overdue(&self) -> impl Iterator<Item = &KeyStatus> {
        self.page.oldest.iter().filter(|key| self.age(key) >= OVERDUE)
    }

    /// The key itself is a part of the user's event, so it stays out of the log.
    fn log_overdue(&self) {
        for key in self.overdue() {
            tracing::warn!(
                namespace = %key.namespace,
                action = %key.action,
                activation_id = %key.head.root.id,
                state = state_label(key),
                count = key.count,
                age_seconds = self.age(key).as_secs(),
                "ordering key has old work"
            );
        }
    }
}

impl Collector for OrderingGauges {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let last = self.0.lock();
        let Some(sample) = last.as_ref() else { return Ok(()) };
        let KeyPage { oldest, keys, waiting } = &sample.page;
        ConstGauge::new(*keys as i64).encode(list::ORDERING_KEYS.encode(&mut encoder)?)?;
        ConstGauge::new(*waiting as i64).encode(list::ORDERING_WAITING.encode(&mut encoder)?)?;

        let mut ages = list::ORDERING_KEY_AGE.encode(&mut encoder)?;
        for (index, rank) in RANKS.into_iter().enumerate() {
            let (state, age) =
                oldest.get(index).map_or(("none", Duration::ZERO), |key| (state_label(key), sample.age(key)));
            ConstGauge::new(age.as_secs_f64()).encode(ages.encode_family(&[("rank", rank), ("state", state)])?)?;
        }
        let mut counts = list::ORDERING_KEY_ACTIVATIONS.encode(&mut encoder)?;
        for (index, rank) in RANKS.into_iter().enumerate() {
            let count = oldest.get(index).map_or(0, |key| i64::from(key.count));
            ConstGauge::new(count).encode(counts.encode_family(&[("rank", rank)])?)?;
        }
        Ok(())
    }
}

fn state_label(key: &KeyStatus) -> &'static str {
    match key.head.state {
        _ if key.waits_for.is_some() => "other_key",
        ActiveState::Queued => "queued",
        ActiveState::Backoff { .. } => "backoff",
        ActiveState::Running { .. } => "running",
        ActiveState::RateLimited => "rate",
    }
}

#[cfg(test)]
mod tests {
    use protocol::{
        ActivationId, EntityName, FullyQualifiedName,
        cancel::{Active, Named},
    };

    use super::*;

    fn page(since_seconds: &[u64]) -> KeyPage {
        let head = Named { id: ActivationId::from_bytes([1; 16]), name: "private".into() };
        let key = |since: &u64| KeyStatus {
            namespace: EntityName::new("private").unwrap(),
            action: FullyQualifiedName::parse("private/private").unwrap(),
            key: "private".to_owned(),
            count: 2,
            head: Active { root: head.clone(), current: head.clone(), state: ActiveState::Queued },
            since_ms: since * 1000,
            attempt: 1,
            waits_for: None,
        };
        KeyPage { oldest: since_seconds.iter().map(key).collect(), keys: 100, waiting: 7 }
    }

    #[test]
    fn the_oldest_keys_of_all_shards_are_exported_without_names() {
        let mut sample = Sample { taken_ms: 302_000, page: KeyPage::default() };
        sample.add(page(&[2, 4, 6]));
        sample.add(page(&[1, 3, 5, 7]));
        assert_eq!(sample.overdue().count(), 2);

        let mut registry = Registry::default();
        *OrderingGauges::register(&mut registry).0.lock() = Some(sample);
        let text = whisp_base::metrics::render(&registry).unwrap();
        for line in [
            "whisp_ordering_keys 200",
            "whisp_ordering_waiting 14",
            r#"whisp_ordering_key_age_seconds{rank="1",state="queued"} 301"#,
            r#"whisp_ordering_key_age_seconds{rank="5",state="queued"} 297"#,
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        assert!(!text.contains("private"), "{text}");
    }
}
