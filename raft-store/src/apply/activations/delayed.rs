//! Delayed calls. A call waits outside the unfinished work, so it counts towards no backlog and recovery never reads it.
//! When it is due and its function has a turn in the namespace's share, it becomes ordinary work without an owner.

pub(crate) mod keys;
pub(crate) mod share;
pub(crate) mod turns;

use std::ops::ControlFlow;

use protocol::{
    Activation, ActivationId, EntityName, codec,
    command::ShardReply,
    delay::{AcceptDelayed, DelayOp, DelayReply, DelayedCall, DelayedSize, MAX_DELAY_MS},
    idempotency::KeyDigest,
};

use super::{Batch, ID_RANGE_MS, ShardChange, accepted, cancel, dead_letters, payloads, retries, rules};
use crate::{
    apply::{self, ReadState, State},
    error::StoreError,
    key_spaces::{Backlog, DelayTimers, DelayedCalls, DelayedQueue, DelayedQueues, Ended, KeySpace, UnfinishedValue},
};

/// One op wakes at most this many calls, and stops once it has read this many bytes. Replicas must agree on both.
const WAKE_CALLS: u64 = 1024;
const WAKE_BYTES: u64 = 8 << 20;
/// The namespaces of one op share this many calls that it sorts by function. Replicas must agree on it.
const SORT_CALLS: usize = 4096;

/// What one op has woken.
#[derive(Default)]
struct WakeBudget(DelayedSize);

impl WakeBudget {
    fn is_spent(&self) -> bool {
        self.0.count == WAKE_CALLS || self.0.bytes >= WAKE_BYTES
    }

    fn spend(&mut self, call: &DelayedCall) {
        self.0 = DelayedSize { count: self.0.count + 1, bytes: self.0.bytes + call.bytes };
    }
}

pub fn apply(state: &mut impl State, now_ms: u64, op: &DelayOp, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    match op {
        DelayOp::Accept(call) => accept(state, now_ms, call, None, batch),
        DelayOp::Replace { call, key } => accept(state, now_ms, call, Some(*key), batch),
        DelayOp::Wake { limits } => wake(state, now_ms, limits, batch),
        DelayOp::Cancel { namespace, ids, store } => cancel_all(state, now_ms, namespace, ids, *store, batch),
    }
}

fn accept(
    state: &mut impl State,
    now_ms: u64,
    call: &AcceptDelayed,
    delay_key: Option<KeyDigest>,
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
    let replaced = match delay_key {
        Some(delay_key) => keys::find(state, namespace, delay_key)?,
        None => None,
    };
    let used: DelayedSize = apply::get::<DelayedQueues>(state, namespace)?.map(|queue| queue.size).unwrap_or_default();
    let kept: DelayedSize = replaced.as_ref().map_or(used, |(_, call)| without(used, call));
    let bytes = work.len() as u64 + codec::encoded_len(if_lost);
    let size = DelayedSize { count: kept.count + 1, bytes: kept.bytes + bytes };
    if size.count > limit.count || size.bytes > limit.bytes {
        return Ok(ShardReply::Delay(DelayReply::Full(used)));
    }
    if let Some((replaced, call)) = replaced {
        // A record would have the status of an error, and count as a failure in usage and statistics.
        discard(state, namespace, replaced, call)?;
        apply::put::<Ended>(state, &(replaced.day(), replaced), &());
        batch.forget(&replaced);
        batch.changes.push(ShardChange::Finished(replaced));
    }
    if let Some(delay_key) = delay_key {
        keys::bind(state, namespace, delay_key, id);
    }
    apply::put::<DelayedCalls>(
        state,
        &key,
        &DelayedCall { name: if_lost.filter_name.clone(), accepted_ms: now_ms, bytes },
    );
    payloads::store(state, &id, work, if_lost)?;
    let before = apply::get::<DelayedQueues>(state, namespace)?;
    let first = before.map_or(id, |queue| queue.first.min(id));
    replace_queue(state, namespace, before, Some(DelayedQueue { size, first }));
    turns::add(state, namespace, id)?;
    batch.has_new_timer |= first == id;
    Ok(ShardReply::Accepted)
}

fn wake(
    state: &mut impl State,
    now_ms: u64,
    limits: &[(EntityName, u32)],
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let (mut budget, takes_turns) = (WakeBudget::default(), rules(state)?.shares_due_calls);
    for (namespace, allowed) in limits {
        if budget.is_spent() {
            break;
        }
        let due = if takes_turns {
            turns::next_calls(state, now_ms, namespace, *allowed, SORT_CALLS.div_ceil(limits.len()), &mut budget)?
        } else {
            earliest_calls(state, now_ms, namespace, *allowed, &mut budget)?
        };
        remove(state, namespace, &due)?;
        due.iter().try_for_each(|(id, _)| schedule(state, namespace, *id, batch))?;
    }
    Ok(ShardReply::Delay(DelayReply::Woken { count: budget.0.count }))
}

/// The due calls that fill the backlog up to `allowed`, as they do below level 8.
fn earliest_calls(
    state: &impl ReadState,
    now_ms: u64,
    namespace: &EntityName,
    allowed: u32,
    budget: &mut WakeBudget,
) -> Result<Vec<(ActivationId, DelayedCall)>, StoreError> {
    let room = allowed.saturating_sub(apply::get::<Backlog>(state, namespace)?.unwrap_or(0)) as usize;
    let mut due: Vec<(ActivationId, DelayedCall)> = Vec::new();
    visit_calls(state, namespace, None, |id, call| {
        if id.unix_ms() > now_ms || due.len() == room || budget.is_spent() {
            return ControlFlow::Break(());
        }
        budget.spend(&call);
        due.push((id, call));
        ControlFlow::Continue(())
    })?;
    Ok(due)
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
        discard(state, namespace, id, call)?;
        let record = Activation { start_ms: now_ms, duration_ms: None, ..record };
        cancel::end(state, cancel::cancelled(record, now_ms, 0), store, batch)?;
        count += 1;
    }
    Ok(ShardReply::Delay(DelayReply::Cancelled { count }))
}

/// Removes the waiting call `id` with its payload.
fn discard(
    state: &mut impl State,
    namespace: &EntityName,
    id: ActivationId,
    call: DelayedCall,
) -> Result<(), StoreError> {
    turns::remove(state, namespace, id, &call.name)?;
    remove(state, namespace, &[(id, call)])?;
    payloads::delete(state, &id)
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
        keys::unbind(state, namespace, *id)?;
        size = without(size, call);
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

fn without(size: DelayedSize, call: &DelayedCall) -> DelayedSize {
    DelayedSize { count: size.count.saturating_sub(1), bytes: size.bytes.saturating_sub(call.bytes) }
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
    visit: impl FnMut(ActivationId, DelayedCall) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let Some(queue) = apply::get::<DelayedQueues>(state, namespace)? else { return Ok(()) };
    let from: Vec<u8> = match after.filter(|after| *after >= queue.first) {
        Some(after) => key_after(namespace, after),
        None => DelayedCalls::key(&(namespace.clone(), queue.first)),
    };
    visit_from(state, namespace, &from, visit)
}

/// Visits the calls of `namespace` whose keys are not before `from`.
fn visit_from(
    state: &impl ReadState,
    namespace: &EntityName,
    from: &[u8],
    mut visit: impl FnMut(ActivationId, DelayedCall) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    state.scan(from, &key_after(namespace, ActivationId::from_bytes([0xff; 16])), &mut |key, value| {
        Ok(visit(apply::key::<DelayedCalls>(key)?.1, apply::value::<DelayedCalls>(value)?))
    })
}

fn key_after(namespace: &EntityName, id: ActivationId) -> Vec<u8> {
    [DelayedCalls::key(&(namespace.clone(), id)), vec![0]].concat()
}
