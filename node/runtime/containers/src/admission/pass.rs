//! One pass over the requests, which admits each that the limiters and the memory allow.
//!
//! A request that a limiter holds keeps its place, and delays nobody. A request that lacks memory cannot start before certain
//! leases have ended, which gives it a *window*. Later work overtakes it only if that work ends within the window.
//!
//! Source: "The ANL/IBM SP Scheduling System" (Lifka, 1995), EASY backfilling.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use protocol::EntityName;

use super::{
    Admission,
    limiters::{Limiters, PoolRequest, Window, next_in_line},
    reclaim::Shortage,
};
use crate::{
    held::Share,
    queue::{ActionQueue, Effect, HoldTime, Lane, PoolHandle, Refusal, Total},
    spec::WaitCause,
    workload::Workload,
};

/// An event looks past this many held pools, and at its own, which bounds its cost. Reviews look at all of them.
const MAX_HELD_PER_EVENT: usize = 16;

/// Which requests a pass considers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    /// The pass considers the requests at the front, and the request of the pool that the event concerns.
    Front(Option<PoolHandle>),
}

/// The requests that lack memory.
#[derive(Debug, Default)]
pub(super) struct Blocked {
    /// The shortest of the requests' windows.
    pub window: Window,
    /// The longest wait among the requests whose windows have a known end.
    longest_wait: Duration,
    pools: Vec<PoolHandle>,
    /// The first pool of each namespace that has been overtaken. Such a pool goes first from then on. Each admission
    /// moves a namespace to the back, so the other pools of its namespace could otherwise push it back again and again.
    pub overtaken: Vec<(EntityName, PoolHandle)>,
}

impl Blocked {
    pub fn sole_pool(&self) -> Option<PoolHandle> {
        if let [pool] = self.pools[..] { Some(pool) } else { None }
    }
}

#[derive(Default)]
struct Pass {
    /// The limiters are measured on demand, and again after each admission.
    limiters: Option<Limiters>,
    held: BTreeSet<PoolHandle>,
    blocked: Blocked,
    /// The blocked pools that wait for leases which will end. If this pass admits a later request, they count as
    /// overtaken.
    awaiting_memory: Vec<(EntityName, PoolHandle)>,
}

impl<C: Share, W, E> Admission<C, W, E> {
    /// Gives the action of the pool a place, if the pool needs a container.
    pub(super) fn queue_request(&mut self, handle: PoolHandle) {
        let (reference, now) = (self.pool(handle).clone(), self.node.now);
        let pool = reference.lock();
        if pool.is_requesting() {
            // A visitor waits for each request to an app, so a server goes before the actions that were served after it.
            let time = if pool.workload() == Workload::Server { pool.last_admission } else { Some(now) };
            self.requests.join(&reference.queue, time);
        }
    }

    pub(super) fn admit_requests(&mut self, scope: Scope) {
        let mut pass = Pass::default();
        for (namespace, handle) in std::mem::take(&mut self.node.blocked.overtaken) {
            if self.is_requesting(handle) && !self.consider(handle, &mut pass) {
                pass.blocked.overtaken.push((namespace, handle));
            }
        }
        let is_complete = self.consider_in_order(scope, &mut pass);
        if !is_complete {
            // The requests that were skipped keep what an earlier pass has found.
            pass.blocked.window = pass.blocked.window.min(self.node.blocked.window);
            pass.blocked.pools.extend(self.node.blocked.pools.iter().take(2));
            if let Scope::Front(Some(own)) = scope {
                while !pass.held.contains(&own) && self.is_requesting(own) {
                    self.consider(own, &mut pass);
                }
            }
        }
        self.node.blocked = pass.blocked;
    }

    /// Considers the requests in the order of service. Each admission changes that order, so the search then begins
    /// again at the front, and skips the pools that are held. Returns false if the scope ends before the last request.
    fn consider_in_order(&mut self, scope: Scope, pass: &mut Pass) -> bool {
        let mut cursor = None;
        loop {
            let previous = cursor;
            let Some(queue) = self.requests.advance(&mut cursor) else { return true };
            let requesting = self.requesting_pools(&queue);
            if requesting.is_empty() {
                self.requests.remove(&queue);
                cursor = previous;
                continue;
            }
            for handle in requesting {
                if scope != Scope::All && pass.held.len() >= MAX_HELD_PER_EVENT {
                    return false;
                }
                if !pass.held.contains(&handle) && self.consider(handle, pass) {
                    cursor = None;
                    break;
                }
            }
        }
    }

    /// The versions of an action take turns, but recovered work goes first.
    fn requesting_pools(&self, queue: &Arc<ActionQueue<C, W>>) -> Vec<PoolHandle> {
        let mut requesting = Vec::new();
        queue.for_each_pool(|pool| {
            if pool.is_registered && pool.is_requesting() {
                let has_recovered = pool.lanes.heads().any(|(entry, _)| entry.lane == Lane::Recovered);
                requesting.push((!has_recovered, pool.last_admission, pool.handle));
            } else {
                pool.wait_cause = None;
            }
        });
        requesting.sort_unstable();
        requesting.into_iter().map(|(.., handle)| handle).collect()
    }

    fn is_requesting(&self, handle: PoolHandle) -> bool {
        self.pools.get(&handle).is_some_and(|pool| pool.lock().is_requesting())
    }

    /// Returns whether the pool was admitted.
    fn consider(&mut self, handle: PoolHandle, pass: &mut Pass) -> bool {
        let outcome = self.try_admit(handle, pass);
        let cause = outcome.err().map(|cause| self.name_deadlock(handle, cause, pass));
        let reference = self.pool(handle).clone();
        reference.lock().wait_cause = cause;
        if let Some(cause) = cause {
            pass.held.insert(handle);
            pass.blocked.pools.extend(matches!(cause, WaitCause::Memory | WaitCause::Deadlock).then_some(handle));
            return false;
        }
        self.node.note_admission(&mut reference.lock());
        self.requests.end_turn(&reference.queue, self.node.now);
        pass.limiters = None;
        for (namespace, lacking) in pass.awaiting_memory.drain(..) {
            if pass.blocked.overtaken.iter().all(|(other, _)| *other != namespace) {
                pass.blocked.overtaken.push((namespace, lacking));
            }
        }
        true
    }

    fn try_admit(&mut self, handle: PoolHandle, pass: &mut Pass) -> Result<(), WaitCause> {
        self.check_limiters(handle, &mut pass.limiters)?;
        let pool = self.pool(handle).lock();
        let (spec, (depth, waited)) = (Arc::clone(&pool.spec), next_in_line(&pool, self.node.now));
        // A call that joins a container holds no memory for as long as that container is in use anyway.
        let joined = pool.shared_hold_time(self.node.now).map(HoldTime::remainder);
        let window = pass.blocked.window.at_depth(depth);
        let hold_time = pool.history.next_hold_time(pool.workload(), pass.blocked.longest_wait);
        drop(pool);
        if !hold_time.ends_within(joined.map_or(window, |joined| joined.max(window))) {
            return Err(WaitCause::Memory);
        }
        let window = match self.supply(handle) {
            Ok(()) => return Ok(()),
            Err(Shortage::Held) => self.limiters(&mut pass.limiters).memory.window(spec.memory.bytes()),
            Err(Shortage::Deferred(wait)) => Window::of(wait),
        };
        let is_idle_memory = window.for_calls == HoldTime::Timed(Duration::ZERO) && !self.node.expects_memory();
        if spec.id.workload.is_command() && is_idle_memory {
            // The task or worker lacks only the memory of idle servers, which it may not evict.
            return Err(WaitCause::ServerReserve);
        }
        pass.blocked.window = pass.blocked.window.min(window);
        if window.for_calls.timed().is_some() {
            pass.blocked.longest_wait = pass.blocked.longest_wait.max(waited);
        }
        if window.for_calls != HoldTime::Indefinite {
            pass.awaiting_memory.push((spec.id.namespace.clone(), handle));
        }
        Err(WaitCause::Memory)
    }

    /// Asks every limiter but that of memory. Most pools concern none of them, and need no measurement.
    pub(super) fn check_limiters(&self, handle: PoolHandle, measured: &mut Option<Limiters>) -> Result<(), WaitCause> {
        let pool = self.pool(handle).lock();
        if !PoolRequest::is_limited(&pool) {
            return Ok(());
        }
        let request = PoolRequest::of(&pool, self.node.can_shrink, self.node.now);
        drop(pool);
        self.limiters(measured).check(&request).map(drop)
    }

    fn name_deadlock(&self, handle: PoolHandle, cause: WaitCause, pass: &mut Pass) -> WaitCause {
        let pool = self.pool(handle).lock();
        if next_in_line(&pool, self.node.now).0 == 0 {
            return cause;
        }
        let request = PoolRequest::of(&pool, self.node.can_shrink, self.node.now);
        drop(pool);
        if self.limiters(&mut pass.limiters).is_deadlocked(&request, cause) { WaitCause::Deadlock } else { cause }
    }

    fn limiters<'a>(&self, measured: &'a mut Option<Limiters>) -> &'a Limiters {
        measured.get_or_insert_with(|| self.measure_limiters())
    }

    /// Whether a namespace waits that has at least two containers fewer than `namespace`. A difference of one is
    /// tolerated: handing over would only reverse it, for a cold start each time.
    pub(super) fn exceeds_share(&self, namespace: &EntityName) -> bool {
        let waiting = || self.requests.namespaces().filter(|other| *other != namespace);
        if waiting().next().is_none() {
            return false;
        }
        let mut containers: HashMap<&EntityName, usize> = HashMap::new();
        for pool in self.active_pools() {
            *containers.entry(&pool.queue.namespace).or_default() += pool.lock().committed();
        }
        let of = |namespace: &EntityName| containers.get(namespace).copied().unwrap_or(0);
        waiting().any(|other| of(other) + 2 <= of(namespace))
    }

    /// While the run buffer is over full, refuses the newest call of the namespace that has the most. In a tie, that is the
    /// one whose call `arrived`. Visits every pool for each call that it refuses.
    pub(super) fn shed_calls(&mut self, arrived: &EntityName) {
        while self.node.counters.total(Total::Buffered) > self.node.counters.limits.run_buffer {
            let mut namespaces: HashMap<&EntityName, (usize, Option<_>)> = HashMap::new();
            for reference in self.pools.values() {
                let pool = reference.lock();
                if let buffered @ 1.. = pool.buffered() {
                    let (calls, newest) = namespaces.entry(&reference.queue.namespace).or_default();
                    *calls += buffered;
                    *newest = pool.lanes.newest_call().map(|ticket| (ticket.arrival(), pool.handle)).max(*newest);
                }
            }
            let longest =
                namespaces.into_iter().max_by_key(|(name, (calls, newest))| (*calls, *name == arrived, *newest));
            let Some((_, (_, Some((_, handle))))) = longest else { return };
            self.update(handle, |node, pool| {
                if let Some((_, reply)) = pool.lanes.newest_call().and_then(|ticket| pool.lanes.remove(ticket)) {
                    node.effects.push(Effect::Refuse { reply, refusal: Refusal::Full });
                }
            });
        }
    }
}
