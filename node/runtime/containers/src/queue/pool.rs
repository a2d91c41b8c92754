//! The containers of one version, environment and workload of an action, and the work that waits for them.

use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use protocol::peer::gossip::NodeLoad;
use whisp_admin_api::ActionReport;

use super::{
    ActionQueue, Claim, Container, Counters, Effect, HoldTime, Left, Origin, PoolRef, Sharing, Ticket, Turn,
    containers::{Containers, Leased, Retired},
    counters::Usage,
    cpu_use::{CpuHistory, CpuTrace},
    dispatch::Dispatch,
    history::History,
    lanes::Lanes,
};
use crate::{
    config::NO_IDLE_TIMEOUT,
    held::{ContainerId, Held, Idle, Share, StartKind},
    spec::{AdmissionTerms, PoolId, PoolSpec, WaitCause},
    workload::Workload,
};

/// An always-on container beyond the minimum takes CPU time, so it is removed after this long without a request.
const ALWAYS_ON_IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Unless `idle_timeout` is set, a pool gives up all but one container after this long without use.
const SURPLUS_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// An obsolete function keeps a container for this long, so that a series of calls which name its version stays warm.
const OBSOLETE_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// An app has traffic for this long after a request, which covers a visitor's pause between two pages.
const TRAFFIC_WINDOW: Duration = Duration::from_secs(30);

/// Identifies a pool while it exists. No later pool has the same handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PoolHandle(pub(super) u64);

/// A container's position in the eviction order. The lowest is evicted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// The pool would fall below its minimum without the container.
    pub is_reserved: bool,
    /// The last use, moved into the future by the [worth](History::bonus) of the container.
    pub weighted_last_use: Instant,
    pub last_used: Instant,
}

#[derive(Debug)]
pub(crate) struct Pool<C, W> {
    pub spec: Arc<PoolSpec>,
    pub handle: PoolHandle,
    pub terms: AdmissionTerms,
    pub lanes: Lanes<W>,
    pub containers: Containers<C>,
    pub history: History,
    pub cpu: CpuHistory,
    pub dispatch: Dispatch,
    /// The number of containers to keep without calls.
    pub minimum: usize,
    /// The containers that have exited while they were unused, since the actor last looked.
    pub idle_exits: usize,
    /// How often the containers of the minimum have failed to start or to stay up, since one last stayed up.
    pub minimum_failures: u32,
    /// A container of the minimum has stayed up since the last failure.
    pub is_minimum_stable: bool,
    /// The pool's containers are never paused.
    pub is_always_on: bool,
    /// The pool's version has been replaced or deleted.
    pub is_obsolete: bool,
    pub retired: Retired,
    /// Admission knows the pool. It sets this field and the next five.
    pub is_registered: bool,
    pub wait_cause: Option<WaitCause>,
    pub last_admission: Option<Instant>,
    /// The time at which the pool's next work began to wait instead of evicting other containers.
    pub defers_since: Option<Instant>,
    /// The lower bounds of the pool's positions in the orders of eviction and pausing.
    pub eviction_bound: Option<Rank>,
    pub pause_bound: Option<Instant>,
    /// When the actor will run for this pool, if it has been told.
    pub(super) wake_at: Option<Instant>,
    pub(super) counters: Arc<Counters>,
    queue: Weak<ActionQueue<C, W>>,
    hash: u32,
    /// The pool's part of the node's totals, as they were last updated.
    pub(super) usage: Usage,
    /// Limiters and reviews visit the pool.
    is_active: bool,
}

/// What the pool has and lacks.
impl<C, W> Pool<C, W> {
    pub(super) fn new(spec: PoolSpec, queue: Weak<ActionQueue<C, W>>, counters: &Arc<Counters>, now: Instant) -> Self {
        let cores = counters.cores.filter(|_| spec.id.workload == Workload::Function);
        Self {
            hash: spec.id.hash32(),
            spec: Arc::new(spec),
            handle: PoolHandle(counters.next_id()),
            terms: AdmissionTerms::default(),
            lanes: Lanes::new(Arc::clone(&counters.parents)),
            containers: Containers::new(),
            history: History::default(),
            cpu: CpuHistory::new(cores.map(|cores| cores as f32)),
            dispatch: Dispatch::new(now),
            minimum: 0,
            idle_exits: 0,
            minimum_failures: 0,
            is_minimum_stable: false,
            is_always_on: false,
            is_obsolete: false,
            retired: Retired::default(),
            is_registered: false,
            wait_cause: None,
            last_admission: None,
            defers_since: None,
            eviction_bound: None,
            pause_bound: None,
            wake_at: None,
            counters: Arc::clone(counters),
            queue,
            usage: Usage::default(),
            is_active: false,
        }
    }

    /// Compares the rest of `id`, because the queue has matched the namespace and the action already.
    pub(super) fn has_id(&self, id: &PoolId) -> bool {
        let own = &self.spec.id;
        (own.generation, own.revision, own.environment, own.workload)
            == (id.generation, id.revision, id.environment, id.workload)
    }

    pub fn reference(&self) -> PoolRef<C, W> {
        PoolRef { queue: self.queue.upgrade().expect("a queue outlives its pools"), handle: self.handle }
    }

    pub fn workload(&self) -> Workload {
        self.spec.id.workload
    }

    /// The memory of one container.
    pub fn bytes(&self) -> u64 {
        self.spec.memory.bytes()
    }

    /// The number of entries for which a task waits.
    pub fn calls(&self) -> usize {
        self.lanes.len() - self.lanes.count(Origin::Shard)
    }

    /// The unused slots of the shared containers that are in the state `sharing`.
    pub fn shared_slots(&self, sharing: Sharing) -> usize {
        match self.spec.slots {
            1 => 0,
            slots => self.containers.leased().map(|leased| leased.spare_slots(sharing, slots)).sum(),
        }
    }

    /// The slots that will open without another admission.
    pub fn pending_slots(&self) -> usize {
        self.containers.pending() * self.spec.slots + self.shared_slots(Sharing::Closed)
    }

    /// The number of entries for which no slot is pending.
    pub fn unserved(&self) -> usize {
        self.lanes.len().saturating_sub(self.pending_slots())
    }

    /// The calls that count against the run buffer. Calls that only wait for a busy container do not count, unless the
    /// pool has more of them than the buffer holds.
    pub fn buffered(&self) -> usize {
        let is_held = self.wait_cause.is_some() || self.calls() > self.counters.limits.run_buffer;
        if is_held { self.calls().saturating_sub(self.pending_slots()) } else { 0 }
    }

    /// The containers that are in use, or are about to be.
    pub fn committed(&self) -> usize {
        self.containers.busy() + self.containers.pending()
    }

    pub fn has_idle(&self) -> bool {
        self.containers.iter().rev().any(|container| container.idle().is_some())
    }

    /// The idle and paused containers.
    pub fn unused(&self) -> impl Iterator<Item = &Idle<C>> {
        self.containers.iter().filter_map(Container::unused)
    }

    /// Whether the pool can lose a container and still have its minimum.
    pub fn has_surplus(&self) -> bool {
        self.containers.existing() > self.minimum
    }

    /// How many containers the action may use on this node: its share of `instances`, and what it has borrowed or lent.
    pub fn cap(&self) -> Option<usize> {
        let share = self.terms.max_containers?;
        let borrowed = if self.terms.must_leave { 0 } else { self.counters.borrowed_instances(&self.spec.id.action) };
        Some(share.saturating_add_signed(borrowed))
    }

    pub fn has_memory_for_another(&self) -> bool {
        self.counters.available_bytes() >= self.bytes()
    }

    /// Whether an unused container must go, because the cap has been lowered.
    pub fn exceeds_cap(&self) -> bool {
        let is_above = self.cap().is_some_and(|cap| self.containers.existing() > cap.max(self.minimum));
        is_above && self.unused().next().is_some()
    }

    pub fn owns_nothing(&self) -> bool {
        self.containers.is_empty() && self.lanes.is_empty() && self.minimum + self.dispatch.redirected_stored == 0
    }

    /// Whether even its warm calls must pass a limiter.
    pub fn needs_admission(&self) -> bool {
        self.terms.max_containers.is_some() || self.workload().is_command() || self.cpu.needs_permit()
    }

    /// Whether the [`Turn`] of the container `id` lasts.
    pub fn is_in_turn(&self, id: ContainerId, now: Instant) -> bool {
        let lasts = |leased: &Leased<C>| leased.id == id && !leased.turn.remaining(now).is_zero();
        !self.retired.contains(id) && self.containers.leased().any(lasts)
    }

    /// How long each container in use is expected to stay so, if it also serves a `backlog` of calls during its turn. A
    /// container is left out if its lease may never end, or if it may be waiting for a call that it has made.
    pub fn times_until_free(&self, backlog: usize, now: Instant) -> impl Iterator<Item = Duration> {
        let history = &self.history;
        let start = history.restart(self.containers.existing() <= 1);
        let remainder = |age| history.remaining_time(self.workload(), age);
        let backlog = history.mean_run.unwrap_or_default() * backlog as u32;
        let leased = self.containers.leased().filter(|leased| !leased.has_called()).filter_map(move |leased| {
            let age = leased.age(now);
            let initialization = if leased.turn.awaits_start { start } else { Duration::ZERO };
            let call = initialization.saturating_sub(age) + remainder(age.saturating_sub(initialization))?;
            Some(call + backlog.min(leased.turn.remaining(now)))
        });
        let pending = self.containers.iter().filter(|it| it.is_pending()).filter_map(move |container| {
            let is_new = matches!(container, Container::Admitted | Container::Creating | Container::WarmUp(_));
            Some(remainder(Duration::ZERO)? + if is_new { start } else { Duration::ZERO })
        });
        leased.chain(pending)
    }

    /// The longest that a container with a free slot stays in use anyway.
    pub fn shared_hold_time(&self, now: Instant) -> Option<HoldTime> {
        let open = self.containers.leased().filter(|leased| leased.spare_slots(Sharing::Open, self.spec.slots) > 0);
        open.map(|leased| self.history.hold_time(self.workload(), leased.age(now))).max()
    }

    /// Whether it is the pool of an app's servers, and that app has had a request lately.
    pub fn has_traffic(&self, now: Instant) -> bool {
        let is_used = Some(now) < self.traffic_ends() || self.containers.busy() + self.lanes.len() > 0;
        self.workload() == Workload::Server && !self.is_obsolete && is_used
    }

    pub fn traffic_ends(&self) -> Option<Instant> {
        self.history.last_return.map(|last| last + TRAFFIC_WINDOW)
    }

    /// When the oldest entry arrived, and its serial number.
    pub fn oldest_entry(&self) -> Option<(Instant, u64)> {
        self.lanes.heads().map(|(entry, serial)| (entry.since, serial)).min()
    }

    /// Notes that the pool loses an unused container. If admission was holding a request to use that container, the
    /// pool now wants another one, so that the request keeps its place.
    pub fn keep_request(&mut self) {
        self.dispatch.wanted_pending += usize::from(self.cause().is_some());
    }

    /// What its unserved entries wait for, if admission has refused them a container.
    pub fn cause(&self) -> Option<WaitCause> {
        self.wait_cause.filter(|_| self.unserved() > 0)
    }
}

/// Leases.
impl<C: Share, W> Pool<C, W> {
    /// Begins the first lease of a container that nobody uses.
    pub fn lend(&mut self, held: Held<C>, mut turn: Turn) -> Held<C> {
        let (id, is_initialized) = (held.id, held.start == StartKind::Warm);
        turn.awaits_start |= !is_initialized;
        let (shared, given) = if self.spec.slots == 1 {
            (None, held)
        } else {
            let (kept, given) = held.split();
            let sharing = match is_initialized {
                _ if self.retired.contains(id) => Sharing::Condemned,
                true => Sharing::Open,
                false => Sharing::Closed,
            };
            (Some((kept, sharing)), given)
        };
        self.containers.insert(Container::Leased(Leased {
            id,
            is_initialized,
            turn,
            users: 1,
            lease_starts: Vec::new(),
            shared,
            depth: 0,
            as_parent: None,
            parentages: Vec::new(),
            cpu: CpuTrace::default(),
            meter: None,
        }));
        given
    }

    /// Leases a slot in the fullest shared container that has one, so that emptier containers can become idle.
    pub fn lend_shared_slot(&mut self) -> Option<Held<C>> {
        let slots = Some(self.spec.slots).filter(|slots| *slots > 1)?;
        let open = self.containers.leased().filter(|leased| leased.spare_slots(Sharing::Open, slots) > 0);
        let id = open.min_by_key(|leased| slots - leased.users)?.id;
        let leased = self.containers.leased_mut(id)?;
        let (kept, given) = leased.shared.take()?.0.split();
        leased.shared = Some((kept, Sharing::Open));
        leased.users += 1;
        Some(given)
    }

    /// Opens a shared container that has been initialized, and merges the extra handle `held`.
    pub fn open(&mut self, held: Held<C>) {
        let Some(leased) = self.containers.leased_mut(held.id) else { return };
        leased.shared = leased.shared.take().map(|(kept, sharing)| {
            let kept = kept.join(Held { start: StartKind::Warm, ..held });
            (kept, if sharing == Sharing::Closed { Sharing::Open } else { sharing })
        });
    }

    /// Ends one lease. A container that `is_unfit` takes no further calls.
    pub fn leave(&mut self, held: Held<C>, is_unfit: bool) -> Left<C> {
        let mut leased = self.containers.take_leased(held.id).expect("a lease has a leased container");
        let (held, sharing) = match leased.shared.take() {
            Some((kept, sharing)) => (kept.join(held), sharing),
            None => (held, Sharing::Closed),
        };
        let sharing = if is_unfit || self.retired.contains(held.id) { Sharing::Condemned } else { sharing };
        leased.users -= 1;
        if leased.users == 0 {
            return if sharing == Sharing::Condemned { Left::Condemned(held) } else { Left::Free(held) };
        }
        leased.shared = Some((held, sharing));
        self.containers.insert(Container::Leased(leased));
        Left::InUse
    }

    /// Retires the containers that are older than `id`.
    pub fn retire_below(&mut self, id: ContainerId) {
        self.retired = Retired::below(id);
        for id in Vec::from_iter(self.containers.leased().map(|leased| leased.id)) {
            if let Some((_, sharing)) = self.containers.leased_mut(id).and_then(|leased| leased.shared.as_mut()) {
                *sharing = Sharing::Condemned;
            }
        }
    }

    /// The entry that gets the next container.
    ///
    /// # Panics
    /// If no work waits.
    pub fn next_ticket(&self, now: Instant) -> Ticket {
        self.lanes.next(self.terms.may_call, now).expect("work waits").0
    }

    /// Gives the lease `held` to the entry with `ticket`.
    pub fn hand_over<E>(&mut self, ticket: Ticket, held: Held<C>) -> Effect<C, W, E> {
        let (entry, reply) = self.lanes.serve(ticket).expect("the entry waits");
        if let Some(leased) = self.containers.leased_mut(held.id) {
            leased.depth = leased.depth.max(self.lanes.depth_of(&entry));
        }
        self.dispatch.consecutive_declines = 0;
        self.defers_since = None;
        Effect::HandOver { reply, pool: self.reference(), held }
    }
}

/// Idle containers.
impl<C, W> Pool<C, W> {
    /// The rank of the container that eviction would take.
    pub fn lowest_rank(&self) -> Option<Rank> {
        self.evictable().map(|(last_used, _)| last_used).min().map(|last_used| self.rank_at(last_used))
    }

    /// The last use and the charge of each container that can be evicted.
    pub fn evictable(&self) -> impl Iterator<Item = (Instant, u64)> {
        self.containers.iter().filter_map(|container| match container {
            Container::WarmUp(warm_up) if warm_up.claim == Claim::Unclaimed => Some((warm_up.since, self.bytes())),
            _ => container.unused().map(|idle| (idle.last_used, idle.held.bytes)),
        })
    }

    pub(super) fn rank_at(&self, last_used: Instant) -> Rank {
        self.rank_among(self.containers.existing(), last_used)
    }

    /// The rank of one of the pool's containers, if the pool had `existing` containers.
    pub fn rank_among(&self, existing: usize, last_used: Instant) -> Rank {
        let weighted_last_use = last_used + self.history.bonus(self.bytes(), existing <= 1);
        Rank { is_reserved: existing <= self.minimum, weighted_last_use, last_used }
    }

    /// When the least recently used container that can be paused was last used.
    pub fn next_to_pause(&self) -> Option<Instant> {
        let idle = self.containers.iter().filter_map(Container::idle).filter(|idle| idle.has_code());
        idle.map(|idle| idle.last_used).min().filter(|_| !self.is_always_on)
    }

    /// Whether its idle containers are paused when they expire, instead of being removed.
    pub fn pauses(&self) -> bool {
        self.counters.limits.pause_grace.is_some() && !self.is_always_on && !self.is_obsolete
    }

    /// Whether the pool destroys each container that no waiting work needs. No request can name an app's old version.
    pub fn keeps_nothing(&self) -> bool {
        self.is_obsolete && self.workload() != Workload::Function
    }

    /// How long an unused container stays. Returns `None` if the pool needs it for its minimum.
    fn idle_timeout(&self) -> Option<Duration> {
        let configured = self.counters.limits.idle_timeout;
        let is_burst = configured == NO_IDLE_TIMEOUT && self.containers.existing() > 1;
        match (self.is_obsolete, self.has_surplus()) {
            (true, _) => Some(configured.min(OBSOLETE_IDLE_TIMEOUT)),
            (false, false) => None,
            (false, true) if is_burst => Some(SURPLUS_IDLE_TIMEOUT),
            (false, true) if self.is_always_on => Some(configured.min(ALWAYS_ON_IDLE_TIMEOUT)),
            (false, true) => Some(configured),
        }
    }

    /// When `container` is paused or removed, unless it is used first.
    pub fn expiry(&self, container: &Container<C>) -> Option<Instant> {
        match (container, self.counters.limits.pause_grace.filter(|_| self.pauses())) {
            (Container::Paused { idle, .. }, _) if self.is_obsolete => Some(idle.last_used + self.idle_timeout()?),
            (Container::Paused { since, .. }, _) => Some(*since + self.idle_timeout()?),
            // The actor is about to initialize it.
            (Container::Idle(idle), Some(_)) if self.minimum > 0 && !idle.has_code() => None,
            (Container::Idle(idle), Some(grace)) => Some(idle.last_used + grace),
            (Container::Idle(idle), None) => Some(idle.last_used + self.idle_timeout()?),
            _ => None,
        }
    }

    /// When a container may have to be paused or removed.
    pub fn next_expiry(&self, now: Instant) -> Option<Instant> {
        let limits = &self.counters.limits;
        // The actor is not told when a container becomes idle.
        let may_become_idle = !self.lanes.is_empty() || self.containers.iter().any(|it| it.unused().is_none());
        let longest = if self.is_obsolete { OBSOLETE_IDLE_TIMEOUT } else { SURPLUS_IDLE_TIMEOUT };
        let later = may_become_idle.then(|| now + limits.pause_grace.unwrap_or(limits.idle_timeout).min(longest));
        self.containers.iter().filter_map(|container| self.expiry(container)).chain(later).min()
    }
}

/// What others learn about the pool.
impl<C, W> Pool<C, W> {
    pub(super) fn publish_usage(&mut self) {
        let (workload, waiters) = (self.workload(), self.waiters());
        let bytes = self.committed() * self.bytes() as usize;
        let usage = [
            if self.spec.slots == 1 {
                self.containers.busy()
            } else {
                self.containers.leased().map(|it| it.users).sum()
            },
            self.containers.busy(),
            waiters,
            self.buffered(),
            self.lanes.len() - waiters,
            if self.terms.may_call { bytes } else { 0 },
            if workload.is_command() { bytes } else { 0 },
            self.lanes.recursive_calls(),
        ];
        self.counters.replace(&self.usage, &usage);
        self.usage = usage;
        if !self.is_active && self.is_registered && self.is_in_use() {
            self.is_active = true;
            self.counters.activate(self.handle);
        }
    }

    /// The calls that wait, and the stored work for which containers have been requested.
    pub fn waiters(&self) -> usize {
        let requested = self.dispatch.wanted_pending.max(self.containers.pending());
        self.calls() + self.lanes.count(Origin::Shard).min(requested)
    }

    /// Whether the limiters must consider the pool when they decide about others.
    pub fn is_in_use(&self) -> bool {
        let is_waiting_app = self.workload().is_app() && !self.lanes.is_empty();
        self.committed() > 0
            || is_waiting_app
            || matches!(self.cause(), Some(WaitCause::Instances | WaitCause::Deadlock))
    }

    pub fn deactivate(&mut self) {
        self.is_active = false;
        self.counters.deactivate(self.handle);
    }

    /// The hash that announces the pool as idle, if it has a free slot. Paused containers count, because resuming is far
    /// cheaper than starting, unless running containers hold the memory for that.
    pub fn idle_hash(&self) -> Option<u32> {
        let can_resume = self.unused().next().is_some() && self.has_memory_for_another();
        let is_held = self.cause().is_some_and(|cause| cause != WaitCause::Memory);
        (!is_held && (can_resume || self.has_idle() || self.shared_slots(Sharing::Open) > 0)).then_some(self.hash)
    }

    /// The node's load for placing work of this pool. Memory that the pool may not use does not count as free.
    pub fn load(&self) -> NodeLoad {
        let load = NodeLoad { idle: Vec::from_iter(self.idle_hash()), ..self.counters.load() };
        let is_full = self.cap().is_some_and(|cap| self.committed() >= cap)
            || self.cause().is_some_and(|cause| !matches!(cause, WaitCause::Memory | WaitCause::Cpu));
        if is_full { NodeLoad { memory_free_mb: 0, memory_reclaimable_mb: 0, ..load } } else { load }
    }

    /// The containers that exist, except idle ones that still need their code.
    pub fn warm_containers(&self) -> usize {
        self.containers.existing() - self.containers.count(|it| it.idle().is_some_and(|idle| !idle.has_code()))
    }

    /// The warm-up `id`, if its task has not reported yet.
    pub fn warm_up(&self, id: ContainerId) -> Option<&super::WarmUp> {
        self.containers.iter().find_map(|container| match container {
            Container::WarmUp(warm_up) if warm_up.id == id => Some(warm_up),
            _ => None,
        })
    }

    pub fn report(&self) -> ActionReport {
        let (id, containers) = (&self.spec.id, &self.containers);
        let is_starting = |container: &Container<C>| match container {
            Container::WarmUp(warm_up) => warm_up.claim != Claim::Evicted,
            _ => matches!(container, Container::Admitted | Container::Creating),
        };
        ActionReport {
            namespace: id.namespace.to_string(),
            action: id.action.to_string(),
            revision: id.revision.0,
            kind: self.spec.reported_kind(),
            memory_mb: self.spec.memory.as_mib(),
            idle: containers.count(|container| container.idle().is_some()),
            paused: containers.count(|it| matches!(it, Container::Paused { .. } | Container::Pausing { .. })),
            busy: containers.busy(),
            starting: containers.count(is_starting),
            waiters: self.waiters(),
        }
    }
}
