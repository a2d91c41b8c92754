//! The life of a [map](protocol::map): its upload, its runs and its deletion.
//!
//! | module | job |
//! | --- | --- |
//! | `window` | turns inputs into accepted work |
//! | `items` | turns ended work into outcomes or retries |
//! | `ending` | ends a run |

mod ending;
mod items;
mod window;

use protocol::{
    ActivationId, EntityName, RawJson,
    command::ShardReply,
    map::{
        MAP_OVERHEAD_BYTES, MAX_INPUTS, MAX_UNFINISHED, Map, MapChange, MapOp, MapProgress, MapRefusal, MapState,
        MapUsage, RunPlan, SharedParameters, UPLOAD_TIMEOUT_MS, outcome::charged_bytes,
    },
};

pub(crate) use self::ending::end_held_after;
pub(super) use self::items::{ItemEnd, is_step_of_item, limit_record, settle_ended, track_step};
use super::{Batch, accepted, records};
use crate::{
    apply::{self, State, after_prefix},
    error::StoreError,
    key_spaces::{
        Ended, KeySpace, MapExpiries, MapFailures, MapInputs, MapOutcomes, MapTemplate, MapTemplates, MapUsages, Maps,
        map_prefix,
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
                MapEditor::new(state, batch, now_ms, op, plan, parameters.clone())?.create(inputs.as_deref())
            }
            MapChange::Delete | MapChange::Expire => Ok(()),
            _ => Err(MapRefusal::Missing.into()),
        };
    };
    match &op.change {
        MapChange::Append { from, inputs } => editor.append(*from, inputs)?,
        MapChange::Start { total } => editor.start(*total)?,
        MapChange::Stop { run, error } if *run == editor.map.run => editor.stop(error.clone())?,
        MapChange::Rerun { run, plan } => editor.rerun(*run, plan)?,
        MapChange::Delete => return editor.delete(),
        MapChange::Expire if editor.map.expires_ms.is_some_and(|ms| ms <= now_ms) => return editor.delete(),
        MapChange::Create { .. } | MapChange::Stop { .. } | MapChange::Expire => {}
    }
    editor.save();
    Ok(())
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
        Ok(Some(Self { state, batch, now_ms, map, template, usage }))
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
        Ok(Self { state, batch, now_ms, map, template: MapTemplate { parameters, item, then }, usage })
    }

    fn save(self) {
        apply::put::<MapUsages>(self.state, &self.map.namespace, &self.usage);
        apply::put::<Maps>(self.state, &(self.map.namespace.clone(), self.map.id), &self.map);
    }

    fn create(mut self, inputs: Option<&[RawJson]>) -> Result<(), ChangeError> {
        self.check_unfinished()?;
        self.charge(MAP_OVERHEAD_BYTES + self.parameter_bytes(), 0)?;
        self.store_inputs(inputs.unwrap_or_default())?;
        self.usage.maps += 1;
        self.usage.uploading += 1;
        apply::put::<MapTemplates>(self.state, &self.map.id, &self.template);
        if inputs.is_some() {
            self.begin_run()?;
        }
        self.save();
        Ok(())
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
        self.charge(inputs.iter().map(charged_bytes).sum(), 0)?;
        for (index, input) in numbered {
            apply::put::<MapInputs>(self.state, &(self.map.id, index), input);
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
        if !self.map.check_rerun(run)? {
            return Ok(());
        }
        self.check_unfinished()?;
        let RunPlan { held, options, limits, item, then } = plan.clone();
        self.map = Map { run, error: None, held, options, limits, ..self.map.clone() };
        self.template = MapTemplate { parameters: self.template.parameters.take(), item, then };
        apply::put::<MapTemplates>(self.state, &self.map.id, &self.template);
        Ok(self.begin_run()?)
    }

    fn begin_run(&mut self) -> Result<(), StoreError> {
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
        let Map { id, namespace, bytes, .. } = self.map;
        for space in [MapInputs::NUMBER, MapOutcomes::NUMBER, MapFailures::NUMBER] {
            let prefix = map_prefix(space, id);
            self.state.delete_range(prefix.clone(), after_prefix(&prefix));
        }
        self.usage.maps -= 1;
        self.usage.bytes -= bytes;
        match self.usage.maps {
            0 => apply::delete::<MapUsages>(self.state, &namespace),
            _ => apply::put::<MapUsages>(self.state, &namespace, &self.usage),
        }
        apply::delete::<MapTemplates>(self.state, &id);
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

    /// Counts `added` bytes against the quota, in place of `freed` ones.
    fn charge(&mut self, added: u64, freed: u64) -> Result<(), MapRefusal> {
        let allowed = self.map.limits.max_bytes;
        let used = self.usage.bytes + added - freed;
        if added > freed && used > allowed {
            return Err(MapRefusal::Full { allowed });
        }
        self.usage.bytes = used;
        self.map.bytes = self.map.bytes + added - freed;
        Ok(())
    }

    fn input(&self, index: u32) -> Result<RawJson, StoreError> {
        apply::get::<MapInputs>(&*self.state, &(self.map.id, index))?.ok_or_else(|| incomplete(self.map.id))
    }

    fn fits_item(&self, input_bytes: usize) -> bool {
        input_bytes as u64 + self.parameter_bytes() <= self.map.limits.max_item_bytes
    }

    fn parameter_bytes(&self) -> u64 {
        self.template.parameters.as_ref().map_or(0, |parameters| parameters.bytes)
    }
}

fn incomplete(map: ActivationId) -> StoreError {
    accepted::broken(&map, "a map")
}
