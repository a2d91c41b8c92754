//! The payload of accepted work, and the record that it gets if its node is lost.
//!
//! From level 6, a small payload shares its value in [`Work`] with that record. A large one does not, because lists read
//! only the records.

use protocol::{Activation, ActivationId, codec};
use serde::Serialize;

use super::payload_sizes;
use crate::{
    apply::{self, ReadState, State},
    error::StoreError,
    key_spaces::{IfLost, KeySpace, Work, WorkValue},
};

/// The largest payload that shares its value. Replicas must agree on it.
pub(super) const SMALL_PAYLOAD: usize = 4 << 10;

/// A [`WorkValue`] that borrows its bytes.
#[derive(Serialize)]
struct WorkOf<'a> {
    #[serde(with = "protocol::codec::bytes")]
    work: &'a [u8],
}

/// Stores both under `id`, which must have none.
pub fn store(state: &mut impl State, id: &ActivationId, work: &[u8], if_lost: &Activation) -> Result<(), StoreError> {
    if work.len() <= SMALL_PAYLOAD && super::rules(state)?.is_compact {
        state.put(Work::key(id), codec::encode_compact(&(WorkOf { work }, if_lost)));
    } else {
        apply::put_as::<Work>(state, id, &WorkOf { work });
        apply::put::<IfLost>(state, id, if_lost);
        payload_sizes::add(state, id, if_lost, work.len())?;
    }
    Ok(())
}

/// Like [`store`], for an `id` that has them already.
pub fn replace(state: &mut impl State, id: &ActivationId, work: &[u8], if_lost: &Activation) -> Result<(), StoreError> {
    delete(state, id)?;
    store(state, id, work, if_lost)
}

pub fn delete(state: &mut impl State, id: &ActivationId) -> Result<(), StoreError> {
    apply::delete::<Work>(state, id);
    let if_lost = IfLost::key(id);
    // A deletion costs as much as a write, even of a key that does not exist.
    if state.get(&if_lost)?.is_some() {
        state.delete(if_lost);
        payload_sizes::remove(state, id)?;
    }
    Ok(())
}

pub fn work(state: &impl ReadState, id: &ActivationId) -> Result<Option<Vec<u8>>, StoreError> {
    state.get(&Work::key(id))?.as_deref().map(work_in).transpose()
}

/// The payload in a `value` of [`Work`].
pub fn work_in(value: &[u8]) -> Result<Vec<u8>, StoreError> {
    Ok(if codec::is_compact(value) { split(value)?.0 } else { apply::value::<Work>(value)? }.work)
}

pub fn if_lost(state: &impl ReadState, id: &ActivationId) -> Result<Option<Activation>, StoreError> {
    if let Some(record) = apply::get::<IfLost>(state, id)? {
        return Ok(Some(record));
    }
    let shared = state.get(&Work::key(id))?.filter(|value| codec::is_compact(value));
    shared.map(|value| Ok(split(&value)?.1)).transpose()
}

/// What the payload of `id` counts against the limit on dead letters.
pub fn size(state: &impl ReadState, id: &ActivationId) -> Result<u64, StoreError> {
    Ok(work(state, id)?.map_or(0, |work| codec::encoded_len(&WorkOf { work: &work })))
}

fn split(value: &[u8]) -> Result<(WorkValue, Activation), StoreError> {
    codec::decode_stored(value).map_err(|error| StoreError::unreadable("a payload with its record", &error))
}
