//! The order in which the node reclaims memory. Each step runs only if the earlier ones have freed too little:
//!
//! 1. Destroy the containers of replaced and deleted versions.
//! 2. Destroy prewarmed containers.
//! 3. Pause idle containers, which lowers their charge.
//! 4. Evict unused containers, whether idle, paused or warming up, beginning with the least valuable, unless a
//!    [wait costs less](super::wait_or_evict).
//!
//! Containers are also paused and removed when they expire, and on request.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use super::{Admission, Resources};
use crate::{
    held::{ContainerId, Held, Share},
    queue::{Container, Effect, Pool, PoolHandle},
    spec::PoolId,
};

/// What memory is reclaimed for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Call,
    /// A task or worker, which must not evict the last server of an app with traffic.
    Command,
    /// A minimum, which must not displace containers in regular use.
    Minimum,
}

/// Why a request gets no memory now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shortage {
    /// Containers in use hold the memory, or a step that frees it is in progress.
    Held,
    /// Eviction would cost more than the wait for the containers in use, which is expected to take this long.
    Deferred(Duration),
}

impl<C: Share, W, E> Admission<C, W, E> {
    /// Makes `bytes` fit, for the request of the pool `requester` if there is one. Does nothing if all reclaimable
    /// memory together is too little. A step that fails later does not undo the earlier ones.
    pub(super) fn make_room(
        &mut self,
        bytes: u64,
        purpose: Purpose,
        requester: Option<PoolHandle>,
    ) -> Result<(), Shortage> {
        if self.node.memory.fits(bytes) {
            return Ok(());
        }
        // Close the gate before reading the idle memory, so that no container becomes idle unnoticed.
        self.node.memory.gate().close();
        if !self.node.may_fit(bytes) {
            return Err(Shortage::Held);
        }
        while !self.node.memory.fits(bytes) && self.remove_next_obsolete() {}
        while !self.node.memory.fits(bytes) && self.node.evict_cell() {}
        if self.node.can_shrink {
            self.pause_for(bytes, purpose);
        }
        // A fork frees less than its charge, so one round may not be enough.
        while !self.node.memory.fits(bytes) {
            if self.node.expects_memory() {
                return Err(Shortage::Held);
            }
            let deficit = self.node.memory.committed() + bytes - self.node.memory.capacity();
            let victims = match requester {
                Some(handle) => self.wait_or_evict(handle, deficit, purpose)?,
                None => self.victims(deficit, purpose, |_| true).ok_or(Shortage::Held)?,
            };
            victims.iter().for_each(|victim| self.evict(victim));
        }
        Ok(())
    }

    /// Destroys containers that are charged `bytes` together, for a use outside the pools. It follows the same order, but
    /// evicts only paused containers. Returns whether it has destroyed any.
    pub(crate) fn reclaim(&mut self, bytes: u64) -> bool {
        let before = self.node.memory.committed();
        while before - self.node.memory.committed() < bytes
            && (self.remove_next_obsolete() || self.node.evict_cell() || self.evict_lowest_paused(1) > 0)
        {}
        let has_destroyed = self.node.memory.committed() < before;
        self.finish();
        has_destroyed
    }

    /// Evicts up to `count` paused containers, and returns their number.
    pub(crate) fn evict_paused(&mut self, count: usize) -> usize {
        let evicted = self.evict_lowest_paused(count);
        self.finish();
        evicted
    }

    /// Returns whether it has destroyed any container.
    pub(crate) fn remove_obsolete(&mut self) -> bool {
        let before = self.node.memory.committed();
        while self.remove_next_obsolete() {}
        let has_destroyed = self.node.memory.committed() < before;
        self.finish();
        has_destroyed
    }

    /// Destroys one obsolete container. Returns false if there is none.
    fn remove_next_obsolete(&mut self) -> bool {
        let Some(handle) = self.next_obsolete() else { return false };
        self.with_pool(handle, |node, pool| {
            take_least_recently_used(pool).into_iter().for_each(|held| node.destroy_unused(held, false));
        });
        true
    }

    /// Returns an obsolete pool with a container that no call has used since the pool became obsolete. A container that
    /// was used later is spared, because a call can name an old version.
    pub(super) fn next_obsolete(&self) -> Option<PoolHandle> {
        let mut pools = self.node.obsolete.iter();
        let found = pools.find(|(handle, since)| self.pool(**handle).lock().unused().any(|it| it.last_used <= **since));
        found.map(|(handle, _)| *handle)
    }

    /// An obsolete pool still serves its work, but soon gives up each container that is unused.
    pub(crate) fn set_obsolete(&mut self, id: &PoolId, is_obsolete: bool) {
        self.update_id(id, |node, pool| {
            if std::mem::replace(&mut pool.is_obsolete, is_obsolete) == is_obsolete {
                return;
            }
            if !is_obsolete {
                node.obsolete.remove(&pool.handle);
                return;
            }
            node.obsolete.insert(pool.handle, node.now);
            while node.evict_warm_up(pool) {}
            // The actor's timer is set for a later expiry.
            node.effects.push(Effect::Wake { spec: Arc::clone(&pool.spec) });
        });
    }

    /// Retires the containers of some pools, and returns their number.
    pub(crate) fn restart(&mut self, is_wanted: impl Fn(&PoolId) -> bool) -> usize {
        let mut count = 0;
        for handle in self.collect(|pool| is_wanted(&pool.spec.id).then_some(pool.handle)) {
            self.update(handle, |node, pool| {
                count += pool.containers.existing();
                pool.retire_below(ContainerId(node.next_container));
                node.remove_unused_if(pool, |_| true);
                node.effects.push(Effect::Wake { spec: Arc::clone(&pool.spec) });
            });
        }
        count
    }

    pub(crate) fn set_always_on(&mut self, id: &PoolId) {
        self.update_id(id, |_, pool| pool.is_always_on = true);
    }

    /// Removes the idle and paused containers of `id` that are dead, even below its minimum.
    pub(crate) fn remove_dead(&mut self, id: &PoolId, is_dead: impl Fn(&Held<C>) -> bool) {
        self.update_id(id, |node, pool| {
            let before = pool.containers.existing();
            node.remove_unused_if(pool, is_dead);
            if pool.minimum > 0 {
                pool.idle_exits += before - pool.containers.existing();
            }
        });
    }

    /// Occupies `bytes` more for a shrunk container that is about to stop, if they are free and nothing waits for them.
    pub(crate) fn occupy_for_stop(&mut self, bytes: u64) -> bool {
        let Resources { memory, starts, resumes, counters, .. } = &mut self.node;
        let is_free = self.requests.is_empty() && starts.is_empty() && resumes.is_empty() && memory.has_room(bytes);
        if is_free {
            memory.occupy(bytes);
            counters.occupied_bytes.store(memory.used(), Relaxed);
        }
        is_free
    }
}

impl<C: Share, W, E> Resources<C, W, E> {
    /// Whether `bytes` would fit without the containers that are idle, prewarmed or, if that frees memory, being paused.
    pub(super) fn may_fit(&self, bytes: u64) -> bool {
        let pausing = if self.can_shrink { self.pausing_bytes } else { 0 };
        let reclaimable = self.memory.evictable() + self.cells.ready_bytes() + pausing;
        self.memory.committed() - reclaimable + bytes <= self.memory.capacity()
    }

    /// Whether a pause will soon free memory, or a stem cell will soon be ready to be evicted.
    pub(super) fn expects_memory(&self) -> bool {
        (self.can_shrink && self.pausing_bytes > 0) || !self.pending_cells.is_disjoint(&self.creating)
    }

    /// Pauses and removes the containers that have been unused for long enough, and removes those beyond the cap.
    pub(super) fn expire(&mut self, pool: &mut Pool<C, W>) {
        while let Some(at) = pool.containers.iter().position(|it| pool.expiry(it).is_some_and(|due| due <= self.now)) {
            match pool.containers.remove(at) {
                Container::Idle(idle) if pool.pauses() => self.pause(pool, idle),
                expired => self.destroy_unused(expired.into_idle().held, false),
            }
        }
        while pool.exceeds_cap()
            && let Some(held) = take_least_recently_used(pool)
        {
            self.destroy_unused(held, false);
        }
    }

    pub(super) fn remove_unused_if(&mut self, pool: &mut Pool<C, W>, is_unwanted: impl Fn(&Held<C>) -> bool) {
        while let Some(unused) = pool.containers.take(|it| it.unused().is_some_and(|idle| is_unwanted(&idle.held))) {
            self.destroy_unused(unused.into_idle().held, false);
        }
    }
}

/// Takes the idle or paused container that was used least recently.
pub(super) fn take_least_recently_used<C, W>(pool: &mut Pool<C, W>) -> Option<Held<C>> {
    let unused = pool.containers.iter().enumerate().filter_map(|(at, it)| Some((it.unused()?.last_used, at)));
    let (_, at) = unused.min()?;
    Some(pool.containers.remove(at).into_idle().held)
}
