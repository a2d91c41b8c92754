//! The state machine that assigns, starts, evicts, pauses and removes containers. It has no clock, I/O or actor, and
//! returns the work to do as [`Effect`]s.
//!
//! A waiter gets the first of these that is available:
//! 1. A container of its action: the fullest shared one with a free slot, the most recently used idle one, a pending or
//!    initializing one with a spare slot, a paused one, or one being paused.
//! 2. A stem cell of exactly its kind and memory.
//! 3. A new container, if memory is free or evicting idle containers of any action (least recently used first) would
//!    free enough.
//! 4. An entry in the run buffer, which is FIFO across all actions. Not even the warm path overtakes it, so small
//!    requests cannot starve a large one. A long queue also serves its newest entries; see [`RunBuffer`].
//!
//! A waiter with a reserved slot in a pending container is *admitted*. A container that becomes free goes to its
//! action's first admitted waiter, and a start that this makes unnecessary is cancelled unless it has begun.
//!
//! Source: apache/openwhisk `ContainerPool.scala`, `ContainerPoolTests`.

mod action;
mod admission;
mod decision;
mod lifecycle;
#[cfg(test)]
mod random_tests;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeSet, VecDeque},
    time::Instant,
};

pub use action::{ActionId, Idle};
use action::{Actions, Released, Waiter};
pub use decision::{ContainerId, Effect, Effects, Held, Limits, Refusal, Share, WaiterId};
use protocol::{ByteSize, peer::gossip::NodeLoad};

use crate::{
    Need, PoolKey, StartKind,
    memory::{Memory, RunBuffer, Ticket},
    prewarm::{CellId, Cells, Failed, StemCell},
    report::{ActionReport, PoolReport, PrewarmReport},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// No new waiters; those there are still served.
    Draining,
    /// Everything that comes back is destroyed.
    Closed,
}

/// The pools of one node. `C` is the container type, `W` a waiter's reply channel, and `E` the creation error.
#[derive(Debug)]
pub struct PoolState<C, W, E> {
    limits: Limits,
    phase: Phase,
    memory: Memory,
    buffer: RunBuffer<ActionId>,
    actions: Actions<C, W>,
    cells: Cells<C>,
    /// Queued starts, waiting for memory to be released or for other creations to finish.
    starts: VecDeque<ActionId>,
    /// Creations that count against the concurrency limit.
    creating: BTreeSet<ContainerId>,
    next_container: u64,
    next_ticket: u64,
    effects: Vec<Effect<C, W, E>>,
}

impl<C: Share, W, E> PoolState<C, W, E> {
    pub fn new(limits: Limits, cells: Vec<StemCell>) -> Self {
        Self {
            phase: Phase::Open,
            memory: Memory::new(limits.memory.bytes()),
            buffer: RunBuffer::new(limits.run_buffer),
            actions: Actions::new(),
            cells: Cells::new(cells),
            starts: VecDeque::new(),
            creating: BTreeSet::new(),
            next_container: 0,
            next_ticket: 0,
            effects: Vec::new(),
            limits,
        }
    }

    /// The warm path: leases a container of `key`. `None` if there is none or the run buffer is not empty.
    pub fn take_warm(&mut self, key: &PoolKey) -> Option<(ActionId, Held<C>)> {
        if !self.buffer.is_empty() || self.phase != Phase::Open {
            return None;
        }
        let id = self.actions.find(key)?;
        let action = self.actions.get(id);
        let held = match action.take_shared_slot() {
            Some(held) => held,
            None => {
                let held = action.idle.pop()?.held;
                self.memory.not_idle(held.bytes);
                action.lend(held)
            }
        };
        action.busy += 1;
        Some((id, held))
    }

    /// Handles a request that missed the warm path.
    pub fn acquire(&mut self, need: Need, waiter: WaiterId, reply: W, now: Instant) -> Effects<C, W, E> {
        let largest = self.memory.limit().saturating_sub(self.cells.bytes_withheld_from(&need));
        if self.phase != Phase::Open {
            self.effects.push(Effect::Refuse { reply, refusal: Refusal::ShuttingDown });
        } else if need.memory.bytes() > largest {
            let refusal = Refusal::TooLarge { needed: need.memory, largest: ByteSize(largest) };
            self.effects.push(Effect::Refuse { reply, refusal });
        } else {
            let ticket = Ticket(self.next_ticket);
            self.next_ticket += 1;
            let id = self.actions.find_or_insert(need);
            self.actions.get(id).waiters.push_back(Waiter { id: waiter, ticket, reply, since: now });
            self.buffer.push(ticket, id, now);
            self.serve();
            // On overflow reject this request, unless it was already served and requeued waiters caused the overflow.
            if self.buffer.is_over_full() && self.buffer.remove(ticket) {
                let waiters = &mut self.actions.get(id).waiters;
                let at = waiters.iter().rposition(|waiter| waiter.ticket == ticket);
                if let Some(refused) = at.and_then(|at| waiters.remove(at)) {
                    self.effects.push(Effect::Refuse { reply: refused.reply, refusal: Refusal::Full });
                }
                // In a long queue the rejected request was the head, and the next one may fit.
                self.serve();
                self.forget_if_unused(id);
            }
        }
        self.take_effects()
    }

    /// Cancels a waiter. No effect if it was already served.
    pub fn cancel(&mut self, key: &PoolKey, waiter: WaiterId) -> Effects<C, W, E> {
        let Some(id) = self.actions.find(key) else { return Vec::new() };
        let action = self.actions.get(id);
        let Some(at) = action.waiters.iter().position(|other| other.id == waiter) else { return Vec::new() };
        if let Some(gone) = action.waiters.remove(at) {
            if at < action.admitted {
                action.admitted -= 1;
            } else {
                self.buffer.remove(gone.ticket);
            }
        }
        self.cancel_excess_starts(id);
        self.serve();
        self.forget_if_unused(id);
        self.take_effects()
    }

    /// A lease ended well: its container has its code and is ready for the next.
    pub fn give_back(&mut self, id: ActionId, mut held: Held<C>, now: Instant) -> Effects<C, W, E> {
        held.start = StartKind::Warm;
        self.hand_back(id, held, now)
    }

    /// Returns a container unused because its waiter was cancelled.
    pub fn hand_back(&mut self, id: ActionId, held: Held<C>, now: Instant) -> Effects<C, W, E> {
        let action = self.actions.get(id);
        action.busy -= 1;
        match action.leave(held, false) {
            Released::Free(held) => self.offer(id, held, now),
            Released::InUse => self.slots_freed(id),
            Released::Condemned(held) => return self.end(id, held),
        }
        self.take_effects()
    }

    /// Opens an initialized shared container to other activations. `held` is an extra handle from the initializing
    /// lease.
    pub fn opened(&mut self, id: ActionId, mut held: Held<C>) -> Effects<C, W, E> {
        held.start = StartKind::Warm;
        self.actions.get(id).open(held);
        self.slots_freed(id);
        self.take_effects()
    }

    /// Ends a lease whose container must not be reused. Other activations in it may finish first.
    pub fn discard(&mut self, id: ActionId, held: Held<C>) -> Effects<C, W, E> {
        let action = self.actions.get(id);
        action.busy -= 1;
        match action.leave(held, true) {
            Released::Free(held) | Released::Condemned(held) => self.end(id, held),
            Released::InUse => self.take_effects(),
        }
    }

    fn end(&mut self, id: ActionId, held: Held<C>) -> Effects<C, W, E> {
        self.destroy(held, false);
        // Waiters may have reserved slots in an uninitialized container.
        self.requeue_unreserved(id);
        self.serve();
        self.forget_if_unused(id);
        self.take_effects()
    }

    pub fn started(&mut self, id: ActionId, container: ContainerId, value: C, now: Instant) -> Effects<C, W, E> {
        self.creating.remove(&container);
        let action = self.actions.get(id);
        action.creating -= 1;
        let held = Held { id: container, bytes: action.bytes(), start: StartKind::Cold, container: value };
        self.offer(id, held, now);
        self.begin_starts();
        self.take_effects()
    }

    pub fn start_failed(&mut self, id: ActionId, container: ContainerId, error: E) -> Effects<C, W, E> {
        self.creating.remove(&container);
        let action = self.actions.get(id);
        action.creating -= 1;
        let bytes = action.bytes();
        self.memory.uncommit(bytes);
        self.memory.vacate(bytes);
        // The failure of a surplus start fails no waiter.
        if action.pending_slots() < action.admitted {
            action.admitted -= 1;
            if let Some(first) = action.waiters.pop_front() {
                self.effects.push(Effect::Refuse { reply: first.reply, refusal: Refusal::Create(error) });
            }
        }
        self.requeue_unreserved(id);
        self.serve();
        self.forget_if_unused(id);
        self.take_effects()
    }

    /// Exempts a slow creation, such as one waiting for a registry, from the concurrency limit.
    pub fn takes_long(&mut self, container: ContainerId) -> Effects<C, W, E> {
        self.creating.remove(&container);
        self.begin_starts();
        self.take_effects()
    }

    /// A container is destroyed: its memory is free.
    pub fn destroyed(&mut self, bytes: u64) -> Effects<C, W, E> {
        self.memory.vacate(bytes);
        self.begin_starts();
        self.take_effects()
    }

    pub fn cell_created(
        &mut self,
        cell: CellId,
        id: ContainerId,
        bytes: u64,
        value: C,
        now: Instant,
    ) -> Effects<C, W, E> {
        self.creating.remove(&id);
        let held = Held { id, bytes, start: StartKind::Prewarmed, container: value };
        if self.phase == Phase::Closed {
            self.cells.discard(cell);
            self.destroy(held, false);
        } else {
            self.cells.created(cell, held, now);
        }
        self.serve();
        self.take_effects()
    }

    /// Cancels a stem cell whose creation has not begun.
    pub fn cell_called_off(&mut self, cell: CellId, id: ContainerId, bytes: u64) -> Effects<C, W, E> {
        self.creating.remove(&id);
        self.cells.discard(cell);
        self.memory.uncommit(bytes);
        self.memory.vacate(bytes);
        self.serve();
        self.take_effects()
    }

    /// Records a failed stem cell creation. `reason` is logged.
    pub fn cell_failed(&mut self, cell: CellId, id: ContainerId, reason: String) -> Effects<C, W, E> {
        self.creating.remove(&id);
        let Failed { bytes, retry, is_news } = self.cells.failed(cell, reason.clone());
        self.memory.uncommit(bytes);
        self.memory.vacate(bytes);
        if let Some(after) = retry {
            self.effects.push(Effect::RetryCell { cell, after, news: is_news.then_some(reason) });
        }
        self.serve();
        self.take_effects()
    }

    pub fn retry_cell(&mut self, cell: CellId) -> Effects<C, W, E> {
        self.cells.retry(cell);
        self.begin_starts();
        self.take_effects()
    }

    /// Resizes reactive stem cell pools from the cold starts since the last call, and removes expired cells.
    pub fn adjust_cells(&mut self, now: Instant) -> Effects<C, W, E> {
        if self.phase == Phase::Open {
            for held in self.cells.adjust(now) {
                self.destroy(held, false);
            }
            self.serve();
        }
        self.take_effects()
    }

    /// Whether [`PoolState::adjust_cells`] is to be called from time to time.
    pub fn cells_are_reactive(&self) -> bool {
        self.cells.are_reactive()
    }

    /// Creates the first stem cells.
    pub fn open(&mut self) -> Effects<C, W, E> {
        self.begin_starts();
        self.take_effects()
    }

    pub fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    pub fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// Whether `key` has any containers or waiters.
    pub fn knows(&self, key: &PoolKey) -> bool {
        self.actions.find(key).is_some()
    }

    /// Whether `key` has a waiter that is not admitted yet.
    pub fn lacks_memory(&mut self, key: &PoolKey) -> bool {
        let action = self.actions.find(key).map(|id| self.actions.get(id));
        action.is_some_and(|action| action.waiters.len() > action.admitted)
    }

    /// Leases out and callers waiting.
    pub fn in_use(&self) -> (usize, usize) {
        self.actions
            .iter()
            .fold((0, 0), |(busy, waiting), (_, action)| (busy + action.busy, waiting + action.waiters.len()))
    }

    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// How busy the pools are, for placement. `cores`: of the node.
    pub fn load(&self, cores: u16) -> NodeLoad {
        let mib = |bytes: u64| (bytes >> 20) as u32;
        let mut load = NodeLoad {
            cores,
            memory_free_mb: mib(self.memory.limit().saturating_sub(self.memory.occupied())),
            memory_reclaimable_mb: mib(self.memory.evictable()),
            ..NodeLoad::default()
        };
        for (_, action) in self.actions.iter() {
            load.running += action.used() as u32;
            load.queued += action.waiters.len() as u32;
            // Paused containers count as idle: resuming is far cheaper than starting.
            if action.idle.len() + action.paused.len() + action.with_free_slot() > 0 {
                load.idle.push(action.hash);
            }
        }
        load.idle.sort_unstable();
        load
    }

    /// The state, for people and tests.
    pub fn report(&self) -> PoolReport {
        let actions = self.actions.iter().map(|(_, action)| ActionReport {
            namespace: action.need.key.namespace.to_string(),
            action: action.need.key.action.to_string(),
            revision: action.need.key.revision.0,
            kind: action.need.kind.clone(),
            memory_mb: action.need.memory.as_mib(),
            idle: action.idle.len(),
            paused: action.paused.len() + action.pausing,
            busy: action.used(),
            starting: action.queued + action.creating,
            waiters: action.waiters.len(),
        });
        let prewarmed = self.cells.counts().map(|(config, wanted, ready, creating)| PrewarmReport {
            kind: config.kind.clone(),
            memory_mb: config.memory.as_mib(),
            wanted,
            ready,
            creating,
        });
        PoolReport {
            memory_total: self.memory.limit(),
            memory_used: self.memory.occupied(),
            memory_idle: self.memory.evictable(),
            run_buffer: self.buffer.len(),
            draining: self.phase != Phase::Open,
            actions: actions.collect(),
            prewarmed: prewarmed.collect(),
        }
    }

    fn take_effects(&mut self) -> Effects<C, W, E> {
        std::mem::take(&mut self.effects)
    }
}
