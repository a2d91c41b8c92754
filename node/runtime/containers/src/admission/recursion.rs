//! Ends a recursion that has filled the node, by refusing its deepest call.
//!
//! A container is *stuck* if it waits for a blocking call that is queued here and cannot start beside the stuck containers, or
//! that runs in a stuck container. The search begins with all waiting parents, and drops those that turn out to be able to go
//! on. If a recursive call remains, only time limits could end the deadlock, and the recursion would then fill the node again.
//!
//! A node cannot see whether a call on a peer, or a stream, will end. Where those are involved, it refuses a recursive call once
//! the [limiters](super::limiters) have reported a deadlock. Nor can it tell which call of a shared container has sent a
//! request, so it refuses nothing while such a container has several calls that are not children.
//!
//! Source: "Some Deadlock Properties of Computer Systems" (Holt, 1972), the reduction of a resource graph.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{Admission, limiters::DEADLOCK_TIMEOUT};
use crate::{
    held::Share,
    queue::{Effect, Origin, ParentLink, Pool, PoolHandle, Refusal, Ticket, Total},
    spec::{PoolSpec, WaitCause},
    workload::Workload,
};
use protocol::call::ParentId;

/// Admission has considered a call that has been queued for this long.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// A container in use, or about to be.
struct Holder {
    spec: Arc<PoolSpec>,
    may_call: bool,
    /// The number of calls in the container. The container is stuck only if all of them wait.
    users: usize,
    id: Option<ParentId>,
    /// The parents that wait for its calls.
    awaited_by: Vec<ParentId>,
}

/// A blocking call that admission holds.
struct HeldChild {
    pool: PoolHandle,
    ticket: Ticket,
    spec: Arc<PoolSpec>,
    cause: WaitCause,
    cap: Option<usize>,
    parent: ParentLink,
    depth: u8,
    may_refuse: bool,
}

#[derive(Default)]
struct WaitGraph {
    holders: Vec<Holder>,
    children: Vec<HeldChild>,
    /// A stream, a task or a worker holds memory, or a parent may be waiting for a peer.
    is_incomplete: bool,
    /// A parent's container has several calls that are not children.
    is_ambiguous: bool,
}

impl<C: Share, W, E> Admission<C, W, E> {
    /// Refuses at most one call, because its callers then end and may make room for the others. Visits every pool while a
    /// recursive call is queued.
    pub(super) fn end_recursion(&mut self) {
        if self.node.counters.total(Total::RecursiveCalls) == 0 {
            return;
        }
        let mut graph = WaitGraph::default();
        self.pools.values().for_each(|pool| graph.add(&pool.lock(), self.node.now));
        let reported = graph.deepest(|child| child.cause == WaitCause::Deadlock);
        let reported = reported.filter(|_| graph.is_incomplete && !graph.is_ambiguous && !self.may_stop_worker());
        graph.reduce(self.node.memory.capacity());
        let Some((handle, ticket)) = graph.deepest(|_| true).or(reported) else { return };
        self.update(handle, |node, pool| {
            if let Some((_, reply)) = pool.lanes.remove(ticket) {
                node.effects.push(Effect::Refuse { reply, refusal: Refusal::Recursion });
                node.effects.push(Effect::Wake { spec: Arc::clone(&pool.spec) });
            }
        });
    }

    fn may_stop_worker(&self) -> bool {
        let is_running_worker = |pool: &Pool<C, W>| pool.workload() == Workload::Worker && pool.committed() > 0;
        let workers = self.collect(|pool| is_running_worker(pool).then(|| pool.spec.id.clone()));
        workers.iter().any(|worker| self.is_worker_in_the_way(worker))
    }
}

impl WaitGraph {
    fn add<C, W>(&mut self, pool: &Pool<C, W>, now: Instant) {
        let holder = |users, id, awaited_by| Holder {
            spec: Arc::clone(&pool.spec),
            may_call: pool.terms.may_call,
            users,
            id,
            awaited_by,
        };
        for leased in pool.containers.leased() {
            let blocking = leased.parentages.iter().filter(|(_, parentage)| parentage.waiting > 0);
            let awaited_by: Vec<ParentId> = blocking.filter_map(|(_, parentage)| parentage.parent).collect();
            let is_ambiguous = leased.has_called() && leased.users > awaited_by.len() + 1;
            let id = leased.as_parent.as_ref().map(|parent| parent.id).filter(|_| !is_ambiguous);
            self.holders.push(holder(leased.users, id, awaited_by));
            self.is_ambiguous |= is_ambiguous;
            self.is_incomplete |= pool.history.hold_time(pool.workload(), leased.age(now)).timed().is_none();
        }
        self.holders.extend((0..pool.containers.pending()).map(|_| holder(1, None, Vec::new())));

        let Some(cause) = pool.cause() else { return };
        let router = pool.dispatch.router.as_ref().filter(|_| pool.lanes.recursive_calls() > 0);
        self.is_incomplete |= router.is_some_and(|router| router.is_in_cluster());
        // A peer that is busy may soon take the call.
        let min_wait = if router.is_some_and(|router| router.has_peer()) { DEADLOCK_TIMEOUT } else { SETTLE_TIME };
        for (ticket, entry) in pool.lanes.children().skip(pool.pending_slots()) {
            if let Some(parent) = entry.parent.filter(|parent| parent.is_waiting && entry.since + min_wait <= now) {
                self.children.push(HeldChild {
                    pool: pool.handle,
                    ticket,
                    spec: Arc::clone(&pool.spec),
                    cause,
                    cap: pool.cap(),
                    parent,
                    depth: entry.depth,
                    // Work whose start is committed must run.
                    may_refuse: parent.is_recursive && entry.origin != Origin::Local,
                });
            }
        }
    }

    /// Keeps only the stuck containers, and the calls that cannot start beside them.
    fn reduce(&mut self, capacity: u64) {
        // The containers that will become free.
        let mut ending: Vec<Holder> = Vec::new();
        loop {
            let mut awaited: HashMap<ParentId, usize> = HashMap::new();
            let running = self.holders.iter().flat_map(|holder| holder.awaited_by.iter().copied());
            for parent in running.chain(self.children.iter().map(|child| child.parent.id)) {
                *awaited.entry(parent).or_default() += 1;
            }
            let before = self.holders.len() + self.children.len();
            let can_end = |holder: &mut Holder| holder.id.and_then(|id| awaited.get(&id)) < Some(&holder.users);
            ending.extend(self.holders.extract_if(.., can_end));

            let stuck_bytes: u64 = self.holders.iter().map(|holder| holder.spec.memory.bytes()).sum();
            self.children.retain(|child| {
                let own = || self.holders.iter().filter(|holder| holder.spec.id.action == child.spec.id.action);
                let lacks_instance = child.cap.is_some_and(|cap| cap > 0 && own().count() >= cap);
                let lacks_reserve = child.cause == WaitCause::ChildReserve && !ending.iter().any(|it| it.may_call);
                lacks_instance || lacks_reserve || stuck_bytes + child.spec.memory.bytes() > capacity
            });
            if self.holders.len() + self.children.len() == before {
                return;
            }
        }
    }

    fn deepest(&self, is_wanted: impl Fn(&HeldChild) -> bool) -> Option<(PoolHandle, Ticket)> {
        let children = self.children.iter().filter(|child| child.may_refuse && is_wanted(child));
        children.max_by_key(|child| child.depth).map(|child| (child.pool, child.ticket))
    }
}
