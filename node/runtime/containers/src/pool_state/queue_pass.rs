//! One pass over the run buffer, which admits each waiter that the [policy](super::policy) and the memory allow.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use super::{
    ActionId, PoolState, Share, WaitCause,
    action::Action,
    fairness::QueuePosition,
    policy::{Candidate, PoolSummary, Survey},
};
use crate::memory::Ticket;

/// An event looks past this many waiting actions, and at its own. Reviews look at all of them.
const MAX_HELD_PER_EVENT: usize = 16;

/// How much of the run buffer a pass considers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PassScope {
    Whole,
    /// The front, and the action that the event concerns.
    Front(Option<ActionId>),
}

struct QueuePass {
    now: Instant,
    /// Taken on demand, and dropped after each admission.
    survey: Option<Survey>,
    /// The actions that must wait, and the number of their waiters.
    held: BTreeSet<ActionId>,
    held_waiters: usize,
    /// The waiters that lack memory, and have not been overtaken in this pass.
    lacking: Vec<(Ticket, ActionId)>,
    /// Of the waiters so far that lack memory: the shortest backfill window, the longest wait, and whether all of them
    /// need the memory of parents.
    window: Duration,
    longest_wait: Duration,
    waits_for_parents: bool,
    /// Whether one of them would be delayed by another task or worker.
    holds_commands: bool,
}

/// The waiter that an action's turn goes to.
#[derive(Clone, Copy)]
struct Turn {
    action: ActionId,
    ticket: Ticket,
    depth: u8,
    waited: Duration,
}

impl<C: Share, W, E> PoolState<C, W, E> {
    pub(super) fn admit_waiters(&mut self, scope: PassScope) {
        let Some(now) = self.node.now else { return };
        let mut pass = QueuePass {
            now,
            survey: None,
            held: BTreeSet::new(),
            held_waiters: 0,
            lacking: Vec::new(),
            window: Duration::MAX,
            longest_wait: Duration::ZERO,
            waits_for_parents: true,
            holds_commands: false,
        };
        for (ticket, id) in self.node.overtaken.clone() {
            if self.actions.contains(id) && self.actions.pool(id).lock().is_queued(ticket) {
                self.consider(ticket, id, &mut pass);
            } else {
                self.node.overtaken.remove(&ticket);
            }
        }
        let mut position = None;
        while pass.held_waiters < self.node.buffer.len()
            && let Some((ticket, id)) = self.next_waiter(scope, &mut position, &mut pass)
        {
            if self.consider_rivals(id, &mut pass) || self.consider(ticket, id, &mut pass) {
                position = None;
            }
        }
        self.node.backfill_window = pass.window;
    }

    /// Returns whether a waiter was admitted that goes before the action `next`.
    fn consider_rivals(&mut self, next: ActionId, pass: &mut QueuePass) -> bool {
        let may_have_rivals = !pass.held.contains(&next)
            && self.actions.pool(next).lock().queue_length() + pass.held_waiters < self.node.buffer.len();
        while may_have_rivals
            && pass.held.len() < MAX_HELD_PER_EVENT
            && let Some((ticket, id)) = self.waiter_ahead_of(next, &pass.held, pass.now)
        {
            if self.consider(ticket, id, pass) {
                return true;
            }
        }
        false
    }

    /// Returns whether a waiter of the action `id` was admitted.
    fn consider(&mut self, ticket: Ticket, id: ActionId, pass: &mut QueuePass) -> bool {
        if pass.held.contains(&id) {
            return false;
        }
        let turn = self.actions.pool(id).lock().turn(ticket, pass.now);
        let outcome = self.try_admit(turn, pass);
        match outcome {
            Ok(()) => self.dequeue(turn, pass),
            Err(cause) => self.keep_waiting(turn, cause, pass),
        }
        outcome.is_ok()
    }

    fn next_waiter(
        &self,
        scope: PassScope,
        position: &mut Option<QueuePosition>,
        pass: &mut QueuePass,
    ) -> Option<(Ticket, ActionId)> {
        match scope {
            PassScope::Front(own) if pass.held.len() >= MAX_HELD_PER_EVENT => {
                // The waiters that are skipped keep the window that an earlier pass has found.
                pass.window = pass.window.min(self.node.backfill_window);
                let id = own.filter(|id| !pass.held.contains(id) && self.actions.contains(*id))?;
                let action = self.actions.pool(id).lock();
                action.waiters.get(action.admitted).map(|waiter| (waiter.ticket, id))
            }
            _ => self.node.buffer.advance(position),
        }
    }

    fn try_admit(&mut self, turn: Turn, pass: &mut QueuePass) -> Result<(), WaitCause> {
        let action = self.actions.pool(turn.action).lock();
        let (can_be_held, is_command, bytes) = (action.can_be_held(), action.class.is_command(), action.bytes());
        let may_overtake = action.fits_window(pass.window, pass.longest_wait)
            || action.has_slot_beside_long_lease(pass.now)
            || action.can_join_turn(pass.now)
            || turn.depth > 0 && pass.waits_for_parents;
        drop(action);
        if can_be_held {
            let candidate = self.candidate(turn, pass.now);
            self.survey_for(pass).hold(&candidate).map_or(Ok(()), Err)?;
        }
        if !may_overtake || is_command && pass.holds_commands {
            return Err(WaitCause::Memory);
        }
        self.node.spares_servers = is_command;
        let is_admitted = self.admit(turn.ticket, turn.action);
        self.node.spares_servers = false;
        if is_admitted {
            return Ok(());
        }

        let survey = self.survey_for(pass);
        let (window, waits_for_parents) = (survey.backfill_window(bytes), survey.waits_for_parents(bytes));
        let fits_without_tasks = survey.fits_without_tasks(bytes);
        pass.holds_commands |= fits_without_tasks;
        if is_command && window.is_zero() && !self.node.expects_memory() {
            // Only the idle servers that it had to spare are in its way.
            return Err(WaitCause::ServerReserve);
        }
        if fits_without_tasks {
            pass.lacking.push((turn.ticket, turn.action));
        }
        if window < Duration::MAX {
            pass.window = pass.window.min(window);
            pass.longest_wait = pass.longest_wait.max(turn.waited);
            pass.waits_for_parents &= waits_for_parents;
        }
        Err(WaitCause::Memory)
    }

    fn dequeue(&mut self, turn: Turn, pass: &mut QueuePass) {
        let pool = self.actions.pool(turn.action);
        pool.lock().last_admission = Some(pass.now);
        pass.survey = None;
        self.node.buffer.serve(&pool.need.key.namespace, turn.ticket);
        self.node.overtaken.remove(&turn.ticket);
        self.node.overtaken.extend(pass.lacking.drain(..));
    }

    fn keep_waiting(&self, turn: Turn, cause: WaitCause, pass: &mut QueuePass) {
        let child = (turn.depth > 0).then(|| self.candidate(turn, pass.now));
        let is_deadlocked = child.is_some_and(|child| self.survey_for(pass).is_deadlocked(&child, cause));
        let mut action = self.actions.pool(turn.action).lock();
        action.last_wait_cause = if is_deadlocked { WaitCause::Deadlock } else { cause };
        pass.held.insert(turn.action);
        pass.held_waiters += action.queue_length();
    }

    fn candidate(&self, turn: Turn, now: Instant) -> Candidate {
        let pool = PoolSummary::of(&self.actions.pool(turn.action).lock(), self.node.can_shrink, now);
        Candidate { pool, depth: turn.depth, waited: turn.waited }
    }

    fn survey_for<'a>(&self, pass: &'a mut QueuePass) -> &'a Survey {
        pass.survey.get_or_insert_with(|| self.survey(pass.now))
    }
}

impl<C, W> Action<C, W> {
    fn queue_length(&self) -> usize {
        self.waiters.len() - self.admitted
    }

    fn is_queued(&self, ticket: Ticket) -> bool {
        self.waiters.range(self.admitted..).any(|waiter| waiter.ticket == ticket)
    }

    /// The turn is that of `ticket`, except that tasks keep their order, and that children go before their parents.
    fn turn(&self, ticket: Ticket, now: Instant) -> Turn {
        let mut queued = self.waiters.range(self.admitted..);
        let waiter = if self.class.is_command() {
            queued.next()
        } else if self.may_call {
            queued.rev().max_by_key(|waiter| (waiter.depth, waiter.ticket == ticket))
        } else {
            queued.find(|waiter| waiter.ticket == ticket)
        };
        let waiter = waiter.expect("a ticket in the run buffer belongs to a waiter that is not admitted");
        let waited = now.saturating_duration_since(waiter.since);
        Turn { action: self.id(), ticket: waiter.ticket, depth: waiter.depth, waited }
    }
}
