//! Indexes that find unfinished work by an ID other than its own. They exist from level 7.

use std::ops::ControlFlow;

use protocol::{
    Activation, ActivationId,
    level::FeatureLevel,
    retry::{earlier_random_bits, is_later_attempt, random_bits},
};

use super::{retries, rules};
use crate::{
    apply::{self, ReadState, State, scan_prefix},
    error::StoreError,
    key_spaces::{CurrentAttempts, CurrentSteps, FirstAttempts, KeySpace, NestedSteps, Parent, Parents},
    legacy::Rules,
};

pub fn exist(state: &impl ReadState) -> Result<bool, StoreError> {
    Ok(rules(state)?.has_indexes)
}

/// Indexes the unfinished work, if the shard is about to reach level 7.
pub(super) fn begin(state: &mut impl State, new_level: FeatureLevel) -> Result<(), StoreError> {
    if !Rules::at(new_level).has_indexes || exist(state)? {
        return Ok(());
    }
    let mut steps: Vec<(ActivationId, ActivationId)> = Vec::new();
    visit_steps(state, |flow, step| {
        steps.push((flow, step));
        ControlFlow::Continue(())
    })?;
    for (flow, step) in steps {
        apply::put::<CurrentSteps>(state, &flow, &step);
    }
    for (first, _) in apply::entries::<CurrentAttempts>(state)? {
        apply::put::<FirstAttempts>(state, &random_bits(first), &first);
    }
    Ok(())
}

/// Makes `step` the current one of the flows that enclose it.
pub(super) fn add_step(state: &mut impl State, enclosing: &[Activation], step: ActivationId) -> Result<(), StoreError> {
    if let Some(outermost) = enclosing.last()
        && exist(state)?
    {
        apply::put::<CurrentSteps>(state, &outermost.activation_id, &step);
    }
    for flow in nested(enclosing) {
        if rules(state)?.indexes_nesting {
            apply::put::<NestedSteps>(state, &flow.activation_id, &step);
        }
    }
    Ok(())
}

pub(super) fn remove_step(
    state: &mut impl State,
    enclosing: &[Activation],
    step: ActivationId,
) -> Result<(), StoreError> {
    if let Some(outermost) = enclosing.last()
        && apply::get::<CurrentSteps>(state, &outermost.activation_id)? == Some(step)
    {
        apply::delete::<CurrentSteps>(state, &outermost.activation_id);
    }
    for flow in nested(enclosing) {
        if apply::get::<NestedSteps>(state, &flow.activation_id)? == Some(step) {
            apply::delete::<NestedSteps>(state, &flow.activation_id);
        }
    }
    Ok(())
}

/// The flows of `enclosing` without the outermost.
fn nested(enclosing: &[Activation]) -> &[Activation] {
    &enclosing[..enclosing.len().saturating_sub(1)]
}

/// Makes `current` the unfinished attempt of the work that began as `first`.
pub(super) fn add_attempt(
    state: &mut impl State,
    first: ActivationId,
    current: ActivationId,
) -> Result<(), StoreError> {
    apply::put::<CurrentAttempts>(state, &first, &current);
    if exist(state)? {
        apply::put::<FirstAttempts>(state, &random_bits(first), &first);
    }
    Ok(())
}

pub(super) fn remove_attempt(state: &mut impl State, first: ActivationId) -> Result<(), StoreError> {
    apply::delete::<CurrentAttempts>(state, &first);
    retries::take::<FirstAttempts>(state, &random_bits(first)).map(drop)
}

/// The unfinished step whose outermost flow is `flow`. Below level 7, this scans the work that has a parent.
pub fn current_step(state: &impl ReadState, flow: ActivationId) -> Result<Option<ActivationId>, StoreError> {
    if exist(state)? {
        return apply::get::<CurrentSteps>(state, &flow);
    }
    let mut found = None;
    visit_steps(state, |outermost, step| {
        found = (outermost == flow).then_some(step);
        if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(found)
}

/// The unfinished attempt that follows `ended`, which is not a first attempt. It needs no record.
pub fn later_attempt(state: &impl ReadState, ended: ActivationId) -> Result<Option<ActivationId>, StoreError> {
    for bits in earlier_random_bits(ended) {
        if let Some(first) = apply::get::<FirstAttempts>(state, &bits)? {
            let current = retries::current_attempt(state, &first)?;
            return Ok(is_later_attempt(ended, current).then_some(current));
        }
    }
    Ok(None)
}

/// Visits the outermost flow and the ID of each unfinished step.
fn visit_steps(
    state: &impl ReadState,
    mut visit: impl FnMut(ActivationId, ActivationId) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    scan_prefix(state, &[Parents::NUMBER], &mut |key, value| {
        let Parent::Flows(enclosing) = apply::value::<Parents>(value)? else { return Ok(ControlFlow::Continue(())) };
        let step = apply::key::<Parents>(key)?;
        Ok(enclosing.last().map_or(ControlFlow::Continue(()), |outermost| visit(outermost.activation_id, step)))
    })
}
