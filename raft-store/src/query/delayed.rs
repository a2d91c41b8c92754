//! Reads delayed calls.

use std::ops::ControlFlow;

use protocol::delay::{DelayedDueTimes, DelayedPage, DelayedQuery, DelayedSelection, DelayedSize};

use crate::{
    apply::{self, ReadState, activations::delayed},
    error::StoreError,
    key_spaces::{DelayedCalls, DelayedQueues},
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

pub(crate) fn due_times(state: &impl ReadState, backlog_limit: u32) -> Result<DelayedDueTimes, StoreError> {
    let mut times = DelayedDueTimes::default();
    delayed::visit_timers(state, backlog_limit, |due_ms, _, room| {
        if room > 0 {
            times.with_room_ms = Some(due_ms);
            return ControlFlow::Break(());
        }
        times.without_room_ms.get_or_insert(due_ms);
        ControlFlow::Continue(())
    })?;
    Ok(times)
}
