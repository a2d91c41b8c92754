//! One action's decisions: which container a waiter gets, when to ask for another, and when to pause or remove one.
//! Memory comes from, and returns to, the node's [`Admission`].

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    ContainerId, Effect, Held, Idle, Limits, Phase, Refusal, Share, WaiterId,
    action::{Action, Released},
    admission::Admission,
};
use crate::{StartKind, memory::Ticket, need::AdmissionTerms};

/// An always-on container beyond the minimum takes CPU time, so it is removed after this long without a request.
const ALWAYS_ON_IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Waiters.
impl<C: Share, W> Action<C, W> {
    /// Adopts the `terms` of the newest waiter, and removes the unused containers beyond their cap.
    pub fn set_terms<E>(&mut self, terms: AdmissionTerms, node: &mut Admission<C, W, E>) {
        self.max_containers = terms.max_containers;
        self.may_call |= terms.may_call;
        self.server_bytes = terms.server_memory.unwrap_or(self.need.memory).bytes();
        while self.max_containers.is_some_and(|cap| self.existing() > cap.max(self.minimum))
            && let Some(held) = self.take_least_recently_used()
        {
            node.memory.not_idle(held.bytes);
            node.destroy(held);
        }
    }

    /// Gives the waiter with `ticket` an existing container, or a slot in a pending one. Returns false if the action
    /// needs memory, to resume a shrunk container or for another one.
    pub fn admit_without_memory<E>(&mut self, ticket: Ticket, node: &mut Admission<C, W, E>) -> bool {
        self.promote(ticket);
        if let Some(held) = self.take_shared_slot() {
            self.hand_to_first(held, node);
        } else if let Some(idle) = self.idle.pop() {
            node.memory.not_idle(idle.held.bytes);
            let held = self.lend(idle.held);
            self.hand_to_first(held, node);
        } else if self.pending_slots() > self.admitted {
            // A spare slot in a shared container, or a start whose waiter was cancelled or served elsewhere.
            self.admitted += 1;
        } else if self.paused.back().is_some_and(|(idle, _)| idle.held.bytes == self.bytes())
            && let Some((idle, _)) = self.paused.pop_back()
        {
            self.admitted += 1;
            node.memory.not_idle(idle.held.bytes);
            self.resume(idle, node);
        } else if self.pausing > self.pausing_claimed {
            self.pausing_claimed += 1;
            self.admitted += 1;
        } else if self.warm_ups.claim(&mut node.memory) {
            self.admitted += 1;
        } else if !self.paused.is_empty() && node.may_fit(self.bytes()) {
            return false;
        } else if self.defer_waiter() {
            // It gets the next container that is returned.
        } else if let Some(held) = node.cells.take(&self.need) {
            // The cell goes to the first waiter. If that waiter was admitted, this one inherits its reservation.
            let held = self.lend(held);
            self.hand_to_first(held, node);
        } else {
            return false;
        }
        true
    }

    /// Admits the first unadmitted waiter to a new container, whose memory must fit.
    pub fn queue_start<E>(&mut self, node: &mut Admission<C, W, E>) {
        node.memory.commit(self.bytes());
        node.starts.push(&self.need.key.namespace, self.id());
        self.queued += 1;
        self.admitted += 1;
    }

    /// Refuses the waiter with `ticket`, which did not fit into the run buffer.
    pub fn reject<E>(&mut self, ticket: Ticket, node: &mut Admission<C, W, E>) {
        let at = self.waiters.iter().rposition(|waiter| waiter.ticket == ticket);
        if let Some(refused) = at.and_then(|at| self.waiters.remove(at)) {
            node.effects.push(Effect::Refuse { reply: refused.reply, refusal: Refusal::Full });
        }
    }

    pub fn cancel<E>(&mut self, waiter: WaiterId, node: &mut Admission<C, W, E>) {
        let Some(at) = self.waiters.iter().position(|other| other.id == waiter) else { return };
        let Some(cancelled) = self.waiters.remove(at) else { return };
        if at < self.admitted {
            self.admitted -= 1;
        } else {
            node.buffer.remove(&self.need.key.namespace, cancelled.ticket);
        }
        self.cancel_excess_starts(node);
    }

    fn hand_to_first<E>(&mut self, held: Held<C>, node: &mut Admission<C, W, E>) {
        if let Some(first) = self.waiters.pop_front() {
            self.busy += 1;
            if let Some(leased) = self.leased.iter_mut().rfind(|leased| leased.id == held.id) {
                leased.depth = leased.depth.max(first.depth);
            }
            node.effects.push(Effect::HandOver { reply: first.reply, action: self.id(), held });
        }
    }

    /// Gives admitted waiters the free slots in shared containers, and cancels the starts that this makes unnecessary.
    fn fill_slots<E>(&mut self, node: &mut Admission<C, W, E>) {
        while self.admitted > 0
            && let Some(held) = self.take_shared_slot()
        {
            self.admitted -= 1;
            self.hand_to_first(held, node);
        }
        self.cancel_excess_starts(node);
    }

    /// Cancels the queued starts, then the deferrals, and then the claims on warm-ups that no admitted waiter needs.
    fn cancel_excess_starts<E>(&mut self, node: &mut Admission<C, W, E>) {
        self.cancel_starts(self.excess(), node);
        self.deferred -= self.deferred.min(self.pending_slots().saturating_sub(self.admitted));
        while self.warm_ups.claimed() > 0 && self.pending_slots() - self.need.slots >= self.admitted {
            self.warm_ups.release_claim(&mut node.memory);
        }
    }

    /// Sends the waiters of the starts that have not begun back to the run buffer.
    pub fn withdraw_queued_starts<E>(&mut self, node: &mut Admission<C, W, E>) {
        self.cancel_starts(self.queued, node);
        self.requeue_unreserved(node);
    }

    fn cancel_starts<E>(&mut self, count: usize, node: &mut Admission<C, W, E>) {
        for _ in 0..count {
            self.queued -= 1;
            node.starts.cancel(&self.need.key.namespace, self.id());
            node.memory.uncommit(self.bytes());
        }
    }

    /// Requeues admitted waiters whose reserved slots were lost, newest first, at their original positions.
    pub fn requeue_unreserved<E>(&mut self, node: &mut Admission<C, W, E>) {
        while self.pending_slots() < self.admitted {
            self.admitted -= 1;
            let waiter = &self.waiters[self.admitted];
            node.buffer.put_back(&self.need.key.namespace, waiter.ticket, self.id(), waiter.since);
        }
    }
}

/// Starts and leases.
impl<C: Share, W> Action<C, W> {
    pub fn started<E>(&mut self, id: ContainerId, container: C, now: Instant, node: &mut Admission<C, W, E>) {
        let held = Held { id, bytes: self.bytes(), start: StartKind::Cold, container };
        if self.warm_ups.token(id).is_some() {
            return self.warm_up_succeeded(held, now, node);
        }
        self.creating -= 1;
        self.offer(held, now, node);
    }

    pub fn start_failed<E>(&mut self, id: ContainerId, error: E, node: &mut Admission<C, W, E>) {
        if self.warm_ups.take_evicted(id) {
            return node.memory.vacate(self.bytes());
        }
        if self.warm_ups.token(id).is_some() {
            self.warm_ups.failed(id, &mut node.memory);
        } else {
            self.creating -= 1;
        }
        // The failure of a surplus start fails no waiter.
        if self.pending_slots() < self.admitted {
            self.admitted -= 1;
            if let Some(first) = self.waiters.pop_front() {
                node.effects.push(Effect::Refuse { reply: first.reply, refusal: Refusal::Create(error) });
            }
        }
        self.lose(None, node);
    }

    /// Lets other activations into a shared container that was initialized.
    pub fn opened<E>(&mut self, held: Held<C>, node: &mut Admission<C, W, E>) {
        self.open(Held { start: StartKind::Warm, ..held });
        self.fill_slots(node);
    }

    /// Ends a lease whose container can be reused.
    pub fn returned<E>(&mut self, held: Held<C>, now: Instant, node: &mut Admission<C, W, E>) {
        self.busy -= 1;
        match self.leave(held, false) {
            Released::Free(held) => self.offer(held, now, node),
            Released::InUse => self.fill_slots(node),
            Released::Condemned(held) => self.lose(Some(held), node),
        }
    }

    /// Ends a lease whose container must not be reused.
    pub fn discarded<E>(&mut self, held: Held<C>, node: &mut Admission<C, W, E>) {
        self.busy -= 1;
        if let Released::Free(held) | Released::Condemned(held) = self.leave(held, true) {
            self.lose(Some(held), node);
        }
    }

    /// Gives a free container to the first admitted waiter, or makes it idle.
    pub fn offer<E>(&mut self, mut held: Held<C>, now: Instant, node: &mut Admission<C, W, E>) {
        if node.phase == Phase::Closed || self.is_obsolete && self.admitted == 0 {
            node.destroy(held);
        } else if self.admitted > 0 {
            self.admitted -= 1;
            let held = self.lend(held);
            self.hand_to_first(held, node);
            self.fill_slots(node);
        } else if held.start == StartKind::Warm {
            node.memory.idle(held.bytes);
            self.idle.push(Idle { held, last_used: now });
        } else {
            // The container still has to be initialized, so warm ones are taken before it.
            node.memory.idle(held.bytes);
            held.start = StartKind::Prewarmed;
            self.idle.insert(0, Idle { held, last_used: now });
        }
    }

    /// Destroys `held`, or releases the memory of a container that is already gone. Waiters that had reserved slots in
    /// the container are requeued.
    pub fn lose<E>(&mut self, held: Option<Held<C>>, node: &mut Admission<C, W, E>) {
        match held {
            Some(held) => node.destroy(held),
            None => node.release(self.bytes()),
        }
        self.deferred = 0;
        self.requeue_unreserved(node);
    }
}

/// Idle containers and shutdown.
impl<C: Share, W> Action<C, W> {
    /// Pauses and removes the containers that have been idle for long enough.
    pub fn expire<E>(&mut self, now: Instant, node: &mut Admission<C, W, E>) {
        self.end_overdue_deferrals(now, node);
        let is_due = |deadline: Option<Instant>| deadline.is_some_and(|deadline| deadline <= now);
        while is_due(self.paused_deadline(&node.limits))
            && let Some((idle, _)) = self.paused.pop_front()
        {
            node.memory.not_idle(idle.held.bytes);
            node.destroy(idle.held);
        }
        while let Some(at) = self.idle.iter().position(|idle| is_due(self.idle_deadline(idle, &node.limits))) {
            if node.limits.pause_grace.is_some() && !self.is_always_on {
                self.pause(at, node);
            } else {
                let idle = self.idle.remove(at);
                node.memory.not_idle(idle.held.bytes);
                node.destroy(idle.held);
            }
        }
    }

    pub fn remove_unused<E>(&mut self, cutoff: Instant, node: &mut Admission<C, W, E>) {
        while self.has_surplus()
            && self.unused().any(|idle| idle.last_used <= cutoff)
            && let Some(held) = self.take_least_recently_used()
        {
            node.memory.not_idle(held.bytes);
            node.destroy(held);
        }
    }

    pub fn paused<E>(&mut self, mut idle: Idle<C>, now: Instant, node: &mut Admission<C, W, E>) {
        self.pausing -= 1;
        node.pausing_bytes -= self.bytes();
        if self.pausing_claimed > 0 {
            self.pausing_claimed -= 1;
            idle.held.bytes = self.bytes();
            return self.resume(idle, node);
        }
        node.release(self.bytes() - idle.held.bytes);
        if node.phase == Phase::Closed || self.is_obsolete {
            node.destroy(idle.held);
        } else {
            self.history.paused_bytes = Some(idle.held.bytes);
            node.memory.idle(idle.held.bytes);
            self.paused.push_back((idle, now));
            if let Some(marked_at) = self.deferred_obsolete_mark.take() {
                node.obsolete.entry(self.id()).or_insert(marked_at);
            }
        }
    }

    pub fn pause_failed<E>(&mut self, held: Option<Held<C>>, node: &mut Admission<C, W, E>) {
        self.pausing -= 1;
        node.pausing_bytes -= self.bytes();
        self.pausing_claimed = self.pausing_claimed.min(self.pausing);
        self.lose(held, node);
    }

    fn resume<E>(&mut self, idle: Idle<C>, node: &mut Admission<C, W, E>) {
        self.resuming += 1;
        node.effects.push(Effect::Resume { action: self.id(), need: Arc::clone(&self.need), idle });
    }

    pub fn resumed<E>(&mut self, held: Held<C>, now: Instant, node: &mut Admission<C, W, E>) {
        self.resuming -= 1;
        self.offer(held, now, node);
    }

    pub fn resume_failed<E>(&mut self, held: Option<Held<C>>, node: &mut Admission<C, W, E>) {
        self.resuming -= 1;
        self.lose(held, node);
    }

    /// Rejects all waiters and destroys the unleased containers.
    pub fn close<E>(&mut self, node: &mut Admission<C, W, E>) {
        (self.admitted, self.pausing_claimed, self.deferred, self.minimum) = (0, 0, 0, 0);
        for waiter in self.waiters.drain(..) {
            node.buffer.remove(&self.need.key.namespace, waiter.ticket);
            node.effects.push(Effect::Refuse { reply: waiter.reply, refusal: Refusal::ShuttingDown });
        }
        self.remove_unused_if(|_| true, node);
        self.warm_ups.cancel_initializations();
        self.cancel_excess_starts(node);
    }
}

/// Deadlines.
impl<C, W> Action<C, W> {
    /// When [`Action::expire`] may have something to do.
    pub fn next_expiry(&self, limits: &Limits, now: Instant) -> Option<Instant> {
        let idle = self.idle.iter().filter_map(|idle| self.idle_deadline(idle, limits));
        // Busy containers become idle, and waiters may get a stem cell, without the actor being notified.
        let users = self.busy + self.pausing + self.coming() + self.waiters.len();
        let later = (users > 0).then(|| now + limits.pause_grace.unwrap_or(limits.idle_timeout));
        idle.chain(self.paused_deadline(limits)).chain(later).chain(self.next_deferral_check(now)).min()
    }

    /// When `idle` is paused, or removed if pausing is disabled.
    fn idle_deadline(&self, idle: &Idle<C>, limits: &Limits) -> Option<Instant> {
        match limits.pause_grace {
            _ if self.is_always_on => {
                self.has_surplus().then(|| idle.last_used + limits.idle_timeout.min(ALWAYS_ON_IDLE_TIMEOUT))
            }
            // The actor is about to initialize it.
            Some(_) if self.minimum > 0 && idle.held.start != StartKind::Warm => None,
            Some(grace) => Some(idle.last_used + grace),
            None => self.has_surplus().then(|| idle.last_used + limits.idle_timeout),
        }
    }

    /// When the oldest paused container is removed.
    fn paused_deadline(&self, limits: &Limits) -> Option<Instant> {
        let (_, since) = self.paused.front().filter(|_| self.has_surplus())?;
        Some(*since + limits.idle_timeout)
    }
}
