//! Functions take turns in waking their due calls. From feature level 8.
//!
//! A call is *sorted* into the queue of its function only once it is due, so those of earlier levels need no migration. It
//! stays among the delayed calls until it is woken. The turn goes to the function with the fewest woken calls, and among
//! equals to the one that has waited longest.

use std::{ops::ControlFlow, sync::Arc};

use protocol::{
    ActivationId, EntityName,
    delay::{DelayedCall, share::DueState},
};

use super::{WakeBudget, share, visit_from};
use crate::{
    apply::{self, ReadState, State, activations::accepted},
    error::StoreError,
    key_spaces::{DelayedCalls, DelayedQueues, DueByName, DueFunction, DueQueue, DueQueues, KeySpace},
};

/// While this many functions of a namespace wait for a turn, its later calls stay unsorted. Replicas must agree on it.
const MAX_FUNCTIONS: usize = 256;

/// Sorts up to `sort_limit` due calls, and gives places in the share to as many as the limit `allowed` has room for.
/// Returns those, which the caller must wake.
pub(super) fn next_calls(
    state: &mut impl State,
    now_ms: u64,
    namespace: &EntityName,
    allowed: u32,
    sort_limit: usize,
    budget: &mut WakeBudget,
) -> Result<Vec<(ActivationId, DelayedCall)>, StoreError> {
    let mut queue = load(state, namespace)?;
    sort(state, now_ms, namespace, &mut queue, sort_limit)?;
    let (mut usage, mut counts) = (share::usage(state, namespace)?, woken_counts(state, namespace, &queue)?);
    let mut calls = Vec::new();
    while !budget.is_spent() {
        let fewest = counts.iter().copied().enumerate().min_by_key(|(_, own)| *own);
        let Some((index, own)) = fewest.filter(|(_, own)| usage.has_room(*own, allowed)) else { break };
        let DueFunction { name, first: id } = queue.functions.remove(index);
        counts.remove(index);
        let call = apply::get::<DelayedCalls>(state, &(namespace.clone(), id))?;
        let call = call.ok_or_else(|| accepted::broken(&id, "a turn"))?;
        apply::delete::<DueByName>(state, &(namespace.clone(), Arc::clone(&name), id));
        if let Some(first) = first_from(state, namespace, &name, id)? {
            queue.functions.push(DueFunction { name, first });
            counts.push(own + 1);
        }
        share::add(state, namespace, id, &call.name)?;
        usage = usage.with_another_call();
        budget.spend(&call);
        calls.push((id, call));
    }
    store(state, namespace, &queue);
    Ok(calls)
}

/// What [`next_calls`] would find at `now_ms`.
pub(crate) fn due_state(state: &impl ReadState, now_ms: u64, namespace: &EntityName) -> Result<DueState, StoreError> {
    let queue = load(state, namespace)?;
    Ok(DueState {
        share: share::usage(state, namespace)?,
        next_own: woken_counts(state, namespace, &queue)?.into_iter().min(),
        has_unsorted: queue.unsorted.is_some_and(|id| may_sort(&queue, id, now_ms)),
    })
}

/// Lets the next sort find the new call `id`, which may be due before calls that are sorted already.
pub(super) fn add(state: &mut impl State, namespace: &EntityName, id: ActivationId) -> Result<(), StoreError> {
    if let Some(queue) = apply::get::<DueQueues>(state, namespace)?
        && queue.unsorted.is_none_or(|unsorted| id < unsorted)
    {
        store(state, namespace, &DueQueue { unsorted: Some(id), ..queue });
    }
    Ok(())
}

/// Takes the call `id` out of the queue of the function `name`, if it is sorted.
pub(super) fn remove(
    state: &mut impl State,
    namespace: &EntityName,
    id: ActivationId,
    name: &Arc<str>,
) -> Result<(), StoreError> {
    let Some(mut queue) = apply::get::<DueQueues>(state, namespace)? else { return Ok(()) };
    let Some(index) = queue.functions.iter().position(|function| function.name == *name) else { return Ok(()) };
    apply::delete::<DueByName>(state, &(namespace.clone(), Arc::clone(name), id));
    if queue.functions[index].first == id {
        match first_from(state, namespace, name, id)? {
            Some(first) => queue.functions[index].first = first,
            None => _ = queue.functions.remove(index),
        }
        store(state, namespace, &queue);
    }
    Ok(())
}

/// Sorting a call twice changes nothing.
fn sort(
    state: &mut impl State,
    now_ms: u64,
    namespace: &EntityName,
    queue: &mut DueQueue,
    limit: usize,
) -> Result<(), StoreError> {
    let Some(from) = queue.unsorted.take() else { return Ok(()) };
    let mut sorted = Vec::new();
    visit_from(state, namespace, &DelayedCalls::key(&(namespace.clone(), from)), |id, call| {
        if sorted.len() == limit || !may_sort(queue, id, now_ms) {
            queue.unsorted = Some(id);
            return ControlFlow::Break(());
        }
        match queue.functions.iter_mut().find(|function| function.name == call.name) {
            Some(function) => function.first = function.first.min(id),
            None => queue.functions.push(DueFunction { name: Arc::clone(&call.name), first: id }),
        }
        sorted.push((namespace.clone(), call.name, id));
        ControlFlow::Continue(())
    })?;
    for key in &sorted {
        apply::put::<DueByName>(state, key, &());
    }
    Ok(())
}

fn may_sort(queue: &DueQueue, id: ActivationId, now_ms: u64) -> bool {
    id.unix_ms() <= now_ms && queue.functions.len() < MAX_FUNCTIONS
}

/// The first sorted call of the function `name` that is not before `id`.
fn first_from(
    state: &impl ReadState,
    namespace: &EntityName,
    name: &Arc<str>,
    id: ActivationId,
) -> Result<Option<ActivationId>, StoreError> {
    let key = |id: ActivationId| DueByName::key(&(namespace.clone(), Arc::clone(name), id));
    let end = [key(ActivationId::from_bytes([0xff; 16])), vec![0]].concat();
    let Some(first) = apply::first_key(state, &key(id), &end)? else { return Ok(None) };
    Ok(Some(apply::key::<DueByName>(&first)?.2))
}

/// The woken calls of each function of `queue`.
fn woken_counts(state: &impl ReadState, namespace: &EntityName, queue: &DueQueue) -> Result<Vec<u32>, StoreError> {
    queue.functions.iter().map(|function| share::count(state, namespace, Some(&function.name))).collect()
}

/// Without a stored queue, all calls of the namespace are unsorted.
fn load(state: &impl ReadState, namespace: &EntityName) -> Result<DueQueue, StoreError> {
    if let Some(queue) = apply::get::<DueQueues>(state, namespace)? {
        return Ok(queue);
    }
    let unsorted = apply::get::<DelayedQueues>(state, namespace)?.map(|calls| calls.first);
    Ok(DueQueue { unsorted, functions: Vec::new() })
}

fn store(state: &mut impl State, namespace: &EntityName, queue: &DueQueue) {
    if queue.functions.is_empty() {
        apply::delete::<DueQueues>(state, namespace);
    } else {
        apply::put::<DueQueues>(state, namespace, queue);
    }
}
