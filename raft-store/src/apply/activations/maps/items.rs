//! What the end of an item means for its map. Each of its inputs gets its outcome, or goes into a new item.

use protocol::{
    Activation, ActivationId, ActivationStatus, EntityName, SessionId,
    activation::Response,
    command::Finish,
    map::{
        ENDS_MAP, MAX_LOSSES, MAX_RECORDS, MapRefusal, map_of,
        outcome::{self, InputOutcome, charged_bytes},
    },
};

use super::{MapEditor, window::Delivery};
use crate::{
    apply::{
        self, State,
        activations::{Batch, error_cause, incidents::FinalOutcome, level, retries::take, usage},
    },
    error::StoreError,
    key_spaces::{MapFailures, MapItem, MapItems, MapOutcomes, Maps, Parent, Parents},
};

/// The wait after a failure of the platform. It doubles with each further one.
const LOSS_DELAY_MS: u64 = 1000;

/// An item whose work has ended.
#[derive(Debug)]
pub struct ItemEnd {
    namespace: EntityName,
    map: ActivationId,
    item: ActivationId,
    response: Response,
    cause: Option<String>,
    is_stored: bool,
    /// The value of [`ENDS_MAP`].
    map_error: Option<String>,
    holder: Option<SessionId>,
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
            holder,
        }))
    }
}

/// Settles the items that the current op has ended. This follows the op, because a map that stops removes other work.
pub fn settle_ended(state: &mut impl State, now_ms: u64, batch: &mut Batch) -> Result<(), StoreError> {
    while let Some(end) = batch.ended_items.pop() {
        // A map that has stopped has no items.
        let Some(item) = take::<MapItems>(state, &(end.map, end.item))? else { continue };
        let editor = MapEditor::open(state, batch, now_ms, &end.namespace, end.map)?;
        let mut editor = editor.ok_or_else(|| super::incomplete(end.map))?;
        editor.settle(item, end)?;
        editor.save();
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
    if let Some(item) = apply::get::<MapItems>(state, &key)? {
        apply::put::<MapItems>(state, &key, &MapItem { step: Some(step), ..item });
    }
    Ok(())
}

/// If `outermost` is the record of an item, counts that of `finish` against its map's, or reduces it to its usage if the run
/// has enough. Attempts with retries left get only half of them, so that final failures have logs too.
pub fn limit_record(state: &mut impl State, outermost: &Activation, finish: &mut Finish) -> Result<(), StoreError> {
    let Some(id) = map_of(outermost).filter(|_| finish.store) else { return Ok(()) };
    let key = (outermost.namespace.clone(), id);
    let retries = apply::get::<MapItems>(state, &(id, outermost.activation_id))?.map_or(0, |item| item.retries);
    if let Some(mut map) = apply::get::<Maps>(state, &key)? {
        let allowed = if retries < map.options.retry.max { MAX_RECORDS / 2 } else { MAX_RECORDS };
        if map.progress.records < allowed {
            map.progress.records += 1;
            apply::put::<Maps>(state, &key, &map);
            return Ok(());
        }
    }
    finish.store = false;
    let level = level(state)?;
    usage::count(state, level, &finish.record)
}

impl<S: State> MapEditor<'_, S> {
    fn settle(&mut self, item: MapItem, end: ItemEnd) -> Result<(), StoreError> {
        self.map.progress.active -= 1;
        if end.map_error.is_some() {
            self.mark_for_rerun(&item.inputs);
            return self.stop(end.map_error);
        }
        let mut retry = self.retry_of(&item, &end);
        let mut refusal = None;
        let results = outcome::split(&end.response, self.map.options.batch.map(|_| item.inputs.len()));
        for (&index, (status, result)) in item.inputs.iter().zip(results) {
            let result = match &end.cause {
                Some(cause) => protocol::error_cause::attach(&result, cause),
                None => result,
            };
            let outcome =
                InputOutcome { run: self.map.run, status, result, activation: end.is_stored.then_some(end.item) };
            match &mut retry {
                Some((next, _)) if !outcome.is_success() => next.inputs.push(index),
                _ => refusal = refusal.or(self.store_outcome(index, &outcome)?),
            }
        }
        if let Some((next, due_ms)) = retry.filter(|(next, _)| !next.inputs.is_empty()) {
            let inputs = next.inputs.iter().map(|index| self.input(*index)).collect::<Result<Vec<_>, _>>()?;
            let delivery = Delivery { owner: None, due_ms, attempt: next.losses };
            self.accept_item(next, &inputs, delivery)?;
        }
        match refusal {
            Some(refusal) => self.stop(Some(refusal.to_string())),
            None => self.proceed(end.holder),
        }
    }

    /// The item, still empty, that takes the failed inputs of `item`, and when it is due. `None` if failures are final.
    fn retry_of(&self, item: &MapItem, end: &ItemEnd) -> Option<(MapItem, u64)> {
        let policy = self.map.options.retry;
        let mut next = MapItem { retries: item.retries, losses: item.losses, ..MapItem::default() };
        if end.response.status == ActivationStatus::WhiskError && item.losses < MAX_LOSSES {
            next.losses += 1;
            return Some((next, self.now_ms + (LOSS_DELAY_MS << item.losses)));
        }
        if end.response.is_cancelled() || item.retries >= policy.max {
            return None;
        }
        next.retries += 1;
        let due_ms = policy.next_attempt(end.item, next.retries, self.now_ms).unix_ms();
        Some((next, due_ms))
    }

    /// Returns the refusal if the quota has no room for it.
    fn store_outcome(&mut self, index: u32, outcome: &InputOutcome) -> Result<Option<MapRefusal>, StoreError> {
        let key = (self.map.id, index);
        let is_rerun = self.map.run > 1;
        let earlier = if is_rerun { apply::get::<MapOutcomes>(&*self.state, &key)? } else { None };
        let freed = earlier.map_or(0, |earlier| charged_bytes(&earlier.result));
        if let Err(refusal) = self.charge(charged_bytes(&outcome.result), freed) {
            self.mark_for_rerun(&[index]);
            return Ok(Some(refusal));
        }
        apply::put::<MapOutcomes>(self.state, &key, outcome);
        if outcome.is_success() {
            self.map.progress.succeeded += 1;
            if is_rerun {
                apply::delete::<MapFailures>(self.state, &key);
            }
        } else {
            self.map.progress.failed += 1;
            self.mark_for_rerun(&[index]);
        }
        Ok(None)
    }

    pub(super) fn mark_for_rerun(&mut self, inputs: &[u32]) {
        for index in inputs {
            apply::put::<MapFailures>(self.state, &(self.map.id, *index), &());
        }
    }
}
