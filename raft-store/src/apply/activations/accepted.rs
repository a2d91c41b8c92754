//! Work that was acknowledged with 202. Its owner places it, each attempt starts at most once, and it ends exactly
//! once.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use protocol::{
    Activation, ActivationId, ActivationStatus, EntityName, RawJson, SessionId,
    activation::Response,
    command::{Accept, ShardReply},
    envelope,
    ordering::OrderingTerms,
};

use super::lookups;
use super::{
    Batch, ID_RANGE_MS, ShardChange, UnblockedWork, dead_letters, fires,
    incidents::FinalOutcome,
    ordering, payloads, records,
    retries::{self, Outcome, Receiver},
    run_times, schedules, steps, tasks,
};
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{Backlog, Holders, KeySpace, Parent, Parents, UnfinishedSpace, UnfinishedValue},
    mistakes::{Mistake, makes},
};

/// Makes an activation durable, unless it is a duplicate, its id is out of range, or its namespace is at a limit.
pub fn accept(
    state: &mut impl State,
    now_ms: u64,
    accept: &Accept,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let terms = envelope::ordering(&accept.work);
    if let Some(terms) = &terms
        && ordering::is_held_by(state, &accept.if_lost.namespace, terms, accept.if_lost.activation_id)?
    {
        return Ok(ShardReply::Duplicate);
    }
    if let Some(refusal) = refusal(state, now_ms, &accept.if_lost, accept.backlog_limit, batch)? {
        return Ok(refusal);
    }
    if let Some(refusal) = dead_letters::refusal(state, &accept.if_lost, &accept.work)? {
        return Ok(refusal);
    }
    if let Some(refusal) = ordering::refusal(state, &accept.if_lost.namespace, terms.as_ref())? {
        return Ok(refusal);
    }
    if !skip(state, &accept.if_lost, batch)? {
        insert(state, accept.owner, &accept.work, &accept.if_lost, accept.started, batch)?;
    }
    Ok(ShardReply::Accepted)
}

/// Records the new work of `record` as skipped if it is a scheduled task whose previous run has not ended. Returns
/// whether the work was skipped.
pub fn skip(state: &mut impl State, record: &Activation, batch: &mut Batch) -> Result<bool, StoreError> {
    let Some(skipped) = schedules::skipped(state, record)? else { return Ok(false) };
    batch.forget(&record.activation_id);
    records::store(state, Arc::new(skipped), 0, None)?;
    batch.changes.push(ShardChange::Finished(record.activation_id));
    Ok(true)
}

/// Why the activation of `record` cannot be accepted, or `None` if it can.
pub fn refusal(
    state: &impl State,
    now_ms: u64,
    record: &Activation,
    backlog_limit: u32,
    batch: &mut Batch,
) -> Result<Option<ShardReply>, StoreError> {
    let id = record.activation_id;
    if id.unix_ms().abs_diff(now_ms) > ID_RANGE_MS {
        return Ok(Some(ShardReply::IdOutOfRange));
    }
    if !batch.is_new(&id) && is_known(state, &id)? {
        return Ok(Some(ShardReply::Duplicate));
    }
    let count = apply::get::<Backlog>(state, &record.namespace)?.unwrap_or(0);
    Ok((count >= backlog_limit).then_some(ShardReply::BacklogFull { count }))
}

/// Whether `id` is unfinished or has ended.
pub fn is_known(state: &impl State, id: &ActivationId) -> Result<bool, StoreError> {
    Ok(apply::get::<UnfinishedSpace>(state, id)?.is_some() || records::has_ended(state, id)?)
}

/// Stores a new unfinished activation. Ordered work is never `started` by its acceptance.
pub fn insert(
    state: &mut impl State,
    owner: SessionId,
    work: &[u8],
    if_lost: &Activation,
    started: bool,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    let (id, namespace) = (if_lost.activation_id, &if_lost.namespace);
    let started = started.then_some(owner);
    let unfinished = UnfinishedValue { started, ..UnfinishedValue::unstarted(namespace.clone(), Some(owner), 0) };
    schedule(state, &id, unfinished, envelope::ordering(work), batch)?;
    store_payload(state, work, if_lost)
}

/// Stores the payload and the retry policy of an activation that [`schedule`] has added.
pub fn store_payload(state: &mut impl State, work: &[u8], if_lost: &Activation) -> Result<(), StoreError> {
    let id = if_lost.activation_id;
    payloads::store(state, &id, work, if_lost)?;
    tasks::begin(state, if_lost);
    retries::register(state, id, work)
}

/// Adds `id` to the unfinished work, to the backlog of its namespace, and to the ordering keys in `terms`. The caller
/// stores its payload.
pub fn schedule(
    state: &mut impl State,
    id: &ActivationId,
    unfinished: UnfinishedValue,
    terms: Option<OrderingTerms>,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    batch.forget(id);
    let backlog = apply::get::<Backlog>(state, &unfinished.namespace)?.unwrap_or(0);
    apply::put::<Backlog>(state, &unfinished.namespace, &backlog.saturating_add(1));
    let Some(terms) = terms else {
        hold(state, id, None, unfinished);
        return Ok(());
    };
    hold(state, id, None, UnfinishedValue::blocked(unfinished.namespace.clone()));
    ordering::append(state, &unfinished.namespace, *id, terms, unfinished.owner, batch)
}

/// Lets the blocked activation `id` start. Without a live `owner`, recovery assigns it one.
pub fn unblock(
    state: &mut impl State,
    namespace: &EntityName,
    id: ActivationId,
    owner: Option<SessionId>,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    let owner = match owner {
        Some(owner) if !batch.is_fenced(state, owner)? => Some(owner),
        _ => None,
    };
    let attempt = ordering::UNBLOCKED_ATTEMPT;
    hold(state, &id, None, UnfinishedValue::unstarted(namespace.clone(), owner, attempt));
    match owner {
        Some(owner) => batch.unblocked.push(UnblockedWork { id, owner, attempt }),
        None => batch.changes.push(ShardChange::TakenBack(id)),
    }
    Ok(())
}

/// Grants `attempt` to at most one session. A repeated request of that session is granted again.
pub fn start(
    state: &mut impl State,
    now_ms: u64,
    id: &ActivationId,
    session: SessionId,
    attempt: u32,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let Some(unfinished) = apply::get::<UnfinishedSpace>(state, id)? else { return Ok(ShardReply::NotGranted) };
    if unfinished.attempt != attempt {
        return Ok(ShardReply::NotGranted);
    }
    Ok(match (unfinished.started, unfinished.owner) {
        (Some(starter), _) if starter == session => ShardReply::Granted,
        // Work without an owner was taken back, so it has not been assigned to the caller.
        (Some(_), _) | (None, None) => ShardReply::NotGranted,
        (None, Some(owner)) => {
            hold(state, id, Some(owner), UnfinishedValue { started: Some(session), ..unfinished });
            run_times::start(state, session, *id, now_ms)?;
            // An earlier op of this batch may have unblocked the work by ending its predecessor. The work has now
            // started, so the leader no longer needs to notify its owner.
            batch.unblocked.retain(|work| work.id != *id);
            ShardReply::Granted
        }
    })
}

/// Gives unowned work at `attempt` to `session`, unless it is blocked or in backoff.
pub fn assign(
    state: &mut impl State,
    id: &ActivationId,
    session: SessionId,
    attempt: u32,
) -> Result<ShardReply, StoreError> {
    let Some(unfinished) = apply::get::<UnfinishedSpace>(state, id)? else { return Ok(ShardReply::NotAssigned) };
    if unfinished.attempt != attempt || unfinished.started.is_some() || unfinished.owner.is_some() {
        // A repeated proposal of the same assignment succeeds.
        let repeated =
            unfinished.attempt == attempt && unfinished.started.is_none() && unfinished.owner == Some(session);
        return Ok(if repeated { ShardReply::Assigned } else { ShardReply::NotAssigned });
    }
    if unfinished.is_blocked || retries::due_ms(state, id)?.is_some() {
        return Ok(ShardReply::NotAssigned);
    }
    hold(state, id, None, UnfinishedValue { owner: Some(session), ..unfinished });
    Ok(ShardReply::Assigned)
}

/// Removes the owner of unstarted work, if `session` owns it at `attempt`.
pub fn release(
    state: &mut impl State,
    id: &ActivationId,
    session: SessionId,
    attempt: u32,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let unfinished = apply::get::<UnfinishedSpace>(state, id)?;
    let waits = |unfinished: &UnfinishedValue| {
        unfinished.attempt == attempt && unfinished.started.is_none() && unfinished.owner == Some(session)
    };
    if let Some(unfinished) = unfinished.filter(waits) {
        take_back(state, id, unfinished, batch);
    }
    Ok(ShardReply::Released)
}

/// Removes the owner and increments the attempt, which invalidates any `Start` that is still in flight.
fn take_back(state: &mut impl State, id: &ActivationId, unfinished: UnfinishedValue, batch: &mut Batch) {
    let attempt = unfinished.attempt + 1;
    hold(state, id, unfinished.holder(), UnfinishedValue { owner: None, attempt, ..unfinished });
    batch.changes.push(ShardChange::TakenBack(*id));
}

/// Fences `session` and the older ones of its node. Their unstarted work loses its owner. Their started work is
/// recorded as lost, which is a failure like any other.
pub fn fence(
    state: &mut impl State,
    now_ms: u64,
    session: SessionId,
    node_name: &str,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    if batch.is_fenced(state, session)? || makes(Mistake::IgnoresFences) {
        return Ok(ShardReply::Fenced { taken_back: 0, lost: 0 });
    }
    batch.fence(state, session);

    let first = SessionId { node: session.node, incarnation: 0 };
    let from = Holders::key(&(first, ActivationId::from_bytes([0; 16])));
    let mut to = Holders::key(&(session, ActivationId::from_bytes([0xff; 16])));
    to.push(0);
    let mut held = Vec::new();
    state.scan(&from, &to, &mut |key, _| {
        held.push(apply::key::<Holders>(key)?);
        Ok(ControlFlow::Continue(()))
    })?;

    let (mut taken_back, mut lost) = (0, 0);
    for (holder, id) in held {
        let unfinished = apply::get::<UnfinishedSpace>(state, &id)?.ok_or_else(|| broken(&id, "a holder"))?;
        if unfinished.started.is_some() {
            let record = payloads::if_lost(state, &id)?.ok_or_else(|| broken(&id, "no record for its loss"))?;
            let mut record = Arc::new(lost_record(run_times::until(state, holder, record, now_ms)?, node_name));
            if let Outcome::Final(enclosing) =
                retries::end_attempt(state, now_ms, &unfinished, &mut record, Receiver::Nobody, batch)?
            {
                let outcome = FinalOutcome { record: &record, enclosing: &enclosing, is_stored: true };
                outcome.report(state, now_ms, None, batch)?;
                steps::fail(state, enclosing, &record, batch)?;
            }
            records::store(state, record, 0, None)?;
            batch.changes.push(ShardChange::Finished(id));
            lost += 1;
        } else {
            take_back(state, &id, unfinished, batch);
            taken_back += 1;
        }
    }
    Ok(ShardReply::Fenced { taken_back, lost })
}

/// Removes accepted work permanently, without a retry. If it was a step, returns the records of its enclosing flows.
pub fn remove(
    state: &mut impl State,
    id: &ActivationId,
    unfinished: &UnfinishedValue,
    batch: &mut Batch,
) -> Result<Vec<Activation>, StoreError> {
    unschedule(state, id, unfinished, batch)?;
    discard_payload(state, id)
}

/// Undoes [`schedule`]. The payload stays.
pub fn unschedule(
    state: &mut impl State,
    id: &ActivationId,
    unfinished: &UnfinishedValue,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    batch.ended.push((*id, unfinished.clone()));
    if let Some(holder) = unfinished.holder() {
        apply::delete::<Holders>(state, &(holder, *id));
    }
    apply::delete::<UnfinishedSpace>(state, id);
    match apply::get::<Backlog>(state, &unfinished.namespace)?.unwrap_or(0) {
        0 | 1 => apply::delete::<Backlog>(state, &unfinished.namespace),
        n => apply::put::<Backlog>(state, &unfinished.namespace, &(n - 1)),
    }
    retries::forget(state, id)
}

/// Deletes the payload of `id`. If it was a step, returns the records of its enclosing flows.
pub fn discard_payload(state: &mut impl State, id: &ActivationId) -> Result<Vec<Activation>, StoreError> {
    payloads::delete(state, id)?;
    let Some(parent) = apply::get::<Parents>(state, id)? else { return Ok(Vec::new()) };
    apply::delete::<Parents>(state, id);
    match parent {
        Parent::Fire(fire) => fires::release_input(state, &fire).map(|()| Vec::new()),
        Parent::Flows(enclosing) => lookups::remove_step(state, &enclosing, *id).map(|()| enclosing),
    }
}

/// Writes `unfinished` and updates the index of holders. `before` is its previous holder.
fn hold(state: &mut impl State, id: &ActivationId, before: Option<SessionId>, unfinished: UnfinishedValue) {
    let after = unfinished.holder();
    if before != after {
        if let Some(before) = before {
            apply::delete::<Holders>(state, &(before, *id));
        }
        if let Some(after) = after {
            apply::put::<Holders>(state, &(after, *id), &());
        }
    }
    apply::put::<UnfinishedSpace>(state, id, &unfinished);
}

/// The record of work that was running on a lost node.
fn lost_record(record: Activation, node_name: &str) -> Activation {
    let text = format!("The node '{node_name}' was lost while it ran this activation.");
    // A map of strings always serializes as a JSON object.
    let result = RawJson::of(&BTreeMap::from([("error", text)])).expect("a map with text keys is valid JSON");
    Activation {
        response: Response { status: ActivationStatus::WhiskError, result: Some(result), size: None },
        ..record
    }
}

pub fn broken(id: &ActivationId, has: &str) -> StoreError {
    StoreError::Unreadable {
        what: format!("accepted activation {id}"),
        cause: format!("it has {has} but is incomplete"),
    }
}
