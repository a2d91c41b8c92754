//! Stores the [counts of calls](protocol::call_stats).

use std::ops::ControlFlow;

use protocol::{
    Activation, EntityName,
    call_stats::{AddCalls, CallCounts, CallKey, MAX_SERIES, Resolution},
    command::ShardReply,
    level::FeatureLevel,
};

use super::{call_windows, idle_series, rules, usage};
use crate::{
    apply::{self, State, after_prefix, has_prefix, scan_prefix},
    error::StoreError,
    key_spaces::{
        CallRowCounts, CallRows, CalleeCounts, CalleeTotals, CountedSince, DAYS, KeySpace, Usage, callee_totals_prefix,
        period_prefix,
    },
    legacy::Rules,
};

/// Notes when the counts begin, if the shard is about to reach their level and has had calls.
pub fn begin(state: &mut impl State, now_ms: u64, new_level: FeatureLevel) -> Result<(), StoreError> {
    let begins = Rules::at(new_level).counts_calls && !rules(state)?.counts_calls;
    if begins && (has_prefix(state, &[Usage::NUMBER])? || has_prefix(state, &[DAYS])?) {
        apply::put::<CountedSince>(state, &(), &now_ms);
    }
    Ok(())
}

pub fn add(state: &mut impl State, now_ms: u64, add: &AddCalls) -> Result<ShardReply, StoreError> {
    if !usage::admit_batch(state, add.session.node, add.batch)? {
        return Ok(ShardReply::Duplicate);
    }
    for (key, counts) in &add.rows {
        idle_series::make_room(state, now_ms, &(key.namespace.clone(), key.callee.clone()))?;
        increase(state, key, counts)?;
    }
    add.direct.iter().try_for_each(|calls| call_windows::add(state, now_ms, calls))?;
    Ok(ShardReply::Accepted)
}

/// Counts work that the shard ends itself, because it was lost or cancelled. Nodes count all other calls.
pub fn count(state: &mut impl State, record: &Activation) -> Result<(), StoreError> {
    let Some(key) = CallKey::of(record) else { return Ok(()) };
    if !rules(state)?.counts_calls {
        return Ok(());
    }
    let mut counts = CallCounts::default();
    counts.add_record(record);
    increase(state, &key, &counts)
}

pub fn expire(state: &mut impl State, now_ms: u64) -> Result<(), StoreError> {
    // Range tombstones slow down reads, and many shards have no counts.
    if !has_prefix(state, &[CalleeTotals::NUMBER])? {
        return Ok(());
    }
    for resolution in Resolution::ALL {
        for space in [CallRows::NUMBER, CallRowCounts::NUMBER] {
            let from = period_prefix(space, resolution.period_at(0), &[]);
            state.delete_range(from, period_prefix(space, resolution.oldest_kept(now_ms), &[]));
        }
    }

    let oldest_ms = Resolution::COARSEST.oldest_kept(now_ms).start_ms();
    let mut idle = Vec::new();
    scan_prefix(state, &[CalleeTotals::NUMBER], &mut |key, value| {
        if apply::value::<CalleeTotals>(value)?.last_ms < oldest_ms {
            idle.push(apply::key::<CalleeTotals>(key)?);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    for key in idle {
        apply::delete::<CalleeTotals>(state, &key);
        apply::count_down::<CalleeCounts>(state, &key.0)?;
        idle_series::forget(state, &key.0)?;
    }
    Ok(())
}

/// Call it after the namespace's periods are gone, because [`expire`] takes the totals as the sign of any counts.
pub fn purge_totals(state: &mut impl State, namespace: &EntityName) -> Result<(), StoreError> {
    if super::retries::take::<CalleeCounts>(state, namespace)?.is_some() {
        let prefix = callee_totals_prefix(namespace);
        state.delete_range(prefix.clone(), after_prefix(&prefix));
    }
    idle_series::forget(state, namespace)
}

pub(super) fn increase(state: &mut impl State, minute: &CallKey, counts: &CallCounts) -> Result<(), StoreError> {
    let namespace = &minute.namespace;
    for resolution in Resolution::ALL {
        let period = resolution.period_at(minute.period.start_ms());
        let key = CallKey { period, ..minute.clone() };
        let (key, mut row) =
            open_row::<CallRows, CallRowCounts>(state, key, &(period, namespace.clone()), CallKey::other)?;
        row.add(counts);
        apply::put::<CallRows>(state, &key, &row);
    }

    let key = (namespace.clone(), minute.callee.clone());
    let other = |_| (namespace.clone(), minute.callee.other());
    let (key, mut totals) = open_row::<CalleeTotals, CalleeCounts>(state, key, namespace, other)?;
    totals.add(minute.period, counts);
    apply::put::<CalleeTotals>(state, &key, &totals);
    Ok(())
}

/// The row at `key`, or at its `other` if it is new and `group` is full. The caller must write the row.
fn open_row<Rows: KeySpace<Value: Default>, Sizes: KeySpace<Value = u64>>(
    state: &mut impl State,
    mut key: Rows::Key,
    group: &Sizes::Key,
    other: impl FnOnce(Rows::Key) -> Rows::Key,
) -> Result<(Rows::Key, Rows::Value), StoreError> {
    let mut row = apply::get::<Rows>(state, &key)?;
    if row.is_none() && apply::get::<Sizes>(state, group)? >= Some(MAX_SERIES) {
        key = other(key);
        row = apply::get::<Rows>(state, &key)?;
    }
    if row.is_none() {
        apply::count_up::<Sizes>(state, group)?;
    }
    Ok((key, row.unwrap_or_default()))
}
