//! Reads the call totals and the response log of gateway APIs.

use std::{cmp::Reverse, ops::ControlFlow};

use protocol::api_usage::{
    ApiResponsesQuery, ApiUsage, ApiUsageQuery, Interval, LoggedResponse, MINUTE_MS, MINUTES_PER_DAY, Series,
};

use crate::{
    apply::{self, ReadState, scan_prefix},
    error::StoreError,
    key_spaces::{ApiPeriod, ApiResponses, ApiTotals, api_period_prefix, api_responses_prefix},
};

/// Limits of one query, on the stored totals that it reads and on the rows that it returns.
const MAX_SCANNED: usize = 500_000;
const MAX_ROWS: usize = 5000;

/// The totals of `query` in the stored `days`. `None` if that exceeds a limit.
pub(crate) fn totals(
    state: &impl ReadState,
    days: &[u32],
    query: &ApiUsageQuery,
) -> Result<Option<ApiUsage>, StoreError> {
    let stored = if query.interval == Interval::Minute { Interval::Minute } else { Interval::Hour };
    let first = query.interval.start_of(query.first_minute);
    let end = query.interval.start_of(query.last_minute).saturating_add(query.interval.minutes());
    let (mut rows, mut scanned) = (ApiUsage::new(), 0);
    let exceeded = |scanned, rows: &ApiUsage| scanned > MAX_SCANNED || rows.len() > MAX_ROWS;
    for day in days.iter().filter(|_| first < end) {
        let bound = |minute| api_period_prefix(*day, &ApiPeriod::containing(&query.namespace, stored, minute));
        state.scan(&bound(first), &bound(end), &mut |key, value| {
            scanned += 1;
            let (_, period, series) = apply::key::<ApiTotals>(key)?;
            if query.filter.matches(&series) {
                let group = Series {
                    api: if query.group_by.api { series.api } else { Default::default() },
                    operation: if query.group_by.operation { series.operation } else { Default::default() },
                    key: series.key.filter(|_| query.group_by.key),
                };
                let row = rows.entry((query.interval.start_of(period.first_minute), group)).or_default();
                row.add(&apply::value::<ApiTotals>(value)?);
            }
            Ok(if exceeded(scanned, &rows) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if exceeded(scanned, &rows) {
            return Ok(None);
        }
    }
    Ok(Some(rows))
}

/// The responses of `query` in the stored `days`, which ascend. The newest comes first.
pub(crate) fn responses(
    state: &impl ReadState,
    days: &[u32],
    query: &ApiResponsesQuery,
) -> Result<Vec<LoggedResponse>, StoreError> {
    let first_day = query.since_ms / MINUTE_MS / u64::from(MINUTES_PER_DAY);
    let (mut found, limit) = (Vec::new(), query.limit as usize);
    let keep_newest = |found: &mut Vec<LoggedResponse>| {
        found.sort_by_key(|response| Reverse(response.time_ms));
        found.truncate(limit);
    };
    for day in days.iter().rev().take_while(|day| u64::from(**day) >= first_day) {
        let prefix = api_responses_prefix(*day, &query.namespace, query.filter.api.as_deref());
        scan_prefix(state, &prefix, &mut |_, value| {
            let response = apply::value::<ApiResponses>(value)?;
            if response.time_ms >= query.since_ms
                && (query.statuses.0..=query.statuses.1).contains(&response.status)
                && query.filter.matches(&response.series)
            {
                found.push(response);
                if found.len() > 2 * limit {
                    keep_newest(&mut found);
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if found.len() >= limit {
            break;
        }
    }
    keep_newest(&mut found);
    Ok(found)
}
