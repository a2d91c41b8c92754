//! The metrics of scheduled backups. The gauges show the replicated state, so all nodes agree on them.

use std::{fmt, time::Duration};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::Counter, family::Family, gauge::ConstGauge},
    registry::Registry,
};
use whisp_base::metrics::list;
use whisp_cluster::raft::Groups;

use super::state::State;

pub struct Outcomes {
    pub succeeded: Counter,
    pub failed: Counter,
}

pub fn register(registry: &mut Registry, groups: Groups, max_age: Duration) -> Outcomes {
    let family = Family::<[(&str, &str); 1], Counter>::default();
    let [succeeded, failed] =
        ["succeeded", "failed"].map(|outcome| family.get_or_create(&[("outcome", outcome)]).clone());
    list::BACKUPS.register(registry, family);
    registry.register_collector(Box::new(LastBackup { groups, max_age }));
    Outcomes { succeeded, failed }
}

struct LastBackup {
    groups: Groups,
    max_age: Duration,
}

impl fmt::Debug for LastBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LastBackup")
    }
}

impl Collector for LastBackup {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        // An unreadable state counts as no backup, which raises the alert.
        let last = State::read(&self.groups).ok().and_then(|(_, state)| state.last);
        let (began_ms, bytes) = last.map_or((0, 0), |last| (last.began_ms, last.bytes));
        for (metric, value) in [
            (list::BACKUP_LAST_SUCCESS, began_ms as f64 / 1e3),
            (list::BACKUP_MAX_AGE, self.max_age.as_secs_f64()),
            (list::BACKUP_SIZE, bytes as f64),
        ] {
            ConstGauge::new(value).encode(metric.encode(&mut encoder)?)?;
        }
        Ok(())
    }
}
