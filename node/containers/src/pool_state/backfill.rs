//! Lets brief actions keep using their containers while the head of the run buffer waits for a long activation to end.
//!
//! That costs the head little: once the memory of long activations no longer stands in its way, brief ones queue behind
//! it again, and soon release theirs.

use std::collections::BTreeSet;

use super::{ActionId, PoolState, Share, action::Action};

/// The actions that may have a waiter to backfill.
#[derive(Debug, Default)]
pub(super) struct Candidates(BTreeSet<ActionId>);

impl Candidates {
    pub fn include<C, W>(&mut self, action: &Action<C, W>) {
        if action.can_backfill() {
            self.0.insert(action.id());
        }
    }

    pub fn remove(&mut self, id: ActionId) {
        self.0.remove(&id);
    }
}

impl<C, W> Action<C, W> {
    fn can_backfill(&self) -> bool {
        self.waiters.len() > self.admitted && self.history.is_brief() && self.existing() > 0
    }
}

impl<C: Share, W, E> PoolState<C, W, E> {
    /// Admits waiters to existing containers, if the waiter of `head` would not fit even without them.
    pub(super) fn backfill(&mut self, head: ActionId) {
        let need = &self.actions.pool(head).need;
        if self.counters.long_running_bytes() + need.memory.bytes() <= self.node.memory.limit() {
            return;
        }
        // `apply` enters the actions again that still have waiters.
        for id in std::mem::take(&mut self.node.backfill.0) {
            while self.actions.contains(id)
                && let Some(ticket) =
                    self.apply(id, |action, _| action.can_backfill().then(|| action.waiters[action.admitted].ticket))
                && self.admit_to_existing(ticket, id) == Some(true)
            {
                self.node.buffer.remove(&self.actions.pool(id).need.key.namespace, ticket);
            }
        }
    }
}
