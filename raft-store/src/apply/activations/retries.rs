//! Retries. When an attempt of retryable work fails, its payload moves to a new id. That attempt has no owner, and
//! cannot be assigned one, until its backoff ends.

use std::{ops::ControlFlow, sync::Arc};

use protocol::{
    Activation, ActivationId, ActivationStatus, EntityName, RawJson,
    command::{Finish, ShardReply},
    map::map_of,
    ordering::OrderingTerms,
    retry::{RetryOp, RetryPolicy, RetryReply, RetryTerms, WhenFull, annotation},
};

use super::lookups;
use super::{
    Batch, ShardChange, accepted, dead_letters, incidents::FinalOutcome, maps, ordering, payloads, records, rules,
    steps, tasks,
};
use crate::{
    apply::{self, ReadState, State},
    error::StoreError,
    key_spaces::{
        Backoffs, CurrentAttempts, KeySpace, Parent, Parents, Retries, RetryState, UnfinishedSpace, UnfinishedValue,
    },
    mistakes::{self, Mistake},
};

/// Maximum number of attempts that one op wakes, which bounds the time to apply it.
const WAKE_BATCH: usize = 4096;

/// What follows an attempt.
pub enum Outcome {
    Retried,
    /// There is no further attempt. If it was a step, these are the records of its enclosing flows.
    Final(Vec<Activation>),
}

/// Who deals with the failure of a last attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Receiver {
    Nobody,
    Conductor,
}

pub fn apply(state: &mut impl State, now_ms: u64, op: &RetryOp, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    match op {
        RetryOp::Wake { now_ms: until_ms } => {
            maps::wake(state, now_ms, *until_ms, batch)?;
            ordering::rates::wake(state, *until_ms, batch)?;
            wake(state, *until_ms, batch)
        }
        RetryOp::WakeEarly { namespace, id } => wake_early(state, now_ms, namespace, *id, batch),
        RetryOp::Redrive(redrive) => dead_letters::redrive(state, now_ms, redrive, batch),
        RetryOp::Purge { namespace, ids } => dead_letters::purge(state, namespace, ids),
    }
}

/// Makes the new activation `id` retryable if its stored `work` has a policy.
pub fn register(state: &mut impl State, id: ActivationId, work: &[u8]) -> Result<(), StoreError> {
    let Some(RetryTerms { policy: Some(policy), limit, when_full }) = RetryTerms::of(work) else { return Ok(()) };
    if when_full == WhenFull::Refuse
        || dead_letters::exceeded(state, &dead_letters::called(state, &id)?, limit)?.is_none()
    {
        apply::put::<Retries>(state, &id, &RetryState::first(id, policy));
    }
    Ok(())
}

/// Keeps the new item `id` of a run from level 5 from being assigned until `due_ms`.
pub fn delay(state: &mut impl State, id: ActivationId, due_ms: u64) {
    apply::put::<Retries>(state, &id, &RetryState { due_ms: Some(due_ms), ..RetryState::first(id, RetryPolicy::ONCE) });
    apply::put::<Backoffs>(state, &(due_ms, id), &());
}

/// Like [`records::finish`], and retries failed work or makes it a dead letter.
pub fn finish(
    state: &mut impl State,
    now_ms: u64,
    finish: &Finish,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let id = finish.record.activation_id;
    let unfinished = if batch.new.contains(&id) { None } else { apply::get::<UnfinishedSpace>(state, &id)? };
    let Some(unfinished) = unfinished else { return records::finish(state, finish, batch) };
    let record = &finish.record;
    let mut finish = finish.clone();
    maps::note_record(state, record, &mut finish)?;
    if let Outcome::Final(enclosing) =
        end_attempt(state, now_ms, &unfinished, &mut finish.record, Receiver::Nobody, batch)?
    {
        let outcome = FinalOutcome { record: &finish.record, enclosing: &enclosing, is_stored: finish.store };
        outcome.report(state, now_ms, unfinished.holder(), batch)?;
        if finish.store {
            steps::fail(state, enclosing, &finish.record, batch)?;
        }
    }
    records::write_end(state, &finish, batch)
}

/// Removes the unfinished work that ended in `record`, or moves it to its next attempt or a dead letter. Adds the links
/// between attempts to `record`, which the caller stores.
pub fn end_attempt(
    state: &mut impl State,
    now_ms: u64,
    unfinished: &UnfinishedValue,
    record: &mut Arc<Activation>,
    receiver: Receiver,
    batch: &mut Batch,
) -> Result<Outcome, StoreError> {
    let id = record.activation_id;
    // Its map retries an item.
    let retry = apply::get::<Retries>(state, &id)?.filter(|_| map_of(record).is_none());
    if let Some(retry) = &retry {
        link(Arc::make_mut(record), retry);
    }
    let Some(retry) = retry_of_failure(state, record, retry)? else {
        return accepted::remove(state, &id, unfinished, batch).map(Outcome::Final);
    };
    let record = Arc::make_mut(record);
    accepted::unschedule(state, &id, unfinished, batch)?;
    if retry.number > retry.policy.max {
        if receiver == Receiver::Conductor && rules(state)?.follows_outcomes || maps::is_step_of_item(state, id)? {
            return accepted::discard_payload(state, &id).map(Outcome::Final);
        }
        return dead_letters::keep(state, now_ms, &retry, record).map(Outcome::Final);
    }
    let next = next_attempt(&retry.policy, id, retry.number, requested_delay_ms(state, record)?, now_ms);
    record.annotations.set(annotation::NEXT_ATTEMPT, id_json(next));
    let retry = RetryState { number: retry.number + 1, due_ms: Some(next.unix_ms()), ..retry };
    schedule(state, &id, next, &retry, None, batch)?;
    if !mistakes::makes(Mistake::RetryReleasesOrderingKey) {
        ordering::transfer(state, &unfinished.namespace, id, next)?;
    }
    ordering::rates::delay_retry(state, now_ms, record, next)?;
    Ok(Outcome::Retried)
}

/// The state with which the work of `record` goes on to a retry or a dead letter. `None` if it has its outcome, or keeps
/// no input. `stored` is its entry in [`Retries`].
fn retry_of_failure(
    state: &impl ReadState,
    record: &Activation,
    stored: Option<RetryState>,
) -> Result<Option<RetryState>, StoreError> {
    let id = record.activation_id;
    if record.response.status == ActivationStatus::Success
        || record.response.is_cancelled()
        || record.annotations.get(annotation::WITHDRAWN).is_some()
        || is_final(state, record)?
    {
        return Ok(None);
    }
    if stored.is_some() {
        return Ok(stored);
    }
    // Work without a policy has no entry, so that its success costs no write.
    let terms = payloads::work(state, &id)?.and_then(|work| RetryTerms::of(&work));
    let keeps_input = terms.is_some_and(|terms| matches!(terms.when_full, WhenFull::DropLetter { .. }));
    Ok(keeps_input.then(|| RetryState::first(id, RetryPolicy::ONCE)))
}

/// Whether the error of `record` is the outcome of its work.
pub fn is_final(state: &impl ReadState, record: &Activation) -> Result<bool, StoreError> {
    Ok(record.annotations.get(annotation::FINAL_ERROR).is_some() && rules(state)?.follows_outcomes)
}

/// How long the error of `record` asks the next attempt to wait.
pub fn requested_delay_ms(state: &impl ReadState, record: &Activation) -> Result<Option<u64>, StoreError> {
    let Some(delay) = record.annotations.get(annotation::RETRY_AFTER) else { return Ok(None) };
    Ok(if rules(state)?.follows_outcomes { delay.read().ok() } else { None })
}

/// The attempt that follows `failed`, which was attempt `number`. A `requested_ms` replaces the backoff of `policy`.
pub fn next_attempt(
    policy: &RetryPolicy,
    failed: ActivationId,
    number: u32,
    requested_ms: Option<u64>,
    now_ms: u64,
) -> ActivationId {
    match requested_ms {
        Some(delay_ms) => RetryPolicy::attempt_after(failed, delay_ms, now_ms),
        None => policy.next_attempt(failed, number, now_ms),
    }
}

/// Makes the payload stored under `from` the unowned attempt `id`. With `terms`, it goes behind the unfinished work of
/// their keys.
pub fn schedule(
    state: &mut impl State,
    from: &ActivationId,
    id: ActivationId,
    retry: &RetryState,
    terms: Option<OrderingTerms>,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    let missing = || accepted::broken(from, "a policy");
    let work = payloads::work(state, from)?.ok_or_else(missing)?;
    let mut if_lost = payloads::if_lost(state, from)?.ok_or_else(missing)?;
    payloads::delete(state, from)?;
    (if_lost.activation_id, if_lost.start_ms, if_lost.end_ms) = (id, id.unix_ms(), Some(id.unix_ms()));
    link(&mut if_lost, retry);
    if let Some(mut parent) = take::<Parents>(state, from)? {
        // A flow's log names the latest attempt of its step.
        if let Parent::Flows(enclosing) = &mut parent
            && let Some(flow) = enclosing.first_mut()
        {
            if_lost.cause = Some(flow.activation_id);
            flow.logs.pop();
            flow.logs.push(id.to_string());
            maps::track_step(state, enclosing, id)?;
            lookups::add_step(state, enclosing, id)?;
        }
        apply::put::<Parents>(state, &id, &parent);
    }
    let unfinished = UnfinishedValue::unstarted(if_lost.namespace.clone(), None, 0);
    accepted::schedule(state, &id, unfinished, terms, batch)?;
    payloads::store(state, &id, &work, &if_lost)?;
    tasks::begin(state, &if_lost);
    apply::put::<Retries>(state, &id, retry);
    if id != retry.first {
        lookups::add_attempt(state, retry.first, id)?;
    }
    if let Some(due_ms) = retry.due_ms {
        apply::put::<Backoffs>(state, &(due_ms, id), &());
    }
    batch.changes.push(ShardChange::TakenBack(id));
    Ok(())
}

/// Drops the policy of the unfinished work `id`, so that it is neither retried nor made a dead letter.
pub fn forget(state: &mut impl State, id: &ActivationId) -> Result<(), StoreError> {
    let Some(retry) = take::<Retries>(state, id)? else { return Ok(()) };
    if *id != retry.first {
        lookups::remove_attempt(state, retry.first)?;
    }
    if let Some(due_ms) = retry.due_ms {
        apply::delete::<Backoffs>(state, &(due_ms, *id));
    }
    Ok(())
}

/// The unfinished attempt of the work whose first attempt is `id`, or else `id` itself.
pub(crate) fn current_attempt(state: &impl ReadState, id: &ActivationId) -> Result<ActivationId, StoreError> {
    Ok(apply::get::<CurrentAttempts>(state, id)?.unwrap_or(*id))
}

/// When the attempt `id` is due, while it is in backoff.
pub(crate) fn due_ms(state: &impl ReadState, id: &ActivationId) -> Result<Option<u64>, StoreError> {
    Ok(apply::get::<Retries>(state, id)?.and_then(|retry| retry.due_ms))
}

fn wake(state: &mut impl State, now_ms: u64, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    let later = Backoffs::key(&(now_ms.saturating_add(1), ActivationId::from_bytes([0; 16])));
    let mut due = Vec::new();
    state.scan(&[Backoffs::NUMBER], &later, &mut |key, _| {
        due.push(apply::key::<Backoffs>(key)?);
        Ok(if due.len() < WAKE_BATCH { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    for (due_ms, id) in &due {
        end_backoff(state, *due_ms, *id, batch)?;
    }
    Ok(ShardReply::Retry(RetryReply::Woken { count: due.len() as u64 }))
}

/// The attempt keeps its ID, which has the planned time, because the record of the previous attempt links to it.
fn wake_early(
    state: &mut impl State,
    now_ms: u64,
    namespace: &EntityName,
    id: ActivationId,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let if_lost = payloads::if_lost(state, &id)?.filter(|record| record.namespace == *namespace);
    let (Some(if_lost), Some(due_ms)) = (if_lost, due_ms(state, &id)?) else {
        return Ok(ShardReply::Retry(RetryReply::Woken { count: 0 }));
    };
    let work = payloads::work(state, &id)?.ok_or_else(|| accepted::broken(&id, "a backoff"))?;
    payloads::replace(state, &id, &work, &Activation { start_ms: now_ms, end_ms: Some(now_ms), ..if_lost })?;
    end_backoff(state, due_ms, id, batch)?;
    Ok(ShardReply::Retry(RetryReply::Woken { count: 1 }))
}

fn end_backoff(state: &mut impl State, due_ms: u64, id: ActivationId, batch: &mut Batch) -> Result<(), StoreError> {
    let retry = apply::get::<Retries>(state, &id)?.ok_or_else(|| accepted::broken(&id, "a backoff"))?;
    apply::put::<Retries>(state, &id, &RetryState { due_ms: None, ..retry });
    apply::delete::<Backoffs>(state, &(due_ms, id));
    batch.changes.push(ShardChange::TakenBack(id));
    Ok(())
}

fn link(record: &mut Activation, retry: &RetryState) {
    record.annotations.set(annotation::ATTEMPT, u64::from(retry.number));
    let first = (retry.number > 1).then_some(retry.first);
    for (key, id) in [(annotation::RETRY_OF, first), (annotation::REDRIVE_OF, retry.redrive_of)] {
        match id {
            Some(id) => record.annotations.set(key, id_json(id)),
            None => record.annotations.remove(key),
        }
    }
}

fn id_json(id: ActivationId) -> RawJson {
    RawJson::string(&id.to_string())
}

/// Reads and deletes a value.
pub fn take<S: KeySpace>(state: &mut impl State, key: &S::Key) -> Result<Option<S::Value>, StoreError> {
    let value = apply::get::<S>(state, key)?;
    if value.is_some() {
        apply::delete::<S>(state, key);
    }
    Ok(value)
}
