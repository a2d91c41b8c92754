//! Steps of sequences and compositions. An accepted flow always has exactly one unfinished step, which is ordinary
//! accepted work. The flow ends when its step ends without a successor.

use std::sync::Arc;

use protocol::{
    Activation, SessionId,
    command::ShardReply,
    incident::error_text,
    retry::RetryReply,
    work::{AcceptStep, Advance, Step},
};

use super::lookups;
use super::{
    Batch, accepted, dead_letters,
    incidents::FinalOutcome,
    maps::{self, ItemEnd},
    ordering, records,
    retries::{self, Outcome, Receiver},
};
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{Parent, Parents, UnfinishedSpace, UnfinishedValue},
    mistakes::{self, Mistake},
};

/// Makes a flow durable at its current step, under the same conditions as any other activation.
pub fn accept(
    state: &mut impl State,
    now_ms: u64,
    accept: &AcceptStep,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let new = &accept.step.work;
    if let Some(refusal) = accepted::refusal(state, now_ms, &new.if_lost, accept.backlog_limit, batch)? {
        return Ok(refusal);
    }
    if let Some(refusal) =
        dead_letters::refusal(state, accept.step.enclosing.last().unwrap_or(&new.if_lost), &new.work)?
    {
        return Ok(refusal);
    }
    insert(state, accept.owner, &accept.step, batch)?;
    Ok(ShardReply::Accepted)
}

/// Finishes the current step and accepts the next, unless the current one failed and is retried.
pub fn advance(
    state: &mut impl State,
    now_ms: u64,
    advance: &Advance,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    // Only this op can have created its next step, so a known one identifies a retry.
    if let Some(next) = &advance.next
        && accepted::is_known(state, &next.work.if_lost.activation_id)?
    {
        return Ok(ShardReply::Advanced);
    }
    let current = apply::get::<UnfinishedSpace>(state, &advance.current)?;
    // Replacing a flow by its first step runs no code, so it needs no start. Only the owner may do it, and only once.
    if advance.finished.is_empty() && current.as_ref().and_then(UnfinishedValue::holder) != Some(advance.session) {
        return Ok(ShardReply::Dropped);
    }
    let ends_accepted_flow = current.is_some() && advance.next.is_none();
    let mut finished = advance.finished.clone();
    if let Some(outermost) = current.as_ref().and(outermost_flow(advance)) {
        for finish in &mut finished {
            maps::note_record(state, outermost, finish)?;
        }
    }
    match (current, finished.first_mut().filter(|step| step.record.activation_id == advance.current)) {
        (Some(unfinished), Some(step)) => {
            // Only a conductor continues a flow after a failure.
            let receiver = if advance.next.is_some() { Receiver::Conductor } else { Receiver::Nobody };
            if let Outcome::Retried =
                retries::end_attempt(state, now_ms, &unfinished, &mut step.record, receiver, batch)?
            {
                records::finish(state, step, batch)?;
                return Ok(ShardReply::Retry(RetryReply::StepRetried));
            }
        }
        (Some(unfinished), None) => drop(accepted::remove(state, &advance.current, &unfinished, batch)?),
        (None, _) if records::has_ended(state, &advance.current)? => return Ok(ShardReply::Dropped),
        // The step belongs to a blocking call whose acceptance did not commit.
        (None, _) => {}
    }
    let mut result = None;
    for finish in &mut finished {
        match &finish.record.response.result {
            Some(own) => result = Some(own.clone()),
            None => Arc::make_mut(&mut finish.record).response.result = result.clone(),
        }
        records::finish(state, finish, batch)?;
    }
    if let Some(outermost) = finished.last().filter(|_| ends_accepted_flow) {
        let mut record = Arc::clone(&outermost.record);
        error_text::inherit_marks(&mut record, &finished[0].record);
        let outcome = FinalOutcome { record: &record, enclosing: &[], is_stored: outermost.store };
        outcome.report(state, now_ms, Some(advance.session), batch)?;
    }
    if let Some(next) = &advance.next {
        // A node that lost contact with an earlier step may have recorded the flow as failed.
        if let Some(outermost) = next.enclosing.last()
            && records::has_ended(state, &outermost.activation_id)?
        {
            let lost = FinalOutcome { record: outermost, enclosing: &[], is_stored: false };
            batch.ended_items.extend(ItemEnd::of(state, &lost, None)?);
            return Ok(ShardReply::Dropped);
        }
        insert(state, advance.session, next, batch)?;
        let Activation { namespace, activation_id, .. } = &next.work.if_lost;
        if !mistakes::makes(Mistake::StepReleasesOrderingKey) {
            ordering::transfer(state, namespace, advance.current, *activation_id)?;
        }
    }
    Ok(ShardReply::Advanced)
}

fn outermost_flow(advance: &Advance) -> Option<&Activation> {
    match &advance.next {
        Some(next) => next.enclosing.last(),
        None => advance.finished.last().map(|finish| &*finish.record),
    }
}

/// Ends the flows in `enclosing` with the response of `step`, which ended without a successor.
pub fn fail(
    state: &mut impl State,
    enclosing: Vec<Activation>,
    step: &Activation,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    for flow in enclosing {
        batch.forget(&flow.activation_id);
        if !records::has_ended(state, &flow.activation_id)? {
            let duration_ms = Some(flow.duration_ms.unwrap_or(0).saturating_add(step.duration_ms.unwrap_or(0)));
            let record = Activation { end_ms: step.end_ms, duration_ms, response: step.response.clone(), ..flow };
            records::store(state, record.into(), 0, None)?;
        }
    }
    Ok(())
}

fn insert(state: &mut impl State, owner: SessionId, step: &Step, batch: &mut Batch) -> Result<(), StoreError> {
    let new = &step.work;
    // The parent comes first, because the step's policy can depend on the share of its outermost flow.
    apply::put::<Parents>(state, &new.if_lost.activation_id, &Parent::Flows(step.enclosing.clone()));
    accepted::insert(state, owner, &new.work, &new.if_lost, new.started, batch)?;
    lookups::add_step(state, &step.enclosing, new.if_lost.activation_id)?;
    maps::track_step(state, &step.enclosing, new.if_lost.activation_id)
}
