//! The order in which the node reclaims memory. Each step runs only if the earlier ones have freed too little:
//!
//! 1. Destroy the containers of replaced and deleted versions.
//! 2. Destroy prewarmed containers.
//! 3. Pause idle containers, which lowers their charge (`shrinking`).
//! 4. Wait briefly for running containers, if that saves several paused apps (`eviction_delay`).
//! 5. Evict idle containers, beginning with the least valuable (`eviction`).

use std::time::Instant;

use super::{Effects, PoolState, Share, eviction::Rank};
use crate::PoolKey;

impl<C: Share, W, E> PoolState<C, W, E> {
    /// Whether `bytes` fit, if necessary after reclaiming memory. Evicts only the ranks that `may_evict` allows. Returns
    /// false while a step is in progress, and does nothing if all steps together would free too little.
    ///
    /// `own_charge` is what the container that needs them holds already.
    pub(super) fn make_room(&mut self, bytes: u64, own_charge: u64, may_evict: impl Fn(Rank) -> bool) -> bool {
        if self.node.memory.fits(bytes) {
            return true;
        }
        // Close the gate before reading the idle memory, so that no container becomes idle unnoticed.
        self.node.memory.gate().close();
        if !self.node.may_fit(bytes) {
            return false;
        }
        while !self.node.memory.fits(bytes) && self.remove_next_obsolete() {}
        while !self.node.memory.fits(bytes) && self.node.evict_cell() {}
        if self.node.can_shrink {
            self.pause_for(bytes);
        }
        if self.node.memory.fits(bytes) {
            return true;
        }
        if self.node.expects_memory() || self.delay_eviction(bytes, own_charge) {
            return false;
        }
        while !self.node.memory.fits(bytes) && self.evict(&may_evict) {}
        self.node.memory.fits(bytes)
    }

    /// Destroys containers that are charged `bytes` together, for a use outside the pools. It follows the same order, but
    /// evicts only paused containers. Returns whether it has destroyed any.
    pub(crate) fn reclaim(&mut self, bytes: u64) -> (bool, Effects<C, W, E>) {
        let before = self.node.memory.committed();
        while before - self.node.memory.committed() < bytes
            && (self.remove_next_obsolete() || self.node.evict_cell() || self.evict_lowest_paused(1) > 0)
        {}
        (self.node.memory.committed() < before, self.finish())
    }

    /// Evicts up to `count` paused containers, and returns their number.
    pub(crate) fn evict_paused(&mut self, count: usize) -> (usize, Effects<C, W, E>) {
        (self.evict_lowest_paused(count), self.finish())
    }

    /// Whether the first two steps may free anything.
    pub(super) fn has_garbage(&self) -> bool {
        !self.node.obsolete.is_empty() || self.node.cells.ready_bytes() > 0
    }

    /// Marks the containers of `key` as obsolete, except those that are used after `now`: a call can name an old version.
    pub(crate) fn mark_obsolete(&mut self, key: &PoolKey, now: Instant) {
        if let Some(id) = self.actions.find(key) {
            self.node.obsolete.insert(id, now);
        }
    }

    pub(crate) fn remove_obsolete(&mut self) -> Effects<C, W, E> {
        while self.remove_next_obsolete() {}
        self.finish()
    }

    /// Destroys the obsolete containers of one action. Returns false if no action is marked.
    fn remove_next_obsolete(&mut self) -> bool {
        let Some((id, marked_at)) = self.node.obsolete.pop_first() else { return false };
        self.apply(id, |action, node| {
            action.remove_unused(marked_at, node);
            action.deferred_obsolete_mark = (action.pausing > 0).then_some(marked_at);
        });
        self.forget_if_unused(id);
        true
    }
}
