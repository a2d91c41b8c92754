//! Reads the unfinished work of one namespace or session.

use std::ops::ControlFlow;

use protocol::{
    Activation, ActivationId, EntityName, SessionId,
    cancel::{Active, ActiveQuery, ActiveState, Named},
    retry::annotation,
    task::Task,
};

use crate::{
    apply::activations::payloads,
    apply::{
        self, ReadState,
        activations::{retries, short_summary, tasks},
        scan_prefix,
    },
    error::StoreError,
    key_spaces::{Backlog, Holders, KeySpace, Parent, Parents, UnfinishedSpace, UnfinishedValue},
};

/// The annotation `kind` of a sequence's or a composition's record, as JSON.
const FLOW_KIND: &str = r#""sequence""#;

/// The accepted work that `query` selects. Unfinished work has no index by namespace, which every acceptance would
/// have to write, so a query without an ID scans the shard's until it has seen the namespace's backlog. It reads no
/// payloads.
pub(crate) fn list(state: &impl ReadState, query: &ActiveQuery) -> Result<Vec<Active>, StoreError> {
    if let Some(id) = query.id {
        return Ok(query.select(find(state, &query.namespace, id)?));
    }
    let backlog = apply::get::<Backlog>(state, &query.namespace)?.unwrap_or(0) as usize;
    let mut found = Vec::new();
    if backlog > 0 {
        scan_prefix(state, &[UnfinishedSpace::NUMBER], &mut |key, value| {
            let unfinished = apply::value::<UnfinishedSpace>(value)?;
            if unfinished.namespace == query.namespace {
                found.extend(describe(state, apply::key::<UnfinishedSpace>(key)?, &unfinished)?);
            }
            Ok(if found.len() < backlog { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
    }
    Ok(query.select(found))
}

/// The unfinished work that is `id`, a later attempt of it, or a step of the flow `id`.
fn find(state: &impl ReadState, namespace: &EntityName, id: ActivationId) -> Result<Option<Active>, StoreError> {
    let mut current = retries::current_attempt(state, &id)?;
    let mut unfinished = apply::get::<UnfinishedSpace>(state, &current)?;
    if unfinished.is_none()
        && let Some(step) = current_step(state, id)?
    {
        current = step;
        unfinished = apply::get::<UnfinishedSpace>(state, &step)?;
    }
    match unfinished.filter(|unfinished| unfinished.namespace == *namespace) {
        Some(unfinished) => describe(state, current, &unfinished),
        None => Ok(None),
    }
}

/// The unfinished step whose outermost flow is `flow`. Steps have no index by flow, so this scans the work that has a
/// parent, unless a record shows that `flow` is not one.
fn current_step(state: &impl ReadState, flow: ActivationId) -> Result<Option<ActivationId>, StoreError> {
    // A flow can have a record while its step still runs, if its node has lost contact with that step.
    let is_flow = |record: Activation| record.annotations.get("kind").is_some_and(|kind| kind.as_str() == FLOW_KIND);
    if !short_summary(state, flow)?.is_none_or(is_flow) {
        return Ok(None);
    }
    let mut found = None;
    scan_prefix(state, &[Parents::NUMBER], &mut |key, value| {
        if let Parent::Flows(enclosing) = apply::value::<Parents>(value)?
            && enclosing.last().is_some_and(|outermost| outermost.activation_id == flow)
        {
            let step = apply::key::<Parents>(key)?;
            found = apply::get::<UnfinishedSpace>(state, &step)?.map(|_| step);
        }
        Ok(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(found)
}

/// The unfinished tasks that `query` selects. An id selects only that attempt.
pub(crate) fn list_tasks(
    state: &impl ReadState,
    query: &ActiveQuery,
) -> Result<Vec<(Activation, ActiveState)>, StoreError> {
    let scope = [query.namespace.as_str()].into_iter().chain(query.name.as_deref());
    let ids = match query.id {
        Some(id) => vec![id],
        None => tasks::unfinished(state, scope, query.limit as usize)?,
    };
    let mut found = Vec::new();
    for id in ids {
        if let Some(unfinished) = apply::get::<UnfinishedSpace>(state, &id)?
            && unfinished.namespace == query.namespace
            && let Some(record) = payloads::if_lost(state, &id)?
            && Task::of(&record).is_some()
        {
            found.push((record, state_of(state, id, &unfinished)?));
        }
    }
    Ok(found)
}

pub(super) fn is_holder(state: &impl ReadState, session: SessionId) -> Result<bool, StoreError> {
    let first_key = |session| Holders::key(&(session, ActivationId::from_bytes([0; 16])));
    let next = SessionId { incarnation: session.incarnation + 1, ..session };
    let mut is_found = false;
    state.scan(&first_key(session), &first_key(next), &mut |_, _| {
        is_found = true;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(is_found)
}

pub(super) fn describe(
    state: &impl ReadState,
    id: ActivationId,
    unfinished: &UnfinishedValue,
) -> Result<Option<Active>, StoreError> {
    let Some(record) = payloads::if_lost(state, &id)? else { return Ok(None) };
    let current = Named { id, name: record.filter_name };
    let outermost = match apply::get::<Parents>(state, &id)? {
        Some(Parent::Flows(enclosing)) => enclosing.last().map(Named::from),
        _ => None,
    };
    let root = outermost.unwrap_or_else(|| {
        let first_attempt = record.annotations.get(annotation::RETRY_OF).and_then(|id| id.read().ok());
        Named { id: first_attempt.unwrap_or(id), ..current.clone() }
    });
    Ok(Some(Active { root, current, state: state_of(state, id, unfinished)? }))
}

fn state_of(state: &impl ReadState, id: ActivationId, unfinished: &UnfinishedValue) -> Result<ActiveState, StoreError> {
    Ok(match unfinished.started {
        Some(session) => ActiveState::Running { node: session.node, start_ms: None },
        None => retries::due_ms(state, &id)?.map_or(ActiveState::Queued, |due_ms| ActiveState::Backoff { due_ms }),
    })
}
