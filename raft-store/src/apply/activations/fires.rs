//! Trigger fires: one record, and accepted activations that share one stored input.

use protocol::{
    ActivationId, RawJson,
    command::ShardReply,
    work::{Fire, FireInput},
};

use super::payload_sizes;
use super::{Batch, accepted, dead_letters, ordering, records, refused_rules};
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{FireInputs, FireReferences, Parent, Parents},
};

/// Records the fire and accepts its activations, unless it is a duplicate or exceeds a limit of its namespace.
pub fn fire(state: &mut impl State, now_ms: u64, fire: &Fire, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    let record = &fire.trigger.record;
    if let Some(refusal) = accepted::refusal(state, now_ms, record, fire.backlog_limit, batch)? {
        return Ok(refusal);
    }
    if let Some(refusal) = dead_letters::refusal_of_fire(state, fire)? {
        return Ok(refusal);
    }
    if let Some(refusal) = ordering::refusal_of_fires(state, &record.namespace, std::slice::from_ref(fire))? {
        return Ok(refusal);
    }
    accept(state, fire, batch)?;
    refused_rules::report(state, now_ms, &fire.trigger)?;
    Ok(ShardReply::Accepted)
}

/// Records a fire that has passed its checks, and accepts its activations.
pub fn accept(state: &mut impl State, fire: &Fire, batch: &mut Batch) -> Result<(), StoreError> {
    let record = &fire.trigger.record;
    records::finish(state, &fire.trigger, batch)?;
    let id = record.activation_id;
    let mut references = 0;
    for new in &fire.activations {
        if accepted::skip(state, &new.if_lost, batch)? {
            continue;
        }
        accepted::insert(state, fire.trigger.session, &new.work, &new.if_lost, new.started, batch)?;
        apply::put::<Parents>(state, &new.if_lost.activation_id, &Parent::Fire(id));
        references += 1;
    }
    if references == 0 {
        return Ok(());
    }
    let input = FireInput {
        parameters: fire.parameters.clone(),
        sealed_headers: fire.sealed_headers.clone(),
        payload: record.response.result.clone().unwrap_or_else(RawJson::empty_object),
    };
    apply::put::<FireInputs>(state, &id, &input);
    apply::put::<FireReferences>(state, &id, &references);
    payload_sizes::add(state, &id, record, input.parameters.as_str().len() + input.payload.as_str().len())
}

/// Releases one reference to the input of the fire `id`. Releasing the last one deletes the input.
pub fn release_input(state: &mut impl State, id: &ActivationId) -> Result<(), StoreError> {
    match apply::get::<FireReferences>(state, id)?.unwrap_or(0) {
        0 | 1 => {
            apply::delete::<FireReferences>(state, id);
            apply::delete::<FireInputs>(state, id);
            payload_sizes::remove(state, id)?;
        }
        references => apply::put::<FireReferences>(state, id, &(references - 1)),
    }
    Ok(())
}
