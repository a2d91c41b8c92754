//! Counts the bytes of results and logs, from level 7. Short records are not counted, which keeps the common write cheap.

use std::sync::Arc;

use protocol::{Activation, ActivationId, dropped_output::result_len};

use super::{retries, rules};
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{OutputByName, OutputSizes},
};

pub fn lines_len(lines: &[String]) -> usize {
    lines.iter().map(|line| size_of::<u64>() + line.len()).sum()
}

/// Counts `lines` that are stored ahead of their record.
pub fn add_part(state: &mut impl State, id: ActivationId, lines: &[String]) -> Result<(), StoreError> {
    if rules(state)?.counts_sizes {
        add_to_record(state, id, lines_len(lines))?;
    }
    Ok(())
}

/// Counts `record` with the parts of its log.
pub fn add(state: &mut impl State, record: &Activation) -> Result<(), StoreError> {
    let bytes = add_to_record(state, record.activation_id, result_len(record) + lines_len(&record.logs))?;
    let key = (record.activation_id.day(), record.namespace.clone(), Arc::clone(&record.filter_name));
    let total = apply::get::<OutputByName>(state, &key)?.unwrap_or(0);
    apply::put::<OutputByName>(state, &key, &(total + bytes));
    Ok(())
}

/// Undoes [`add`] for the record with this `summary`.
pub fn remove(state: &mut impl State, summary: &Activation) -> Result<(), StoreError> {
    let id = summary.activation_id;
    let Some(bytes) = retries::take::<OutputSizes>(state, &(id.day(), id))? else { return Ok(()) };
    let key = (id.day(), summary.namespace.clone(), Arc::clone(&summary.filter_name));
    match apply::get::<OutputByName>(state, &key)?.unwrap_or(0).saturating_sub(bytes) {
        0 => apply::delete::<OutputByName>(state, &key),
        total => apply::put::<OutputByName>(state, &key, &total),
    }
    Ok(())
}

/// Returns the record's new size.
fn add_to_record(state: &mut impl State, id: ActivationId, bytes: usize) -> Result<u64, StoreError> {
    let size = apply::get::<OutputSizes>(state, &(id.day(), id))?.unwrap_or(0) + bytes as u64;
    apply::put::<OutputSizes>(state, &(id.day(), id), &size);
    Ok(size)
}
