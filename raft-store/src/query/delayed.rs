//! Reads delayed calls.

use std::ops::ControlFlow;

use protocol::delay::{DelayedPage, DelayedQuery, DelayedSelection, DelayedSize, DueCalls, share::DueState};

use crate::{
    apply::{
        self, ReadState,
        activations::{delayed, rules},
    },
    error::StoreError,
    key_spaces::{DelayTimers, DelayedCalls, DelayedQueues, KeySpace},
};

/// Names have no index, so a selection by name passes over the namespace's other calls, which its limit bounds.
pub(crate) fn page(state: &impl ReadState, query: &DelayedQuery) -> Result<DelayedPage, StoreError> {
    let DelayedQuery { namespace, selection, skip, limit } = query;
    let size = apply::get::<DelayedQueues>(state, namespace)?.map(|queue| queue.size).unwrap_or_default();
    let mut page = DelayedPage { calls: Vec::new(), size };
    let (name, after) = match selection {
        DelayedSelection::All => (None, None),
        DelayedSelection::Name { name, after } => (Some(name.as_str()), *after),
        DelayedSelection::Id(id) => {
            page.calls.extend(apply::get::<DelayedCalls>(state, &(namespace.clone(), *id))?.map(|call| (*id, call)));
            return Ok(page);
        }
        DelayedSelection::Key(key) => {
            page.calls.extend(delayed::keys::find(state, namespace, *key)?);
            return Ok(page);
        }
        DelayedSelection::Count(name) => return Ok(DelayedPage { size: size_of_name(state, query, name)?, ..page }),
    };
    let mut to_skip: u32 = *skip;
    delayed::visit_calls(state, namespace, after, |id, call| {
        if page.calls.len() >= *limit as usize {
            return ControlFlow::Break(());
        }
        match name.is_none_or(|name| name == &*call.name) {
            true if to_skip > 0 => to_skip -= 1,
            true => page.calls.push((id, call)),
            false => {}
        }
        ControlFlow::Continue(())
    })?;
    Ok(page)
}

fn size_of_name(state: &impl ReadState, query: &DelayedQuery, name: &str) -> Result<DelayedSize, StoreError> {
    let mut size = DelayedSize::default();
    delayed::visit_calls(state, &query.namespace, None, |_, call| {
        if &*call.name == name {
            size = DelayedSize { count: size.count + 1, bytes: size.bytes + call.bytes };
        }
        ControlFlow::Continue(())
    })?;
    Ok(size)
}

pub(crate) fn due(state: &impl ReadState, now_ms: u64) -> Result<DueCalls, StoreError> {
    let mut due = DueCalls::default();
    apply::scan_prefix(state, &[DelayTimers::NUMBER], &mut |key, _| {
        let (due_ms, namespace) = apply::key::<DelayTimers>(key)?;
        if due_ms > now_ms {
            due.next_ms = Some(due_ms);
            return Ok(ControlFlow::Break(()));
        }
        let found = if rules(state)?.shares_due_calls {
            delayed::turns::due_state(state, now_ms, &namespace)?
        } else {
            // Any free place of the backlog will do, as it does for the first call of a function.
            DueState { share: delayed::share::usage(state, &namespace)?, next_own: Some(0), has_unsorted: false }
        };
        due.namespaces.push((namespace, found));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(due)
}
