//! Cancellation of accepted work. The first record of an activation wins, so a node that is still running the work
//! can neither record it again, nor retry it, nor continue its flow.

use std::sync::Arc;

use protocol::{
    Activation,
    activation::Response,
    cancel::{self, Cancel},
    command::ShardReply,
    task::Task,
};

use super::{
    Batch, ShardChange, accepted, idempotency,
    incidents::FinalOutcome,
    maps::{self, ItemEnd},
    payloads, records, run_times,
};
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{Ended, UnfinishedSpace},
};

/// Ends the activation and its enclosing flows as cancelled, if it is unfinished work of the namespace.
pub fn cancel(state: &mut impl State, now_ms: u64, op: &Cancel, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    let unfinished = apply::get::<UnfinishedSpace>(state, &op.id)?.filter(|work| work.namespace == op.namespace);
    let (Some(unfinished), Some(record)) = (unfinished, payloads::if_lost(state, &op.id)?) else {
        return Ok(ShardReply::Dropped);
    };
    let (record, ran_ms) = match unfinished.started {
        Some(holder) => {
            let ran = run_times::until(state, holder, record, now_ms)?;
            let ran_ms = ran.duration_ms.unwrap_or(0);
            (Activation { start_ms: ran.start_ms.min(now_ms), ..ran }, ran_ms)
        }
        None => (Activation { start_ms: now_ms, ..record }, 0),
    };
    let enclosing = accepted::remove(state, &op.id, &unfinished, batch)?;
    for record in [Activation { duration_ms: None, ..record }].into_iter().chain(enclosing) {
        end(state, cancelled(record, now_ms, ran_ms), op.store, batch)?;
    }
    Ok(ShardReply::Finished)
}

/// Ends an activation with its [`cancelled`] record. `store` is false if the namespace stores no records.
pub(super) fn end(
    state: &mut impl State,
    record: Activation,
    store: bool,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    let (id, record) = (record.activation_id, Arc::new(record));
    batch.forget(&id);
    let outcome = FinalOutcome { record: &record, enclosing: &[], is_stored: store };
    match ItemEnd::of(state, &outcome, None)? {
        Some(end) => batch.ended_items.push(end),
        None => maps::track_reducer(state, &outcome)?,
    }
    if records::has_ended(state, &id)? {
        return Ok(());
    }
    // A rollout or a client waits for the outcome of a task.
    if store || Task::of(&record).is_some() {
        records::store(state, record, 0, None)?;
    } else {
        apply::put::<Ended>(state, &(id.day(), id), &());
        idempotency::keep_result(state, &record)?;
        // The item of a cancelled map may be running, and then its node counts it.
        if record.cause.is_none() {
            super::call_stats::count(state, &record)?;
        }
    }
    batch.changes.push(ShardChange::Finished(id));
    Ok(())
}

/// `record`, cancelled at `now_ms` after its last step had run for `ran_ms`.
pub(super) fn cancelled(mut record: Activation, now_ms: u64, ran_ms: u64) -> Activation {
    record.annotations.set(cancel::ANNOTATION, true);
    Activation {
        end_ms: Some(now_ms.max(record.start_ms)),
        duration_ms: Some(record.duration_ms.unwrap_or(0).saturating_add(ran_ms)),
        response: Response::cancelled(),
        ..record
    }
}
