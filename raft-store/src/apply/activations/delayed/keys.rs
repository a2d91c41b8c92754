//! The keys by which delayed calls are replaced or cancelled. A key exists only while its call waits. From feature level 8.

use protocol::{ActivationId, EntityName, delay::DelayedCall, idempotency::KeyDigest};

use crate::{
    apply::{
        self, ReadState, State,
        activations::{accepted, retries::take},
    },
    error::StoreError,
    key_spaces::{CallsByKey, DelayKeys, DelayedCalls},
};

/// The waiting call that has `key`.
pub(crate) fn find(
    state: &impl ReadState,
    namespace: &EntityName,
    key: KeyDigest,
) -> Result<Option<(ActivationId, DelayedCall)>, StoreError> {
    let Some(id) = apply::get::<CallsByKey>(state, &(namespace.clone(), key))? else { return Ok(None) };
    let call = apply::get::<DelayedCalls>(state, &(namespace.clone(), id))?;
    Ok(Some((id, call.ok_or_else(|| accepted::broken(&id, "a key"))?)))
}

/// `key` must be free.
pub(super) fn bind(state: &mut impl State, namespace: &EntityName, key: KeyDigest, id: ActivationId) {
    apply::put::<CallsByKey>(state, &(namespace.clone(), key), &id);
    apply::put::<DelayKeys>(state, &id, &key);
}

/// Frees the key of the call `id`, if it has one.
pub(super) fn unbind(state: &mut impl State, namespace: &EntityName, id: ActivationId) -> Result<(), StoreError> {
    if let Some(key) = take::<DelayKeys>(state, &id)? {
        apply::delete::<CallsByKey>(state, &(namespace.clone(), key));
    }
    Ok(())
}
