//! Commands that were proposed while no majority of clocks agreed. They carry the earliest clock's time, which may be
//! far in the past, so what they store must last as long as the latest clock would have kept it.

use protocol::{
    command::{ShardOp, ShardReply},
    usage::DAY_MS,
};

use super::Batch;
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::DisputedDays,
};

/// Applies the `ops` of a command whose true time is between `now_ms` and `spread_ms` later.
///
/// # Errors
/// [`StoreError`] if the state cannot be read. The caller must then discard the writes.
pub fn apply_disputed(
    state: &mut impl State,
    now_ms: u64,
    spread_ms: u64,
    ops: &[ShardOp],
    batch: &mut Batch,
) -> Result<Vec<ShardReply>, StoreError> {
    let (earliest, latest) = (day_of(now_ms), day_of(now_ms.saturating_add(spread_ms)));
    if earliest < latest {
        let (first, last) = apply::get::<DisputedDays>(state, &())?.unwrap_or((earliest, latest));
        apply::put::<DisputedDays>(state, &(), &(first.min(earliest), last.max(latest)));
    }
    batch.clock_spread_ms = spread_ms;
    let replies = ops.iter().map(|op| super::apply(state, now_ms, op, batch)).collect();
    batch.clock_spread_ms = 0;
    replies
}

/// Lowers `day`, before which records are to be deleted, until the last disputed day has expired too.
pub fn first_kept_day(state: &mut impl State, now_ms: u64, day: u32, batch: &Batch) -> Result<u32, StoreError> {
    let Some((first, last)) = apply::get::<DisputedDays>(state, &())? else { return Ok(day) };
    // No record was written after today, so a clock that was years ahead does not suspend deletions for years.
    let last = last.min(day_of(now_ms.saturating_add(batch.clock_spread_ms)));
    if last < day {
        apply::delete::<DisputedDays>(state, &());
        return Ok(day);
    }
    apply::put::<DisputedDays>(state, &(), &(first, last));
    Ok(day.min(first))
}

fn day_of(time_ms: u64) -> u32 {
    u32::try_from(time_ms / DAY_MS).unwrap_or(u32::MAX)
}
