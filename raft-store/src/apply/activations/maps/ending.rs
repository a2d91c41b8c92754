//! Ends the run of a map. The same op removes its items, accepts its reducer, and counts its incident.

use std::ops::ControlFlow;

use protocol::{
    Activation, ActivationId, ActivationStatus, Revision, SessionId,
    cancel::Cancel,
    incident::{Finding, IncidentKey, IncidentKind},
    map::{Map, MapState, run::RunState},
    retry::annotation::{REDRIVE_OF, RETRY_OF},
};

use super::{MapEditor, work::Delivery};
use crate::{
    apply::{
        self, State,
        activations::{
            Batch, cancel,
            incidents::{self, FinalOutcome},
        },
        scan_prefix,
    },
    error::StoreError,
    key_spaces::{KeySpace, MapDeferred, MapItems, MapReducers, MapRuns, MapWindows, Maps, WindowItem},
    query::maps::{deferred, window},
};

/// If `outcome` is that of a map's reducer or of its redrive, notes whether it has failed.
pub fn track_reducer(state: &mut impl State, outcome: &FinalOutcome<'_>) -> Result<(), StoreError> {
    let has_reducer_failed = outcome.record.response.status != ActivationStatus::Success;
    let work: &Activation = outcome.enclosing.last().unwrap_or(outcome.record);
    let link = |name: &str| work.annotations.get(name)?.read::<ActivationId>().ok();
    // Work that succeeds at its first go pays for no read.
    let failed = || has_reducer_failed.then(|| link(RETRY_OF).unwrap_or(work.activation_id));
    let Some(first) = link(REDRIVE_OF).or_else(failed) else { return Ok(()) };
    let Some(map) = apply::get::<MapReducers>(state, &first)? else { return Ok(()) };
    let run = apply::get::<MapRuns>(state, &map)?.ok_or_else(|| super::incomplete(map))?;
    apply::put::<MapRuns>(state, &map, &RunState { has_reducer_failed, ..run });
    Ok(())
}

/// Whether `record` is an attempt of a map's reducer, whose record is the only copy of the map's result.
pub fn is_reducer(state: &impl State, record: &Activation) -> Result<bool, StoreError> {
    let link = |name: &str| record.annotations.get(name)?.read::<ActivationId>().ok();
    let first = link(REDRIVE_OF).or_else(|| link(RETRY_OF)).unwrap_or(record.activation_id);
    Ok(apply::get::<MapReducers>(state, &first)?.is_some())
}

/// Stops the maps that took their version after `meta_index`, which a cluster that is restored to that index lacks.
pub fn end_held_after(
    state: &mut impl State,
    now_ms: u64,
    meta_index: Revision,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    let mut late = Vec::new();
    scan_prefix(state, &[Maps::NUMBER], &mut |_, value| {
        late.extend(Some(apply::value::<Maps>(value)?).filter(|map| map.held.taken_at > meta_index));
        Ok(ControlFlow::Continue(()))
    })?;
    for map in late {
        if let Some(mut editor) = MapEditor::open(state, batch, now_ms, &map.namespace, map.id)? {
            editor.stop(Some("The map began during the backup from which the cluster was restored.".to_owned()))?;
            // The restored cluster reuses later indexes, and the hold of a rerun must count as newer.
            editor.map.held.taken_at = meta_index;
            editor.save()?;
        }
    }
    Ok(())
}

impl<S: State> MapEditor<'_, S> {
    /// Takes the next step of a running map. `owner` is the session that has just ended an item.
    pub(super) fn proceed(&mut self, owner: Option<SessionId>) -> Result<(), StoreError> {
        let failed = self.map.progress.failed;
        match self.map.options.max_failures {
            _ if self.map.remaining() == 0 => self.complete(),
            Some(allowed) if failed > allowed => {
                self.stop(Some(format!("Too many inputs failed (count: {failed}, allowed: {allowed}).")))
            }
            _ if self.is_level_5 => self.fill_level_5_window(owner),
            _ if self.cannot_start() => self.stop_for_start_failures(),
            _ => self.fill_window(owner),
        }
    }

    /// Whether starts keep failing, and no item is left that might yet show the action to work.
    pub(super) fn cannot_start(&self) -> bool {
        self.map.progress.active == 0 && self.run.start_failures.are_conclusive(self.map.options.retry.max)
    }

    pub(super) fn stop_for_start_failures(&mut self) -> Result<(), StoreError> {
        let failures = &self.run.start_failures;
        let record = failures.activation.map(|id| format!(" (activation {id})")).unwrap_or_default();
        self.stop(Some(format!("The action failed to start on every node that tried{record}: {}", failures.last_cause)))
    }

    pub(super) fn forget_reducer(&mut self) {
        if let Some(reducer) = &self.map.progress.then_activation {
            apply::delete::<MapReducers>(self.state, reducer);
        }
    }

    /// Every input has an outcome.
    fn complete(&mut self) -> Result<(), StoreError> {
        let Map { id, total, .. } = self.map;
        let failed = self.map.progress.failed;
        self.end(if failed == 0 { MapState::Succeeded } else { MapState::Failed });
        if failed > self.map.options.max_failures.unwrap_or(0) {
            return self.report(&failure(format!("In the map {id}, {failed} of {total} inputs failed.")));
        }
        if let Some(then) = self.template.then.clone() {
            let input = self.input_with_parameters(self.map.then_input())?;
            let activation = self.accept(then, input, Delivery::default())?;
            self.map.progress.then_activation = Some(activation);
            if !self.is_level_5 {
                apply::put::<MapReducers>(self.state, &activation, &id);
            }
        }
        let has_new_success = self.map.progress.succeeded > self.map.progress.carried_over;
        if has_new_success { self.report(&Finding::Healthy) } else { Ok(()) }
    }

    /// Ends an unfinished map as failed, or without an `error` as cancelled.
    pub(super) fn stop(&mut self, error: Option<String>) -> Result<(), StoreError> {
        if self.map.state.has_ended() {
            return Ok(());
        }
        let run = (!self.is_level_5).then(|| self.run.clone());
        for (key, item) in deferred(&*self.state, self.map.id, run.as_ref())? {
            apply::delete::<MapDeferred>(self.state, &key);
            self.skip(&item)?;
        }
        for (id, WindowItem { item, bytes }) in window(&*self.state, &self.map, run.as_ref())? {
            if self.is_level_5 {
                apply::delete::<MapItems>(self.state, &(self.map.id, id));
            } else {
                apply::delete::<MapWindows>(self.state, &(self.map.id, id));
                self.share.remove_item(bytes);
            }
            self.skip(&item)?;
            let op = Cancel { namespace: self.map.namespace.clone(), id: item.step.unwrap_or(id), store: false };
            cancel::cancel(self.state, self.now_ms, &op, self.batch)?;
        }
        self.map.progress.active = 0;
        self.end(if error.is_some() { MapState::Failed } else { MapState::Cancelled });
        if let Some(error) = &error {
            self.report(&failure(format!("The map {} stopped. {error}", self.map.id)))?;
        }
        self.map.error = error;
        Ok(())
    }

    fn end(&mut self, state: MapState) {
        self.leave_state();
        self.share.withdraw(self.map.id);
        self.cancel_wake();
        self.run = self.run.restart(self.now_ms);
        self.map.state = state;
        self.map.progress.end_ms = Some(self.now_ms);
        // An incomplete upload can never run.
        if self.map.progress.start_ms.is_some() {
            self.expire_after(Some(self.map.limits.retention_ms));
        }
        // The next map must not wait for items that were stopped.
        if self.usage.running == 0 {
            self.usage.next_item_us = 0;
        }
    }

    fn report(&mut self, finding: &Finding) -> Result<(), StoreError> {
        let name = incidents::name_of(&self.template.item.if_lost);
        let key = IncidentKey::new(&self.map.namespace, IncidentKind::Work, &name);
        incidents::observe(self.state, self.now_ms, &key, finding)
    }
}

fn failure(message: String) -> Finding {
    Finding::Failed { message, activation: None, serial: None }
}
