//! Limits the rate of starts per ordering key. From feature level 8.
//!
//! The node that starts work tells the shard the interval of its action. When that work ends early in its interval, its keys
//! are *paused* for the rest. The work of a paused key stays blocked, so it has no owner and holds no container. The timer of
//! retries ends the pause and deletes it, whether or not work waits.

use std::ops::ControlFlow;

use protocol::{
    Activation, ActivationId, EntityName,
    command::{ShardOp, ShardReply},
    ordering::OrderingTerms,
};

use super::{list_keys, resume};
use crate::{
    apply::{
        self, ReadState, State,
        activations::{Batch, retries::take},
        scan_prefix,
    },
    error::StoreError,
    key_spaces::{
        Backoffs, FirstPauseEnd, KeyPauses, KeySpace, OrderEntries, OrderListKey, PauseEnds, Retries, RetryState,
        StartIntervals, UnfinishedSpace,
    },
    keys::KeyWriter,
};

/// One op ends at most this many pauses. Replicas must agree on it.
const BATCH: usize = 1024;

/// Gives `id` its interval, if it holds ordering keys.
pub fn set_interval(state: &mut impl State, id: &ActivationId, interval_ms: u64) -> Result<ShardReply, StoreError> {
    let is_unblocked = apply::get::<UnfinishedSpace>(state, id)?.is_some_and(|work| !work.is_blocked);
    if !is_unblocked || apply::get::<OrderEntries>(state, id)?.is_none() {
        return Ok(ShardReply::Dropped);
    }
    apply::put::<StartIntervals>(state, id, &interval_ms);
    Ok(ShardReply::Accepted)
}

/// Gives the interval of `from`, if it has one, to its next attempt or step `to`.
pub(super) fn transfer(state: &mut impl State, from: ActivationId, to: ActivationId) -> Result<(), StoreError> {
    if let Some(interval_ms) = take::<StartIntervals>(state, &from)? {
        apply::put::<StartIntervals>(state, &to, &interval_ms);
    }
    Ok(())
}

/// Extends the backoff of the attempt `next`, which has the position of `failed`, to the end of its interval.
pub fn delay_retry(
    state: &mut impl State,
    now_ms: u64,
    failed: &Activation,
    next: ActivationId,
) -> Result<(), StoreError> {
    let Some(interval_ms) = apply::get::<StartIntervals>(state, &next)? else { return Ok(()) };
    let end_ms = end_of_interval(now_ms, interval_ms, Some(failed));
    if let Some(retry) = apply::get::<Retries>(state, &next)?
        && let Some(due_ms) = retry.due_ms.filter(|due_ms| *due_ms < end_ms)
    {
        apply::delete::<Backoffs>(state, &(due_ms, next));
        apply::put::<Backoffs>(state, &(end_ms, next), &());
        apply::put::<Retries>(state, &next, &RetryState { due_ms: Some(end_ms), ..retry });
    }
    Ok(())
}

/// Pauses the `keys` of the work `id`, which `op` has ended, if its interval lasts beyond `now_ms`.
pub(super) fn pause(
    state: &mut impl State,
    now_ms: u64,
    op: &ShardOp,
    id: ActivationId,
    keys: impl Iterator<Item = OrderListKey>,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    let Some(interval_ms) = take::<StartIntervals>(state, &id)? else { return Ok(()) };
    let record: Option<&Activation> = match op {
        ShardOp::Finish(finish) if finish.record.activation_id == id => Some(&*finish.record),
        ShardOp::Advance(advance) if advance.current == id => advance.finished.last().map(|flow| &*flow.record),
        _ => None,
    };
    let end_ms = end_of_interval(now_ms, interval_ms, record);
    if end_ms <= now_ms {
        return Ok(());
    }
    for key in keys {
        apply::put::<KeyPauses>(state, &key, &end_ms);
        apply::put::<PauseEnds>(state, &(end_ms, key), &());
    }
    if first_end_ms(state)?.is_none_or(|first_ms| end_ms < first_ms) {
        apply::put::<FirstPauseEnd>(state, &(), &end_ms);
        batch.has_new_timer = true;
    }
    Ok(())
}

/// When the interval ends of work that is found at `now_ms` to have ended in `record`.
///
/// The interval counts from the latest time at which the code can have begun. The time of the grant would not do: after a
/// cold start or a failover, the code begins long after it, and the next start would follow at once.
fn end_of_interval(now_ms: u64, interval_ms: u64, record: Option<&Activation>) -> u64 {
    // Only a response that came from a container has a size. Without one, the code may have begun just now.
    let ran_ms = record.filter(|record| record.response.size.is_some()).map_or(0, |record| {
        let init_ms = record.annotations.get("initTime").and_then(|time| time.read::<u64>().ok());
        record.duration_ms.unwrap_or(0).saturating_sub(init_ms.unwrap_or(0))
    });
    now_ms.saturating_add(interval_ms).saturating_sub(ran_ms)
}

/// Whether one of the keys in `terms` is paused.
pub(super) fn is_paused(
    state: &impl ReadState,
    namespace: &EntityName,
    terms: &OrderingTerms,
) -> Result<bool, StoreError> {
    // The ops of a batch share this read, so a shard without rates pays no read for each activation.
    if first_end_ms(state)?.is_none() {
        return Ok(false);
    }
    for key in list_keys(namespace, terms) {
        if apply::get::<KeyPauses>(state, &key)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// No pause ends before this time. `None` if there is none.
pub(crate) fn first_end_ms(state: &impl ReadState) -> Result<Option<u64>, StoreError> {
    apply::get::<FirstPauseEnd>(state, &())
}

/// Ends a batch of the pauses that last no longer than `until_ms`.
pub fn wake(state: &mut impl State, until_ms: u64, batch: &mut Batch) -> Result<(), StoreError> {
    let Some(first_ms) = first_end_ms(state)?.filter(|first_ms| *first_ms <= until_ms) else { return Ok(()) };
    let mut from = KeyWriter::new(PauseEnds::NUMBER);
    from.u64(first_ms);
    let mut ended: Vec<(u64, OrderListKey)> = Vec::new();
    let mut next_ms: Option<u64> = None;
    state.scan(&from.finish(), &[PauseEnds::NUMBER + 1], &mut |key, _| {
        let pause = apply::key::<PauseEnds>(key)?;
        if pause.0 > until_ms || ended.len() == BATCH {
            next_ms = Some(pause.0);
            return Ok(ControlFlow::Break(()));
        }
        ended.push(pause);
        Ok(ControlFlow::Continue(()))
    })?;
    for pause in &ended {
        remove(state, pause);
        resume(state, &pause.1, batch)?;
    }
    match next_ms {
        Some(next_ms) => apply::put::<FirstPauseEnd>(state, &(), &next_ms),
        None => apply::delete::<FirstPauseEnd>(state, &()),
    }
    Ok(())
}

/// Deletes a batch of the pauses of `namespace`, which must have no unfinished work. Returns whether the batch was full.
pub fn purge(state: &mut impl State, namespace: &EntityName) -> Result<bool, StoreError> {
    let mut prefix = KeyWriter::new(KeyPauses::NUMBER);
    prefix.text(namespace.as_str());
    let mut pauses: Vec<(u64, OrderListKey)> = Vec::new();
    scan_prefix(state, &prefix.finish(), &mut |key, value| {
        pauses.push((apply::value::<KeyPauses>(value)?, apply::key::<KeyPauses>(key)?));
        Ok(if pauses.len() < BATCH { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    for pause in &pauses {
        remove(state, pause);
    }
    Ok(pauses.len() == BATCH)
}

fn remove(state: &mut impl State, pause: &(u64, OrderListKey)) {
    apply::delete::<PauseEnds>(state, pause);
    apply::delete::<KeyPauses>(state, &pause.1);
}
