//! Reads the unfinished work of one namespace or session.

use std::ops::ControlFlow;

use protocol::{
    Activation, ActivationId, EntityName, SessionId,
    cancel::{Active, ActiveQuery, ActiveState, Named},
    retry::annotation,
    task::Task,
};

use crate::{
    apply::activations::lookups,
    key_spaces::{CurrentAttempts, CurrentSteps, Ended, NestedSteps},
};
use crate::{
    apply::activations::payloads,
    apply::{
        self, ReadState,
        activations::{retries, short_summary, tasks},
        scan_prefix,
    },
    error::StoreError,
    key_spaces::{Backlog, Holders, KeySpace, OrderEntries, Parent, Parents, UnfinishedSpace, UnfinishedValue},
};

/// The annotation `kind` of a sequence's or a composition's record, as JSON.
const FLOW_KIND: &str = r#""sequence""#;

/// The accepted work that `query` selects. It reads no payloads.
///
/// Unfinished work has no index by namespace, which every acceptance would have to write. A list therefore passes over
/// the older work of the shard's other namespaces, and ends at its limit.
pub(crate) fn list(state: &impl ReadState, query: &ActiveQuery) -> Result<Vec<Active>, StoreError> {
    if let Some(id) = query.id {
        let found = find(state, &query.namespace, id)?;
        return Ok(ActiveQuery { id: None, ..query.clone() }.select(found));
    }
    let backlog = apply::get::<Backlog>(state, &query.namespace)?.unwrap_or(0) as usize;
    let limit = if lookups::exist(state)? { backlog.min(query.limit as usize) } else { backlog };
    let mut found: Vec<Active> = Vec::new();
    if limit == 0 {
        return Ok(found);
    }
    let mut oldest = OldestWork { query, limit, unseen: backlog, found: &mut found };
    oldest.scan(state, UnfinishedSpace::NUMBER, |key, value| {
        Ok(Some((apply::key::<UnfinishedSpace>(key)?, apply::value::<UnfinishedSpace>(value)?)))
    })?;
    // The list is in the order of the roots, and a step or a later attempt is younger than its root.
    if oldest.unseen > 0 {
        for space in [CurrentSteps::NUMBER, CurrentAttempts::NUMBER] {
            oldest.unseen = backlog;
            oldest.scan(state, space, |_, value| {
                let current = apply::value::<CurrentAttempts>(value)?;
                Ok(apply::get::<UnfinishedSpace>(state, &current)?.map(|unfinished| (current, unfinished)))
            })?;
        }
    }
    Ok(query.select(found))
}

/// Collects the first matches of key spaces that are in the order of time.
struct OldestWork<'a> {
    query: &'a ActiveQuery,
    limit: usize,
    /// How much of the namespace's backlog the scan has not reached.
    unseen: usize,
    found: &'a mut Vec<Active>,
}

impl OldestWork<'_> {
    /// `work` reads the work that an entry of `space` stands for.
    fn scan(
        &mut self,
        state: &impl ReadState,
        space: u8,
        work: impl Fn(&[u8], &[u8]) -> Result<Option<(ActivationId, UnfinishedValue)>, StoreError>,
    ) -> Result<(), StoreError> {
        let (query, end) = (self.query, self.found.len() + self.limit);
        let has_name = |active: &Active| query.name.as_deref().is_none_or(|name| name == &*active.root.name);
        scan_prefix(state, &[space], &mut |key, value| {
            if let Some((id, unfinished)) = work(key, value)?
                && unfinished.namespace == query.namespace
            {
                self.unseen -= 1;
                self.found.extend(describe(state, id, &unfinished)?.filter(has_name));
            }
            let is_done = self.found.len() == end || self.unseen == 0;
            Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })
    }
}

/// The unfinished work that is `id`, a later attempt of it, or a step of the flow `id`. An attempt that has a record
/// names the next one there, so only the first attempt and those without a record lead to the current one.
fn find(state: &impl ReadState, namespace: &EntityName, id: ActivationId) -> Result<Option<Active>, StoreError> {
    let mut current = retries::current_attempt(state, &id)?;
    let mut unfinished = apply::get::<UnfinishedSpace>(state, &current)?;
    if unfinished.is_none()
        && let Some(successor) = successor(state, id)?
    {
        current = successor;
        unfinished = apply::get::<UnfinishedSpace>(state, &successor)?;
    }
    match unfinished.filter(|unfinished| unfinished.namespace == *namespace) {
        Some(unfinished) => describe(state, current, &unfinished),
        None => Ok(None),
    }
}

fn successor(state: &impl ReadState, id: ActivationId) -> Result<Option<ActivationId>, StoreError> {
    if !lookups::exist(state)? {
        // This saves a scan. A flow can have a record while its step still runs, if its node has lost contact with it.
        let is_flow = |record: Activation| record.annotations.get("kind").is_some_and(|it| it.as_str() == FLOW_KIND);
        return if short_summary(state, id)?.is_none_or(is_flow) { lookups::current_step(state, id) } else { Ok(None) };
    }
    match lookups::current_step(state, id)? {
        None if apply::get::<Ended>(state, &(id.day(), id))?.is_some() => lookups::later_attempt(state, id),
        None => apply::get::<NestedSteps>(state, &id),
        step => Ok(step),
    }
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
    let mut is_found = false;
    visit_held(state, session, |_| {
        is_found = true;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(is_found)
}

pub(super) fn unstarted_of(
    state: &impl ReadState,
    session: SessionId,
    limit: usize,
) -> Result<Vec<(ActivationId, u32)>, StoreError> {
    let mut found: Vec<(ActivationId, u32)> = Vec::new();
    visit_held(state, session, |id| {
        let unstarted = apply::get::<UnfinishedSpace>(state, &id)?.filter(|work| work.started.is_none());
        found.extend(unstarted.map(|work| (id, work.attempt)));
        Ok(if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(found)
}

/// Visits the work that `session` owns or runs.
fn visit_held(
    state: &impl ReadState,
    session: SessionId,
    mut visit: impl FnMut(ActivationId) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), StoreError> {
    let first_key = |session| Holders::key(&(session, ActivationId::from_bytes([0; 16])));
    let next = SessionId { incarnation: session.incarnation + 1, ..session };
    state.scan(&first_key(session), &first_key(next), &mut |key, _| visit(apply::key::<Holders>(key)?.1))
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
    if unfinished.is_blocked && apply::get::<OrderEntries>(state, &id)?.is_some_and(|entry| entry.waits_for().is_none())
    {
        return Ok(ActiveState::RateLimited);
    }
    Ok(match unfinished.started {
        Some(session) => ActiveState::Running { node: session.node, start_ms: None },
        None => retries::due_ms(state, &id)?.map_or(ActiveState::Queued, |due_ms| ActiveState::Backoff { due_ms }),
    })
}
