//! The rules for an app's servers, which can have work and hold locks between requests.

use super::{Effects, PoolState, Share, action::Action, admission::Admission};
use crate::{PoolKey, app::KIND_PREFIX, report::ActionReport};

impl<C: Share, W, E> PoolState<C, W, E> {
    /// The pools of apps. Visits every action.
    pub(crate) fn apps(&self) -> Vec<(PoolKey, ActionReport)> {
        let apps = self.actions.iter().filter(|(_, pool)| pool.need.kind.starts_with(KIND_PREFIX));
        apps.map(|(_, pool)| (pool.need.key.clone(), pool.lock().report())).collect()
    }

    pub(crate) fn set_always_on(&mut self, key: &PoolKey) -> Effects<C, W, E> {
        self.update_key(key, |action, _| action.is_always_on = true)
    }

    /// An obsolete pool still serves waiters, but keeps no unused container.
    pub(crate) fn set_obsolete(&mut self, key: &PoolKey, is_obsolete: bool) -> Effects<C, W, E> {
        self.update_key(key, |action, node| {
            action.is_obsolete = is_obsolete;
            if is_obsolete {
                action.remove_unused_if(|_| true, node);
                while action.warm_ups.evict(&mut node.memory) {}
            }
        })
    }

    /// Removes the idle and paused containers of `key` that are dead, even below its minimum.
    pub(crate) fn remove_dead(&mut self, key: &PoolKey, is_dead: impl Fn(&C) -> bool) -> Effects<C, W, E> {
        self.update_key(key, |action, node| action.remove_unused_if(is_dead, node))
    }

    /// Occupies `bytes` more for a shrunk server that is about to stop, if they are free and nothing waits for them.
    pub(crate) fn occupy_for_stop(&mut self, bytes: u64) -> bool {
        let Admission { memory, buffer, starts, resumes, .. } = &mut self.node;
        let is_free = buffer.is_empty() && starts.is_empty() && resumes.is_empty() && memory.has_room(bytes);
        if is_free {
            memory.occupy(bytes);
            self.counters.set_occupied(memory.occupied());
        }
        is_free
    }

    /// Whether an admitted start or resume waits for the memory of containers that are being destroyed.
    pub(crate) fn awaits_destruction(&self) -> bool {
        let lacks_room = |id| !self.node.memory.has_room(self.actions.pool(id).need.memory.bytes());
        !self.node.resumes.is_empty() || self.node.starts.front().copied().is_some_and(lacks_room)
    }
}

impl<C, W> Action<C, W> {
    pub fn remove_unused_if<E>(&mut self, is_unwanted: impl Fn(&C) -> bool, node: &mut Admission<C, W, E>) {
        let (paused, kept) = self.paused.drain(..).partition(|(idle, _)| is_unwanted(&idle.held.container));
        self.paused = kept;
        let running = self.idle.extract_if(.., |idle| is_unwanted(&idle.held.container));
        for idle in running.chain(paused.into_iter().map(|(idle, _)| idle)) {
            node.memory.not_idle(idle.held.bytes);
            node.destroy(idle.held);
        }
    }
}
