//! The effects of commands, as pure functions of (command, state). They do not depend on RocksDB, clocks or randomness,
//! so replicas that apply the same entries hold the same bytes.
//!
//! [`meta`] is the state machine of the group `meta`, [`activations`] that of the shards. Both see the state through
//! [`State`]: [`MapState`] in tests, [`overlay::Overlay`] on RocksDB.

pub mod activations;
pub mod meta;
pub mod overlay;

use std::{
    collections::BTreeMap,
    ops::{Bound, ControlFlow},
};

use protocol::codec;
use serde::Serialize;

use crate::{error::StoreError, key_spaces::KeySpace};

/// The callback that a scan calls with each key and value. It returns `Break` to end the scan.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StoreError>;

/// Read access to a group's state. Keys exclude the group and generation prefix.
pub trait ReadState {
    /// # Errors
    /// [`StoreError`] if the disk cannot be read.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Whether each of `keys`, which must be sorted, exists. On disk, this is cheaper than one `get` per key.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read.
    fn contains(&self, keys: Vec<Vec<u8>>) -> Result<Vec<bool>, StoreError> {
        keys.iter().map(|key| Ok(self.get(key)?.is_some())).collect()
    }

    /// Visits the keys in `from..to` in order.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read, or the error that `visit` returns.
    fn scan(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<(), StoreError>;
}

/// A state machine's data while entries are applied. Reads see earlier writes.
pub trait State: ReadState {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>);
    fn delete(&mut self, key: Vec<u8>);
    /// Deletes all keys in `from..to`.
    fn delete_range(&mut self, from: Vec<u8>, to: Vec<u8>);
}

/// The value of `key` in space `S`.
pub(crate) fn get<S: KeySpace>(
    state: &(impl ReadState + ?Sized),
    key: &S::Key,
) -> Result<Option<S::Value>, StoreError> {
    state.get(&S::key(key))?.map(|bytes| value::<S>(&bytes)).transpose()
}

/// Decodes a value of space `S`.
pub(crate) fn value<S: KeySpace>(bytes: &[u8]) -> Result<S::Value, StoreError> {
    codec::decode_stored(bytes).map_err(|error| StoreError::unreadable(format!("a value of {}", S::NAME), &error))
}

/// Decodes a key of space `S`.
pub(crate) fn key<S: KeySpace>(bytes: &[u8]) -> Result<S::Key, StoreError> {
    S::parse(bytes)
        .ok_or_else(|| StoreError::Unreadable { what: format!("a key of {}", S::NAME), cause: "malformed".to_owned() })
}

pub(crate) fn put<S: KeySpace>(state: &mut (impl State + ?Sized), key: &S::Key, value: &S::Value) {
    put_as::<S>(state, key, value);
}

/// Works like [`put`], but takes a borrowed type that has the same encoding as `S::Value`.
pub(crate) fn put_as<S: KeySpace>(state: &mut (impl State + ?Sized), key: &S::Key, value: &(impl Serialize + ?Sized)) {
    state.put(S::key(key), codec::encode(value));
}

/// Adds one to the count of `key`.
pub(crate) fn count_up<S: KeySpace<Value = u64>>(
    state: &mut (impl State + ?Sized),
    key: &S::Key,
) -> Result<(), StoreError> {
    let key = S::key(key);
    let count = state.get(&key)?.map_or(Ok(0), |bytes| value::<S>(&bytes))?;
    state.put(key, codec::encode(&(count + 1)));
    Ok(())
}

pub(crate) fn delete<S: KeySpace>(state: &mut (impl State + ?Sized), key: &S::Key) {
    state.delete(S::key(key));
}

/// Visits all keys that begin with `prefix`.
pub(crate) fn scan_prefix(
    state: &(impl ReadState + ?Sized),
    prefix: &[u8],
    visit: Visit<'_>,
) -> Result<(), StoreError> {
    state.scan(prefix, &after_prefix(prefix), visit)
}

/// A key of space `S` with its value.
type Entry<S> = (<S as KeySpace>::Key, <S as KeySpace>::Value);

/// The whole content of a small space.
pub(crate) fn entries<S: KeySpace>(state: &impl ReadState) -> Result<Vec<Entry<S>>, StoreError> {
    let mut entries = Vec::new();
    scan_prefix(state, &[S::NUMBER], &mut |key_bytes, value_bytes| {
        entries.push((key::<S>(key_bytes)?, value::<S>(value_bytes)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(entries)
}

pub(crate) fn first_key(state: &impl ReadState, from: &[u8], to: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    let mut first = None;
    state.scan(from, to, &mut |key, _| {
        first = Some(key.to_vec());
        Ok(ControlFlow::Break(()))
    })?;
    Ok(first)
}

pub(crate) fn has_prefix(state: &impl ReadState, prefix: &[u8]) -> Result<bool, StoreError> {
    Ok(first_key(state, prefix, &after_prefix(prefix))?.is_some())
}

pub(crate) fn count_down<S: KeySpace<Value = u64>>(state: &mut impl State, key: &S::Key) -> Result<(), StoreError> {
    match get::<S>(state, key)?.unwrap_or(0) {
        0 | 1 => delete::<S>(state, key),
        count => put::<S>(state, key, &(count - 1)),
    }
    Ok(())
}

/// The first key that sorts after every key that begins with `prefix`.
///
/// No such key exists if the prefix consists only of 0xff bytes, and the result is then empty. No key space has such a
/// prefix.
pub(crate) fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            break;
        }
    }
    end
}

/// An in-memory state for tests. The same functions must produce the same bytes here and on RocksDB.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MapState(pub BTreeMap<Vec<u8>, Vec<u8>>);

impl ReadState for MapState {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        if from < to {
            for (key, value) in self.0.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to))) {
                if visit(key, value)?.is_break() {
                    break;
                }
            }
        }
        Ok(())
    }
}

impl State for MapState {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.0.insert(key, value);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.0.remove(&key);
    }

    fn delete_range(&mut self, from: Vec<u8>, to: Vec<u8>) {
        self.0.retain(|key, _| *key < from || *key >= to);
    }
}
