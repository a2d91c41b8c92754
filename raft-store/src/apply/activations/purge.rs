//! Removal of a namespace's records, usage, idempotency keys and state.

use protocol::{
    ActivationId, EntityName,
    call_stats::Period,
    command::ShardReply,
    purge::{CallHistory, PurgeOp, Remainder},
};

use super::{
    Batch, buckets, call_stats, find_summary, hour_of, idempotency, incidents, kv, ordering, output_sizes, records,
};
use crate::{
    apply::{self, ReadState, State, after_prefix, count_down, first_key, has_prefix},
    error::StoreError,
    key_spaces::{
        ApiResponseCounts, ApiResponses, ApiSeriesCounts, ApiTotals, Backlog, ByName, ByStart, CallRowCounts, CallRows,
        CalleeCounts, CountByHour, CountByName, DAYS, DaySpace, Ended, KeyCounts, KeySpace, KvSummaries, LogParts,
        Records, Usage, period_prefix, usage_prefix,
    },
    keys::{KeyReader, KeyWriter},
};

/// Maximum number of days of each kind of usage that one op deletes. Replicas must agree on it.
const BATCH_DAYS: usize = 64;
const API_SPACES: [u8; 4] = [ApiTotals::SUB, ApiSeriesCounts::SUB, ApiResponses::SUB, ApiResponseCounts::SUB];

pub fn apply(state: &mut impl State, op: &PurgeOp, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    let more = match op {
        PurgeOp::Records { namespace, records } => {
            records.iter().try_for_each(|(start_ms, id)| delete_record(state, namespace, *start_ms, *id))?;
            batch.deleted_records.extend(records.iter().map(|(_, id)| *id));
            false
        }
        PurgeOp::Remainder { namespace } => delete_remainder(state, namespace)?,
        PurgeOp::Kv { namespace, version } => kv::purge(state, namespace, *version).map(|()| false)?,
    };
    Ok(ShardReply::Purged { more })
}

pub fn remainder(state: &impl ReadState, namespace: &EntityName) -> Result<Remainder, StoreError> {
    let kv = apply::get::<KvSummaries>(state, namespace)?.unwrap_or_default();
    let has_counts = apply::get::<CalleeCounts>(state, namespace)?.is_some();
    Ok(Remainder {
        history: CallHistory::new(usage(state, namespace)?.len() as u64, has_counts),
        api_usage_days: api_usage(state, namespace)?.len() as u64,
        idempotency_keys: u64::from(apply::get::<KeyCounts>(state, namespace)?.unwrap_or(0)) + kv.size.receipts,
        kv_keys: kv.size.keys,
        kv_version: kv.version,
    })
}

/// Reads only the summary, because a record can have megabytes.
fn delete_record(
    state: &mut impl State,
    namespace: &EntityName,
    start_ms: u64,
    id: ActivationId,
) -> Result<(), StoreError> {
    let (day, hour) = (id.day(), hour_of(start_ms));
    let by_start = (day, namespace.clone(), start_ms, id);
    let Some(summary) = find_summary(state, &by_start)? else { return Ok(()) };
    buckets::remove::<ByStart>(state, |start_ms, id| (day, namespace.clone(), start_ms, id), start_ms, id)?;
    for name in records::index_names(&summary, super::rules(state)?) {
        let by_name = |start_ms, id| (day, namespace.clone(), name.clone(), start_ms, id);
        buckets::remove::<ByName>(state, by_name, start_ms, id)?;
    }
    output_sizes::remove(state, &summary)?;
    idempotency::keep_deleted(state, &summary)?;
    count_down::<CountByHour>(state, &(day, namespace.clone(), hour))?;
    count_down::<CountByName>(state, &(day, namespace.clone(), summary.filter_name, hour))?;
    apply::delete::<Records>(state, &(day, id));
    // Otherwise a repeated proposal could store the record, or accept its work, again.
    apply::put::<Ended>(state, &(day, id), &());

    let mut log_parts = KeyWriter::new(DAYS);
    log_parts.u32(day).u8(LogParts::SUB).id(&id);
    let log_parts = log_parts.finish();
    // Range tombstones slow down reads, and few records have parts.
    if has_prefix(state, &log_parts)? {
        delete_prefix(state, &log_parts);
    }
    Ok(())
}

/// Returns whether another op may delete more.
fn delete_remainder(state: &mut impl State, namespace: &EntityName) -> Result<bool, StoreError> {
    let records = prefixes_by_day(state, DAYS, |day| [namespace_prefix(day, CountByHour::SUB, namespace)])?;
    if !records.is_empty() || apply::get::<Backlog>(state, namespace)?.unwrap_or(0) > 0 {
        return Ok(false);
    }
    incidents::purge(state, namespace)?;
    let mut more = idempotency::purge(state, namespace)?;
    more |= ordering::rates::purge(state, namespace)?;
    for days in [usage(state, namespace)?, api_usage(state, namespace)?, call_periods(state, namespace)?] {
        days.iter().take(BATCH_DAYS).flatten().for_each(|prefix| delete_prefix(state, prefix));
        more |= days.len() > BATCH_DAYS;
    }
    if !more {
        call_stats::purge_totals(state, namespace)?;
    }
    Ok(more)
}

/// The key prefixes of one day.
type Prefixes = Vec<Vec<u8>>;

fn usage(state: &impl ReadState, namespace: &EntityName) -> Result<Vec<Prefixes>, StoreError> {
    prefixes_by_day(state, Usage::NUMBER, |day| [usage_prefix(day, Some(namespace))])
}

fn call_periods(state: &impl ReadState, namespace: &EntityName) -> Result<Vec<Prefixes>, StoreError> {
    let spaces = [CallRows::NUMBER, CallRowCounts::NUMBER];
    let prefixes = |period| spaces.map(|space| period_prefix(space, Period(period), &[namespace.as_str()]));
    prefixes_by_day(state, CallRowCounts::NUMBER, prefixes)
}

fn api_usage(state: &impl ReadState, namespace: &EntityName) -> Result<Vec<Prefixes>, StoreError> {
    prefixes_by_day(state, DAYS, |day| API_SPACES.map(|space| namespace_prefix(day, space, namespace)))
}

/// Those `prefixes` that have keys, for each day of `space` that has any. The keys of `space` begin with their day,
/// or with another period.
fn prefixes_by_day<const N: usize>(
    state: &impl ReadState,
    space: u8,
    prefixes: impl Fn(u32) -> [Vec<u8>; N],
) -> Result<Vec<Prefixes>, StoreError> {
    let (mut days, mut from) = (Vec::new(), vec![space]);
    while let Some(key) = first_key(state, &from, &[space + 1])? {
        let day = KeyReader::new(&key[1..]).u32().ok_or_else(|| StoreError::Unreadable {
            what: "a day partition key".to_owned(),
            cause: "too short".to_owned(),
        })?;
        let mut used = Vec::new();
        for prefix in prefixes(day) {
            if has_prefix(state, &prefix)? {
                used.push(prefix);
            }
        }
        if !used.is_empty() {
            days.push(used);
        }
        from = after_prefix(&key[..1 + size_of_val(&day)]);
    }
    Ok(days)
}

/// The name is preceded by its length, so it is no prefix of another.
fn namespace_prefix(day: u32, space: u8, namespace: &EntityName) -> Vec<u8> {
    let mut out = KeyWriter::new(DAYS);
    out.u32(day).u8(space).text(namespace.as_str());
    out.finish()
}

fn delete_prefix(state: &mut impl State, prefix: &[u8]) {
    state.delete_range(prefix.to_vec(), after_prefix(prefix));
}
