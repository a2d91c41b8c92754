//! Node-wide admission: queues a request, finds memory for the waiter at the head of the run buffer, and begins starts.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Instant,
};

use protocol::ByteSize;

use super::{
    ActionId, ActionPool, ContainerId, Effect, Effects, Held, Idle, Limits, Phase, PoolState, Refusal, Share, WaiterId,
    action::{Action, Waiter},
    backfill::Candidates,
    eviction::EvictionOrder,
    eviction_delay::EvictionDelay,
    fairness::{FairBuffer, Starts},
    shrinking::PauseOrder,
    warm_ups::Stage,
};
use crate::{
    Need,
    memory::{Memory, Ticket},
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
    pub backfill: Candidates,
    /// When the last request arrived.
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
        let pool = match self.actions.find(&need.key) {
            Some(id) => Arc::clone(self.actions.pool(id)),
            None => ActionPool::new(need, &self.counters),
        };
        self.enqueue(&pool, waiter, reply, now)
    }

    /// Adds a waiter to `pool` and to the run buffer, and serves it at once if possible.
    pub(crate) fn enqueue(
        &mut self,
        pool: &Arc<ActionPool<C, W>>,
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
        self.apply(id, |action, _| action.waiters.push_back(Waiter { id: waiter, ticket, reply, since: now }));
        self.node.buffer.push(&pool.need.key.namespace, ticket, id, now);
        self.serve();
        if let Some((ticket, id)) = self.node.buffer.shed(&pool.need.key.namespace, ticket) {
            // In a long queue the rejected request was the head, so `update` may admit the next one.
            return self.update(id, |action, node| action.reject(ticket, node));
        }
        self.take_effects()
    }

    /// Admits waiters from the head of the run buffer until one does not fit.
    pub(super) fn serve(&mut self) {
        let mut passed_over = Vec::new();
        while let Some((ticket, id)) = self.node.buffer.head() {
            if !self.admit_to_existing(ticket, id).unwrap_or_else(|| self.admit_to_start(id)) {
                if self.waits_for_command(id)
                    && let Some(since) = self.node.buffer.take_head(ticket)
                {
                    passed_over.push((ticket, id, since));
                    continue;
                }
                self.backfill(id);
                // Backfilling may have served the head itself.
                if self.node.buffer.head() == Some((ticket, id)) {
                    break;
                }
                continue;
            }
            self.node.buffer.serve(ticket);
        }
        for (ticket, id, since) in passed_over {
            self.node.buffer.put_back(&self.actions.pool(id).need.key.namespace, ticket, id, since);
        }
        self.begin_resumes();
        self.begin_starts();
    }

    /// Whether a container of the action `id` fits only after a task or worker has ended. That may take hours, so its
    /// waiters must not hold up the others.
    fn waits_for_command(&self, id: ActionId) -> bool {
        let (need, commands) = (&self.actions.pool(id).need, self.counters.command_bytes());
        commands > 0 && commands + need.memory.bytes() > self.node.memory.limit()
    }

    /// Admits the waiter with `ticket` without a start. `Some(false)`: it waits for the memory to resume a container.
    pub(super) fn admit_to_existing(&mut self, ticket: Ticket, id: ActionId) -> Option<bool> {
        let is_admitted = self.apply(id, |action, node| action.admit_without_memory(ticket, node));
        is_admitted.then_some(true).or_else(|| self.admit_to_shrunk(id))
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
            backfill: Candidates::default(),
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
        self.phase == Phase::Open && self.buffer.is_empty() && self.starts.is_empty() && self.resumes.is_empty()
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
