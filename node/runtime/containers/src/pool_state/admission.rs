//! Node-wide admission: queues a request, finds memory for a waiter, and begins starts.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::ByteSize;

use super::{
    ActionId, ActionPool, ContainerId, Effect, Effects, Held, Idle, Limits, Phase, PoolState, Refusal, Share, WaiterId,
    action::{Action, Waiter},
    eviction::EvictionOrder,
    eviction_delay::EvictionDelay,
    fairness::{FairBuffer, Starts},
    policy::EvictedServers,
    queue_pass::PassScope,
    shrinking::PauseOrder,
    warm_ups::Stage,
};
use crate::{
    Need,
    memory::{Memory, Ticket},
    need::AdmissionTerms,
    prewarm::{Cells, StemCell},
};

/// The resources that all actions of a node share.
#[derive(Debug)]
pub(super) struct Admission<C, W, E> {
    pub limits: Limits,
    pub phase: Phase,
    pub memory: Memory,
    pub buffer: FairBuffer,
    pub cells: Cells<C>,
    /// The stem cells that are being created.
    pub pending_cells: BTreeSet<ContainerId>,
    /// The actions whose containers are obsolete unless they were used after this time.
    pub obsolete: BTreeMap<ActionId, Instant>,
    pub eviction: EvictionOrder,
    pub eviction_delay: EvictionDelay,
    /// Pausing can lower a container's charge.
    pub can_shrink: bool,
    pub pause_order: PauseOrder,
    /// The memory of the containers that are being paused.
    pub pausing_bytes: u64,
    /// Admitted resumes of shrunk containers, which wait for memory to be released.
    pub resumes: VecDeque<(ActionId, Idle<C>)>,
    pub starts: Starts,
    /// Calls that run for less than this may overtake the waiters that lack memory.
    pub backfill_window: Duration,
    /// Waiters that have lacked memory while others passed them. They keep their turn as the namespaces rotate.
    pub overtaken: BTreeMap<Ticket, ActionId>,
    /// Set while a task or worker is admitted, which must not evict the last server of an app with traffic.
    pub spares_servers: bool,
    pub evicted_servers: EvictedServers,
    /// The time of the last request or review.
    pub now: Option<Instant>,
    /// Creations that count against the concurrency limit.
    pub creating: BTreeSet<ContainerId>,
    /// The effects of the current event.
    pub effects: Effects<C, W, E>,
    next_container: u64,
    next_ticket: u64,
}

impl<C: Share, W, E> PoolState<C, W, E> {
    /// Handles a request that missed the warm path, creating the action's pool if it has none.
    pub fn acquire(&mut self, need: Need, waiter: WaiterId, reply: W, now: Instant) -> Effects<C, W, E> {
        let pool = self.pool_for(need);
        self.enqueue(&pool, AdmissionTerms::default(), waiter, reply, now)
    }

    pub(super) fn pool_for(&self, need: Need) -> Arc<ActionPool<C, W>> {
        match self.actions.find(&need.key) {
            Some(id) => Arc::clone(self.actions.pool(id)),
            None => ActionPool::new(need, &self.counters),
        }
    }

    /// Adds a waiter to `pool` and to the run buffer, and serves it at once if possible.
    pub(crate) fn enqueue(
        &mut self,
        pool: &Arc<ActionPool<C, W>>,
        terms: AdmissionTerms,
        waiter: WaiterId,
        reply: W,
        now: Instant,
    ) -> Effects<C, W, E> {
        if let Some(refusal) = self.node.refusal(&pool.need) {
            return vec![Effect::Refuse { reply, refusal }];
        }
        let (id, ticket) = (self.actions.register(pool), Ticket(self.node.next_ticket));
        self.node.next_ticket += 1;
        self.node.now = Some(now);
        let depth = terms.depth.min(AdmissionTerms::MAX_DEPTH);
        self.apply(id, |action, node| {
            action.set_terms(terms, node);
            action.waiters.push_back(Waiter { id: waiter, ticket, reply, since: now, depth });
        });
        self.node.buffer.push(&pool.need.key.namespace, ticket, id, now);
        self.serve(PassScope::Front(Some(id)));
        if let Some((ticket, id)) = self.node.buffer.shed(&pool.need.key.namespace, ticket) {
            // In a long queue the rejected request was the head, so `update` may admit the next one.
            return self.update(id, |action, node| action.reject(ticket, node));
        }
        self.take_effects()
    }

    /// Admits the waiters that can run, and begins their resumes and starts.
    pub(super) fn serve(&mut self, scope: PassScope) {
        self.admit_waiters(scope);
        self.begin_resumes();
        self.begin_starts();
    }

    /// Admits the waiter with `ticket`, unless it lacks memory.
    pub(super) fn admit(&mut self, ticket: Ticket, id: ActionId) -> bool {
        self.apply(id, |action, node| action.admit_without_memory(ticket, node))
            || self.admit_to_shrunk(id).unwrap_or_else(|| self.admit_to_start(id))
    }

    fn admit_to_start(&mut self, id: ActionId) -> bool {
        let fits = self.make_room(self.actions.pool(id).need.memory.bytes(), 0, |_| true);
        if fits {
            self.apply(id, Action::queue_start);
            self.evict_ahead();
        }
        fits
    }

    /// Begins queued starts in order, then refills the stem cells if nothing is waiting.
    fn begin_starts(&mut self) {
        while self.node.creating.len() < self.node.limits.creations
            && self.node.resumes.is_empty()
            && let Some(&id) = self.node.starts.front()
            && self.node.memory.has_room(self.actions.pool(id).need.memory.bytes())
        {
            self.node.starts.pop_front();
            self.apply(id, |action, node| {
                action.queued -= 1;
                // The run buffer has been served already, so it must not be left waiting for this memory.
                if node.buffer.is_empty() && action.is_start_too_late() {
                    node.memory.uncommit(action.bytes());
                    action.deferred += 1;
                } else {
                    node.cells.cold_start(&action.need);
                    node.begin_start(action);
                }
            });
        }
        if self.node.is_uncontended() {
            self.node.refill_cells();
        }
    }
}

impl<C, W, E> Admission<C, W, E> {
    pub fn new(limits: Limits, cells: Vec<StemCell>) -> Self {
        Self {
            phase: Phase::Open,
            memory: Memory::new(limits.memory.bytes()),
            buffer: FairBuffer::new(limits.run_buffer),
            cells: Cells::new(cells),
            pending_cells: BTreeSet::new(),
            obsolete: BTreeMap::new(),
            eviction: EvictionOrder::default(),
            eviction_delay: EvictionDelay::default(),
            can_shrink: false,
            pause_order: PauseOrder::default(),
            pausing_bytes: 0,
            resumes: VecDeque::new(),
            starts: Starts::new(),
            backfill_window: Duration::MAX,
            overtaken: BTreeMap::new(),
            spares_servers: false,
            evicted_servers: EvictedServers::default(),
            now: None,
            creating: BTreeSet::new(),
            effects: Vec::new(),
            next_container: 0,
            next_ticket: 0,
            limits,
        }
    }

    /// Why `need` can never be served, if so.
    fn refusal(&self, need: &Need) -> Option<Refusal<E>> {
        if self.phase != Phase::Open {
            return Some(Refusal::ShuttingDown);
        }
        let largest = ByteSize(self.memory.limit());
        (need.memory.bytes() > largest.bytes()).then_some(Refusal::TooLarge { needed: need.memory, largest })
    }

    /// Whether containers may be started in advance: no call is waiting for memory or for its start to begin.
    pub fn is_uncontended(&self) -> bool {
        self.phase == Phase::Open && !self.is_memory_awaited() && self.starts.is_empty() && self.resumes.is_empty()
    }

    /// Whether a waiter could use the memory of the next call that ends.
    pub fn is_memory_awaited(&self) -> bool {
        self.backfill_window < Duration::MAX
    }

    /// Whether `bytes` would fit without the containers that are idle, prewarmed or, if that frees memory, being paused.
    pub fn may_fit(&self, bytes: u64) -> bool {
        let pausing = if self.can_shrink { self.pausing_bytes } else { 0 };
        let reclaimable = self.memory.evictable() + self.cells.ready_bytes() + pausing;
        self.memory.committed() - reclaimable + bytes <= self.memory.limit()
    }

    /// Whether a pause will soon free memory, or a stem cell will soon be ready to be evicted.
    pub fn expects_memory(&self) -> bool {
        (self.can_shrink && self.pausing_bytes > 0) || !self.pending_cells.is_disjoint(&self.creating)
    }

    /// Begins to create a container for `action`. Its memory must be committed.
    fn begin_start(&mut self, action: &mut Action<C, W>) {
        let id = self.begin_creation(action.bytes());
        action.creating += 1;
        self.effects.push(Effect::Start { action: action.id(), id, need: Arc::clone(&action.need) });
    }

    /// Like [`Admission::begin_start`], for a container that no call needs yet.
    pub fn begin_warm_up(&mut self, action: &mut Action<C, W>, now: Instant) {
        let id = self.begin_creation(action.bytes());
        action.warm_ups.add(id, Stage::Creating, now, &mut self.memory);
        self.effects.push(Effect::Start { action: action.id(), id, need: Arc::clone(&action.need) });
    }

    /// Occupies `bytes` and one of the concurrent creations.
    pub fn begin_creation(&mut self, bytes: u64) -> ContainerId {
        let id = ContainerId(self.next_container);
        self.next_container += 1;
        self.memory.occupy(bytes);
        self.creating.insert(id);
        id
    }

    /// Schedules a container's destruction. Its memory stays occupied until [`PoolState::destroyed`].
    pub fn destroy(&mut self, held: Held<C>) {
        self.memory.uncommit(held.bytes);
        self.effects.push(Effect::Destroy { held, evicted: false });
    }

    /// Like [`Admission::destroy`], for an idle or paused container whose resources are needed.
    pub fn evict(&mut self, held: Held<C>) {
        self.memory.not_idle(held.bytes);
        self.memory.uncommit(held.bytes);
        self.effects.push(Effect::Destroy { held, evicted: true });
    }

    /// Releases the memory of a container that is gone without having to be destroyed.
    pub fn release(&mut self, bytes: u64) {
        self.memory.uncommit(bytes);
        self.memory.vacate(bytes);
    }
}
