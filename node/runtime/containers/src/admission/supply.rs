//! Finds the container for a request that has its permits. It gets the first of these that is available:
//!
//! 1. A free slot of a shared container, or an idle container.
//! 2. A paused container of its pool, one that is being paused, or a warm-up.
//! 3. A stem cell of exactly its kind and memory.
//! 4. A new container, if memory is free or can be reclaimed. A paused container that was shrunk needs memory in the same way.

use std::sync::Arc;

use super::{
    Admission, Resources,
    reclaim::{Purpose, Shortage},
};
use crate::{
    held::{Held, Idle, Share, StartKind},
    queue::{Claim, Container, Effect, Pool, PoolHandle, Turn, WarmUp},
};

impl<C: Share, W, E> Admission<C, W, E> {
    /// # Errors
    /// If the pool gets no memory now.
    pub(super) fn supply(&mut self, handle: PoolHandle) -> Result<(), Shortage> {
        if self.with_pool(handle, Resources::supply_without_memory) {
            return Ok(());
        }
        // A shrunk container is outside its pool meanwhile, so that it is not evicted to make room for itself.
        let (shrunk, spec) = self.with_pool(handle, |node, pool| {
            let paused = pool.containers.take(|container| matches!(container, Container::Paused { .. }));
            let charge = paused.as_ref().and_then(Container::unused).map_or(0, |idle| idle.held.bytes);
            node.memory.not_idle(charge);
            (paused.map(|paused| (paused, charge)), Arc::clone(&pool.spec))
        });
        let charge = shrunk.as_ref().map_or(0, |(_, charge)| *charge);
        let growth = spec.memory.bytes() - charge;
        let purpose = if spec.id.workload.is_command() { Purpose::Command } else { Purpose::Call };
        let room = self.make_room(growth, purpose, Some(handle));
        let fits = room.is_ok();
        let is_start = shrunk.is_none();
        self.with_pool(handle, |node, pool| {
            node.memory.commit(if fits { growth } else { 0 });
            match (shrunk, fits) {
                (Some((paused, _)), true) => {
                    node.resumes.push_back(handle);
                    pool.containers.insert(Container::ResumeAdmitted(paused.into_idle()));
                }
                (Some((paused, _)), false) => {
                    node.memory.idle(charge);
                    pool.containers.insert(paused);
                }
                (None, true) => {
                    node.starts.push(&spec.id.namespace, handle);
                    pool.containers.insert(Container::Admitted);
                }
                (None, false) => {}
            }
        });
        if fits && is_start {
            self.evict_ahead(purpose);
        }
        room
    }

    /// Begins the admitted resumes whose memory has been vacated.
    pub(super) fn begin_resumes(&mut self) {
        while let Some(&handle) = self.node.resumes.front()
            && self.with_pool(handle, Resources::begin_resume)
        {
            self.node.resumes.pop_front();
        }
    }

    pub(super) fn begin_starts(&mut self) {
        while self.node.creating.len() < self.node.counters.limits.creations
            && self.node.resumes.is_empty()
            && let Some(handle) = self.node.starts.front()
            && self.has_room_for(handle)
        {
            self.node.starts.pop_front();
            self.with_pool(handle, |node, pool| {
                let id = node.begin_creation(pool.bytes());
                node.cells.count_cold_start(&pool.spec);
                pool.containers.take(|container| matches!(container, Container::Admitted));
                pool.containers.insert(Container::Creating);
                pool.dispatch.start_began(node.now);
                node.effects.push(Effect::Start { pool: handle, id, spec: Arc::clone(&pool.spec) });
            });
        }
    }

    /// Whether an admitted start or resume waits for the memory of containers that are being destroyed.
    pub(crate) fn awaits_destruction(&self) -> bool {
        !self.node.resumes.is_empty() || self.node.starts.front().is_some_and(|handle| !self.has_room_for(handle))
    }

    fn has_room_for(&self, handle: PoolHandle) -> bool {
        self.node.memory.has_room(self.pool(handle).lock().bytes())
    }
}

impl<C: Share, W, E> Resources<C, W, E> {
    fn supply_without_memory(&mut self, pool: &mut Pool<C, W>) -> bool {
        // The queue was unlocked since the request was read, so its work may have been served or cancelled.
        if !pool.is_requesting() || self.lend_ready(pool, Turn::new(self.now)) {
            return true;
        }
        let bytes = pool.bytes();
        let containers = &mut pool.containers;
        let has_paused = containers.iter().any(|container| matches!(container, Container::Paused { .. }));
        if let Some(paused) =
            containers.take(|it| matches!(it, Container::Paused { idle, .. } if idle.held.bytes == bytes))
        {
            self.memory.not_idle(bytes);
            self.resume(pool, paused.into_idle());
        } else if containers.take(|it| matches!(it, Container::Pausing { is_claimed: false })).is_some() {
            containers.insert(Container::Pausing { is_claimed: true });
        } else if let Some(warm_up) = containers.take_warm_up(|warm_up| warm_up.claim == Claim::Unclaimed) {
            self.memory.not_idle(bytes);
            containers.insert(Container::WarmUp(WarmUp { claim: Claim::Claimed, ..warm_up }));
        } else if has_paused && self.may_fit(bytes) {
            return false;
        } else if let Some(cell) = self.cells.take_for(&pool.spec) {
            pool.dispatch.start_began(self.now);
            pool.retired.spare(cell.id);
            self.deliver(pool, cell);
        } else {
            return false;
        }
        true
    }

    /// Gives waiting work a container that is running and has a free slot. Returns false if either is missing.
    pub(super) fn lend_ready(&mut self, pool: &mut Pool<C, W>, turn: Turn) -> bool {
        let waiting = pool.lanes.len();
        self.fill_slots(pool);
        if waiting == 0 || pool.lanes.len() < waiting {
            return waiting > 0;
        }
        let Some(at) = pool.preferred_idle() else { return false };
        let held = pool.containers.remove(at).into_idle().held;
        self.memory.not_idle(held.bytes);
        self.lend(pool, held, turn);
        true
    }

    /// A container that was pending is ready. Its permit covers the next work, so that needs no further admission.
    pub(super) fn deliver(&mut self, pool: &mut Pool<C, W>, held: Held<C>) {
        if held.start == StartKind::Warm && pool.retired.contains(held.id) {
            return self.lose(pool, Some(held));
        }
        pool.dispatch.wanted_pending = pool.dispatch.wanted_pending.saturating_sub(1);
        if pool.lanes.is_empty() {
            self.make_idle(pool, held);
        } else {
            self.lend(pool, held, Turn::new(self.now));
        }
    }

    fn lend(&mut self, pool: &mut Pool<C, W>, held: Held<C>, turn: Turn) {
        let held = pool.lend(held, turn);
        self.effects.push(pool.hand_over(pool.next_ticket(self.now), held));
        self.fill_slots(pool);
    }

    /// Gives waiting work the free slots of shared containers. A permit is for a container with all its slots.
    pub(super) fn fill_slots(&mut self, pool: &mut Pool<C, W>) {
        while !pool.lanes.is_empty()
            && let Some(held) = pool.lend_shared_slot()
        {
            self.effects.push(pool.hand_over(pool.next_ticket(self.now), held));
        }
    }

    pub(super) fn resume(&mut self, pool: &mut Pool<C, W>, idle: Idle<C>) {
        pool.containers.insert(Container::Resuming);
        self.effects.push(Effect::Resume { pool: pool.handle, spec: Arc::clone(&pool.spec), idle });
    }

    /// Returns false if the memory has not been vacated yet.
    fn begin_resume(&mut self, pool: &mut Pool<C, W>) -> bool {
        let bytes = pool.bytes();
        let fits = |container: &Container<C>| matches!(container, Container::ResumeAdmitted(idle) if self.memory.has_room(bytes - idle.held.bytes));
        let Some(mut idle) = pool.containers.take(fits).map(Container::into_idle) else { return false };
        self.memory.occupy(bytes - idle.held.bytes);
        idle.held.bytes = bytes;
        self.resume(pool, idle);
        true
    }

    /// Runs after every event. Work that holds a permit takes the first container that is free, and the pool gives up
    /// what it no longer needs.
    pub(super) fn settle(&mut self, pool: &mut Pool<C, W>) {
        while pool.pending_slots() > 0 && pool.unserved() == 0 && self.lend_ready(pool, Turn::new(self.now)) {}
        while pool.has_excess() {
            if !self.cancel_start(pool)
                && let Some(warm_up) = pool.containers.take_warm_up(|warm_up| warm_up.claim == Claim::Claimed)
            {
                self.memory.idle(pool.bytes());
                pool.containers.insert(Container::WarmUp(WarmUp { claim: Claim::Unclaimed, ..warm_up }));
            }
        }
        if self.is_closed || pool.keeps_nothing() && pool.lanes.is_empty() {
            self.remove_unused_if(pool, |_| true);
        }
    }

    /// Cancels a start that has not begun. Returns false if there is none.
    pub(super) fn cancel_start(&mut self, pool: &mut Pool<C, W>) -> bool {
        let is_cancelled = pool.containers.take(|container| matches!(container, Container::Admitted)).is_some();
        if is_cancelled {
            self.starts.cancel(&pool.spec.id.namespace, pool.handle);
            self.memory.uncommit(pool.bytes());
        }
        is_cancelled
    }
}
