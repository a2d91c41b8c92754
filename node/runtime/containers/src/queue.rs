//! The queue of one action and invoking namespace, with the pools of all its versions. It has no clock and does no I/O.
//!
//! A cold start often takes longer than many calls, so the queue does not start a container for each call that finds
//! none idle. Work waits as an [`Entry`] in the pool of its version, and each container that becomes free takes the
//! next entry. The action's actor watches the entries that remain. It lets them wait if the busy containers will soon
//! serve them, forwards them if a peer suits them better, and otherwise asks [admission](crate::admission) for more
//! containers. The queue thus decides how many containers a pool wants, and admission decides when the pool gets them.
//!
//! An entry is either a *call*, for which a task on this node waits, or *stored* work, which stays in its shard while
//! the queue holds only its ID. A container is *pending* while it is being started or resumed for the pool's entries.
//! The queue keeps these invariants:
//!
//! - No container is reserved for an entry. The lanes choose the entry only when a container is ready, so a slow start
//!   does not delay a call that another container could serve.
//! - New work takes the warm path only while no entry waits in its pool, so it cannot bypass the order of the lanes.
//! - Entries that may run on this node always have something to wait for. If their pool has no busy container, it wants
//!   at least one pending container, whatever the actor has decided.
//! - Answers and operations on containers are returned as [`Effect`]s, which the caller performs after it has released
//!   the lock.
//!
//! | module | decides |
//! | --- | --- |
//! | `lanes` | which waiting work is next |
//! | `parents` | whether a call counts as the child of a running activation |
//! | `scaling` | whether the work waits, gets another container, or goes to a peer |
//! | `dispatch` | nothing: it describes a pool to `scaling`, and performs the decision |
//! | `warm_path` | whether a container can change hands without node-wide admission |
//! | `turn` | for how long a container may keep its memory for the work that waits for it |
//! | `pool`, `containers` | what a pool has and lacks |
//! | `history`, `cpu_use` | what the pool's calls and starts cost |
//! | `counters` | the totals over all queues |
//!
//! One lock guards a queue. A thread that also needs the lock of [admission](crate::admission) takes that one first.

mod containers;
mod counters;
mod cpu_use;
mod dispatch;
mod effect;
mod history;
mod lanes;
mod parents;
mod pool;
mod router;
mod scaling;
mod turn;
mod warm_path;

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
    time::Instant,
};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use protocol::EntityName;

pub(crate) use self::{
    containers::{Claim, Container, Left, Sharing, WarmUp},
    counters::{Counters, Total},
    cpu_use::CpuLoad,
    dispatch::LoanNeed,
    history::HoldTime,
    parents::MAX_DEPTH,
    pool::{Pool, Rank},
    turn::{MAX_TURN, Turn},
    warm_path::{LeaseEnd, Released},
};
pub use self::{
    effect::{Effect, Redirect, Refusal},
    history::Observation,
    lanes::{Entry, Lane, Origin, Ticket},
    parents::ParentLink,
    pool::PoolHandle,
    router::{LocalState, Offer, Router},
};
use crate::{
    held::Share,
    spec::{AdmissionTerms, PoolId, PoolSpec},
};

/// Work that is about to be queued.
#[derive(Debug)]
pub struct Request {
    pub spec: PoolSpec,
    pub terms: AdmissionTerms,
    pub entry: Entry,
    /// The router is `None` if the work never leaves this node.
    pub router: Option<Arc<dyn Router>>,
}

/// Work that has been queued.
#[derive(Debug)]
pub(crate) struct Queued<C, W> {
    pub pool: PoolRef<C, W>,
    pub ticket: Ticket,
    /// The actor's timer is too late for this work, so the caller must wake it.
    pub must_wake: bool,
}

/// `C` is the handle of a container, and `W` is the channel on which waiting work gets its answer.
#[derive(Debug)]
pub struct ActionQueue<C, W> {
    /// The ID is unique on the node.
    pub(crate) id: u64,
    pub(crate) namespace: EntityName,
    counters: Arc<Counters>,
    /// The queue has one pool for each version, environment and workload. The newest is last.
    pools: Mutex<Vec<Pool<C, W>>>,
}

impl<C: Share, W> ActionQueue<C, W> {
    pub(crate) fn new(namespace: EntityName, counters: &Arc<Counters>) -> Arc<Self> {
        Arc::new(Self { id: counters.next_id(), namespace, counters: Arc::clone(counters), pools: Mutex::default() })
    }

    /// Queues `request`, and creates its pool if necessary.
    pub(crate) fn push<E>(
        self: &Arc<Self>,
        request: Request,
        reply: W,
        now: Instant,
    ) -> Result<Queued<C, W>, (W, Refusal<E>)> {
        let Request { spec, terms, entry, router } = request;
        let mut pool = self.pool_or_new(spec, now);
        // The check follows the lock, so that a shutdown either finds the entry or has it refused.
        match pool.refusal(&terms, &entry) {
            Some(refusal) => Err((reply, refusal)),
            None => Ok(pool.push(terms, entry, router, reply, now)),
        }
    }

    /// Locks the pool of `spec`, which is created if necessary.
    pub(crate) fn pool_or_new(self: &Arc<Self>, spec: PoolSpec, now: Instant) -> PoolGuard<'_, C, W> {
        PoolGuard(MutexGuard::map(self.pools.lock(), |pools| {
            let at = pools.iter().rposition(|pool| pool.has_id(&spec.id)).unwrap_or_else(|| {
                pools.push(Pool::new(spec, Arc::downgrade(self), &self.counters, now));
                pools.len() - 1
            });
            &mut pools[at]
        }))
    }

    /// Runs one turn of the actor. Returns the pools that admission must [visit](crate::admission::Admission::visit).
    /// Call [`Self::next_wake`] afterwards.
    pub(crate) fn dispatch<E>(&self, now: Instant, effects: &mut Vec<Effect<C, W, E>>) -> Vec<PoolRef<C, W>> {
        let mut to_visit = Vec::new();
        self.for_each_pool(|pool| {
            if pool.dispatch(now, effects) {
                to_visit.push(pool.reference());
            }
        });
        to_visit
    }

    /// Drops the pools that are unused, and returns when the actor must run again.
    pub(crate) fn next_wake(&self, now: Instant) -> Option<Instant> {
        let mut pools = self.pools.lock();
        let next = pools.iter_mut().filter_map(|pool| pool.next_wake(now)).min();
        pools.retain(|pool| pool.is_registered || pool.wake_at.is_some() || !pool.owns_nothing());
        next
    }
}

impl<C, W> ActionQueue<C, W> {
    /// Locks the pool `id`, if it exists.
    pub(crate) fn pool(&self, id: &PoolId) -> Option<PoolGuard<'_, C, W>> {
        self.find(|pool| pool.has_id(id))
    }

    fn find(&self, is_wanted: impl Fn(&Pool<C, W>) -> bool) -> Option<PoolGuard<'_, C, W>> {
        let pool = MutexGuard::try_map(self.pools.lock(), |pools| pools.iter_mut().rfind(|pool| is_wanted(pool)));
        pool.ok().map(PoolGuard)
    }

    pub(crate) fn for_each_pool(&self, mut visit: impl FnMut(&mut Pool<C, W>)) {
        for pool in self.pools.lock().iter_mut() {
            visit(pool);
            pool.publish_usage();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pools.lock().is_empty()
    }
}

/// Refers to one pool of a queue.
#[derive(Debug)]
pub struct PoolRef<C, W> {
    pub(crate) queue: Arc<ActionQueue<C, W>>,
    pub handle: PoolHandle,
}

impl<C, W> Clone for PoolRef<C, W> {
    fn clone(&self) -> Self {
        Self { queue: Arc::clone(&self.queue), handle: self.handle }
    }
}

impl<C, W> PoolRef<C, W> {
    /// Locks the pool, or returns `None` once it has been dropped.
    pub(crate) fn try_lock(&self) -> Option<PoolGuard<'_, C, W>> {
        self.queue.find(|pool| pool.handle == self.handle)
    }

    /// # Panics
    /// If the pool has been dropped, which a container, an entry or its registration with admission prevents.
    pub(crate) fn lock(&self) -> PoolGuard<'_, C, W> {
        self.try_lock().expect("a pool is dropped only when nothing uses it")
    }
}

/// A locked pool. Unlocking it updates the node's [`Counters`], so no event can forget to.
pub(crate) struct PoolGuard<'a, C, W>(MappedMutexGuard<'a, Pool<C, W>>);

impl<C, W> Drop for PoolGuard<'_, C, W> {
    fn drop(&mut self) {
        self.0.publish_usage();
    }
}

impl<C, W> Deref for PoolGuard<'_, C, W> {
    type Target = Pool<C, W>;

    fn deref(&self) -> &Pool<C, W> {
        &self.0
    }
}

impl<C, W> DerefMut for PoolGuard<'_, C, W> {
    fn deref_mut(&mut self) -> &mut Pool<C, W> {
        &mut self.0
    }
}
