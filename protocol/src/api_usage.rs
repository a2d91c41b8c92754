//! Usage of gateway APIs: call totals per minute and hour, and the log of recent responses.
//!
//! Nodes aggregate calls in memory and add them to the namespace's shard as [`ApiCalls`]. The data is stored with the
//! activation records of its day and expires with them.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, de};

use crate::{ids::ActivationId, names::EntityName};

pub const MINUTE_MS: u64 = 60_000;
pub const MINUTES_PER_DAY: u32 = 1440;
/// Upper bounds of the latency histogram's buckets, in milliseconds. One more bucket holds slower calls.
pub const LATENCY_BOUNDS_MS: [u64; 15] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000, 30_000, 60_000];
/// Distinct statuses in one [`CallTotals`]. Further ones are counted under [`OTHER_STATUS`].
pub const MAX_STATUSES: usize = 32;
pub const OTHER_STATUS: u16 = 0;
/// The operation of calls that exceed a limit on the number of series.
pub const OTHER_OPERATION: &str = "(other)";
/// Responses kept per API and day: this many successes, and as many failures.
pub const KEPT_RESPONSES: u64 = 100;

/// The dimensions by which calls are counted.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Series {
    /// The API's base path.
    pub api: Arc<str>,
    /// Method and path template, as in `GET /books/{id}`.
    pub operation: Arc<str>,
    /// The id of the caller's API key.
    pub key: Option<u64>,
}

impl Series {
    /// The series that counts this one's calls once the limit on the number of series is reached.
    pub fn overflow(&self) -> Self {
        Self { api: Arc::clone(&self.api), operation: OTHER_OPERATION.into(), key: None }
    }
}

/// Statuses and latencies of a number of calls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallTotals {
    /// Calls by HTTP status.
    #[serde(deserialize_with = "ascending_statuses")]
    pub statuses: BTreeMap<u16, u64>,
    pub latency_sum_us: u64,
    pub latency_max_us: u64,
    /// Calls per bucket of [`LATENCY_BOUNDS_MS`], not cumulative.
    pub latency_buckets: [u64; LATENCY_BOUNDS_MS.len() + 1],
}

/// Rejects unsorted and repeated statuses, which a map would accept, so that a value has only one encoding. The codec
/// writes a map as a list of pairs.
fn ascending_statuses<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<u16, u64>, D::Error> {
    let pairs = Vec::<(u16, u64)>::deserialize(deserializer)?;
    if !pairs.is_sorted_by(|earlier, later| earlier.0 < later.0) {
        return Err(de::Error::custom("statuses are not in ascending order"));
    }
    Ok(pairs.into_iter().collect())
}

impl CallTotals {
    /// Counts one call.
    pub fn count(&mut self, status: u16, latency_us: u64) {
        self.add_status(status, 1);
        self.latency_sum_us = self.latency_sum_us.saturating_add(latency_us);
        self.latency_max_us = self.latency_max_us.max(latency_us);
        self.latency_buckets[LATENCY_BOUNDS_MS.partition_point(|bound| bound * 1000 < latency_us)] += 1;
    }

    pub fn add(&mut self, other: &Self) {
        for (status, calls) in &other.statuses {
            self.add_status(*status, *calls);
        }
        self.latency_sum_us = self.latency_sum_us.saturating_add(other.latency_sum_us);
        self.latency_max_us = self.latency_max_us.max(other.latency_max_us);
        for (bucket, calls) in self.latency_buckets.iter_mut().zip(other.latency_buckets) {
            *bucket = bucket.saturating_add(calls);
        }
    }

    pub fn calls(&self) -> u64 {
        self.statuses.values().sum()
    }

    /// A latency that at least `percent` of the calls did not exceed: a bucket's bound, or the maximum if lower.
    pub fn percentile_us(&self, percent: u64) -> u64 {
        let (rank, mut seen) = (self.calls().saturating_mul(percent).div_ceil(100), 0);
        let bound = LATENCY_BOUNDS_MS.iter().zip(self.latency_buckets).find_map(|(bound, calls)| {
            seen += calls;
            (seen >= rank).then_some(bound * 1000)
        });
        bound.unwrap_or(u64::MAX).min(self.latency_max_us)
    }

    fn add_status(&mut self, status: u16, calls: u64) {
        let has_room = self.statuses.len() < MAX_STATUSES || self.statuses.contains_key(&status);
        let total = self.statuses.entry(if has_room { status } else { OTHER_STATUS }).or_default();
        *total = total.saturating_add(calls);
    }
}

/// An entry of the response log. It holds no headers, bodies or query values, which may be secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedResponse {
    /// When the request arrived, milliseconds since the epoch.
    pub time_ms: u64,
    pub series: Series,
    /// The request's method and target, as in `GET /shop/books/7?page=REDACTED`.
    pub request: String,
    pub request_id: String,
    pub status: u16,
    pub latency_us: u64,
    pub activation: Option<ActivationId>,
    /// Why the gateway refused the call.
    pub error: Option<String>,
}

impl LoggedResponse {
    pub fn is_failure(&self) -> bool {
        self.status >= 400
    }
}

/// Identifies a batch, so that a retry is applied once. A writer has one batch in flight per shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallBatchId {
    /// The day on which the batch was created. The shard remembers the batch for as long as it keeps that day.
    pub day: u32,
    /// Random per process. A session would not do: the last batch is written after the session has ended.
    pub writer: u64,
    pub sequence: u64,
}

/// Calls to add to a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiCalls {
    pub id: CallBatchId,
    /// By namespace, minute since the epoch, and series.
    pub totals: Vec<(EntityName, u32, Series, CallTotals)>,
    /// The oldest first.
    pub responses: Vec<(EntityName, LoggedResponse)>,
}

/// The periods that totals are reported in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Interval {
    Minute,
    Hour,
    Day,
}

impl Interval {
    pub const fn minutes(self) -> u32 {
        match self {
            Self::Minute => 1,
            Self::Hour => 60,
            Self::Day => MINUTES_PER_DAY,
        }
    }

    /// The first minute of the period that contains `minute`.
    pub const fn start_of(self, minute: u32) -> u32 {
        minute - minute % self.minutes()
    }
}

/// Selects series; `None` matches all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesFilter {
    pub api: Option<String>,
    pub operation: Option<String>,
    pub key: Option<u64>,
}

impl SeriesFilter {
    pub fn matches(&self, series: &Series) -> bool {
        self.api.as_deref().is_none_or(|api| api == &*series.api)
            && self.operation.as_deref().is_none_or(|operation| operation == &*series.operation)
            && self.key.is_none_or(|key| Some(key) == series.key)
    }
}

/// The parts of a [`Series`] by which rows are grouped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupBy {
    pub api: bool,
    pub operation: bool,
    pub key: bool,
}

/// Asks for the totals of the periods that overlap `first_minute..=last_minute`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiUsageQuery {
    pub namespace: EntityName,
    pub first_minute: u32,
    pub last_minute: u32,
    pub interval: Interval,
    pub filter: SeriesFilter,
    pub group_by: GroupBy,
}

/// Totals by first minute of their period and series, whose ungrouped parts are empty.
pub type ApiUsage = BTreeMap<(u32, Series), CallTotals>;

/// Asks for the newest logged responses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiResponsesQuery {
    pub namespace: EntityName,
    pub filter: SeriesFilter,
    /// Inclusive.
    pub statuses: (u16, u16),
    pub since_ms: u64,
    pub limit: u32,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn percentiles_are_bucket_bounds_capped_by_the_maximum() {
        let mut totals = CallTotals::default();
        assert_eq!(totals.percentile_us(50), 0);
        (0..98).for_each(|_| totals.count(200, 1000));
        totals.count(200, 1001);
        totals.count(502, 70_000_000);
        assert_eq!([50, 98, 99, 100].map(|percent| totals.percentile_us(percent)), [1000, 1000, 2000, 70_000_000]);
    }

    #[test]
    fn statuses_beyond_the_limit_are_still_counted() {
        let mut totals = CallTotals::default();
        (200..300).for_each(|status| totals.count(status, 1));
        totals.add(&totals.clone());
        assert_eq!((totals.calls(), totals.statuses.len()), (200, MAX_STATUSES + 1));
        assert_eq!((totals.statuses[&200], totals.statuses[&OTHER_STATUS]), (2, 136));
    }

    #[test]
    fn totals_have_only_one_encoding() {
        let mut totals = CallTotals::default();
        totals.count(502, 1);
        totals.count(200, 1);
        let with_statuses = |statuses: [u16; 2]| {
            let pairs = statuses.map(|status| (status, 1_u64)).to_vec();
            codec::encode(&(pairs, totals.latency_sum_us, totals.latency_max_us, totals.latency_buckets))
        };
        assert_eq!(codec::encode(&totals), with_statuses([200, 502]));
        assert_eq!(codec::decode::<CallTotals>(&with_statuses([200, 502])).unwrap(), totals);
        for statuses in [[502, 200], [200, 200]] {
            assert!(codec::decode::<CallTotals>(&with_statuses(statuses)).is_err(), "{statuses:?}");
        }
    }

    #[test]
    fn a_batch_has_its_frozen_bytes() {
        let namespace = EntityName::new("n").unwrap();
        let series = Series { api: "/".into(), operation: "o".into(), key: Some(5) };
        let mut totals = CallTotals::default();
        totals.count(200, 6);
        let response = LoggedResponse {
            time_ms: 7,
            series: series.clone(),
            request: "r".to_owned(),
            request_id: "i".to_owned(),
            status: 200,
            latency_us: 6,
            activation: None,
            error: Some("e".to_owned()),
        };
        let calls = ApiCalls {
            id: CallBatchId { day: 1, writer: 2, sequence: 3 },
            totals: vec![(namespace.clone(), 4, series, totals)],
            responses: vec![(namespace, response)],
        };
        let long = |n: u64| n.to_le_bytes().to_vec();
        let text = |byte: u8| [long(1), vec![byte]].concat();
        let series = [text(b'/'), text(b'o'), vec![1], long(5)].concat();
        let id = [vec![1, 0, 0, 0], long(2), long(3)].concat();
        let totals = [long(1), vec![200, 0], long(1), long(6), long(6), long(1), vec![0; 15 * 8]].concat();
        let totals = [long(1), text(b'n'), vec![4, 0, 0, 0], series.clone(), totals].concat();
        let response = [long(7), series, text(b'r'), text(b'i'), vec![200, 0], long(6), vec![0, 1], text(b'e')];
        assert_eq!(codec::encode(&calls), [vec![1], id, totals, long(1), text(b'n'), response.concat()].concat());
    }
}
