//! This node's totals for a bounded number of functions, which its `/metrics` exports.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
};

use parking_lot::Mutex;
use protocol::{
    EntityName,
    call_stats::{CallCounts, CallKey, CallTotals, Callee, IDLE_SERIES_MS, MINUTE_MS},
};

/// A function with its namespace. Those beyond the limit share a series without one.
pub type SeriesKey = (Option<EntityName>, Callee);

/// A new series reads zero for this long after its first scrape, because `rate` and `increase` count only what follows a
/// sample. It is Prometheus's usual interval, so that a second server gets a zero too.
const ZERO_FOR_MS: u64 = 15_000;

/// What a scrape shows of one function.
#[derive(Debug, Clone)]
pub struct FunctionSeries {
    pub key: SeriesKey,
    pub counts: CallCounts,
    /// Whether it has a counter for each class of HTTP status.
    pub serves_http: bool,
}

impl FunctionSeries {
    pub fn new(key: SeriesKey, counts: CallCounts) -> Self {
        Self { key, serves_http: counts.http_statuses != [0; 5], counts }
    }
}

/// The time of the last call of a function that has a series.
type Candidate = (u64, EntityName, Callee);

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct NodeSeries(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    max_functions: usize,
    rows: BTreeMap<SeriesKey, SeriesRow>,
}

#[derive(Debug, Default)]
struct SeriesRow {
    totals: CallTotals,
    first_read_ms: Option<u64>,
}

impl NodeSeries {
    /// With 0, which is the default, nothing is kept.
    pub fn set_limit(&self, max_functions: usize) {
        self.0.lock().max_functions = max_functions;
    }

    /// Whether [`Self::add`] would count some of `rows` as other functions.
    pub(super) fn lacks_room(&self, rows: &[(CallKey, CallCounts)]) -> bool {
        let table = self.0.lock();
        table.max_functions > 0 && table.own_series() + table.count_new(rows) > table.max_functions
    }

    /// Removes as many series as `rows` need, those with the oldest call first. A series gives way if it is idle, if its
    /// function is deleted, or if its namespace has more series than that of the new function would have.
    pub(super) fn make_room(&self, rows: &[(CallKey, CallCounts)], is_deleted: impl Fn(&EntityName, &Callee) -> bool) {
        let Some(now_ms) = rows.iter().map(|(key, _)| key.period.start_ms()).max() else { return };
        // `is_deleted` may read the disk, so it runs without the lock.
        let mut candidates = self.0.lock().oldest_first();
        let mut counts: HashMap<EntityName, usize> = HashMap::new();
        candidates.iter().for_each(|(_, namespace, _)| *counts.entry(namespace.clone()).or_default() += 1);
        // A function of a shared package looks deleted, so it must also have had no call since the previous minute.
        let is_unused = |(last_ms, namespace, callee): &mut Candidate| {
            *last_ms + IDLE_SERIES_MS <= now_ms || (*last_ms + MINUTE_MS < now_ms && is_deleted(namespace, callee))
        };
        let mut unused: VecDeque<Candidate> = candidates.extract_if(.., is_unused).collect();

        let mut table = self.0.lock();
        for (key, _) in rows {
            let series = (Some(key.namespace.clone()), key.callee.clone());
            if table.rows.contains_key(&series) {
                continue;
            }
            if table.is_full() {
                let own = counts.get(&key.namespace).copied().unwrap_or(0);
                let mut of_largest = || {
                    let (largest, _) = counts.iter().filter(|(_, count)| **count > own + 1).max_by_key(|it| it.1)?;
                    Some(candidates.remove(candidates.iter().position(|it| it.1 == *largest)?))
                };
                let Some((_, namespace, callee)) = unused.pop_front().or_else(&mut of_largest) else { continue };
                counts.entry(namespace.clone()).and_modify(|count| *count -= 1);
                table.rows.remove(&(Some(namespace), callee));
            }
            *counts.entry(key.namespace.clone()).or_default() += 1;
            table.rows.entry(series).or_default().totals.last_ms = now_ms;
        }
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
            table.rows.entry(series).or_default().totals.add(key.period, counts);
        }
    }

    pub fn purge(&self, namespace: &EntityName) {
        self.0.lock().rows.retain(|(owner, _), _| owner.as_ref() != Some(namespace));
    }

    /// Also drops the idle series, once their counts have been read.
    pub fn read(&self, now_ms: u64) -> Vec<FunctionSeries> {
        let mut all: Vec<FunctionSeries> = Vec::new();
        self.0.lock().rows.retain(|key, row| {
            let is_new = now_ms.abs_diff(*row.first_read_ms.get_or_insert(now_ms)) < ZERO_FOR_MS;
            let series = FunctionSeries::new(key.clone(), row.totals.counts.clone());
            all.push(if is_new { FunctionSeries { counts: CallCounts::default(), ..series } } else { series });
            is_new || row.totals.last_ms + IDLE_SERIES_MS > now_ms
        });
        all
    }
}

impl Table {
    fn is_full(&self) -> bool {
        self.own_series() >= self.max_functions
    }

    /// The series that belong to one function.
    fn own_series(&self) -> usize {
        self.rows.len() - self.rows.keys().take_while(|(namespace, _)| namespace.is_none()).count()
    }

    fn count_new(&self, rows: &[(CallKey, CallCounts)]) -> usize {
        let is_new = |key: &CallKey| !self.rows.contains_key(&(Some(key.namespace.clone()), key.callee.clone()));
        rows.iter().filter(|(key, _)| is_new(key)).count()
    }

    fn oldest_first(&self) -> Vec<Candidate> {
        let candidate = |((namespace, callee), row): (&SeriesKey, &SeriesRow)| {
            Some((row.totals.last_ms, namespace.clone()?, callee.clone()))
        };
        let mut candidates: Vec<Candidate> = self.rows.iter().filter_map(candidate).collect();
        candidates.sort_unstable();
        candidates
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
            series.0.lock().rows.values_mut().for_each(|row| row.first_read_ms = Some(u64::MAX));
            let rows = series.read(minute * MINUTE_MS);
            rows.iter().map(|row| format!("{} {}", row.key.1.name, row.counts.calls())).collect()
        };
        assert_eq!(call_and_read(&["a"], 0), [""; 0]);
        series.set_limit(2);
        assert_eq!(call_and_read(&["a", "b", "c", "d", "a"], 0), ["(other) 2", "a 2", "b 1"]);
        call_and_read(&["a", "c"], 60);
        assert_eq!(call_and_read(&["c"], 61), ["(other) 3", "a 3", "c 1"]);
    }

    #[test]
    fn a_series_begins_at_zero_and_shows_its_first_failure_however_late_it_is_scraped() {
        for first_scrape_ms in [0, 10 * IDLE_SERIES_MS] {
            let series = NodeSeries::default();
            series.set_limit(1);
            let key = CallKey {
                period: Resolution::MINUTE.period_at(0),
                namespace: EntityName::new("ns").unwrap(),
                callee: Callee { name: "nightly".into(), call_type: CallType::Function },
                version: SemVer::FIRST,
            };
            series.add(&[(key, CallCounts { errors: 1, ..CallCounts::default() })]);
            let errors = [0, ZERO_FOR_MS - 1, ZERO_FOR_MS].map(|ms| series.read(first_scrape_ms + ms)[0].counts.errors);
            assert_eq!(errors, [0, 0, 1]);
        }
    }

    #[test]
    fn a_new_function_replaces_an_idle_or_deleted_one_or_one_of_the_largest_namespace() {
        let after = |minute: u64, namespace: &str, deleted: &str| {
            let series = NodeSeries::default();
            series.set_limit(3);
            for (minute, namespace, name) in
                [(0, "ns", "a"), (1, "ns", "b"), (2, "ns", "c"), (minute, namespace, "new")]
            {
                let key = CallKey {
                    period: Resolution::MINUTE.period_at(minute * MINUTE_MS),
                    namespace: EntityName::new(namespace).unwrap(),
                    callee: Callee { name: name.into(), call_type: CallType::Function },
                    version: SemVer::FIRST,
                };
                let rows = [(key, CallCounts::default())];
                if series.lacks_room(&rows) {
                    series.make_room(&rows, |_, callee| &*callee.name == deleted);
                }
                series.add(&rows);
            }
            series.read(0).iter().map(|row| row.key.1.name.to_string()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(after(9, "ns", ""), "(other) a b c");
        assert_eq!(after(9, "ns", "b"), "a c new");
        assert_eq!(after(60, "ns", ""), "b c new");
        assert_eq!(after(9, "other", ""), "b c new");
    }
}
