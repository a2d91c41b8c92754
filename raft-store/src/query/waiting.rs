//! Counts the work of a namespace that has not started.

use std::{collections::BTreeMap, ops::ControlFlow};

use protocol::{
    ActivationId,
    call::Version,
    envelope::{Envelope, Input},
    waiting::{WaitingPage, WaitingQuery, WaitingSelection, WorkGroup},
};

use crate::{
    apply::{
        self, ReadState,
        activations::{delayed, payloads},
    },
    error::StoreError,
    key_spaces::{Backlog, KeySpace, UnfinishedSpace},
};

/// A page ends once it has cost as much as scanning this many rows.
const PAGE_COST: usize = 50_000;
/// The cost of looking up a payload, and the bytes of it that cost as much as a row.
const LOOKUP_COST: usize = 25;
const BYTES_PER_ROW: usize = 256;

pub(crate) fn page(state: &impl ReadState, query: &WaitingQuery) -> Result<WaitingPage, StoreError> {
    page_within(state, query, PAGE_COST)
}

pub(crate) fn page_within(
    state: &impl ReadState,
    query: &WaitingQuery,
    max_cost: usize,
) -> Result<WaitingPage, StoreError> {
    let mut tally = Tally { counts: BTreeMap::new(), cost: 0, max_cost, next: None };
    match query.selection {
        WaitingSelection::DelayedNames => delayed::visit_calls(state, &query.namespace, query.after, |id, call| {
            tally.add(WorkGroup::Named(call.name));
            tally.pass(id)
        })?,
        WaitingSelection::Delayed => {
            let mut outcome = Ok(());
            delayed::visit_calls(state, &query.namespace, query.after, |id, _| {
                outcome = tally.add_payload(state, id, false);
                if outcome.is_ok() { tally.pass(id) } else { ControlFlow::Break(()) }
            })?;
            outcome?;
        }
        WaitingSelection::Unfinished => unfinished(state, query, &mut tally)?,
    }
    Ok(WaitingPage { counts: tally.counts.into_iter().collect(), next: tally.next })
}

/// Unfinished work has no index by namespace, so this passes over that of the shard's other namespaces.
fn unfinished(state: &impl ReadState, query: &WaitingQuery, tally: &mut Tally) -> Result<(), StoreError> {
    if apply::get::<Backlog>(state, &query.namespace)?.unwrap_or(0) == 0 {
        return Ok(());
    }
    let following = |id: ActivationId| [UnfinishedSpace::key(&id), vec![0]].concat();
    let from = query.after.map_or_else(|| vec![UnfinishedSpace::NUMBER], following);
    state.scan(&from, &following(ActivationId::from_bytes([0xff; 16])), &mut |key, value| {
        let (id, work) = (apply::key::<UnfinishedSpace>(key)?, apply::value::<UnfinishedSpace>(value)?);
        if work.namespace == query.namespace {
            tally.add_payload(state, id, work.started.is_some())?;
        }
        Ok(tally.pass(id))
    })
}

struct Tally {
    counts: BTreeMap<WorkGroup, u64>,
    cost: usize,
    max_cost: usize,
    next: Option<ActivationId>,
}

impl Tally {
    fn add(&mut self, group: WorkGroup) {
        *self.counts.entry(group).or_default() += 1;
    }

    fn add_payload(&mut self, state: &impl ReadState, id: ActivationId, is_started: bool) -> Result<(), StoreError> {
        let bytes = payloads::work(state, &id)?.unwrap_or_default();
        self.cost += LOOKUP_COST + bytes.len() / BYTES_PER_ROW;
        // Work whose payload is unreadable fails anyway.
        let Ok(Envelope { work: Some(work), .. }) = Envelope::decode(&bytes) else { return Ok(()) };
        let is_item = matches!(work.input, Input::Map { .. } | Input::Item { .. });
        if is_started && !is_item && work.flow.is_none() {
            return Ok(());
        }
        let pinned = match work.version {
            // A map holds its version itself.
            Version::Pinned(revision) if !is_started && !is_item => Some((work.action.to_string(), revision.0)),
            _ => None,
        };
        self.add(WorkGroup::Accepted { subject: work.caller.subject, principal: work.caller.principal, pinned });
        Ok(())
    }

    /// Ends the page after the row `id` if it has cost enough.
    fn pass(&mut self, id: ActivationId) -> ControlFlow<()> {
        self.cost += 1;
        if self.cost < self.max_cost {
            return ControlFlow::Continue(());
        }
        self.next = Some(id);
        ControlFlow::Break(())
    }
}
