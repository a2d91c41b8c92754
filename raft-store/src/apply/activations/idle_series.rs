//! Makes room in a namespace's full table of totals, from level 7.

use std::ops::ControlFlow;

use protocol::{
    EntityName,
    call_stats::{Callee, IDLE_SERIES_MS, MAX_SERIES, MINUTE_MS, OTHER, RetireSeries},
    command::ShardReply,
};

use super::{retries, rules};
use crate::{
    apply::{self, State, scan_prefix},
    error::StoreError,
    key_spaces::{CalleeCounts, CalleeTotals, FirstIdleTimes, callee_totals_prefix},
};

/// One scan of the table removes up to this many totals, so that few new functions need a scan.
const MAX_REMOVED: usize = 100;

/// Removes the totals that have been idle longest, if `callee` has none and the table is full.
pub fn make_room(state: &mut impl State, now_ms: u64, key: &(EntityName, Callee)) -> Result<(), StoreError> {
    let namespace = &key.0;
    if apply::get::<CalleeCounts>(state, namespace)? < Some(MAX_SERIES)
        || !rules(state)?.replaces_idle_series
        || apply::get::<FirstIdleTimes>(state, namespace)? > Some(now_ms)
        || apply::get::<CalleeTotals>(state, key)?.is_some()
    {
        return Ok(());
    }
    let mut idle_times: Vec<(u64, Callee)> = Vec::new();
    scan_prefix(state, &callee_totals_prefix(namespace), &mut |key, value| {
        let (callee, last_ms) = (apply::key::<CalleeTotals>(key)?.1, apply::value::<CalleeTotals>(value)?.last_ms);
        idle_times.extend((&*callee.name != OTHER).then_some((last_ms + MINUTE_MS + IDLE_SERIES_MS, callee)));
        Ok(ControlFlow::Continue(()))
    })?;
    idle_times.sort_unstable();
    let removed = idle_times.partition_point(|(idle_ms, _)| *idle_ms <= now_ms).min(MAX_REMOVED);
    let first_kept_ms = idle_times.get(removed).map_or(0, |(idle_ms, _)| *idle_ms);
    apply::put::<FirstIdleTimes>(state, namespace, &first_kept_ms);
    for (_, callee) in idle_times.drain(..removed) {
        apply::delete::<CalleeTotals>(state, &(namespace.clone(), callee));
        apply::count_down::<CalleeCounts>(state, namespace)?;
    }
    Ok(())
}

/// Moves the last call of each function back until it is idle. They keep their order, and a further call undoes it.
pub fn retire(state: &mut impl State, now_ms: u64, op: &RetireSeries) -> Result<ShardReply, StoreError> {
    const AGE_MS: u64 = MINUTE_MS + IDLE_SERIES_MS;
    for callee in &op.callees {
        let key = (op.namespace.clone(), callee.clone());
        if let Some(mut totals) = apply::get::<CalleeTotals>(state, &key)?
            && totals.last_ms + AGE_MS > now_ms
        {
            totals.last_ms = totals.last_ms.min(now_ms).saturating_sub(AGE_MS);
            apply::put::<CalleeTotals>(state, &key, &totals);
            forget(state, &op.namespace)?;
        }
    }
    Ok(ShardReply::Accepted)
}

/// Makes the next new function of `namespace` scan the table.
pub fn forget(state: &mut impl State, namespace: &EntityName) -> Result<(), StoreError> {
    retries::take::<FirstIdleTimes>(state, namespace).map(drop)
}
