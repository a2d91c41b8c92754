//! The state of each container of a pool.
//!
//! ```text
//! Admitted ─► Creating ─► Leased ◄─► Idle ─► Pausing ─► Paused ─► ResumeAdmitted ─► Resuming ─► Leased
//!                                     ▲
//!                         WarmUp ─────┘
//! ```

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio_util::sync::CancellationToken;

use super::{Turn, cpu_use::CpuTrace, parents::RunningParent};
use crate::{
    cpu_meter::CpuMeter,
    held::{ContainerId, Held, Idle},
};
use protocol::call::Parentage;

#[derive(Debug)]
pub(crate) enum Container<C> {
    /// The container's memory is committed. Its creation waits for that memory to be vacated, or for other creations.
    Admitted,
    Creating,
    /// The container is being created or initialized for the pool's minimum.
    WarmUp(WarmUp),
    Idle(Idle<C>),
    Leased(Leased<C>),
    /// A pause cannot be cancelled, so a container that `is_claimed` by waiting work resumes right afterwards.
    Pausing {
        is_claimed: bool,
    },
    Paused {
        idle: Idle<C>,
        since: Instant,
    },
    /// The memory to restore its limit is committed, and waits to be vacated.
    ResumeAdmitted(Idle<C>),
    Resuming,
}

#[derive(Debug)]
pub(crate) struct WarmUp {
    pub id: ContainerId,
    pub is_created: bool,
    pub since: Instant,
    pub claim: Claim,
    /// Stops the task that creates or initializes the container. The task still reports its outcome.
    pub cancel: CancellationToken,
}

/// Who has the memory of a [`WarmUp`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claim {
    /// No call has asked for the container, so its memory counts as idle.
    Unclaimed,
    Claimed,
    /// The memory is no longer committed, but stays occupied until the task has reported.
    Evicted,
}

#[derive(Debug)]
pub(crate) struct Leased<C> {
    pub id: ContainerId,
    pub is_initialized: bool,
    pub turn: Turn,
    /// The number of leases, including those that their holders have not received yet.
    pub users: usize,
    /// When the received leases began, the oldest first.
    pub lease_starts: Vec<Instant>,
    /// The pool's own handle, if the container serves concurrent calls.
    pub shared: Option<(Held<C>, Sharing)>,
    /// The number of activations above its call.
    pub depth: u8,
    /// The container's registration as a parent. It is set once the current call has invoked an action.
    pub as_parent: Option<RunningParent>,
    /// The parentage of each of its calls that has one, with the time at which that lease began.
    pub parentages: Vec<(Instant, Parentage)>,
    pub cpu: CpuTrace,
    pub meter: Option<Arc<CpuMeter>>,
}

/// Whether a shared container accepts more calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// The first user is initializing the container. Others may join afterwards.
    Closed,
    Open,
    /// A user has discarded the container. It is destroyed when the last user ends.
    Condemned,
}

/// A container after one of its leases has ended.
#[derive(Debug)]
pub(crate) enum Left<C> {
    InUse,
    Free(Held<C>),
    Condemned(Held<C>),
}

impl<C> Container<C> {
    /// Whether the container will become free for waiting work by itself, and cannot be evicted until then.
    pub fn is_pending(&self) -> bool {
        match self {
            Self::Admitted | Self::Creating | Self::ResumeAdmitted(_) | Self::Resuming => true,
            Self::WarmUp(warm_up) => warm_up.claim == Claim::Claimed,
            Self::Pausing { is_claimed } => *is_claimed,
            Self::Idle(_) | Self::Leased(_) | Self::Paused { .. } => false,
        }
    }

    fn exists(&self) -> bool {
        match self {
            Self::Admitted | Self::Creating => false,
            Self::WarmUp(warm_up) => warm_up.is_created && warm_up.claim != Claim::Evicted,
            _ => true,
        }
    }

    pub fn is_warm_up(&self, claim: Claim) -> bool {
        matches!(self, Self::WarmUp(warm_up) if warm_up.claim == claim)
    }

    /// The container, if it is idle or paused.
    pub fn unused(&self) -> Option<&Idle<C>> {
        match self {
            Self::Idle(idle) | Self::Paused { idle, .. } => Some(idle),
            _ => None,
        }
    }

    pub fn idle(&self) -> Option<&Idle<C>> {
        if let Self::Idle(idle) = self { Some(idle) } else { None }
    }

    /// # Panics
    /// If the container is in a state in which its pool has no handle to it.
    pub fn into_idle(self) -> Idle<C> {
        match self {
            Self::Idle(idle) | Self::Paused { idle, .. } | Self::ResumeAdmitted(idle) => idle,
            _ => panic!("the container is neither idle nor paused"),
        }
    }
}

impl<C> Leased<C> {
    /// The age of its oldest lease.
    pub fn age(&self, now: Instant) -> Duration {
        self.lease_starts.first().map_or(Duration::ZERO, |began| now.saturating_duration_since(*began))
    }

    pub fn has_called(&self) -> bool {
        self.as_parent.is_some()
    }

    /// The parentage of the call that sends a request. Concurrent calls cannot be told apart, so the shallowest counts.
    pub fn parentage(&self) -> Option<&Parentage> {
        let all = self.parentages.iter().map(|(_, parentage)| parentage);
        all.min_by_key(|parentage| parentage.waiting).filter(|_| self.parentages.len() >= self.users)
    }

    /// The slots that are unused while the container is in the state `sharing`.
    pub fn spare_slots(&self, sharing: Sharing, slots: usize) -> usize {
        if self.shared.as_ref().is_some_and(|(_, own)| *own == sharing) { slots - self.users } else { 0 }
    }
}

/// The containers that a pool had when its action was restarted. They take no further calls.
#[derive(Debug, Default)]
pub(crate) struct Retired {
    below: Option<ContainerId>,
    /// Stem cells that are older than the restart, but have joined the pool after it.
    spared: Vec<ContainerId>,
}

impl Retired {
    pub fn below(id: ContainerId) -> Self {
        Self { below: Some(id), spared: Vec::new() }
    }

    pub fn contains(&self, id: ContainerId) -> bool {
        Some(id) < self.below && !self.spared.contains(&id)
    }

    pub fn spare(&mut self, cell: ContainerId) {
        if self.contains(cell) {
            self.spared.push(cell);
        }
    }
}

/// The containers of a pool. The one whose state has changed last is at the end.
#[derive(Debug)]
pub(crate) struct Containers<C> {
    all: Vec<Container<C>>,
    /// These numbers are kept so that a warm call need not count.
    leased: usize,
    pending: usize,
    existing: usize,
}

impl<C> Containers<C> {
    pub fn new() -> Self {
        Self { all: Vec::new(), leased: 0, pending: 0, existing: 0 }
    }

    pub fn insert(&mut self, container: Container<C>) {
        self.leased += usize::from(matches!(container, Container::Leased(_)));
        self.pending += usize::from(container.is_pending());
        self.existing += usize::from(container.exists());
        self.all.push(container);
    }

    pub fn remove(&mut self, at: usize) -> Container<C> {
        let container = self.all.remove(at);
        self.leased -= usize::from(matches!(container, Container::Leased(_)));
        self.pending -= usize::from(container.is_pending());
        self.existing -= usize::from(container.exists());
        container
    }

    /// Removes the matching container whose state has changed last.
    pub fn take(&mut self, is_wanted: impl Fn(&Container<C>) -> bool) -> Option<Container<C>> {
        self.all.iter().rposition(is_wanted).map(|at| self.remove(at))
    }

    pub fn take_warm_up(&mut self, is_wanted: impl Fn(&WarmUp) -> bool) -> Option<WarmUp> {
        match self.take(|it| matches!(it, Container::WarmUp(warm_up) if is_wanted(warm_up)))? {
            Container::WarmUp(warm_up) => Some(warm_up),
            _ => None,
        }
    }

    pub fn take_leased(&mut self, id: ContainerId) -> Option<Leased<C>> {
        match self.take(|it| matches!(it, Container::Leased(leased) if leased.id == id))? {
            Container::Leased(leased) => Some(leased),
            _ => None,
        }
    }

    pub fn iter(&self) -> std::slice::Iter<'_, Container<C>> {
        self.all.iter()
    }

    pub fn count(&self, is_wanted: impl Fn(&Container<C>) -> bool) -> usize {
        self.all.iter().filter(|container| is_wanted(container)).count()
    }

    pub fn leased(&self) -> impl Iterator<Item = &Leased<C>> {
        let all = self.all.iter().rev();
        all.filter_map(|it| if let Container::Leased(leased) = it { Some(leased) } else { None }).take(self.leased)
    }

    pub fn leased_mut(&mut self, id: ContainerId) -> Option<&mut Leased<C>> {
        self.all.iter_mut().rev().find_map(|container| match container {
            Container::Leased(leased) if leased.id == id => Some(leased),
            _ => None,
        })
    }

    /// The number of containers that have a lease.
    pub fn busy(&self) -> usize {
        self.leased
    }

    /// See [`Container::is_pending`].
    pub fn pending(&self) -> usize {
        self.pending
    }

    /// The number of containers that have been created.
    pub fn existing(&self) -> usize {
        self.existing
    }

    /// The number of containers that exist or are being started.
    pub fn planned(&self) -> usize {
        self.count(|container| !container.is_warm_up(Claim::Evicted))
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }
}
