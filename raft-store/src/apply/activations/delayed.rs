//! Delayed calls. A call waits outside the unfinished work, so it counts towards no backlog and recovery never reads it.
//! When it is due and its namespace's backlog has room, it becomes ordinary work without an owner.

use std::ops::ControlFlow;

use protocol::{
    Activation, ActivationId, EntityName, codec,
    command::ShardReply,
    delay::{AcceptDelayed, DelayOp, DelayReply, DelayedCall, DelayedSize, MAX_DELAY_MS},
};

use super::{Batch, ID_RANGE_MS, ShardChange, accepted, cancel, dead_letters, payloads, retries};
use crate::{
    apply::{self, ReadState, State},
    error::StoreError,
    key_spaces::{Backlog, DelayTimers, DelayedCalls, DelayedQueue, DelayedQueues, KeySpace, UnfinishedValue},
};

/// One op wakes at most this many calls, and stops once it has read this many bytes. Replicas must agree on both.
const WAKE_CALLS: u64 = 1024;
const WAKE_BYTES: u64 = 8 << 20;

pub fn apply(state: &mut impl State, now_ms: u64, op: &DelayOp, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    match op {
        DelayOp::Accept(call) => accept(state, now_ms, call, batch),
        DelayOp::Wake { limits } => wake(state, now_ms, limits, batch),
        DelayOp::Cancel { namespace, ids, store } => cancel_all(state, now_ms, namespace, ids, *store, batch),
    }
}

fn accept(
    state: &mut impl State,
    now_ms: u64,
    call: &AcceptDelayed,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let AcceptDelayed { work, if_lost, limit } = call;
    let (id, namespace) = (if_lost.activation_id, &if_lost.namespace);
    let key = (namespace.clone(), id);
    if apply::get::<DelayedCalls>(state, &key)?.is_some() || accepted::is_known(state, &id)? {
        return Ok(ShardReply::Duplicate);
    }
    let latest_ms = now_ms.saturating_add(batch.clock_spread_ms).saturating_add(MAX_DELAY_MS + ID_RANGE_MS);
    if !(now_ms.saturating_sub(ID_RANGE_MS)..=latest_ms).contains(&id.unix_ms()) {
        return Ok(ShardReply::IdOutOfRange);
    }
    if let Some(refusal) = dead_letters::refusal(state, if_lost, work)? {
        return Ok(refusal);
    }
    let before = apply::get::<DelayedQueues>(state, namespace)?;
    let used: DelayedSize = before.map(|queue| queue.size).unwrap_or_default();
    let bytes = work.len() as u64 + codec::encoded_len(if_lost);
    let size = DelayedSize { count: used.count + 1, bytes: used.bytes + bytes };
    if size.count > limit.count || size.bytes > limit.bytes {
        return Ok(ShardReply::Delay(DelayReply::Full(used)));
    }
    apply::put::<DelayedCalls>(
        state,
        &key,
        &DelayedCall { name: if_lost.filter_name.clone(), accepted_ms: now_ms, bytes },
    );
    payloads::store(state, &id, work, if_lost)?;
    let first = before.map_or(id, |queue| queue.first.min(id));
    replace_queue(state, namespace, before, Some(DelayedQueue { size, first }));
    batch.has_new_timer |= first == id;
    Ok(ShardReply::Accepted)
}

fn wake(
    state: &mut impl State,
    now_ms: u64,
    limits: &[(EntityName, u32)],
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let mut woken = DelayedSize::default();
    for (namespace, backlog_limit) in limits {
        if woken.count == WAKE_CALLS || woken.bytes >= WAKE_BYTES {
            break;
        }
        let room: u64 = backlog_limit.saturating_sub(apply::get::<Backlog>(state, namespace)?.unwrap_or(0)).into();
        let limit = woken.count + room.min(WAKE_CALLS - woken.count);
        let mut due: Vec<(ActivationId, DelayedCall)> = Vec::new();
        visit_calls(state, namespace, None, |id, call| {
            if id.unix_ms() > now_ms || woken.count == limit || woken.bytes >= WAKE_BYTES {
                return ControlFlow::Break(());
            }
            woken = DelayedSize { count: woken.count + 1, bytes: woken.bytes + call.bytes };
            due.push((id, call));
            ControlFlow::Continue(())
        })?;
        remove(state, namespace, &due)?;
        due.iter().try_for_each(|(id, _)| schedule(state, namespace, *id, batch))?;
    }
    Ok(ShardReply::Delay(DelayReply::Woken { count: woken.count }))
}

/// Makes the call `id` unfinished work, for recovery to assign.
fn schedule(
    state: &mut impl State,
    namespace: &EntityName,
    id: ActivationId,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    let work = payloads::work(state, &id)?.ok_or_else(|| accepted::broken(&id, "a delay"))?;
    let unowned = UnfinishedValue::unstarted(namespace.clone(), None, 0);
    accepted::schedule(state, &id, unowned, None, batch)?;
    retries::register(state, id, &work)?;
    batch.changes.push(ShardChange::TakenBack(id));
    Ok(())
}

fn cancel_all(
    state: &mut impl State,
    now_ms: u64,
    namespace: &EntityName,
    ids: &[ActivationId],
    store: bool,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let mut count: u64 = 0;
    for &id in ids {
        let Some(call) = apply::get::<DelayedCalls>(state, &(namespace.clone(), id))? else { continue };
        let record = payloads::if_lost(state, &id)?.ok_or_else(|| accepted::broken(&id, "a delay"))?;
        remove(state, namespace, &[(id, call)])?;
        payloads::delete(state, &id)?;
        let record = Activation { start_ms: now_ms, duration_ms: None, ..record };
        cancel::end(state, cancel::cancelled(record, now_ms, 0), store, batch)?;
        count += 1;
    }
    Ok(ShardReply::Delay(DelayReply::Cancelled { count }))
}

/// Takes `calls` out of the queue of `namespace`. Their payloads stay.
fn remove(
    state: &mut impl State,
    namespace: &EntityName,
    calls: &[(ActivationId, DelayedCall)],
) -> Result<(), StoreError> {
    let Some(before) = apply::get::<DelayedQueues>(state, namespace)? else { return Ok(()) };
    let mut size: DelayedSize = before.size;
    for (id, call) in calls {
        apply::delete::<DelayedCalls>(state, &(namespace.clone(), *id));
        size = DelayedSize { count: size.count.saturating_sub(1), bytes: size.bytes.saturating_sub(call.bytes) };
    }
    let mut after: Option<DelayedQueue> = None;
    if size.count > 0 {
        visit_calls(state, namespace, None, |first, _| {
            after = Some(DelayedQueue { size, first });
            ControlFlow::Break(())
        })?;
    }
    replace_queue(state, namespace, Some(before), after);
    Ok(())
}

/// Writes the queue of `namespace`, and keeps its timer in step.
fn replace_queue(
    state: &mut impl State,
    namespace: &EntityName,
    before: Option<DelayedQueue>,
    after: Option<DelayedQueue>,
) {
    let [old_timer, new_timer] = [before, after].map(|queue| Some((queue?.first.unix_ms(), namespace.clone())));
    if old_timer != new_timer {
        old_timer.iter().for_each(|timer| apply::delete::<DelayTimers>(state, timer));
        new_timer.iter().for_each(|timer| apply::put::<DelayTimers>(state, timer, &()));
    }
    match after {
        Some(queue) => apply::put::<DelayedQueues>(state, namespace, &queue),
        None => apply::delete::<DelayedQueues>(state, namespace),
    }
}

/// Visits the calls of `namespace` that follow `after`, the earliest first.
pub(crate) fn visit_calls(
    state: &impl ReadState,
    namespace: &EntityName,
    after: Option<ActivationId>,
    mut visit: impl FnMut(ActivationId, DelayedCall) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let Some(queue) = apply::get::<DelayedQueues>(state, namespace)? else { return Ok(()) };
    let key = |id: ActivationId| DelayedCalls::key(&(namespace.clone(), id));
    let following = |id: ActivationId| [key(id), vec![0]].concat();
    let from: Vec<u8> = after.filter(|after| *after >= queue.first).map_or_else(|| key(queue.first), following);
    state.scan(&from, &following(ActivationId::from_bytes([0xff; 16])), &mut |key, value| {
        Ok(visit(apply::key::<DelayedCalls>(key)?.1, apply::value::<DelayedCalls>(value)?))
    })
}
