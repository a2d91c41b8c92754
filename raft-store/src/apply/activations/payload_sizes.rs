//! Counts the bytes of large payloads, from level 7. The limit of the backlog bounds the small ones.

use std::sync::Arc;

use protocol::{Activation, ActivationId};

use super::{payloads::SMALL_PAYLOAD, retries, rules};
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{PayloadSizes, PayloadsByName},
};

/// Counts a payload of `bytes` that is stored under `id`, for the namespace and the name of `record`.
pub fn add(state: &mut impl State, id: &ActivationId, record: &Activation, bytes: usize) -> Result<(), StoreError> {
    if bytes <= SMALL_PAYLOAD || !rules(state)?.counts_sizes {
        return Ok(());
    }
    let key = (record.namespace.clone(), Arc::clone(&record.filter_name));
    let total = apply::get::<PayloadsByName>(state, &key)?.unwrap_or(0);
    apply::put::<PayloadsByName>(state, &key, &(total + bytes as u64));
    apply::put::<PayloadSizes>(state, id, &(key.0, key.1, bytes as u64));
    Ok(())
}

pub fn remove(state: &mut impl State, id: &ActivationId) -> Result<(), StoreError> {
    let Some((namespace, name, bytes)) = retries::take::<PayloadSizes>(state, id)? else { return Ok(()) };
    let key = (namespace, name);
    match apply::get::<PayloadsByName>(state, &key)?.unwrap_or(0).saturating_sub(bytes) {
        0 => apply::delete::<PayloadsByName>(state, &key),
        total => apply::put::<PayloadsByName>(state, &key, &total),
    }
    Ok(())
}
