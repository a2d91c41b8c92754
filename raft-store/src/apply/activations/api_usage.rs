//! Adds gateway calls to the totals and the response log.

use std::sync::Arc;

use protocol::{
    EntityName,
    api_usage::{ApiCalls, CallTotals, Interval, KEPT_RESPONSES, LoggedResponse, MINUTE_MS, MINUTES_PER_DAY, Series},
    command::ShardReply,
};

use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{ApiBatches, ApiPeriod, ApiResponseCounts, ApiResponses, ApiSeriesCounts, ApiTotals},
};

/// The stored intervals, each with the number of series that a namespace may have per period.
const STORED: [(Interval, u64); 2] = [(Interval::Minute, 250), (Interval::Hour, 2500)];

pub fn add(state: &mut impl State, calls: &ApiCalls) -> Result<ShardReply, StoreError> {
    let writer = (calls.id.day, calls.id.writer);
    if apply::get::<ApiBatches>(state, &writer)?.is_some_and(|last| calls.id.sequence <= last) {
        return Ok(ShardReply::Duplicate);
    }
    apply::put::<ApiBatches>(state, &writer, &calls.id.sequence);
    for (namespace, minute, series, totals) in &calls.totals {
        for (interval, max_series) in STORED {
            let period = ApiPeriod::containing(namespace, interval, *minute);
            add_totals(state, period, max_series, series, totals)?;
        }
    }
    for (namespace, response) in &calls.responses {
        log(state, namespace, response)?;
    }
    Ok(ShardReply::Accepted)
}

fn add_totals(
    state: &mut impl State,
    period: ApiPeriod,
    max_series: u64,
    series: &Series,
    totals: &CallTotals,
) -> Result<(), StoreError> {
    let day = period.first_minute / MINUTES_PER_DAY;
    let mut key = (day, period.clone(), series.clone());
    let mut stored = apply::get::<ApiTotals>(state, &key)?;
    if stored.is_none() {
        let count_key = (day, period);
        let count = apply::get::<ApiSeriesCounts>(state, &count_key)?.unwrap_or(0);
        if count < max_series {
            apply::put::<ApiSeriesCounts>(state, &count_key, &(count + 1));
        } else {
            key.2 = series.overflow();
            stored = apply::get::<ApiTotals>(state, &key)?;
        }
    }
    let mut sum = stored.unwrap_or_default();
    sum.add(totals);
    apply::put::<ApiTotals>(state, &key, &sum);
    Ok(())
}

/// Successes and failures have separate rings, so that heavy traffic does not push out a rare failure.
fn log(state: &mut impl State, namespace: &EntityName, response: &LoggedResponse) -> Result<(), StoreError> {
    let day = (response.time_ms / MINUTE_MS / u64::from(MINUTES_PER_DAY)) as u32;
    let ring = (day, namespace.clone(), Arc::clone(&response.series.api), response.is_failure());
    let count = apply::get::<ApiResponseCounts>(state, &ring)?.unwrap_or(0);
    apply::put::<ApiResponseCounts>(state, &ring, &(count + 1));
    let slot = (count % KEPT_RESPONSES) as u32;
    apply::put::<ApiResponses>(state, &(day, ring.1, ring.2, ring.3, slot), response);
    Ok(())
}
