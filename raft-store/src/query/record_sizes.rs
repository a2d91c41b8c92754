//! Estimates the space that records take, before compression.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use protocol::EntityName;

use crate::{
    apply::{self, ReadState, scan_prefix},
    error::StoreError,
    key_spaces::{CountByHour, CountByName, DaySpace, OutputByName, day_space_prefix},
};

/// A record with short output, and its entries in the indexes.
const RECORD_BYTES: u64 = 256;

/// The bytes of each namespace's records in `days`.
pub(crate) fn by_namespace(state: &impl ReadState, days: &[u32]) -> Result<BTreeMap<EntityName, u64>, StoreError> {
    let mut sizes: BTreeMap<EntityName, u64> = BTreeMap::new();
    sum::<CountByHour, _>(state, days, &[], RECORD_BYTES, |key| key.1, &mut sizes)?;
    sum::<OutputByName, _>(state, days, &[], 1, |key| key.1, &mut sizes)?;
    Ok(sizes)
}

/// The bytes of the records of `namespace` in `days`, by the name that lists filter on.
pub(crate) fn by_name(
    state: &impl ReadState,
    days: &[u32],
    namespace: &EntityName,
) -> Result<BTreeMap<Arc<str>, u64>, StoreError> {
    let mut sizes: BTreeMap<Arc<str>, u64> = BTreeMap::new();
    sum::<CountByName, _>(state, days, &[namespace.as_str()], RECORD_BYTES, |key| key.2, &mut sizes)?;
    sum::<OutputByName, _>(state, days, &[namespace.as_str()], 1, |key| key.2, &mut sizes)?;
    Ok(sizes)
}

/// Adds the counters of `S` whose keys begin with `names` to `sizes`. One unit of a counter has `unit_bytes`.
fn sum<S: DaySpace<Value = u64>, K: Ord>(
    state: &impl ReadState,
    days: &[u32],
    names: &[&str],
    unit_bytes: u64,
    group: impl Fn(S::Key) -> K,
    sizes: &mut BTreeMap<K, u64>,
) -> Result<(), StoreError> {
    days.iter().try_for_each(|day| {
        scan_prefix(state, &day_space_prefix::<S>(*day, names), &mut |key, value| {
            *sizes.entry(group(apply::key::<S>(key)?)).or_default() += apply::value::<S>(value)? * unit_bytes;
            Ok(ControlFlow::Continue(()))
        })
    })
}
