//! Reads the unfinished work of one namespace.

use std::ops::ControlFlow;

use protocol::{
    ActivationId,
    cancel::{Active, ActiveQuery, ActiveState, Named},
    retry::annotation,
};

use crate::{
    apply::{self, ReadState, activations::retries, scan_prefix},
    error::StoreError,
    key_spaces::{Backlog, IfLost, KeySpace, Parent, Parents, UnfinishedSpace, UnfinishedValue},
};

/// The accepted work that `query` selects. Unfinished work has no index by namespace, which every acceptance would
/// have to write, so this scans the shard's until it has seen the namespace's backlog. It reads no payloads.
pub(crate) fn list(state: &impl ReadState, query: &ActiveQuery) -> Result<Vec<Active>, StoreError> {
    if let Some(id) = query.id
        && let id = retries::current_attempt(state, &id)?
        && let Some(unfinished) = apply::get::<UnfinishedSpace>(state, &id)?
        && unfinished.namespace == query.namespace
    {
        return Ok(query.select(describe(state, id, &unfinished)?));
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

fn describe(
    state: &impl ReadState,
    id: ActivationId,
    unfinished: &UnfinishedValue,
) -> Result<Option<Active>, StoreError> {
    let Some(record) = apply::get::<IfLost>(state, &id)? else { return Ok(None) };
    let current = Named { id, name: record.filter_name };
    let outermost = match apply::get::<Parents>(state, &id)? {
        Some(Parent::Flows(enclosing)) => enclosing.last().map(Named::from),
        _ => None,
    };
    let root = outermost.unwrap_or_else(|| {
        let first_attempt = record.annotations.get(annotation::RETRY_OF).and_then(|id| id.read().ok());
        Named { id: first_attempt.unwrap_or(id), ..current.clone() }
    });
    let state = match unfinished.started {
        Some(session) => ActiveState::Running { node: session.node, start_ms: None },
        None => retries::due_ms(state, &id)?.map_or(ActiveState::Queued, |due_ms| ActiveState::Backoff { due_ms }),
    };
    Ok(Some(Active { root, current, state }))
}
