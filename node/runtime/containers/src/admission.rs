//! Shares a node's memory and cores between the [queues](crate::queue) of its actions. It has no clock and does no I/O.
//!
//! Each queue knows how many containers its pools want, but not what the rest of the node needs. A pool that wants a
//! container therefore makes a *request*. After an event, such as the end of a start or a pause, admission visits the
//! requests in a fair order. A request needs a permit from each limiter, and then memory. If too little memory is free,
//! admission pauses idle containers, and evicts unused ones unless waiting for a running call costs less than starting
//! them again. A request that is not admitted keeps its place, and its pool records the cause of the wait.
//!
//! Admission keeps these invariants:
//!
//! - A request is for a container, and reserves no work. If the pool's work is served or cancelled first, a start that
//!   has not begun is cancelled.
//! - An action has one place in the order, however much work it has, so a large backlog gets no more turns than a
//!   single call.
//! - A request that waits for anything but memory does not block the requests behind it. One that lacks memory is
//!   overtaken only by work that is expected not to delay it, or that a container serves during its turn.
//! - Memory is *committed* when a start is admitted, and *occupied* from the container's creation to the end of its
//!   destruction. A start begins only when it fits in both [totals](crate::memory), so it never uses the memory of an
//!   evicted container that still exists.
//! - A container that runs a call is never paused or evicted to make room.
//! - Admission locks at most one queue at a time. Each method leaves its work as [`Effect`]s, which the caller performs
//!   after it has released the locks.
//!
//! | module | decides |
//! | --- | --- |
//! | `fair_queue` | whose request is next: the namespaces go round robin, and their actions in turn |
//! | `limiters` | whether that request gets a permit, or why it waits |
//! | `pass` | who may overtake a request that lacks memory |
//! | `supply` | which container a request gets |
//! | `reclaim`, `eviction` | what is paused or evicted to make room for it |
//! | `wait_or_evict` | whether a request evicts, or waits for the containers in use |
//! | `events` | what follows when a container has started, paused or been released |
//! | `warm_ups`, `stem_cells` | which containers start before any call needs them |
//! | `recursion` | which call is refused when a recursion has filled the node |
//! | `loans` | whether the node can spare one of an action's instances for a peer |
//! | `review` | when containers are sampled |
//!
//! Source: apache/openwhisk `ContainerPool.scala`, `ContainerPoolTests`; restatedev/restate `crates/vqueues`.

mod events;
mod eviction;
mod fair_queue;
mod limiters;
mod loans;
mod pass;
#[cfg(test)]
mod random_tests;
mod reclaim;
mod recursion;
mod report;
mod review;
#[cfg(test)]
mod simulation;
mod standalone;
mod stem_cells;
mod supply;
#[cfg(test)]
mod tests;
mod wait_or_evict;
mod warm_ups;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

pub(crate) use self::warm_ups::Initialization;
use self::{
    eviction::LazyOrder,
    fair_queue::{FairQueue, Starts},
    limiters::EvictedServers,
    pass::{Blocked, Scope},
};
pub use self::{
    limiters::{server_reserve, worker_uptime_after},
    report::{MemoryReport, PoolMemory},
    standalone::StandaloneScheduler,
};
use crate::{
    config::Limits,
    held::{ContainerId, Held, Share},
    memory::Memory,
    prewarm::{Cells, StemCell},
    queue::{Counters, Effect, HoldTime, Pool, PoolHandle, PoolRef, Rank, Total},
    spec::PoolId,
};

/// `C` is the handle of a container, `W` the channel of waiting work, and `E` the error of a failed creation.
#[derive(Debug)]
pub struct Admission<C, W, E> {
    /// The pools that have containers, requests or a minimum.
    pools: BTreeMap<PoolHandle, PoolRef<C, W>>,
    handles: HashMap<PoolId, PoolHandle>,
    /// The pools to forget when the event ends. Until then, their handles stay valid.
    emptied: Vec<PoolHandle>,
    requests: FairQueue<C, W>,
    node: Resources<C, W, E>,
}

/// The part of [`Admission`] that an event may use while it has locked a pool. It cannot reach another pool, so the locks
/// of queues never nest.
#[derive(Debug)]
struct Resources<C, W, E> {
    counters: Arc<Counters>,
    now: Instant,
    /// Every container is destroyed as soon as it is unused.
    is_closed: bool,
    memory: Memory,
    /// What the last pass has found about the requests that lack memory.
    blocked: Blocked,
    /// Admitted starts and resumes, which wait for memory to be vacated.
    starts: Starts,
    resumes: VecDeque<PoolHandle>,
    /// The creations that count against the concurrency limit.
    creating: BTreeSet<ContainerId>,
    next_container: u64,
    cells: Cells<C>,
    /// The stem cells that are being created.
    pending_cells: BTreeSet<ContainerId>,
    /// Pausing can lower a container's charge.
    can_shrink: bool,
    /// The memory of the containers that are being paused.
    pausing_bytes: u64,
    pause_order: LazyOrder<Instant>,
    eviction_order: LazyOrder<Rank>,
    /// The time that pools without a container have waited instead of evicting, less the cost of the evictions since.
    /// It counts towards the wait of later requests, so that many short waits eventually justify an eviction (see
    /// [`wait_or_evict`]).
    earlier_waits: Duration,
    evicted_servers: EvictedServers,
    /// The obsolete pools, each with the time at which it became obsolete.
    obsolete: BTreeMap<PoolHandle, Instant>,
    effects: Vec<Effect<C, W, E>>,
}

impl<C: Share, W, E> Admission<C, W, E> {
    /// Without `cores`, CPU is not a resource.
    pub fn new(limits: Limits, cores: Option<usize>, cells: Vec<StemCell>, now: Instant) -> Self {
        let memory = Memory::new(limits.memory.bytes());
        let node = Resources {
            counters: Arc::new(Counters::new(limits, cores, Arc::clone(memory.gate()))),
            now,
            is_closed: false,
            memory,
            blocked: Blocked::default(),
            starts: Starts::new(),
            resumes: VecDeque::new(),
            creating: BTreeSet::new(),
            next_container: 0,
            cells: Cells::new(cells),
            pending_cells: BTreeSet::new(),
            can_shrink: false,
            pausing_bytes: 0,
            pause_order: LazyOrder::new(),
            eviction_order: LazyOrder::new(),
            earlier_waits: Duration::ZERO,
            evicted_servers: EvictedServers::default(),
            obsolete: BTreeMap::new(),
            effects: Vec::new(),
        };
        Self { pools: BTreeMap::new(), handles: HashMap::new(), emptied: Vec::new(), requests: FairQueue::new(), node }
    }

    /// Says that pausing can lower a container's charge. It has no effect if pausing is disabled.
    pub fn enable_shrinking(&mut self) {
        self.node.can_shrink = self.node.counters.limits.pause_grace.is_some();
    }

    /// Sets the time of the following events.
    pub fn set_time(&mut self, now: Instant) {
        self.node.now = now;
    }

    /// Takes up what the actor of `pool` has decided: its request, the starts that it no longer wants, and its expiries.
    pub(crate) fn visit(&mut self, pool: &PoolRef<C, W>) {
        let Some(mut locked) = pool.try_lock() else { return };
        if !std::mem::replace(&mut locked.is_registered, true) {
            self.handles.insert(locked.spec.id.clone(), pool.handle);
            self.pools.insert(pool.handle, pool.clone());
        }
        let namespace = locked.spec.id.namespace.clone();
        drop(locked);
        self.update(pool.handle, |node, pool| node.expire(pool));
        self.shed_calls(&namespace);
    }

    /// Ends an event: publishes what queues read without this lock, and returns the work to do.
    pub fn take_effects(&mut self) -> Vec<Effect<C, W, E>> {
        for handle in std::mem::take(&mut self.emptied) {
            self.forget_if_unused(handle);
        }
        let Resources { counters, memory, blocked, cells, effects, .. } = &mut self.node;
        let is_open = counters.is_open.load(Relaxed);
        counters.set_window(blocked.window.for_calls, blocked.sole_pool());
        if is_open && blocked.window.for_calls > HoldTime::Timed(Duration::ZERO) {
            memory.gate().open();
        } else {
            memory.gate().close();
        }
        let is_contended = !self.requests.is_empty() || !is_open;
        counters.is_contended.store(is_contended, Relaxed);
        if is_contended {
            counters.needs_review.notify_one();
        }
        counters.occupied_bytes.store(memory.used(), Relaxed);
        counters.prewarmed_bytes.store(cells.ready_bytes(), Relaxed);
        std::mem::take(effects)
    }

    /// Refuses new work from now on. Afterwards no lease begins or ends on the warm path.
    pub fn drain(&mut self) {
        self.node.counters.is_open.store(false, Relaxed);
        self.node.memory.gate().close();
        // Wait for the warm calls that passed the gate before it closed, so that `in_use` includes them.
        self.pools.values().for_each(|pool| drop(pool.lock()));
    }

    /// Refuses the work of the pools that it knows, and destroys their containers as soon as they are unused.
    pub fn close(&mut self) {
        self.drain();
        self.node.is_closed = true;
        self.requests = FairQueue::new();
        self.node.blocked = Blocked::default();
        for handle in Vec::from_iter(self.pools.keys().copied()) {
            self.with_pool(handle, Resources::close);
        }
        for held in self.node.cells.take_all() {
            self.node.destroy(held);
        }
    }

    pub fn is_open(&self) -> bool {
        self.node.is_open()
    }

    pub fn is_closed(&self) -> bool {
        self.node.is_closed
    }

    /// The numbers of leases and of waiters.
    pub fn in_use(&self) -> (usize, usize) {
        (self.node.counters.total(Total::Leases), self.node.counters.total(Total::Waiters))
    }

    pub fn memory(&self) -> &Memory {
        &self.node.memory
    }

    pub(crate) fn counters(&self) -> &Arc<Counters> {
        &self.node.counters
    }

    /// The pool `id`, if it has containers, requests or a minimum.
    pub fn find(&self, id: &PoolId) -> Option<&PoolRef<C, W>> {
        self.pools.get(self.handles.get(id)?)
    }

    /// # Panics
    /// If the pool is not registered. Each of its containers keeps it registered.
    pub(crate) fn pool(&self, handle: PoolHandle) -> &PoolRef<C, W> {
        self.pools.get(&handle).expect("a pool with a container or a request is registered")
    }

    /// Applies `event` to one pool, and then admits the requests that it has made room for.
    fn update(&mut self, handle: PoolHandle, event: impl FnOnce(&mut Resources<C, W, E>, &mut Pool<C, W>)) {
        self.with_pool(handle, event);
        self.queue_request(handle);
        self.serve(Scope::Front(Some(handle)));
    }

    fn update_id(&mut self, id: &PoolId, event: impl FnOnce(&mut Resources<C, W, E>, &mut Pool<C, W>)) {
        if let Some(&handle) = self.handles.get(id) {
            self.update(handle, event);
        }
    }

    /// Runs `event` under the lock of one pool's queue.
    fn with_pool<T>(
        &mut self,
        handle: PoolHandle,
        event: impl FnOnce(&mut Resources<C, W, E>, &mut Pool<C, W>) -> T,
    ) -> T {
        let mut pool = self.pools.get(&handle).expect("a pool with a container or a request is registered").lock();
        let result = event(&mut self.node, &mut pool);
        self.node.settle(&mut pool);
        self.node.rank(&mut pool);
        if pool.owns_nothing() {
            self.emptied.push(handle);
        }
        result
    }

    /// Admits the requests that can be, and begins their resumes and starts.
    fn serve(&mut self, scope: Scope) {
        self.admit_requests(scope);
        self.begin_resumes();
        self.begin_starts();
        if self.node.is_uncontended() {
            self.node.refill_cells();
        }
    }

    /// Ends an event that concerns no single pool.
    fn finish(&mut self) {
        self.serve(Scope::Front(None));
    }

    fn forget_if_unused(&mut self, handle: PoolHandle) {
        let Some(reference) = self.pools.get(&handle).cloned() else { return };
        let pool = &mut *reference.lock();
        if !pool.owns_nothing() {
            return;
        }
        let node = &mut self.node;
        node.eviction_order.remove(handle, &mut pool.eviction_bound);
        node.pause_order.remove(handle, &mut pool.pause_bound);
        node.evicted_servers.include(pool, node.now);
        node.obsolete.remove(&handle);
        node.effects.push(Effect::PoolEmptied { spec: Arc::clone(&pool.spec) });
        // The pool may be registered again, after its version has returned to service.
        (pool.is_registered, pool.is_obsolete, pool.wait_cause) = (false, false, None);
        pool.deactivate();
        self.handles.remove(&pool.spec.id);
        self.pools.remove(&handle);
    }
}

impl<C, W, E> Resources<C, W, E> {
    fn is_open(&self) -> bool {
        self.counters.is_open.load(Relaxed)
    }

    /// Whether a request could use the memory of the next call that ends.
    fn is_memory_awaited(&self) -> bool {
        self.blocked.window.for_calls.timed().is_some()
    }

    /// Whether containers may be started in advance: no request waits for memory, or for its start to begin.
    fn is_uncontended(&self) -> bool {
        self.is_open() && !self.is_memory_awaited() && self.starts.is_empty() && self.resumes.is_empty()
    }

    /// Occupies `bytes` and one of the concurrent creations.
    fn begin_creation(&mut self, bytes: u64) -> ContainerId {
        let id = ContainerId(self.next_container);
        self.next_container += 1;
        self.memory.occupy(bytes);
        self.creating.insert(id);
        id
    }

    /// The container's memory stays occupied until [`Admission::destroyed`].
    fn destroy(&mut self, held: Held<C>) {
        self.memory.uncommit(held.bytes);
        self.memory.remove_fork(held.id);
        self.effects.push(Effect::Destroy { held, evicted: false });
    }

    /// Destroys an idle or paused container. It is `evicted` if its resources are needed.
    fn destroy_unused(&mut self, held: Held<C>, evicted: bool) {
        self.memory.not_idle(held.bytes);
        self.memory.uncommit(held.bytes);
        self.memory.remove_fork(held.id);
        self.effects.push(Effect::Destroy { held, evicted });
    }

    /// Frees memory that no container has to be destroyed for.
    fn free(&mut self, bytes: u64) {
        self.memory.uncommit(bytes);
        self.memory.vacate(bytes);
    }
}
