//! The decisions about containers, without a clock, I/O or actors. Work to do is returned as [`Effect`]s.
//!
//! | scope | modules | state |
//! | --- | --- | --- |
//! | one action | `action`, `action_pool`, `apps`, `cpu_use`, `history`, `leases`, `lifecycle`, `scaling`, `warm_ups` | its containers and waiters, behind its own lock |
//! | the node | `admission`, `eviction`, `eviction_delay`, `fairness`, `policy`, `queue_pass`, `reclaim`, `review`, `shrinking`, `stem_cells` | memory, the run buffer, queued starts, prewarmed containers |
//!
//! A warm hit involves only the action's [`ActionPool`]. Every other event goes through [`PoolState`], which locks one
//! action at a time and then admits the waiters that fit.
//!
//! Unless the `policy` holds it, a waiter gets the first of these that is available:
//! 1. A container of its action: the fullest shared one with a free slot, the most recently used idle one, a pending or
//!    initializing one with a spare slot, a paused one, one being paused, or one being warmed up for its minimum.
//! 2. A busy container of its action that will be free before a start could finish.
//! 3. A stem cell of exactly its kind and memory.
//! 4. A new container, if memory is free, or `reclaim` can free enough from prewarmed and idle containers.
//!    Unclaimed warm-ups count as idle. A paused container that was shrunk needs memory in the same way.
//! 5. An entry in the run buffer, which is round robin between namespaces and FIFO within one. The `policy` says who
//!    overtakes it. A long queue also serves its newest entries; see
//!    [`RunBuffer`](crate::memory::RunBuffer).
//!
//! A waiter with a reserved slot in a pending container is *admitted*. A container that becomes free goes to its
//! action's first admitted waiter, and a start that this makes unnecessary is cancelled unless it has begun.
//!
//! Source: apache/openwhisk `ContainerPool.scala`, `ContainerPoolTests`.

mod action;
mod action_pool;
mod admission;
mod apps;
mod charges;
mod counters;
mod cpu_use;
mod decision;
mod eviction;
mod eviction_delay;
mod fairness;
mod history;
mod leases;
mod lifecycle;
mod policy;
mod queue_pass;
#[cfg(test)]
mod random_tests;
mod reclaim;
mod review;
mod scaling;
mod shrinking;
#[cfg(test)]
mod simulation;
mod stem_cells;
mod table;
#[cfg(test)]
mod tests;
mod warm_ups;

use std::{sync::Arc, time::Instant};

use action::Action;
pub use action::Idle;
pub(crate) use action_pool::ActionPool;
use admission::Admission;
pub(crate) use counters::Counters;
pub(crate) use cpu_use::{CpuSample, SAMPLE_INTERVAL};
pub use decision::{ContainerId, Effect, Effects, Held, Limits, Refusal, Share, WaiterId};
#[doc(hidden)]
pub use history::Observation;
#[doc(hidden)]
pub use policy::{WaitCause, server_reserve, worker_uptime_after};
use protocol::peer::gossip::NodeLoad;
use queue_pass::PassScope;
pub use table::ActionId;
use table::Actions;
pub(crate) use warm_ups::Initialization;

use crate::{
    PoolKey, StartKind,
    memory::Memory,
    prewarm::StemCell,
    report::{PoolReport, PrewarmReport},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// New waiters are refused; existing ones are still served.
    Draining,
    /// Every returned container is destroyed.
    Closed,
}

/// Node-wide admission for the pools of all actions. `C` is the container type, `W` a waiter's reply channel, and `E`
/// the creation error.
#[derive(Debug)]
pub struct PoolState<C, W, E> {
    actions: Actions<C, W>,
    node: Admission<C, W, E>,
    counters: Arc<Counters>,
}

impl<C: Share, W, E> PoolState<C, W, E> {
    pub fn new(limits: Limits, cells: Vec<StemCell>) -> Self {
        let node = Admission::new(limits, cells);
        Self { actions: Actions::new(), counters: Arc::new(Counters::new(&node.memory)), node }
    }

    /// The warm path: leases a container of `key`. `None` if there is none, or if admission must decide.
    pub fn take_warm(&mut self, key: &PoolKey) -> Option<(ActionId, Held<C>)> {
        self.actions.pool(self.actions.find(key)?).take_warm()
    }

    /// Ends a lease whose container is initialized and can be reused.
    pub fn give_back(&mut self, id: ActionId, mut held: Held<C>, now: Instant) -> Effects<C, W, E> {
        held.start = StartKind::Warm;
        match self.actions.pool(id).put_warm(held, None, now) {
            None => Vec::new(),
            Some(held) => self.hand_back(id, held, now),
        }
    }

    /// Records the timings of a lease that is about to be given back.
    #[doc(hidden)]
    pub fn observe(&mut self, id: ActionId, observation: Observation, now: Instant) {
        self.apply(id, |action, _| action.history.observe(observation, now));
    }

    /// Returns a container unused because its waiter was cancelled.
    pub fn hand_back(&mut self, id: ActionId, held: Held<C>, now: Instant) -> Effects<C, W, E> {
        self.update(id, |action, node| action.returned(held, now, node))
    }

    /// Opens an initialized shared container to other activations. `held` is an extra handle from the initializing
    /// lease.
    pub fn opened(&mut self, id: ActionId, held: Held<C>) -> Effects<C, W, E> {
        self.update(id, |action, node| action.opened(held, node))
    }

    /// Ends a lease whose container must not be reused. Other activations in it may finish first.
    pub fn discard(&mut self, id: ActionId, held: Held<C>) -> Effects<C, W, E> {
        self.update(id, |action, node| action.discarded(held, node))
    }

    /// Cancels a waiter. No effect if it was already served.
    pub fn cancel(&mut self, key: &PoolKey, waiter: WaiterId) -> Effects<C, W, E> {
        self.update_key(key, |action, node| action.cancel(waiter, node))
    }

    pub fn started(&mut self, id: ActionId, container: ContainerId, value: C, now: Instant) -> Effects<C, W, E> {
        self.node.creating.remove(&container);
        self.booting(id, container, value, now)
    }

    /// Like [`PoolState::started`], but the container counts as a concurrent creation until [`PoolState::takes_long`].
    pub(crate) fn booting(&mut self, id: ActionId, container: ContainerId, value: C, now: Instant) -> Effects<C, W, E> {
        self.update(id, |action, node| action.started(container, value, now, node))
    }

    pub fn start_failed(&mut self, id: ActionId, container: ContainerId, error: E) -> Effects<C, W, E> {
        self.node.creating.remove(&container);
        self.update(id, |action, node| action.start_failed(container, error, node))
    }

    /// Exempts a slow creation, such as one waiting for a registry, from the concurrency limit.
    pub fn takes_long(&mut self, container: ContainerId) -> Effects<C, W, E> {
        self.node.creating.remove(&container);
        self.finish()
    }

    /// Releases the memory of a destroyed container.
    pub fn destroyed(&mut self, bytes: u64) -> Effects<C, W, E> {
        self.node.memory.vacate(bytes);
        self.finish()
    }

    /// Pauses and removes the containers of `key` that have been idle for long enough.
    pub fn tick(&mut self, key: &PoolKey, now: Instant) -> Effects<C, W, E> {
        self.update_key(key, |action, node| action.expire(now, node))
    }

    pub(crate) fn keys(&self) -> Vec<PoolKey> {
        self.actions.iter().map(|(_, pool)| pool.need.key.clone()).collect()
    }

    /// The actions with a container that nobody has used since `cutoff`. Visits every action.
    pub(crate) fn unused_since(&self, cutoff: Instant) -> Vec<PoolKey> {
        let unused = self.actions.iter().filter(|(_, pool)| pool.lock().unused().any(|idle| idle.last_used <= cutoff));
        unused.map(|(_, pool)| pool.need.key.clone()).collect()
    }

    /// Removes the containers of `key` that nobody has used since `cutoff`, down to its minimum.
    pub(crate) fn remove_unused(&mut self, key: &PoolKey, cutoff: Instant) -> Effects<C, W, E> {
        self.update_key(key, |action, node| action.remove_unused(cutoff, node))
    }

    /// When [`PoolState::tick`] may have something to do for `key`; `None`: not before the next request.
    pub fn next_tick(&mut self, key: &PoolKey, now: Instant) -> Option<Instant> {
        self.actions.pool(self.actions.find(key)?).next_tick(&self.node.limits, now)
    }

    /// The container's `bytes` are lower than before if the backend has lowered its limit.
    pub fn paused(&mut self, id: ActionId, idle: Idle<C>, now: Instant) -> Effects<C, W, E> {
        self.update(id, |action, node| action.paused(idle, now, node))
    }

    /// Records a failed pause. `held` is the container to destroy, or `None` if it is already gone.
    pub fn pause_failed(&mut self, id: ActionId, held: Option<Held<C>>) -> Effects<C, W, E> {
        self.update(id, |action, node| action.pause_failed(held, node))
    }

    pub fn resumed(&mut self, id: ActionId, idle: Idle<C>, now: Instant) -> Effects<C, W, E> {
        self.update(id, |action, node| action.resumed(idle.held, now, node))
    }

    /// `held`: as in [`PoolState::pause_failed`]. Its waiter finds another container.
    pub fn resume_failed(&mut self, id: ActionId, held: Option<Held<C>>) -> Effects<C, W, E> {
        self.update(id, |action, node| action.resume_failed(held, node))
    }

    /// Stops accepting new requests. Afterwards no lease begins or ends on the warm path.
    pub fn drain(&mut self) {
        if self.node.phase == Phase::Open {
            self.node.phase = Phase::Draining;
        }
        self.node.memory.gate().close();
        // Wait for warm hits that passed the gate before it closed, so that `in_use` includes them.
        self.actions.iter().for_each(|(_, pool)| drop(pool.lock()));
    }

    /// Rejects all waiters and destroys unleased containers. Leased ones are destroyed when returned.
    pub fn close(&mut self) -> Effects<C, W, E> {
        self.node.phase = Phase::Closed;
        self.node.memory.gate().close();
        let ids: Vec<_> = self.actions.iter().map(|(id, _)| id).collect();
        for id in ids {
            self.apply(id, Action::close);
            self.forget_if_unused(id);
        }
        for held in self.node.cells.take_all() {
            self.node.destroy(held);
        }
        self.take_effects()
    }

    pub fn is_open(&self) -> bool {
        self.node.phase == Phase::Open
    }

    pub fn is_closed(&self) -> bool {
        self.node.phase == Phase::Closed
    }

    /// Whether `key` has any containers or waiters.
    pub fn knows(&self, key: &PoolKey) -> bool {
        self.actions.find(key).is_some()
    }

    /// Whether `key` has a waiter that is not admitted yet.
    pub fn lacks_memory(&mut self, key: &PoolKey) -> bool {
        self.actions.find(key).is_some_and(|id| self.actions.pool(id).wait_cause().is_some())
    }

    /// The numbers of leases and of waiters.
    pub fn in_use(&self) -> (usize, usize) {
        (self.counters.leases(), self.counters.waiters())
    }

    pub fn memory(&self) -> &Memory {
        &self.node.memory
    }

    /// The totals, which can be read without this state.
    pub(crate) fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }

    /// How busy the pools are, on a node with `cores`. Visits every action.
    pub fn load(&self, cores: u16) -> NodeLoad {
        let mut idle: Vec<u32> = self.actions.iter().filter_map(|(_, pool)| pool.idle_hash()).collect();
        idle.sort_unstable();
        NodeLoad { cores, idle, ..self.counters.load() }
    }

    /// The state, for people and tests. Visits every action.
    pub fn report(&self) -> PoolReport {
        let Admission { memory, buffer, cells, .. } = &self.node;
        let prewarmed = cells.counts().map(|(config, wanted, ready, creating)| PrewarmReport {
            kind: config.kind.clone(),
            memory_mb: config.memory.as_mib(),
            wanted,
            ready,
            creating,
        });
        PoolReport {
            memory_total: memory.limit(),
            memory_used: memory.occupied(),
            memory_idle: memory.evictable(),
            run_buffer: buffer.len(),
            draining: !self.is_open(),
            actions: self.actions.iter().map(|(_, pool)| pool.lock().report()).collect(),
            prewarmed: prewarmed.collect(),
        }
    }

    /// Applies `event` to one action, then admits the waiters of any action that it made room for.
    fn update(
        &mut self,
        id: ActionId,
        event: impl FnOnce(&mut Action<C, W>, &mut Admission<C, W, E>),
    ) -> Effects<C, W, E> {
        self.apply(id, event);
        self.serve(PassScope::Front(Some(id)));
        self.forget_if_unused(id);
        self.take_effects()
    }

    fn update_key(
        &mut self,
        key: &PoolKey,
        event: impl FnOnce(&mut Action<C, W>, &mut Admission<C, W, E>),
    ) -> Effects<C, W, E> {
        self.actions.find(key).map_or_else(Vec::new, |id| self.update(id, event))
    }

    /// Runs `event` under the lock of one action. `event` cannot reach another action, so locks never nest.
    fn apply<T>(&mut self, id: ActionId, event: impl FnOnce(&mut Action<C, W>, &mut Admission<C, W, E>) -> T) -> T {
        let mut action = self.actions.pool(id).lock();
        let result = event(&mut action, &mut self.node);
        self.node.eviction.include(&mut action);
        self.node.pause_order.include(&mut action);
        result
    }

    /// Ends an event that concerns no single action.
    fn finish(&mut self) -> Effects<C, W, E> {
        self.serve(PassScope::Front(None));
        self.take_effects()
    }

    fn forget_if_unused(&mut self, id: ActionId) {
        if let Some(pool) = self.actions.remove_if_unused(id) {
            self.node.eviction.remove(id, &mut pool.lock());
            self.node.pause_order.remove(id, &mut pool.lock());
            if let Some(now) = self.node.now {
                self.node.evicted_servers.include(&pool.lock(), now);
            }
            self.counters.deactivate(id);
            pool.lock().is_active = false;
            self.node.obsolete.remove(&id);
            // The actor may register the pool again, after its version has returned to service.
            pool.lock().is_obsolete = false;
            self.node.effects.push(Effect::ActionGone { need: Arc::clone(&pool.need) });
        }
    }

    /// Publishes what the warm path and placement read without the node-wide lock, and returns the work to do.
    fn take_effects(&mut self) -> Effects<C, W, E> {
        let Admission { memory, buffer, cells, phase, effects, backfill_window, .. } = &mut self.node;
        self.counters.set_queue(!buffer.is_empty() || *phase != Phase::Open, *backfill_window);
        if !backfill_window.is_zero() && *phase == Phase::Open {
            memory.gate().open();
        } else {
            memory.gate().close();
        }
        self.counters.set_occupied(memory.occupied());
        self.counters.set_prewarmed(cells.ready_bytes());
        std::mem::take(effects)
    }
}
