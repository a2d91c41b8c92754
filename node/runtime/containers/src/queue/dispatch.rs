//! What an action's actor does for one pool: it describes the pool to [`scaling`], and performs the decision.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use protocol::NodeId;
use whisp_base::backoff::Backoff;

use super::{
    Claim, Container, Effect, Entry, Lane, LocalState, Offer, Origin, Pool, Queued, Redirect, Refusal, Router, Sharing,
    Ticket, Total,
    scaling::{self, BACKLOG_DELAY, Decision, Demand, MAX_DETOURS, RELIEF_DELAY},
};
use crate::{
    held::Share,
    spec::{AdmissionTerms, WaitCause},
};

/// Waiting work asks for its current terms at this interval, so that it adopts a changed limit within twice that time.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Waiting callers may need another container after a quarter of a start, but the actor decides no more often than this.
const MIN_DECISION_INTERVAL: Duration = Duration::from_millis(2);
/// A held pool forwards one entry per interval, which is time for the peer's reply to show its new load.
const RELIEF_INTERVAL: Duration = Duration::from_millis(20);
/// The pause after a peer has declined work. It grows, so that work that no peer takes stays long enough to get a container.
const DECLINE_BACKOFF: Backoff = Backoff::new(RELIEF_DELAY, Duration::from_secs(10));
/// The wait after which a node without containers returns the item of a map. It grows with its owners, so that an item
/// which waits on every node stays long enough for its turn.
const RETURN_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));
/// A shard assigns items round robin, so an item can come back to the same node by chance. That must not prolong its wait.
const RETURNS_PER_DELAY: u32 = 3;
/// Forwarded calls count as consecutive within this time. An empty pool is kept for as long, to remember their number.
const FORWARD_MEMORY: Duration = Duration::from_secs(1);

/// Capped work waits this long for memory before its node lends an instance. Most waits are for a pause, which ends sooner.
const LEND_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
pub(crate) enum LoanNeed {
    /// The pool has an instance, but no memory.
    Lend,
    /// The pool has memory, but no instance.
    Borrow,
}

/// The actor's state for one pool.
#[derive(Debug)]
pub(crate) struct Dispatch {
    /// The number of containers that should be pending, as last decided.
    pub wanted_pending: usize,
    /// See [`Demand::redirected_stored`].
    pub redirected_stored: usize,
    /// Consecutive offers that came back while no entry got a local container.
    pub consecutive_declines: u32,
    pub router: Option<Arc<dyn Router>>,
    /// The calls that have not been offered to the peers yet.
    arrivals: VecDeque<(Ticket, Arc<dyn Router>)>,
    /// The entries that were queued when the action changed. Each is resolved again, and may come back.
    outdated: VecDeque<Ticket>,
    is_draining: bool,
    /// A call has been queued since the last decision.
    has_new_call: bool,
    /// Work that admission holds has been forwarded, and no work has come back since.
    awaits_relief: bool,
    next_offer: Instant,
    next_refresh: Instant,
    /// The number of consecutive forwarded calls, and the time of the last.
    forwarded: Option<(u32, Instant)>,
    last_start: Instant,
    waited_since_last_start: Duration,
}

impl Dispatch {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            wanted_pending: 0,
            redirected_stored: 0,
            consecutive_declines: 0,
            router: None,
            arrivals: VecDeque::new(),
            outdated: VecDeque::new(),
            is_draining: false,
            has_new_call: false,
            awaits_relief: false,
            next_offer: now,
            next_refresh: now,
            forwarded: None,
            last_start: now,
            waited_since_last_start: Duration::ZERO,
        }
    }

    pub fn start_began(&mut self, now: Instant) {
        self.last_start = now;
        self.waited_since_last_start = Duration::ZERO;
    }

    fn forwarded(&self, now: Instant) -> u32 {
        self.forwarded.filter(|(_, last)| now < *last + FORWARD_MEMORY).map_or(0, |(count, _)| count)
    }
}

/// These methods take events from other threads. A `bool` result says whether the caller must wake the actor.
impl<C, W> Pool<C, W> {
    /// Returns the reason if `entry` can never be served.
    pub(super) fn refusal<E>(&self, terms: &AdmissionTerms, entry: &Entry) -> Option<Refusal<E>> {
        if !self.counters.is_open.load(Relaxed) {
            return Some(Refusal::ShuttingDown);
        }
        let (needed, largest) = (self.spec.memory, self.counters.limits.memory);
        let may_leave = terms.must_leave && entry.origin != Origin::Local;
        (!self.fits_node() && !may_leave).then_some(Refusal::TooLarge { needed, largest })
    }

    fn fits_node(&self) -> bool {
        self.bytes() <= self.counters.limits.memory.bytes()
    }

    pub(super) fn push(
        &mut self,
        terms: AdmissionTerms,
        entry: Entry,
        router: Option<Arc<dyn Router>>,
        reply: W,
        now: Instant,
    ) -> Queued<C, W> {
        self.adopt(terms);
        if self.lanes.is_empty() {
            self.defers_since = None;
            // The refresh of a capped pool also looks for a loan, and work that keeps coming back must not postpone that.
            if self.terms.max_containers.is_none() {
                self.dispatch.next_refresh = now + REFRESH_INTERVAL;
            }
        }
        let ticket = self.lanes.push(entry, self.counters.next_id(), reply);
        let dispatch = &mut self.dispatch;
        dispatch.has_new_call |= entry.origin != Origin::Shard;
        if entry.is_returned {
            dispatch.consecutive_declines += u32::from(std::mem::take(&mut dispatch.awaits_relief));
            dispatch.next_offer = now + DECLINE_BACKOFF.delay_after(dispatch.consecutive_declines + 1);
            dispatch.is_draining = false;
        } else if let Some(router) = router.as_ref().filter(|_| entry.origin == Origin::Client) {
            dispatch.arrivals.push_back((ticket, Arc::clone(router)));
        }
        let routers = [router, dispatch.router.take()];
        dispatch.router = routers.into_iter().flatten().min_by_key(|router| router.is_pinned());

        // Stored work that a release will serve does not need the actor yet.
        let can_wait = entry.origin == Origin::Shard && self.accepts_work() && !self.has_usable_slot();
        let due = if can_wait && self.containers.busy() > 0 { self.next_decision(now) } else { Some(now) };
        Queued { pool: self.reference(), ticket, must_wake: due.is_some_and(|due| self.wake_by(due)) }
    }

    /// Removes the entry of a call that no longer waits. It has no effect if the entry has been answered.
    pub fn cancel(&mut self, ticket: Ticket, now: Instant) -> bool {
        self.lanes.remove(ticket).is_some() && self.wake_by(now)
    }

    /// Takes the answer of [`Router::current_terms`]. Work that must now stay, but does not fit, is refused when it comes back.
    pub fn set_terms(&mut self, terms: Option<AdmissionTerms>, now: Instant) -> bool {
        match terms.filter(|terms| terms.must_leave || self.fits_node()) {
            // Thousands of pools can be waiting, and their terms rarely change.
            Some(terms) if terms == self.terms => return false,
            Some(terms) => self.adopt(terms),
            None => {
                let calls = self.lanes.calls().filter(|(_, entry)| entry.origin != Origin::Local);
                self.dispatch.outdated = calls.chain(self.lanes.stored()).map(|(ticket, _)| ticket).collect();
                self.dispatch.router = None;
            }
        }
        self.wake_by(now)
    }

    /// Makes the actor ask for the current terms at once.
    pub fn refresh_terms(&mut self, now: Instant) -> bool {
        self.dispatch.next_refresh = now;
        self.wake_by(now)
    }

    fn adopt(&mut self, terms: AdmissionTerms) {
        // The node may have seen the action call another.
        self.terms = AdmissionTerms { may_call: terms.may_call || self.terms.may_call, ..terms };
    }

    /// A stored entry that was redirected has ended, or has been queued again.
    pub fn end_detour(&mut self, now: Instant) -> bool {
        self.dispatch.redirected_stored -= 1;
        self.wake_by(now)
    }

    /// Refuses all waiting work, because the node shuts down.
    pub fn close<E>(&mut self, effects: &mut Vec<Effect<C, W, E>>) {
        let replies = self.lanes.remove_all(|_| true).into_iter();
        effects.extend(replies.map(|reply| Effect::Refuse { reply, refusal: Refusal::ShuttingDown }));
    }

    pub(super) fn wake_by(&mut self, due: Instant) -> bool {
        let is_late = self.wake_at.is_none_or(|at| at > due);
        if is_late {
            self.wake_at = Some(due);
        }
        is_late
    }

    /// A container has become free for the oldest caller, who has waited for it until `now`.
    pub fn add_waiting_cost(&mut self, now: Instant) {
        let cost = self.dispatch.waited_since_last_start + self.longest_wait(true, now);
        self.dispatch.waited_since_last_start = cost.min(self.history.fastest_start);
    }
}

/// What the pool asks of admission.
impl<C, W> Pool<C, W> {
    /// Whether its entries may get containers on this node.
    pub fn accepts_work(&self) -> bool {
        let is_leaving = self.terms.must_leave || self.dispatch.is_draining || !self.dispatch.outdated.is_empty();
        !is_leaving || self.lanes.count(Origin::Local) > 0
    }

    /// The number of containers that should be pending. A pool whose work nothing else will serve needs at least one.
    pub fn wanted(&self) -> usize {
        let waiting = self.lanes.len().saturating_sub(self.shared_slots(Sharing::Closed));
        let wanted = self.dispatch.wanted_pending.max(usize::from(self.containers.busy() == 0));
        if self.accepts_work() { wanted.min(waiting.div_ceil(self.spec.slots)) } else { 0 }
    }

    /// Whether the pool needs a permit, either to use a container that it has or to get another one.
    pub fn is_requesting(&self) -> bool {
        let can_use_slot = || self.accepts_work() && self.has_usable_slot();
        self.unserved() > 0 && (self.wanted() > self.containers.pending() || can_use_slot())
    }

    /// Whether the waiting work would gain if an instance changed nodes.
    pub fn loan_need(&self, now: Instant) -> Option<LoanNeed> {
        let (cap, (since, _)) = (self.cap()?, self.oldest_entry()?);
        let is_at_cap = self.committed() >= cap || self.cause() == Some(WaitCause::Instances);
        if is_at_cap {
            return self.has_memory_for_another().then_some(LoanNeed::Borrow);
        }
        (self.cause() == Some(WaitCause::Memory) && since + LEND_DELAY <= now).then_some(LoanNeed::Lend)
    }

    fn has_usable_slot(&self) -> bool {
        self.shared_slots(Sharing::Open) > 0 || self.has_idle()
    }
}

/// The actor's turn.
impl<C: Share, W> Pool<C, W> {
    /// Returns whether admission must visit the pool.
    pub(super) fn dispatch<E>(&mut self, now: Instant, effects: &mut Vec<Effect<C, W, E>>) -> bool {
        self.wake_at = None;
        self.lanes.forget_orphans();
        // An idle pool must not keep its action in memory.
        let is_idle = self.lanes.is_empty() && self.dispatch.redirected_stored == 0;
        self.dispatch.router.take_if(|_| is_idle);
        if let Some(router) = self.dispatch.router.clone().filter(|_| !self.lanes.is_empty()) {
            self.dispatch.is_draining = now >= self.dispatch.next_offer && router.is_draining() && router.has_peer();
            if now >= self.dispatch.next_refresh {
                self.dispatch.next_refresh = now + REFRESH_INTERVAL;
                effects.push(Effect::RefreshTerms { pool: self.reference(), router });
            }
        }
        while self.decide_once(now, effects) {}

        let has_new_call = std::mem::take(&mut self.dispatch.has_new_call);
        let is_held = self.wait_cause.is_some();
        let has_changed_request = if self.is_requesting() { !is_held || has_new_call } else { is_held };
        // The permit of a pending container also covers one that is free already.
        let has_permit = self.unserved() == 0 && !self.lanes.is_empty() && self.has_usable_slot();
        let is_over_full = self.calls() > 0 && self.counters.total(Total::Buffered) > self.counters.limits.run_buffer;
        let is_emptied = self.is_registered && self.owns_nothing();
        let has_expired = self.exceeds_cap() || self.next_expiry(now).is_some_and(|due| due <= now);
        has_changed_request || has_permit || is_over_full || is_emptied || has_expired || self.has_excess()
    }

    /// Whether a start or a claim on a warm-up is no longer wanted, and can still be cancelled.
    pub fn has_excess(&self) -> bool {
        let can_cancel = |it: &Container<C>| matches!(it, Container::Admitted) || it.is_warm_up(Claim::Claimed);
        self.containers.pending() > self.wanted() && self.containers.iter().any(can_cancel)
    }

    /// Returns whether there is more to decide.
    fn decide_once<E>(&mut self, now: Instant, effects: &mut Vec<Effect<C, W, E>>) -> bool {
        let is_gone = |ticket: &Ticket| self.lanes.get(*ticket).is_none();
        while self.dispatch.arrivals.pop_front_if(|(ticket, _)| is_gone(ticket)).is_some() {}
        while self.dispatch.outdated.pop_front_if(|ticket| is_gone(ticket)).is_some() {}
        if self.lanes.len() > self.dispatch.arrivals.len()
            && self.accepts_work()
            && let Some(held) = self.lend_ready(now)
        {
            effects.push(self.hand_over(self.next_ticket(now), held));
            return true;
        }

        let demand = self.demand(now);
        let decision = scaling::decide(&demand, |offer| self.choose_peer(offer, now));
        let (ticket, to) = match decision {
            Decision::Wait | Decision::Start(_) => {
                self.dispatch.wanted_pending = if let Decision::Start(containers) = decision { containers } else { 0 };
                let stays = self.dispatch.arrivals.pop_front().is_some();
                self.dispatch.forwarded.take_if(|_| stays);
                return stays;
            }
            Decision::Forward(offer, peer) => (self.offered_ticket(offer, &demand, now), Redirect::Peer(peer)),
            Decision::Return(Redirect::Shard) => (self.first_stored(), Redirect::Shard),
            Decision::Return(to) if demand.has_outdated_entry => (self.dispatch.outdated.pop_front(), to),
            Decision::Return(to) => (self.first_movable(true, &demand), to),
        };
        let (entry, reply) = ticket.and_then(|it| self.lanes.remove(it)).expect("the decision is about an entry");
        let detour = (entry.origin == Origin::Shard).then(|| self.reference());
        self.dispatch.redirected_stored += usize::from(detour.is_some());
        effects.push(Effect::Redirect { reply, to, detour });
        true
    }

    fn choose_peer(&self, offer: Offer, now: Instant) -> Option<NodeId> {
        let router = match offer {
            Offer::Arrival => &self.dispatch.arrivals.front()?.1,
            Offer::Relief(cause) if !can_return_to_peer(cause) && self.first_own().is_none() => return None,
            _ => self.dispatch.router.as_ref()?,
        };
        // The load omits the work that is being placed. If a backlog counted as load, this node would look busy and the
        // backlog would never get local containers. The backlog therefore counts only while admission holds it, and
        // then by half, because an entry has half of the backlog ahead of it on average.
        let is_held_backlog = matches!(offer, Offer::Backlog { .. }) && self.cause().is_some();
        let stored = if is_held_backlog { self.lanes.count(Origin::Shard) / 2 } else { 0 };
        let mut load = self.load();
        let others = load.queued.saturating_sub(self.usage[Total::Waiters as usize] as u32);
        load.queued = others + (self.calls().saturating_sub(self.dispatch.arrivals.len()) + stored) as u32;
        let local = LocalState { load, containers: self.containers.planned(), forwarded: self.dispatch.forwarded(now) };
        router.choose_peer(offer, &local)
    }

    /// The entry that a peer has been chosen for.
    fn offered_ticket(&mut self, offer: Offer, demand: &Demand, now: Instant) -> Option<Ticket> {
        if matches!(offer, Offer::Arrival | Offer::Backlog { .. }) {
            self.dispatch.forwarded = Some((self.dispatch.forwarded(now).saturating_add(1), now));
        }
        match offer {
            Offer::Required => self.first_movable(true, demand),
            Offer::Arrival => self.dispatch.arrivals.pop_front().map(|(ticket, _)| ticket),
            Offer::Backlog { .. } => self.lanes.first_accepted(),
            Offer::Relief(cause) => {
                self.dispatch.awaits_relief = true;
                self.dispatch.next_offer = now + RELIEF_INTERVAL;
                self.first_movable(can_return_to_peer(cause), demand).or(self.first_own())
            }
        }
    }

    fn first_movable(&self, includes_forwarded: bool, demand: &Demand) -> Option<Ticket> {
        let call = self.first_call(|origin| origin == Origin::Client || includes_forwarded && origin == Origin::Peer);
        call.or_else(|| self.first_stored().filter(|_| demand.can_move_stored()))
    }

    fn first_own(&self) -> Option<Ticket> {
        self.first_call(|origin| origin == Origin::Client).or_else(|| self.first_stored())
    }

    fn first_call(&self, is_wanted: impl Fn(Origin) -> bool) -> Option<Ticket> {
        self.lanes.calls().find(|(_, entry)| is_wanted(entry.origin)).map(|(ticket, _)| ticket)
    }

    fn first_stored(&self) -> Option<Ticket> {
        self.lanes.stored().next().map(|(ticket, _)| ticket)
    }

    fn demand(&self, now: Instant) -> Demand {
        let (dispatch, containers, history) = (&self.dispatch, &self.containers, &self.history);
        let idle_slots = containers.count(|container| container.idle().is_some()) * self.spec.slots;
        let is_spare = |container: &Container<C>| match container {
            Container::WarmUp(warm_up) => warm_up.claim != Claim::Evicted,
            Container::Paused { .. } | Container::Pausing { .. } => true,
            _ => matches!(container, Container::ResumeAdmitted(_) | Container::Resuming),
        };
        let newest_call = self.lanes.newest_call().and_then(|ticket| self.lanes.get(ticket));
        let is_burst_over = newest_call.zip(history.last_return).is_some_and(|(newest, last_return)| {
            let is_progressing = now < last_return + history.fastest_start + history.mean_run.unwrap_or_default();
            newest.since + history.fastest_start < last_return && is_progressing
        });
        let outdated = dispatch.outdated.front().and_then(|ticket| self.lanes.get(*ticket));
        Demand {
            must_leave: self.terms.must_leave || dispatch.is_draining,
            has_outdated_entry: outdated
                .is_some_and(|it| it.origin != Origin::Shard || dispatch.redirected_stored < MAX_DETOURS),
            has_arrival: !dispatch.arrivals.is_empty(),
            may_offer: now >= dispatch.next_offer,
            may_return_item: self.may_return_item(now),
            wait_cause: self.cause(),
            queued_calls: self.calls(),
            call_wait: self.longest_wait(true, now),
            has_movable_call: self.lanes.count(Origin::Client) + self.lanes.count(Origin::Peer) > 0,
            queued_stored: self.lanes.count(Origin::Shard),
            has_accepted: self.lanes.first_accepted().is_some(),
            stored_wait: self.longest_wait(false, now),
            redirected_stored: dispatch.redirected_stored,
            unserved: self.unserved(),
            slots_per_container: self.spec.slots,
            free_slots: idle_slots + self.shared_slots(Sharing::Open) + self.shared_slots(Sharing::Closed),
            busy_containers: containers.busy(),
            long_busy_containers: containers.leased().filter(|leased| leased.turn.began + BACKLOG_DELAY <= now).count(),
            pending_containers: containers.pending(),
            paused_or_warming: containers.count(is_spare),
            mean_run_duration: history.mean_run,
            start_duration: history.fastest_start,
            since_last_start: now.saturating_duration_since(dispatch.last_start),
            waited_since_last_start: dispatch.waited_since_last_start,
            is_burst_over,
        }
    }

    fn may_return_item(&self, now: Instant) -> bool {
        let is_due = |(_, entry): (Ticket, &Entry)| {
            matches!(entry.lane, Lane::Map(_))
                && entry.since + RETURN_BACKOFF.delay_after(entry.attempt / RETURNS_PER_DELAY + 1) <= now
        };
        self.committed() == 0
            && self.cause().is_some()
            && self.lanes.stored().next().is_some_and(is_due)
            && self.dispatch.router.as_ref().is_some_and(|router| router.has_peer())
    }
}

/// Timers.
impl<C, W> Pool<C, W> {
    /// Sets the timer of the pool. Another thread may have asked for an earlier time since the actor's turn began.
    pub(super) fn next_wake(&mut self, now: Instant) -> Option<Instant> {
        if let Some(due) = self.due(now) {
            self.wake_by(due);
        }
        self.wake_at
    }

    /// When the actor must run for this pool, unless an event comes first.
    pub fn due(&self, now: Instant) -> Option<Instant> {
        let forgets = self.dispatch.forwarded.map(|(_, last)| last + FORWARD_MEMORY).filter(|at| *at > now);
        [self.next_decision(now), self.next_expiry(now), forgets].into_iter().flatten().min()
    }

    /// When the passing of time may change the decision.
    fn next_decision(&self, now: Instant) -> Option<Instant> {
        let waited = now.saturating_duration_since(self.oldest_entry()?.0);
        let interval = if self.dispatch.awaits_relief && now < self.dispatch.next_offer {
            RELIEF_INTERVAL
        } else if self.committed() == 0 && waited >= BACKLOG_DELAY {
            // Thousands of pools can be waiting for admission, so they ask about the peers less and less often.
            (waited / 4).clamp(BACKLOG_DELAY, REFRESH_INTERVAL)
        } else if self.calls() > self.dispatch.wanted_pending && self.unserved() > 0 {
            (self.history.fastest_start / 4).clamp(MIN_DECISION_INTERVAL, BACKLOG_DELAY)
        } else {
            BACKLOG_DELAY.checked_sub(waited).filter(|rest| !rest.is_zero()).unwrap_or(BACKLOG_DELAY)
        };
        Some(now + interval)
    }

    /// Returns the longest wait among the first entries of the lanes. With `of_calls`, only the entries for which a
    /// task waits count. Otherwise every lane but the callers' counts.
    fn longest_wait(&self, of_calls: bool, now: Instant) -> Duration {
        let heads = self.lanes.heads().map(|(entry, _)| entry);
        let wanted =
            heads.filter(|entry| if of_calls { entry.origin != Origin::Shard } else { entry.lane != Lane::Callers });
        wanted.map(|entry| now.saturating_duration_since(entry.since)).max().unwrap_or_default()
    }
}

/// Loads show only memory and cores, so work that waits for anything else could bounce between two nodes that both hold it.
fn can_return_to_peer(cause: WaitCause) -> bool {
    matches!(cause, WaitCause::Memory | WaitCause::Deadlock | WaitCause::Cpu)
}
