//! Follows the accepted work of items: their steps, their records and their ends.

use protocol::{
    Activation, ActivationId, EntityName, SessionId,
    activation::Response,
    command::Finish,
    map::{ENDS_MAP, FAILED_TO_START, MAX_RECORDS, RETURNED, map_of},
};

use super::{MapEditor, diagnosis};
use crate::{
    apply::{
        self, State,
        activations::{
            Batch, error_cause,
            incidents::FinalOutcome,
            retries::{self, take},
            rules, usage,
        },
    },
    error::StoreError,
    key_spaces::{MapItem, MapItems, MapWindows, Maps, Parent, Parents},
};

/// An item whose work has ended.
#[derive(Debug)]
pub struct ItemEnd {
    namespace: EntityName,
    map: ActivationId,
    pub(super) item: ActivationId,
    pub(super) response: Response,
    pub(super) cause: Option<String>,
    pub(super) is_stored: bool,
    /// The value of [`ENDS_MAP`].
    pub(super) map_error: Option<String>,
    /// The value of [`FAILED_TO_START`].
    pub(super) failed_start_hosts: Option<u32>,
    pub(super) is_returned: bool,
    /// What its error says about further attempts.
    pub(super) is_final: bool,
    pub(super) requested_delay_ms: Option<u64>,
    pub(super) holder: Option<SessionId>,
}

impl ItemEnd {
    /// `None` if the work is no item.
    pub fn of(
        state: &impl State,
        outcome: &FinalOutcome<'_>,
        holder: Option<SessionId>,
    ) -> Result<Option<Self>, StoreError> {
        let item = outcome.enclosing.last().unwrap_or(outcome.record);
        let Some(map) = map_of(item) else { return Ok(None) };
        Ok(Some(Self {
            map,
            namespace: item.namespace.clone(),
            item: item.activation_id,
            response: outcome.record.response.clone(),
            cause: error_cause(state, outcome.record)?,
            is_stored: outcome.is_stored,
            map_error: item.annotations.get(ENDS_MAP).and_then(|error| error.read().ok()),
            failed_start_hosts: outcome.record.annotations.get(FAILED_TO_START).and_then(|hosts| hosts.read().ok()),
            is_returned: item.annotations.get(RETURNED).is_some(),
            is_final: retries::is_final(state, outcome.record)?,
            requested_delay_ms: retries::requested_delay_ms(state, outcome.record)?,
            holder,
        }))
    }
}

/// Settles the items that the current op has ended. This follows the op, because a map that stops removes other work.
pub fn settle_ended(state: &mut impl State, now_ms: u64, batch: &mut Batch) -> Result<(), StoreError> {
    while let Some(end) = batch.ended_items.pop() {
        let key = (end.map, end.item);
        let Some(mut editor) = MapEditor::open(state, batch, now_ms, &end.namespace, end.map)? else { continue };
        // A map that has stopped has no items.
        if editor.is_level_5 {
            let Some(item) = take::<MapItems>(editor.state, &key)? else { continue };
            editor.settle_level_5(&item, end)?;
        } else {
            let Some(item) = take::<MapWindows>(editor.state, &key)? else { continue };
            editor.settle(item, end)?;
        }
        editor.save()?;
    }
    Ok(())
}

/// Whether the accepted work `id` is a step of a flow that is an item.
pub fn is_step_of_item(state: &impl State, id: ActivationId) -> Result<bool, StoreError> {
    let Some(Parent::Flows(enclosing)) = apply::get::<Parents>(state, &id)? else { return Ok(false) };
    Ok(enclosing.last().and_then(map_of).is_some())
}

/// Notes that `step` is now the unfinished work of the flows in `enclosing`, if they are an item.
pub fn track_step(state: &mut impl State, enclosing: &[Activation], step: ActivationId) -> Result<(), StoreError> {
    let Some(key) = enclosing.last().and_then(|item| Some((map_of(item)?, item.activation_id))) else { return Ok(()) };
    if let Some(mut entry) = apply::get::<MapWindows>(state, &key)? {
        entry.item.step = Some(step);
        apply::put::<MapWindows>(state, &key, &entry);
    } else if let Some(item) = apply::get::<MapItems>(state, &key)? {
        apply::put::<MapItems>(state, &key, &MapItem { step: Some(step), ..item });
    }
    Ok(())
}

/// Takes note of `finish`, if `outermost` is the record of an item. It is that record itself, or that of a step.
pub fn note_record(state: &mut impl State, outermost: &Activation, finish: &mut Finish) -> Result<(), StoreError> {
    let needs_isolation = diagnosis::note_request(state, outermost, &finish.record)?;
    limit_record(state, outermost, finish, needs_isolation)
}

/// If `outermost` is the record of an item, counts that of `finish` against its map's, or reduces it to its usage if the run
/// has enough. Attempts that others follow get only half of them, so that final failures have logs too.
fn limit_record(
    state: &mut impl State,
    outermost: &Activation,
    finish: &mut Finish,
    needs_isolation: bool,
) -> Result<(), StoreError> {
    let Some(id) = map_of(outermost).filter(|_| finish.store) else { return Ok(()) };
    let key = (outermost.namespace.clone(), id);
    let item = (id, outermost.activation_id);
    let (retries, is_repeated) = match apply::get::<MapWindows>(state, &item)? {
        Some(entry) => {
            let has_failed_to_start = finish.record.annotations.get(FAILED_TO_START).is_some();
            (entry.item.retries, entry.item.inputs.len() > 1 || has_failed_to_start || needs_isolation)
        }
        None => (apply::get::<MapItems>(state, &item)?.map_or(0, |item| item.retries), false),
    };
    if let Some(mut map) = apply::get::<Maps>(state, &key)? {
        let allowed = if is_repeated || retries < map.options.retry.max { MAX_RECORDS / 2 } else { MAX_RECORDS };
        if map.progress.records < allowed {
            map.progress.records += 1;
            apply::put::<Maps>(state, &key, &map);
            return Ok(());
        }
    }
    finish.store = false;
    let rules = rules(state)?;
    usage::count(state, rules, &finish.record)
}
