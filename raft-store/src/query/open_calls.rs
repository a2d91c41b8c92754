//! Finds the accepted and delayed calls that an activation has made.
//!
//! They have no index, which every acceptance would have to maintain. The search reads only what was accepted since the
//! caller began, and ends at a limit.

use std::ops::ControlFlow;

use protocol::{
    Activation, ActivationId,
    called_by::{self, CallerQuery, OpenCalls},
    cancel::Named,
};

use super::active;
use crate::{
    apply::{
        self, ReadState,
        activations::{delayed, payloads},
    },
    error::StoreError,
    key_spaces::{Backlog, KeySpace, Parent, Parents, UnfinishedSpace},
};

/// Each of the two searches ends once it has cost as much as scanning this many rows.
const MAX_COST: usize = 250_000;
/// The cost of reading the record of a call.
const LOOKUP_COST: usize = 25;

pub(crate) fn find(state: &impl ReadState, query: &CallerQuery) -> Result<OpenCalls, StoreError> {
    let mut found = OpenCalls::default();
    add_delayed(state, query, &mut found)?;
    if apply::get::<Backlog>(state, &query.namespace)?.unwrap_or(0) > 0 {
        add_active(state, query, &mut found)?;
    }
    Ok(found)
}

fn add_delayed(state: &impl ReadState, query: &CallerQuery, found: &mut OpenCalls) -> Result<(), StoreError> {
    let mut candidates: Vec<Named> = Vec::new();
    let mut cost: usize = 0;
    delayed::visit_calls(state, &query.namespace, None, |id, call| {
        cost += 1;
        if (query.since_ms..=query.upto_ms).contains(&call.accepted_ms) {
            cost += LOOKUP_COST;
            candidates.push(Named { id, name: call.name });
        }
        proceed(cost)
    })?;
    found.is_partial |= proceed(cost).is_break();
    for call in candidates {
        if is_selected(query, payloads::if_lost(state, &call.id)?) {
            found.delayed.push(call);
        }
    }
    Ok(())
}

/// The steps and later attempts of a call can be younger than `upto_ms`.
fn add_active(state: &impl ReadState, query: &CallerQuery, found: &mut OpenCalls) -> Result<(), StoreError> {
    let from = UnfinishedSpace::key(&first_id_at(query.since_ms));
    let mut cost: usize = 0;
    state.scan(&from, &[UnfinishedSpace::NUMBER + 1], &mut |key, value| {
        let (id, work) = (apply::key::<UnfinishedSpace>(key)?, apply::value::<UnfinishedSpace>(value)?);
        cost += 1;
        if work.namespace == query.namespace {
            cost += LOOKUP_COST;
            let outermost = match apply::get::<Parents>(state, &id)? {
                Some(Parent::Flows(mut enclosing)) => enclosing.pop(),
                _ => payloads::if_lost(state, &id)?,
            };
            if is_selected(query, outermost) {
                found.active.extend(active::describe(state, id, &work)?);
            }
        }
        Ok(proceed(cost))
    })?;
    found.is_partial |= proceed(cost).is_break();
    Ok(())
}

fn is_selected(query: &CallerQuery, record: Option<Activation>) -> bool {
    record.as_ref().and_then(called_by::of).is_some_and(|caller| query.callers.contains(&caller))
}

fn proceed(cost: usize) -> ControlFlow<()> {
    if cost < MAX_COST { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

/// An ID begins with its time, in six bytes.
fn first_id_at(unix_ms: u64) -> ActivationId {
    ActivationId::from_bytes((u128::from(unix_ms) << 80).to_be_bytes())
}
