//! Ends the run of a map. The same op removes its items, accepts the action that follows it, and counts its incident.

use std::ops::ControlFlow;

use protocol::{
    Revision, SessionId,
    cancel::Cancel,
    incident::{Finding, IncidentKey, IncidentKind},
    map::{Map, MapState},
};

use super::{MapEditor, window::Delivery};
use crate::{
    apply::{
        self, State,
        activations::{Batch, cancel, incidents},
        scan_prefix,
    },
    error::StoreError,
    key_spaces::{KeySpace, MapItems, Maps},
    query::maps::window,
};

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
            editor.save();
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
            _ => self.fill_window(owner),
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
            let activation = self.accept(then, self.map.then_input(), Delivery::default())?;
            self.map.progress.then_activation = Some(activation);
        }
        let has_new_success = self.map.progress.succeeded > self.map.progress.carried_over;
        if has_new_success { self.report(&Finding::Healthy) } else { Ok(()) }
    }

    /// Ends an unfinished map as failed, or without an `error` as cancelled.
    pub(super) fn stop(&mut self, error: Option<String>) -> Result<(), StoreError> {
        if self.map.state.has_ended() {
            return Ok(());
        }
        for (id, item) in window(&*self.state, &self.map)? {
            apply::delete::<MapItems>(self.state, &(self.map.id, id));
            self.mark_for_rerun(&item.inputs);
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
