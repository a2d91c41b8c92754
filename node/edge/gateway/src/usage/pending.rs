//! The calls that wait to be stored in one shard.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use protocol::{
    EntityName,
    api_usage::{ApiCalls, CallBatchId, CallTotals, KEPT_RESPONSES, LoggedResponse, MINUTE_MS, Series},
};

/// Beyond this many series, calls are counted per API only.
const MAX_DETAILED_SERIES: usize = 4000;
/// Beyond this many, calls of new series are not counted. It takes a long outage of the shard to get there.
const MAX_SERIES: usize = 8000;
const MAX_RESPONSES: usize = 4000;
/// Totals and responses in one batch. Each takes less than 3 KiB, so a batch fits into a log entry.
const BATCH_ITEMS: usize = 250;

#[derive(Default)]
pub(super) struct Pending {
    totals: HashMap<(EntityName, u32, Series), CallTotals>,
    /// The newest responses by namespace, API and whether they failed, as the shard keeps them.
    responses: HashMap<(EntityName, Arc<str>, bool), VecDeque<LoggedResponse>>,
    response_count: usize,
}

impl Pending {
    /// Returns false if the buffer is full and the call is not counted.
    pub fn add(&mut self, namespace: &EntityName, response: LoggedResponse) -> bool {
        let mut key = (namespace.clone(), (response.time_ms / MINUTE_MS) as u32, response.series.clone());
        if self.totals.len() >= MAX_DETAILED_SERIES && !self.totals.contains_key(&key) {
            key.2 = response.series.overflow();
            if self.totals.len() >= MAX_SERIES && !self.totals.contains_key(&key) {
                return false;
            }
        }
        self.totals.entry(key).or_default().count(response.status, response.latency_us);

        let ring = (namespace.clone(), Arc::clone(&response.series.api), response.is_failure());
        let ring = self.responses.entry(ring).or_default();
        if ring.len() < KEPT_RESPONSES as usize && self.response_count < MAX_RESPONSES {
            self.response_count += 1;
        } else if ring.pop_front().is_none() {
            return true;
        }
        ring.push_back(response);
        true
    }

    /// Splits the calls into batches. `next_id` is called as each is taken.
    pub fn into_batches(self, mut next_id: impl FnMut() -> CallBatchId) -> impl Iterator<Item = ApiCalls> {
        let totals: Vec<_> = self
            .totals
            .into_iter()
            .map(|((namespace, minute, series), totals)| (namespace, minute, series, totals))
            .collect();
        let mut responses = Vec::with_capacity(self.response_count);
        for ((namespace, ..), ring) in self.responses {
            responses.extend(ring.into_iter().map(|response| (namespace.clone(), response)));
        }
        let (mut totals, mut responses) = (totals.into_iter(), responses.into_iter());
        std::iter::from_fn(move || {
            (totals.len() + responses.len() > 0).then(|| ApiCalls {
                id: next_id(),
                totals: totals.by_ref().take(BATCH_ITEMS).collect(),
                responses: responses.by_ref().take(BATCH_ITEMS).collect(),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use protocol::api_usage::OTHER_OPERATION;

    use super::*;

    fn call(minute: u64, key: u64) -> LoggedResponse {
        LoggedResponse {
            time_ms: minute * MINUTE_MS,
            series: Series { api: "/a".into(), operation: "GET /".into(), key: Some(key) },
            request: String::new(),
            request_id: key.to_string(),
            status: 200,
            latency_us: 1,
            activation: None,
            error: None,
        }
    }

    #[test]
    fn a_flood_loses_detail_before_it_loses_calls() {
        let (mut pending, namespace) = (Pending::default(), EntityName::new("n").unwrap());
        assert!((0..5000).all(|key| pending.add(&namespace, call(0, key))));
        assert_eq!(pending.totals.len(), MAX_DETAILED_SERIES + 1);
        let later = (1..5000).filter(|minute| pending.add(&namespace, call(*minute, *minute))).count();
        assert_eq!((later, pending.totals.len()), (3999, MAX_SERIES));

        let batches: Vec<_> = pending.into_batches(|| CallBatchId { day: 0, writer: 0, sequence: 0 }).collect();
        assert_eq!(batches.len(), MAX_SERIES / BATCH_ITEMS);
        let totals = || batches.iter().flat_map(|batch| &batch.totals);
        assert_eq!(totals().map(|(.., totals)| totals.calls()).sum::<u64>(), 5000 + 3999);
        let other = totals().find(|(_, minute, series, _)| *minute == 0 && &*series.operation == OTHER_OPERATION);
        assert_eq!(other.unwrap().3.calls(), 1000);
        let logged: Vec<_> = batches[0].responses.iter().map(|(_, response)| response.request_id.clone()).collect();
        assert_eq!(logged, (3900..4000).map(|key| key.to_string()).collect::<Vec<_>>());
    }
}
