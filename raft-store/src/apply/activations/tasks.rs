//! The indexes of tasks. A task is recognized by an annotation of its record, so other work pays for no read or write.

use std::{ops::ControlFlow, sync::Arc};

use protocol::{
    Activation, ActivationId,
    task::{self, Task},
};

use crate::{
    apply::{self, ReadState, State, scan_prefix},
    error::StoreError,
    key_spaces::{KeySpace, UnfinishedTasks},
    keys::KeyWriter,
};

/// Lists the new attempt of `record` as unfinished, if it is a task.
pub fn begin(state: &mut impl State, record: &Activation) {
    if let Some(key) = key(record) {
        apply::put::<UnfinishedTasks>(state, &key, &());
    }
}

/// Undoes [`begin`].
pub fn end(state: &mut impl State, record: &Activation) {
    if let Some(key) = key(record) {
        apply::delete::<UnfinishedTasks>(state, &key);
    }
}

fn key(record: &Activation) -> Option<<UnfinishedTasks as KeySpace>::Key> {
    let task = Task::of(record)?;
    Some((record.namespace.clone(), record.filter_name.to_string(), task.process, record.activation_id))
}

/// Up to `limit` unfinished tasks. `scope` is a namespace, which an app and then a process may follow.
pub fn unfinished<'a>(
    state: &impl ReadState,
    scope: impl IntoIterator<Item = &'a str>,
    limit: usize,
) -> Result<Vec<ActivationId>, StoreError> {
    let mut prefix = KeyWriter::new(UnfinishedTasks::NUMBER);
    for part in scope {
        prefix.text(part);
    }
    let mut ids = Vec::new();
    scan_prefix(state, &prefix.finish(), &mut |key, _| {
        ids.push(apply::key::<UnfinishedTasks>(key)?.3);
        Ok(if ids.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(ids)
}

/// The names under which `record` is listed besides its own. Only a task has any.
pub fn filter_names(record: &Activation) -> Vec<Arc<str>> {
    let Some(Task { process, .. }) = Task::of(record) else { return Vec::new() };
    vec![task::filter_name(&record.filter_name, None), task::filter_name(&record.filter_name, Some(&process))]
}
