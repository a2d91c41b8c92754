//! Counts the unfinished work that began as delayed calls. A call keeps its place through its retries and steps.

use std::sync::Arc;

use protocol::{ActivationId, EntityName, delay::share::DueShare};

use crate::{
    apply::{self, ReadState, State, activations::retries::take},
    error::StoreError,
    key_spaces::{Backlog, WokenCalls, WokenCounts},
};

pub(crate) fn usage(state: &impl ReadState, namespace: &EntityName) -> Result<DueShare, StoreError> {
    let backlog = apply::get::<Backlog>(state, namespace)?.unwrap_or(0);
    Ok(DueShare { backlog, woken: count(state, namespace, None)? })
}

/// The woken calls of the function `name`, or of all functions.
pub(super) fn count(
    state: &impl ReadState,
    namespace: &EntityName,
    name: Option<&Arc<str>>,
) -> Result<u32, StoreError> {
    Ok(apply::get::<WokenCounts>(state, &(namespace.clone(), name.cloned()))?.unwrap_or(0) as u32)
}

pub(super) fn add(
    state: &mut impl State,
    namespace: &EntityName,
    id: ActivationId,
    name: &Arc<str>,
) -> Result<(), StoreError> {
    apply::put::<WokenCalls>(state, &id, name);
    apply::count_up::<WokenCounts>(state, &(namespace.clone(), Some(Arc::clone(name))))?;
    apply::count_up::<WokenCounts>(state, &(namespace.clone(), None))
}

/// Gives the place of `from`, if it has one, to its next attempt or step `to`.
pub(crate) fn transfer(
    state: &mut impl State,
    namespace: &EntityName,
    from: ActivationId,
    to: ActivationId,
) -> Result<(), StoreError> {
    if let Some(name) = take_place(state, namespace, from)? {
        apply::put::<WokenCalls>(state, &to, &name);
    }
    Ok(())
}

/// Frees the place of the ended work `id`, if it has one.
pub(crate) fn release(state: &mut impl State, namespace: &EntityName, id: ActivationId) -> Result<(), StoreError> {
    let Some(name) = take_place(state, namespace, id)? else { return Ok(()) };
    apply::count_down::<WokenCounts>(state, &(namespace.clone(), Some(name)))?;
    apply::count_down::<WokenCounts>(state, &(namespace.clone(), None))
}

fn take_place(
    state: &mut impl State,
    namespace: &EntityName,
    id: ActivationId,
) -> Result<Option<Arc<str>>, StoreError> {
    // The ops of a batch share this read, so a namespace without woken calls pays no read for each activation.
    if count(state, namespace, None)? == 0 {
        return Ok(None);
    }
    take::<WokenCalls>(state, &id)
}
