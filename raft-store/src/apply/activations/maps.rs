//! The life of a [map](protocol::map): its upload, its runs and its deletion.
//!
//! | module | job |
//! | --- | --- |
//! | `work` | makes accepted work of inputs |
//! | `window` | decides when the next item starts, and which |
//! | `items` | notices that the work of an item has ended |
//! | `settling` | turns that end into outcomes, halves or a retry |
//! | `diagnosis` | isolates, halves or probes an item that has failed |
//! | `quota` | counts bytes |
//! | `ending` | ends a run, and follows its reducer |
//! | `level_5` | `window` and `settling` for a run that began at feature level 5 |

mod diagnosis;
mod ending;
mod items;
mod level_5;
mod quota;
mod settling;
mod window;
mod work;

use protocol::{
    ActivationId, EntityName, RawJson,
    command::ShardReply,
    map::{
        MAP_OVERHEAD_BYTES, MAX_INPUTS, MAX_UNFINISHED, Map, MapChange, MapOp, MapProgress, MapRefusal, MapState,
        MapUsage, NewRun, RunPlan, SharedParameters, UPLOAD_TIMEOUT_MS,
        outcome::charged_bytes,
        run::{RunState, SplitBudget},
        share::MapShare,
    },
};

pub(crate) use self::ending::end_held_after;
pub(super) use self::{
    ending::{is_reducer, track_reducer},
    items::{ItemEnd, is_step_of_item, note_record, settle_ended, track_step},
    window::wake,
};
use super::{Batch, accepted, records};
use crate::{
    apply::{self, State, after_prefix},
    error::StoreError,
    key_spaces::{
        Ended, KeySpace, MapExpiries, MapFailures, MapInputs, MapOutcomes, MapParameters, MapRuns, MapShares,
        MapTemplate, MapTemplates, MapUsages, Maps, map_prefix,
    },
};

/// One map while an op changes it. A step that can be refused writes nothing before it is.
struct MapEditor<'a, S> {
    state: &'a mut S,
    batch: &'a mut Batch,
    now_ms: u64,
    map: Map,
    template: MapTemplate,
    usage: MapUsage,
    /// If set, `run` and `share` are neither read nor stored.
    is_level_5: bool,
    run: RunState,
    share: MapShare,
}

#[derive(Debug, thiserror::Error)]
enum ChangeError {
    #[error(transparent)]
    Refused(#[from] MapRefusal),
    #[error(transparent)]
    Store(#[from] StoreError),
}

pub fn apply(state: &mut impl State, now_ms: u64, op: &MapOp, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    match change(state, now_ms, op, batch) {
        Ok(()) => Ok(ShardReply::Accepted),
        Err(ChangeError::Refused(refusal)) => Ok(ShardReply::MapRefused(refusal)),
        Err(ChangeError::Store(error)) => Err(error),
    }
}

fn change(state: &mut impl State, now_ms: u64, op: &MapOp, batch: &mut Batch) -> Result<(), ChangeError> {
    let Some(mut editor) = MapEditor::open(state, batch, now_ms, &op.namespace, op.id)? else {
        return match &op.change {
            MapChange::Create { plan, parameters, inputs } if !records::has_ended(state, &op.id)? => {
                MapEditor::new(state, batch, now_ms, op, plan, parameters.clone())?.create(None, inputs.as_deref())
            }
            MapChange::Submit { first, inputs } if !records::has_ended(state, &op.id)? => {
                let mut editor = MapEditor::new(state, batch, now_ms, op, &first.plan, None)?;
                editor.adopt(first)?;
                editor.create(first.parameters.as_ref(), inputs.as_deref())
            }
            MapChange::Delete | MapChange::Expire | MapChange::SetLimits(_) => Ok(()),
            _ => Err(MapRefusal::Missing.into()),
        };
    };
    match &op.change {
        MapChange::Append { from, inputs } => editor.append(*from, inputs)?,
        MapChange::Start { total } => editor.start(*total)?,
        MapChange::Stop { run, error } if *run == editor.map.run => editor.stop(error.clone())?,
        MapChange::Rerun { run, plan } if editor.map.check_rerun(*run, false)? => editor.rerun(*run, plan)?,
        MapChange::Resubmit { run, next, repeats_reducer } if editor.map.check_rerun(*run, *repeats_reducer)? => {
            editor.resubmit(*run, next)?;
        }
        MapChange::SetLimits(limits) if !editor.is_level_5 => {
            editor.share.set_limits(*limits, now_ms);
            editor.fill_window(None)?;
        }
        MapChange::Delete => return editor.delete(),
        MapChange::Expire if editor.map.expires_ms.is_some_and(|ms| ms <= now_ms) => return editor.delete(),
        MapChange::Create { .. }
        | MapChange::Submit { .. }
        | MapChange::Stop { .. }
        | MapChange::Rerun { .. }
        | MapChange::Resubmit { .. }
        | MapChange::SetLimits(_)
        | MapChange::Expire => {}
    }
    Ok(editor.save()?)
}

impl<'a, S: State> MapEditor<'a, S> {
    fn open(
        state: &'a mut S,
        batch: &'a mut Batch,
        now_ms: u64,
        namespace: &EntityName,
        id: ActivationId,
    ) -> Result<Option<Self>, StoreError> {
        let Some(map) = apply::get::<Maps>(state, &(namespace.clone(), id))? else { return Ok(None) };
        let template = apply::get::<MapTemplates>(state, &id)?.ok_or_else(|| incomplete(id))?;
        let usage = apply::get::<MapUsages>(state, namespace)?.ok_or_else(|| incomplete(id))?;
        let run = apply::get::<MapRuns>(state, &id)?;
        let share = match run {
            Some(_) => apply::get::<MapShares>(state, namespace)?.ok_or_else(|| incomplete(id))?,
            None => MapShare::default(),
        };
        let (is_level_5, run) = (run.is_none(), run.unwrap_or_default());
        Ok(Some(Self { state, batch, now_ms, map, template, usage, is_level_5, run, share }))
    }

    fn new(
        state: &'a mut S,
        batch: &'a mut Batch,
        now_ms: u64,
        op: &MapOp,
        plan: &RunPlan,
        parameters: Option<SharedParameters>,
    ) -> Result<Self, StoreError> {
        let RunPlan { held, options, limits, item, then } = plan.clone();
        let map = Map {
            id: op.id,
            namespace: op.namespace.clone(),
            run: 1,
            state: MapState::Uploading,
            error: None,
            held,
            options,
            limits,
            total: 0,
            progress: MapProgress::default(),
            fed: 0,
            activations: 0,
            bytes: 0,
            expires_ms: None,
        };
        let usage = apply::get::<MapUsages>(state, &op.namespace)?.unwrap_or_default();
        let (template, (run, share)) = (MapTemplate { parameters, item, then }, Default::default());
        Ok(Self { state, batch, now_ms, map, template, usage, is_level_5: true, run, share })
    }

    /// Puts the map under the rules of level 6, with the terms of `new`. It stores nothing.
    fn adopt(&mut self, new: &NewRun) -> Result<(), StoreError> {
        self.run.parameter_bytes = new.parameters.as_ref().map_or(self.parameter_bytes(), |new| new.bytes);
        self.run.copies_parameters = new.is_flow;
        self.share = apply::get::<MapShares>(&*self.state, &self.map.namespace)?.unwrap_or_default();
        self.share.set_limits(new.limits, self.now_ms);
        self.is_level_5 = false;
        Ok(())
    }

    /// Writes the rows of this map alone.
    fn store(&mut self) {
        apply::put::<MapUsages>(self.state, &self.map.namespace, &self.usage);
        apply::put::<Maps>(self.state, &(self.map.namespace.clone(), self.map.id), &self.map);
        if !self.is_level_5 {
            apply::put::<MapRuns>(self.state, &self.map.id, &self.run);
            apply::put::<MapShares>(self.state, &self.map.namespace, &self.share);
        }
    }

    /// `parameters` are those of a map from level 6.
    fn create(mut self, parameters: Option<&SharedParameters>, inputs: Option<&[RawJson]>) -> Result<(), ChangeError> {
        self.check_unfinished()?;
        self.charge_request(MAP_OVERHEAD_BYTES + self.parameter_bytes(), 0)?;
        self.store_inputs(inputs.unwrap_or_default())?;
        self.usage.maps += 1;
        self.usage.uploading += 1;
        self.store_template(parameters);
        if inputs.is_some() {
            self.begin_run()?;
        }
        Ok(self.save()?)
    }

    fn store_template(&mut self, parameters: Option<&SharedParameters>) {
        apply::put::<MapTemplates>(self.state, &self.map.id, &self.template);
        if let Some(parameters) = parameters {
            apply::put::<MapParameters>(self.state, &self.map.id, parameters);
        }
    }

    /// Inputs that the map already has must be the same again.
    fn append(&mut self, from: u32, inputs: &[RawJson]) -> Result<(), ChangeError> {
        let total = self.map.total;
        let known = total.checked_sub(from).ok_or(MapRefusal::OtherTotal { total })?;
        let (repeated, new) = inputs.split_at(inputs.len().min(known as usize));
        for (index, input) in (from..).zip(repeated) {
            if self.input(index)? != *input {
                return Err(MapRefusal::OtherInput { index }.into());
            }
        }
        match self.map.state {
            MapState::Uploading => Ok(self.store_inputs(new)?),
            _ if new.is_empty() => Ok(()),
            _ => Err(MapRefusal::Closed.into()),
        }
    }

    fn store_inputs(&mut self, inputs: &[RawJson]) -> Result<(), MapRefusal> {
        if inputs.len() > (MAX_INPUTS - self.map.total) as usize {
            return Err(MapRefusal::TooManyInputs);
        }
        let numbered = (self.map.total..).zip(inputs);
        if let Some((index, _)) = numbered.clone().find(|(_, input)| !self.fits_item(input.as_str().len())) {
            return Err(MapRefusal::InputTooLarge { index, allowed: self.map.limits.max_item_bytes });
        }
        self.charge_request(inputs.iter().map(charged_bytes).sum(), 0)?;
        for (index, input) in numbered {
            apply::put::<MapInputs>(self.state, &(self.map.id, index), input);
            self.run.longest_input = self.run.longest_input.max((input.as_str().len() as u64, index));
        }
        self.map.total += inputs.len() as u32;
        self.expire_after(Some(UPLOAD_TIMEOUT_MS));
        Ok(())
    }

    fn start(&mut self, total: u32) -> Result<(), ChangeError> {
        match self.map.state {
            _ if total != self.map.total => Err(MapRefusal::OtherTotal { total: self.map.total }.into()),
            MapState::Uploading => Ok(self.begin_run()?),
            _ if self.map.progress.start_ms.is_none() => Err(MapRefusal::Closed.into()),
            _ => Ok(()),
        }
    }

    fn rerun(&mut self, run: u32, plan: &RunPlan) -> Result<(), ChangeError> {
        self.check_unfinished()?;
        self.replace_plan(run, plan);
        self.store_template(None);
        Ok(self.begin_run()?)
    }

    fn resubmit(&mut self, run: u32, next: &NewRun) -> Result<(), ChangeError> {
        self.check_unfinished()?;
        let freed = self.parameter_bytes();
        self.adopt(next)?;
        self.replace_plan(run, &next.plan);
        let (longest, index) = self.run.longest_input;
        if self.parameter_bytes() > freed && !self.fits_item(longest as usize) {
            return Err(MapRefusal::InputTooLarge { index, allowed: self.map.limits.max_item_bytes }.into());
        }
        self.charge_request(self.parameter_bytes(), freed)?;
        let embedded = self.template.parameters.take();
        self.store_template(next.parameters.as_ref().or(embedded.as_ref()));
        Ok(self.begin_run()?)
    }

    /// It stores nothing.
    fn replace_plan(&mut self, run: u32, plan: &RunPlan) {
        let RunPlan { held, options, limits, item, then } = plan.clone();
        self.map = Map { run, error: None, held, options, limits, ..self.map.clone() };
        self.template = MapTemplate { parameters: self.template.parameters.take(), item, then };
    }

    fn begin_run(&mut self) -> Result<(), StoreError> {
        self.forget_reducer();
        let (other_bytes, split_budget) = (self.bytes_of_other_maps(), SplitBudget::new(self.map.options.batch));
        self.run = RunState { other_bytes, split_budget, ..self.run.restart(self.now_ms) };
        let succeeded = self.map.progress.succeeded;
        self.map.progress =
            MapProgress { start_ms: Some(self.now_ms), succeeded, carried_over: succeeded, ..MapProgress::default() };
        self.leave_state();
        self.map.state = MapState::Running;
        self.usage.running += 1;
        self.expire_after(None);
        self.proceed(None)
    }

    fn delete(mut self) -> Result<(), ChangeError> {
        if self.map.state == MapState::Running {
            return Err(MapRefusal::Running.into());
        }
        self.leave_state();
        self.expire_after(None);
        self.forget_reducer();
        let Map { id, namespace, bytes, .. } = self.map;
        for space in [MapInputs::NUMBER, MapOutcomes::NUMBER, MapFailures::NUMBER] {
            let prefix = map_prefix(space, id);
            self.state.delete_range(prefix.clone(), after_prefix(&prefix));
        }
        self.usage.maps -= 1;
        self.usage.bytes -= bytes;
        match self.usage.maps {
            0 => {
                apply::delete::<MapUsages>(self.state, &namespace);
                apply::delete::<MapShares>(self.state, &namespace);
            }
            _ => apply::put::<MapUsages>(self.state, &namespace, &self.usage),
        }
        apply::delete::<MapTemplates>(self.state, &id);
        apply::delete::<MapRuns>(self.state, &id);
        apply::delete::<MapParameters>(self.state, &id);
        apply::delete::<Maps>(self.state, &(namespace, id));
        // Otherwise a repeated proposal could create it again.
        apply::put::<Ended>(self.state, &(id.day(), id), &());
        Ok(())
    }

    /// Stops counting the map under its current state.
    fn leave_state(&mut self) {
        match self.map.state {
            MapState::Uploading => self.usage.uploading -= 1,
            MapState::Running => self.usage.running -= 1,
            MapState::Succeeded | MapState::Failed | MapState::Cancelled => {}
        }
    }

    fn expire_after(&mut self, delay_ms: Option<u64>) {
        if let Some(expires_ms) = self.map.expires_ms {
            apply::delete::<MapExpiries>(self.state, &(expires_ms, self.map.id));
        }
        let latest_ms = self.now_ms.saturating_add(self.batch.clock_spread_ms);
        self.map.expires_ms = delay_ms.map(|delay_ms| latest_ms.saturating_add(delay_ms));
        if let Some(expires_ms) = self.map.expires_ms {
            apply::put::<MapExpiries>(self.state, &(expires_ms, self.map.id), &self.map.namespace);
        }
    }

    fn check_unfinished(&self) -> Result<(), MapRefusal> {
        if self.usage.unfinished() < MAX_UNFINISHED { Ok(()) } else { Err(MapRefusal::TooManyMaps) }
    }

    fn input(&self, index: u32) -> Result<RawJson, StoreError> {
        apply::get::<MapInputs>(&*self.state, &(self.map.id, index))?.ok_or_else(|| incomplete(self.map.id))
    }

    fn fits_item(&self, input_bytes: usize) -> bool {
        input_bytes as u64 + self.parameter_bytes() <= self.map.limits.max_item_bytes
    }

    fn parameter_bytes(&self) -> u64 {
        match &self.template.parameters {
            Some(parameters) if self.is_level_5 => parameters.bytes,
            _ => self.run.parameter_bytes,
        }
    }
}

fn incomplete(map: ActivationId) -> StoreError {
    accepted::broken(&map, "a map")
}
