//! The containers and waiters of one action, and the slots of its shared containers.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    ActionId, ContainerId, Held, Share, WaitCause, WaiterId,
    counters::Usage,
    cpu_use::CpuHistory,
    eviction::Rank,
    history::History,
    leases::LeasedContainer,
    warm_ups::{Stage, WarmUps},
};
use crate::{Need, StartKind, memory::Ticket, need::WorkClass, report::ActionReport};

/// A container nobody uses.
#[derive(Debug)]
pub struct Idle<C> {
    pub held: Held<C>,
    pub last_used: Instant,
}

/// An activation waiting for a container.
#[derive(Debug)]
pub(super) struct Waiter<W> {
    pub id: WaiterId,
    pub ticket: Ticket,
    pub reply: W,
    pub since: Instant,
    /// The number of activations above it.
    pub depth: u8,
}

/// A container that several activations use at once.
#[derive(Debug)]
pub(super) struct Shared<C> {
    /// The pool's own handle.
    pub held: Held<C>,
    pub users: usize,
    pub sharing: Sharing,
}

/// Whether a shared container accepts more activations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sharing {
    /// The first user is initializing the container. Others may join afterwards.
    Closed,
    Open,
    /// A user discarded the container. It is destroyed when the last user finishes.
    Condemned,
}

/// A container's state after one user releases it.
#[derive(Debug)]
pub(super) enum Released<C> {
    /// Other activations still use the container.
    InUse,
    Free(Held<C>),
    Condemned(Held<C>),
}

/// The state of one action and invoking namespace.
#[derive(Debug)]
pub(super) struct Action<C, W> {
    pub need: Arc<Need>,
    pub class: WorkClass,
    /// From the [`AdmissionTerms`](crate::need::AdmissionTerms) of its waiters.
    pub max_containers: Option<usize>,
    pub may_call: bool,
    pub server_bytes: u64,
    /// Whether surveys and reviews visit it.
    pub is_active: bool,
    pub last_admission: Option<Instant>,
    pub last_wait_cause: WaitCause,
    /// Set while admission knows the action: while it has containers, waiters or a minimum.
    pub id: Option<ActionId>,
    /// The action's entry in the eviction order, if any.
    pub rank: Option<Rank>,
    /// Likewise in the order of pausing.
    pub pause_rank: Option<Instant>,
    pub history: History,
    pub cpu: CpuHistory,
    /// The number of containers to keep without calls.
    pub minimum: usize,
    /// Its containers are never paused.
    pub is_always_on: bool,
    /// Its containers are destroyed as soon as nobody uses them.
    pub is_obsolete: bool,
    /// An entry of [`Admission::obsolete`] that was consumed during a pause, and is restored when the pause ends.
    pub deferred_obsolete_mark: Option<Instant>,
    /// Most recently used last. Empty while a waiter is admitted, since a freed container goes to the first waiter.
    pub idle: Vec<Idle<C>>,
    /// Most recently used last, each with the time it was paused.
    pub paused: VecDeque<(Idle<C>, Instant)>,
    /// Activations that have a container.
    pub busy: usize,
    pub leased: Vec<LeasedContainer>,
    /// Shared containers in use. Empty if the action's concurrency is 1.
    pub shared: Vec<Shared<C>>,
    /// Pauses in progress. They cannot be cancelled, but a waiter may claim one to resume it right afterwards.
    pub pausing: usize,
    pub pausing_claimed: usize,
    pub resuming: usize,
    /// Starts that are decided but not begun.
    pub queued: usize,
    /// Starts that have begun, except those of warm-ups.
    pub creating: usize,
    pub warm_ups: WarmUps,
    /// Slots that are expected from busy containers, and the waiting that this has caused since the last start.
    pub deferred: usize,
    pub deferred_time: Duration,
    /// In arrival order, except for waiters promoted in a long queue. The first `admitted` have reserved slots in
    /// [`Action::pending_slots`]; the others have a ticket in the run buffer.
    pub waiters: VecDeque<Waiter<W>>,
    pub admitted: usize,
}

impl<C, W> Action<C, W> {
    pub fn new(need: Arc<Need>, cores: Option<f32>) -> Self {
        let class = need.class();
        Self {
            class,
            max_containers: None,
            may_call: false,
            server_bytes: need.memory.bytes(),
            is_active: false,
            last_admission: None,
            last_wait_cause: WaitCause::Memory,
            cpu: CpuHistory::new(cores.filter(|_| class == WorkClass::Function)),
            leased: Vec::new(),
            warm_ups: WarmUps::new(need.memory.bytes()),
            need,
            id: None,
            rank: None,
            pause_rank: None,
            history: History::default(),
            deferred: 0,
            deferred_time: Duration::ZERO,
            minimum: 0,
            is_always_on: false,
            is_obsolete: false,
            deferred_obsolete_mark: None,
            idle: Vec::new(),
            paused: VecDeque::new(),
            busy: 0,
            shared: Vec::new(),
            pausing: 0,
            pausing_claimed: 0,
            resuming: 0,
            queued: 0,
            creating: 0,
            waiters: VecDeque::new(),
            admitted: 0,
        }
    }

    pub fn id(&self) -> ActionId {
        self.id.expect("an action with containers or waiters is registered")
    }

    /// Moves the waiter with `ticket` ahead of all other unadmitted waiters.
    pub fn promote(&mut self, ticket: Ticket) {
        let mut others = self.waiters.iter().skip(self.admitted);
        if let Some(before @ 1..) = others.position(|waiter| waiter.ticket == ticket)
            && let Some(waiter) = self.waiters.remove(self.admitted + before)
        {
            self.waiters.insert(self.admitted, waiter);
        }
    }

    pub fn bytes(&self) -> u64 {
        self.need.memory.bytes()
    }

    /// Containers that will become free without anyone giving one back, and cannot be evicted until then.
    pub fn coming(&self) -> usize {
        self.queued + self.creating + self.resuming + self.pausing_claimed + self.warm_ups.claimed()
    }

    /// Slots that will open in pending and initializing containers, and those of deferred waiters. At least `admitted`.
    pub fn pending_slots(&self) -> usize {
        let closed = self.shared.iter().filter(|shared| shared.sharing == Sharing::Closed);
        self.coming() * self.need.slots
            + closed.map(|shared| self.need.slots - shared.users).sum::<usize>()
            + self.deferred
    }

    /// Containers in use.
    pub fn used(&self) -> usize {
        if self.need.slots == 1 { self.busy } else { self.shared.len() }
    }

    /// The coming containers that admitted waiters will use.
    pub fn promised(&self) -> usize {
        self.coming().min(self.admitted)
    }

    /// Whether a container that others will use anyway has a slot that is not reserved.
    pub fn has_pending_shared_slot(&self) -> bool {
        let unpromised = (self.coming() - self.promised()) * self.need.slots;
        self.need.slots > 1 && self.pending_slots() - unpromised > self.admitted
    }

    pub fn has_free_slot_in(&self, id: ContainerId) -> bool {
        self.shared.iter().any(|shared| shared.held.id == id && shared.has_free_slot(self.need.slots))
    }

    /// Whether the policy must consider the action when it decides about others.
    pub fn is_in_use(&self) -> bool {
        self.busy + self.admitted > 0
            || self.class != WorkClass::Function && !self.waiters.is_empty()
            || self.is_deadlocked()
    }

    pub fn is_deadlocked(&self) -> bool {
        self.wait_cause() == Some(WaitCause::Deadlock)
    }

    /// What its waiters that are not admitted wait for.
    pub fn wait_cause(&self) -> Option<WaitCause> {
        (self.waiters.len() > self.admitted).then_some(self.last_wait_cause)
    }

    /// Queued starts that are no longer needed.
    pub fn excess(&self) -> usize {
        let others = self.pending_slots() - self.queued * self.need.slots;
        self.queued - self.admitted.saturating_sub(others).div_ceil(self.need.slots)
    }

    /// Containers that have been created.
    pub fn existing(&self) -> usize {
        let initializing = self.warm_ups.count(Stage::Initializing);
        self.idle.len() + self.paused.len() + self.used() + self.pausing + self.resuming + initializing
    }

    /// Existing containers and starts.
    pub fn planned(&self) -> usize {
        self.existing() + self.queued + self.creating + self.warm_ups.count(Stage::Creating)
    }

    /// Whether the action can lose a container and still have its minimum.
    pub fn has_surplus(&self) -> bool {
        self.existing() > self.minimum
    }

    /// The idle and paused containers.
    pub fn unused(&self) -> impl Iterator<Item = &Idle<C>> {
        self.idle.iter().chain(self.paused.iter().map(|(idle, _)| idle))
    }

    /// The rank of the container that eviction would take.
    pub fn lowest_rank(&self) -> Option<Rank> {
        let oldest = self.unused().map(|idle| idle.last_used).chain(self.warm_ups.evictable_since()).min();
        oldest.map(|last_used| self.rank_at(last_used))
    }

    /// Whether the orders of eviction and pausing already cover a container that becomes idle at `now`.
    pub fn is_ranked_before(&self, now: Instant) -> bool {
        (self.is_always_on || self.pause_rank.is_some_and(|bound| bound <= now))
            && self.rank.is_some_and(|bound| bound <= self.rank_at(now))
    }

    fn rank_at(&self, last_used: Instant) -> Rank {
        let due = last_used + self.history.bonus(self.bytes(), self.existing() <= 1);
        Rank { is_reserved: !self.has_surplus(), due, last_used }
    }

    /// Takes the idle or paused container that was used least recently. No warm-up may be unclaimed.
    pub fn take_least_recently_used(&mut self) -> Option<Held<C>> {
        let oldest = self.lowest_rank()?.last_used;
        if let Some(at) = self.paused.iter().position(|(idle, _)| idle.last_used == oldest) {
            return self.paused.remove(at).map(|(idle, _)| idle.held);
        }
        let at = self.idle.iter().position(|idle| idle.last_used == oldest)?;
        Some(self.idle.remove(at).held)
    }

    /// Number of shared containers with a free slot.
    pub fn with_free_slot(&self) -> usize {
        self.shared.iter().filter(|shared| shared.has_free_slot(self.need.slots)).count()
    }

    pub fn owns_nothing(&self) -> bool {
        self.idle.is_empty()
            && self.paused.is_empty()
            && self.waiters.is_empty()
            && self.warm_ups.is_empty()
            && self.busy + self.pausing + self.coming() + self.minimum == 0
    }

    pub fn usage(&self) -> Usage {
        let parent_bytes = if self.may_call { (self.used() + self.promised()) * self.bytes() as usize } else { 0 };
        let commands = if self.class.is_command() { self.used() + self.coming() } else { 0 };
        let command_bytes = commands * self.bytes() as usize;
        Usage {
            leases: self.busy,
            running: self.used(),
            waiters: self.waiters.len(),
            parent_bytes,
            command_bytes,
            paused_apps: if self.class == WorkClass::Server { self.paused.len() } else { 0 },
        }
    }

    pub fn report(&self) -> ActionReport {
        ActionReport {
            namespace: self.need.key.namespace.to_string(),
            action: self.need.key.action.to_string(),
            revision: self.need.key.revision.0,
            kind: self.need.runtime_kind().to_owned(),
            memory_mb: self.need.memory.as_mib(),
            idle: self.idle.len(),
            paused: self.paused.len() + self.pausing,
            busy: self.used(),
            starting: self.queued + self.creating + self.warm_ups.claimed() + self.warm_ups.unclaimed(),
            waiters: self.waiters.len(),
        }
    }
}

impl<C: Share, W> Action<C, W> {
    /// Takes a slot in the fullest container that has one, so that emptier containers can become idle.
    pub fn take_shared_slot(&mut self) -> Option<Held<C>> {
        let slots = self.need.slots;
        let open = self.shared.iter().enumerate().filter(|(_, shared)| shared.has_free_slot(slots));
        let (at, _) = open.max_by_key(|(_, shared)| shared.users)?;
        let Shared { held, users, sharing } = self.shared.swap_remove(at);
        let (kept, given) = held.split();
        self.shared.push(Shared { held: kept, users: users + 1, sharing });
        Some(given)
    }

    /// The handle for the first user of a container that nobody uses.
    pub fn lend(&mut self, held: Held<C>) -> Held<C> {
        self.leased.push(LeasedContainer::new(held.id, held.start == StartKind::Warm));
        if self.need.slots == 1 {
            return held;
        }
        let sharing = if held.start == StartKind::Warm { Sharing::Open } else { Sharing::Closed };
        let (kept, given) = held.split();
        self.shared.push(Shared { held: kept, users: 1, sharing });
        given
    }

    /// Marks a shared container as initialized and merges the extra handle `held`.
    pub fn open(&mut self, held: Held<C>) {
        if let Some(at) = self.shared.iter().position(|shared| shared.held.id == held.id) {
            let Shared { held: kept, users, sharing } = self.shared.swap_remove(at);
            let sharing = if sharing == Sharing::Closed { Sharing::Open } else { sharing };
            self.shared.push(Shared { held: kept.join(held), users, sharing });
        }
    }

    /// Releases one user's handle. If `condemned`, the container must not be reused.
    pub fn leave(&mut self, held: Held<C>, condemned: bool) -> Released<C> {
        let id = held.id;
        let released = self.leave_slot(held, condemned);
        if !matches!(released, Released::InUse)
            && let Some(at) = self.leased.iter().position(|leased| leased.id == id)
        {
            self.leased.swap_remove(at);
        }
        released
    }

    fn leave_slot(&mut self, held: Held<C>, condemned: bool) -> Released<C> {
        let at = self.shared.iter().position(|shared| shared.held.id == held.id);
        let Some(Shared { held: kept, users, mut sharing }) = at.map(|at| self.shared.swap_remove(at)) else {
            return if condemned { Released::Condemned(held) } else { Released::Free(held) };
        };
        if condemned {
            sharing = Sharing::Condemned;
        }
        let held = kept.join(held);
        match (users - 1, sharing) {
            (0, Sharing::Condemned) => Released::Condemned(held),
            (0, Sharing::Closed | Sharing::Open) => Released::Free(held),
            (users, sharing) => {
                self.shared.push(Shared { held, users, sharing });
                Released::InUse
            }
        }
    }
}

impl<C> Shared<C> {
    fn has_free_slot(&self, slots: usize) -> bool {
        self.sharing == Sharing::Open && self.users < slots
    }
}
