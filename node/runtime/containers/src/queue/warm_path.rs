//! The events that need only the queue's lock: leasing an idle container, and releasing one to the next call or the pool.
//!
//! They concern [admission](crate::admission) instead if the pool needs a limiter's permit for each call, or if its calls
//! would delay a pool that lacks memory.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use super::{Container, Effect, Left, MAX_DEPTH, Observation, Pool, Sharing, Turn, cpu_use::CpuTrace, parents};
use crate::{
    cpu_meter::CpuMeter,
    held::{ContainerId, Held, Idle, Share, StartKind},
    workload::Workload,
};
use protocol::call::Parentage;

/// A thread prefers its own container to one that was used up to this much later. Older ones are left to be paused.
const AFFINITY: Duration = Duration::from_millis(10);

/// What the holder of a lease reports when it ends.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LeaseEnd {
    /// The time that was passed to [`Pool::lease_began`].
    pub began: Option<Instant>,
    pub observation: Option<Observation>,
    /// How long the container took to start. For a fork, that includes its wait for the template.
    pub start_took: Duration,
}

#[must_use]
pub(crate) enum Released<C, W, E> {
    Idle,
    HandedOver(Effect<C, W, E>),
    /// The caller must pass the container to [`Admission::release`](crate::admission::Admission::release).
    NeedsAdmission(Held<C>),
}

impl<C: Share, W> Pool<C, W> {
    /// Leases a container for new work, unless other work waits.
    pub fn take_warm(&mut self, now: Instant) -> Option<Held<C>> {
        self.lanes.is_empty().then(|| self.lend_ready(now))?
    }

    /// Ends the lease of a container that can be reused.
    pub fn release<E>(&mut self, held: Held<C>, end: LeaseEnd, now: Instant) -> Released<C, W, E> {
        self.lease_ended(held.id, end, now);
        let is_reusable = held.start == StartKind::Warm && !self.retired.contains(held.id);
        let Some(leased) = self.containers.leased_mut(held.id).filter(|_| is_reusable) else {
            return Released::NeedsAdmission(held);
        };
        let (users, turn) = (leased.users, leased.turn);
        let sharing = leased.shared.as_ref().map_or(Sharing::Open, |(_, sharing)| *sharing);
        // If all work has a container pending, admission may have a start to cancel.
        if self.unserved() > 0 && self.spec.slots == 1 && self.accepts_work() && self.may_pass_on() {
            let Left::Free(held) = self.leave(held, false) else { unreachable!("the container has one slot") };
            let held = self.lend(held, turn);
            self.add_waiting_cost(now);
            return Released::HandedOver(self.hand_over(self.next_ticket(now), held));
        }
        match (sharing, users) {
            _ if !self.lanes.is_empty() => Released::NeedsAdmission(held),
            (Sharing::Open, 1) => self.make_idle(held, now),
            (Sharing::Open, _) if self.may_skip_admission() => {
                self.leave(held, false);
                Released::Idle
            }
            _ => Released::NeedsAdmission(held),
        }
    }

    fn make_idle<E>(&mut self, held: Held<C>, now: Instant) -> Released<C, W, E> {
        // The orders of eviction and pausing must already cover a container that becomes idle now.
        let is_ranked = self.eviction_bound.is_some_and(|bound| bound <= self.rank_at(now))
            && (self.is_always_on || self.pause_bound.is_some_and(|bound| bound <= now));
        if !is_ranked || self.keeps_nothing() || !self.may_skip_admission() || !self.counters.gate.try_put(held.bytes) {
            return Released::NeedsAdmission(held);
        }
        if let Left::Free(held) = self.leave(held, false) {
            self.containers.insert(Container::Idle(Idle { held, last_used: now }));
        }
        Released::Idle
    }

    /// Leases a free slot of a shared container, or else a recently used idle container.
    pub(super) fn lend_ready(&mut self, now: Instant) -> Option<Held<C>> {
        if !self.may_skip_admission() {
            return None;
        }
        if let Some(held) = self.lend_shared_slot() {
            return Some(held);
        }
        let at = self.preferred_idle()?;
        if !self.leaves_room_for_children() || !self.counters.gate.try_take(self.bytes()) {
            return None;
        }
        let held = self.containers.remove(at).into_idle().held;
        Some(self.lend(held, Turn::new(now)))
    }

    /// The position of the idle container to use next. A container that still needs its code is chosen only if no other
    /// is idle.
    pub fn preferred_idle(&self) -> Option<usize> {
        let idle = || self.containers.iter().enumerate().rev().filter_map(|(at, it)| Some((at, it.idle()?)));
        let mut warm = idle().filter(|(_, idle)| idle.has_code()).peekable();
        let Some(&(newest, Idle { last_used, .. })) = warm.peek() else { return idle().next().map(|(at, _)| at) };
        let mut recent = warm.take_while(|(_, idle)| idle.last_used + AFFINITY >= *last_used);
        Some(recent.find(|(_, idle)| idle.held.container.is_local()).map_or(newest, |(at, _)| at))
    }
}

impl<C, W> Pool<C, W> {
    fn may_skip_admission(&self) -> bool {
        let hold_time = self.history.next_hold_time(self.workload(), Duration::MAX);
        !self.needs_admission() && self.counters.gate.is_open() && hold_time.ends_within(self.counters.window())
    }

    /// Whether a container may go straight to the next entry. A pool that is alone in lacking memory delays nobody.
    fn may_pass_on(&self) -> bool {
        let is_alone = || !self.needs_admission() && self.counters.is_sole_blocked(self.handle);
        let is_open = self.counters.is_open.load(Relaxed);
        is_open && (self.may_skip_admission() || is_alone()) && self.leaves_room_for_children()
    }

    fn leaves_room_for_children(&self) -> bool {
        !self.terms.may_call || self.counters.has_room_for_parent(self.bytes())
    }

    /// The holder has received its lease. Until now, a delay was that of its thread and not of the call.
    pub fn lease_began(&mut self, id: ContainerId, meter: Option<&Arc<CpuMeter>>, now: Instant) {
        self.cpu.lacks_meter = meter.is_none();
        let Some(leased) = self.containers.leased_mut(id) else { return };
        if leased.lease_starts.is_empty() {
            leased.cpu = CpuTrace::beginning(now);
            leased.meter = meter.cloned();
        }
        leased.lease_starts.push(now);
    }

    pub fn lease_ended(&mut self, id: ContainerId, end: LeaseEnd, now: Instant) {
        if let Some(observation) = end.observation {
            self.history.observe(observation, now);
        }
        if self.spec.forks {
            self.history.template_start = self.history.template_start.max(end.start_took);
        }
        let Some(leased) = self.containers.leased_mut(id) else { return };
        if let Some(observation) = end.observation {
            leased.turn.credit_start(end.start_took, now - observation.run);
        }
        if let Some(at) = leased.lease_starts.iter().rposition(|began| Some(*began) == end.began) {
            leased.lease_starts.remove(at);
        }
        if let Some(at) = leased.parentages.iter().position(|(began, _)| Some(*began) == end.began) {
            leased.parentages.remove(at);
        }
    }

    /// The container's start has `used` this much CPU time.
    pub fn initialized(&mut self, id: ContainerId, used: Duration, now: Instant) {
        if let Some(leased) = self.containers.leased_mut(id) {
            self.cpu.observe_start(used);
            leased.is_initialized = true;
            leased.cpu = CpuTrace::beginning(now);
        }
    }

    /// A call has ended. The CPU time that it has `used` may not have been measured. Its lease may go on to another call.
    pub fn call_ended(&mut self, id: ContainerId, used: Option<Duration>, now: Instant) {
        if let Some(leased) = self.containers.leased_mut(id) {
            if let Some(used) = used {
                self.cpu.observe_call(&leased.cpu, used, now);
            }
            leased.cpu = CpuTrace::beginning(now);
            if leased.users == 1 {
                leased.as_parent = None;
                leased.parentages.clear();
            }
        }
    }

    /// The call whose lease `began` at that time has been made by another activation.
    pub fn child_began(&mut self, id: ContainerId, began: Instant, parentage: Parentage) {
        let Some(leased) = self.containers.leased_mut(id) else { return };
        if parentage.waiting > 0 || self.counters.parents.contains(parentage.parent) {
            leased.depth = leased.depth.max(parentage.depth.min(MAX_DEPTH));
        }
        leased.parentages.push((began, parentage));
    }

    /// The container has invoked an action. If an activation has made that call, returns the parentage that the call
    /// has if it is blocking.
    pub fn called_action(&mut self, id: ContainerId) -> Option<Parentage> {
        let is_function = self.workload() == Workload::Function;
        let leased = self.containers.leased_mut(id).filter(|_| is_function)?;
        let (own, parents) = (leased.parentage().cloned(), &self.counters.parents);
        if own.as_ref().is_some_and(|own| own.waiting == 0 && !parents.contains(own.parent)) {
            leased.depth = 0;
        }
        let id = leased.as_parent.get_or_insert_with(|| parents.register()).id;
        self.terms.may_call = true;
        Some(parents::of_child(own.unwrap_or_default(), id, &self.spec.id.action, leased.depth))
    }
}
