//! This node's totals for a bounded number of functions, which its `/metrics` exports.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use protocol::{
    EntityName,
    call_stats::{CallCounts, CallKey, CallTotals, Callee, MINUTE_MS},
};

/// A function without calls keeps its series this long.
const IDLE_TIMEOUT_MS: u64 = 60 * MINUTE_MS;

/// A function with its namespace. Those beyond the limit share a series without one.
pub type SeriesKey = (Option<EntityName>, Callee);

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct NodeSeries(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    max_functions: usize,
    rows: BTreeMap<SeriesKey, CallTotals>,
}

impl NodeSeries {
    /// With 0, which is the default, nothing is kept.
    pub fn set_limit(&self, max_functions: usize) {
        self.0.lock().max_functions = max_functions;
    }

    pub(super) fn add(&self, rows: &[(CallKey, CallCounts)]) {
        let mut table = self.0.lock();
        if table.max_functions == 0 {
            return;
        }
        for (key, counts) in rows {
            let mut series = (Some(key.namespace.clone()), key.callee.clone());
            if !table.rows.contains_key(&series) && table.is_full() {
                series = (None, key.callee.other());
            }
            table.rows.entry(series).or_default().add(key.period, counts);
        }
    }

    pub(crate) fn purge(&self, namespace: &EntityName) {
        self.0.lock().rows.retain(|(owner, _), _| owner.as_ref() != Some(namespace));
    }

    /// Also drops the idle series, once they have been read.
    pub fn read(&self, now_ms: u64) -> Vec<(SeriesKey, CallCounts)> {
        let rows = &mut self.0.lock().rows;
        let all = rows.iter().map(|(series, totals)| (series.clone(), totals.counts.clone())).collect();
        rows.retain(|_, totals| totals.last_ms + IDLE_TIMEOUT_MS > now_ms);
        all
    }
}

impl Table {
    fn is_full(&self) -> bool {
        let shared = self.rows.keys().take_while(|(namespace, _)| namespace.is_none()).count();
        self.rows.len() - shared >= self.max_functions
    }
}

#[cfg(test)]
mod tests {
    use protocol::{
        call_stats::{CallType, Resolution},
        entity::SemVer,
    };

    use super::*;

    #[test]
    fn functions_beyond_the_limit_share_a_series_until_another_is_idle() {
        let series = NodeSeries::default();
        let call_and_read = |names: &[&str], minute: u64| -> Vec<String> {
            for name in names {
                let key = CallKey {
                    period: Resolution::MINUTE.period_at(minute * MINUTE_MS),
                    namespace: EntityName::new("ns").unwrap(),
                    callee: Callee { name: (*name).into(), call_type: CallType::Function },
                    version: SemVer::FIRST,
                };
                series.add(&[(key, CallCounts { outcomes: [1, 0, 0, 0], ..CallCounts::default() })]);
            }
            let rows = series.read(minute * MINUTE_MS);
            rows.iter().map(|((_, callee), counts)| format!("{} {}", callee.name, counts.calls())).collect()
        };
        assert_eq!(call_and_read(&["a"], 0), [""; 0]);
        series.set_limit(2);
        assert_eq!(call_and_read(&["a", "b", "c", "d", "a"], 0), ["(other) 2", "a 2", "b 1"]);
        call_and_read(&["a", "c"], 60);
        assert_eq!(call_and_read(&["c"], 61), ["(other) 3", "a 3", "c 1"]);
    }
}
