//! Serving the run buffer: what the waiter at its head gets, and what has to be started or evicted for it.

use std::time::Instant;

use super::{ActionId, ContainerId, Effect, Held, Idle, Phase, PoolState, Share};
use crate::{StartKind, memory::Ticket};

impl<C: Share, W, E> PoolState<C, W, E> {
    /// Gives a free container to the action's first admitted waiter, or makes it idle. Does no further work unless
    /// something is queued, which keeps the warm path cheap.
    pub(super) fn offer(&mut self, id: ActionId, held: Held<C>, now: Instant) {
        if self.phase == Phase::Closed {
            self.destroy(held, false);
            self.forget_if_unused(id);
            return;
        }
        let action = self.actions.get(id);
        if action.admitted > 0 {
            action.admitted -= 1;
            let held = action.lend(held);
            self.hand_to_first(id, held);
            self.fill(id);
        } else {
            self.make_idle(id, held, now);
        }
        self.reassign_capacity(id);
    }

    /// Assigns free slots in shared containers, to admitted waiters first.
    pub(super) fn slots_freed(&mut self, id: ActionId) {
        self.fill(id);
        self.reassign_capacity(id);
    }

    /// Gives admitted waiters the free slots in shared containers.
    fn fill(&mut self, id: ActionId) {
        let action = self.actions.get(id);
        while action.admitted > 0
            && let Some(held) = action.take_shared_slot()
        {
            action.admitted -= 1;
            action.hand_to_first(id, held, &mut self.effects);
        }
    }

    /// Cancels surplus starts and offers the freed capacity to other waiters.
    fn reassign_capacity(&mut self, id: ActionId) {
        if !self.starts.is_empty() {
            self.cancel_excess_starts(id);
        }
        if !self.starts.is_empty() || !self.buffer.is_empty() {
            self.serve();
        }
    }

    /// Admits waiters from the head of the run buffer until one does not fit.
    pub(super) fn serve(&mut self) {
        while let Some((ticket, id)) = self.buffer.head() {
            if !self.admit(ticket, id) {
                break;
            }
        }
        self.begin_starts();
    }

    /// Gives the waiter with `ticket` a container or a reservation. Returns false if memory is insufficient.
    fn admit(&mut self, ticket: Ticket, id: ActionId) -> bool {
        let action = self.actions.get(id);
        action.promote(ticket);
        if let Some(held) = action.take_shared_slot() {
            self.hand_to_first(id, held);
        } else if let Some(idle) = action.idle.pop() {
            self.memory.not_idle(idle.held.bytes);
            let held = action.lend(idle.held);
            self.hand_to_first(id, held);
        } else if action.pending_slots() > action.admitted {
            // A spare slot in a shared container, or a start whose waiter was cancelled or served elsewhere.
            action.admitted += 1;
        } else if let Some((idle, _)) = action.paused.pop_back() {
            action.resuming += 1;
            action.admitted += 1;
            self.memory.not_idle(idle.held.bytes);
            let need = action.need.clone();
            self.effects.push(Effect::Resume { action: id, need, idle });
        } else if action.pausing > action.pausing_claimed {
            action.pausing_claimed += 1;
            action.admitted += 1;
        } else if let Some(held) = self.cells.take(&action.need) {
            // The cell goes to the action's first waiter. If that waiter was admitted, this one inherits its
            // reservation.
            let held = action.lend(held);
            self.hand_to_first(id, held);
        } else {
            let bytes = action.bytes();
            if !self.memory.fits(bytes) && !self.evict_for(bytes) {
                return false;
            }
            self.memory.commit(bytes);
            self.starts.push_back(id);
            let action = self.actions.get(id);
            action.queued += 1;
            action.admitted += 1;
        }
        self.buffer.serve(ticket);
        true
    }

    fn hand_to_first(&mut self, id: ActionId, held: Held<C>) {
        self.actions.get(id).hand_to_first(id, held, &mut self.effects);
    }

    fn make_idle(&mut self, id: ActionId, mut held: Held<C>, now: Instant) {
        self.memory.idle(held.bytes);
        let action = self.actions.get(id);
        if held.start == StartKind::Warm {
            action.idle.push(Idle { held, last_used: now });
        } else {
            // Started for a waiter that left: it still has to be initialized, so the warm ones are taken before it.
            held.start = StartKind::Prewarmed;
            action.idle.insert(0, Idle { held, last_used: now });
        }
    }

    /// Cancels queued starts that are no longer needed.
    pub(super) fn cancel_excess_starts(&mut self, id: ActionId) {
        let action = self.actions.get(id);
        let excess = action.excess();
        let bytes = action.bytes();
        action.queued -= excess;
        for _ in 0..excess {
            // The latest of them; the number of this action's entries equals `queued`.
            if let Some(at) = self.starts.iter().rposition(|other| *other == id) {
                self.starts.remove(at);
            }
            self.memory.uncommit(bytes);
        }
    }

    /// Begins queued starts in order, then refills the stem cells if nothing is waiting.
    pub(super) fn begin_starts(&mut self) {
        while self.creating.len() < self.limits.creations {
            let Some(id) = self.starts.front().copied() else { break };
            let action = self.actions.get(id);
            if !self.memory.has_room(action.bytes()) {
                break;
            }
            self.starts.pop_front();
            action.queued -= 1;
            action.creating += 1;
            self.memory.occupy(action.bytes());
            let (need, id_of_new) = (action.need.clone(), ContainerId(self.next_container));
            self.creating.insert(id_of_new);
            self.cells.cold_start(&need);
            self.next_container += 1;
            self.effects.push(Effect::Start { action: id, id: id_of_new, need });
        }
        if self.phase == Phase::Open && self.buffer.is_empty() && self.starts.is_empty() {
            self.refill_cells();
        }
    }

    fn refill_cells(&mut self) {
        while self.creating.len() < self.limits.creations {
            let memory = &self.memory;
            let Some((cell, bytes)) = self.cells.wanted().find(|(_, bytes)| memory.fits(*bytes)) else { break };
            if !memory.has_room(bytes) {
                // It fits as soon as something is destroyed.
                return;
            }
            self.memory.commit(bytes);
            self.memory.occupy(bytes);
            let (id, config) = (ContainerId(self.next_container), self.cells.creating(cell).clone());
            self.creating.insert(id);
            self.effects.push(Effect::CreateCell { cell, id, config });
            self.next_container += 1;
        }
        let short: Vec<_> = self.cells.wanted().filter(|(_, bytes)| !self.memory.fits(*bytes)).collect();
        for (cell, _) in short {
            if let Some(config) = self.cells.is_short(cell) {
                self.effects.push(Effect::CellDoesNotFit { config });
            }
        }
    }

    /// Evicts idle containers, least recently used first, until `bytes` fit. Evicts nothing if that cannot free enough.
    fn evict_for(&mut self, bytes: u64) -> bool {
        if !self.memory.fits_by_evicting(bytes) {
            return false;
        }
        let mut candidates: Vec<(Instant, ActionId, ContainerId)> = Vec::new();
        for (id, action) in self.actions.iter() {
            let paused = action.paused.iter().map(|(idle, _)| idle);
            candidates.extend(action.idle.iter().chain(paused).map(|idle| (idle.last_used, id, idle.held.id)));
        }
        candidates.sort_unstable();
        for (_, id, container) in candidates {
            if self.memory.fits(bytes) {
                break;
            }
            if let Some(held) = self.actions.get(id).take_idle(container) {
                self.memory.not_idle(held.bytes);
                self.destroy(held, true);
                self.forget_if_unused(id);
            }
        }
        self.memory.fits(bytes)
    }

    /// Schedules a container's destruction. Its memory stays occupied until [`PoolState::destroyed`].
    pub(super) fn destroy(&mut self, held: Held<C>, evicted: bool) {
        self.memory.uncommit(held.bytes);
        self.effects.push(Effect::Destroy { held, evicted });
    }

    pub(super) fn forget_if_unused(&mut self, id: ActionId) {
        if let Some(need) = self.actions.remove_if_unused(id) {
            self.effects.push(Effect::ActionGone { need });
        }
    }
}
