//! How work gets a container: at once on the warm path, or by waiting in its action's queue.

use std::{sync::Arc, time::Instant};

use futures_util::future::{BoxFuture, OptionFuture};
use tokio::sync::oneshot;
use whisp_base::task;

use super::{AcquireError, Effect, Lease, PoolRef, Pools, actor::TakeTurn};
use crate::{
    container::Live,
    queue::{Entry, Lane, LoanNeed, Origin, Pool, Redirect, Request, Router, Ticket},
    spec::{AdmissionTerms, PoolId, PoolSpec},
};

/// The queue's answer to waiting work.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one, and a box would cost every call")]
pub enum Assignment {
    Container(Lease),
    Redirect(Redirect),
    /// Nothing ran, so the work may be placed elsewhere.
    Refused(AcquireError),
    /// Nothing ran, because the call is in a deadlock with callers of its own action.
    Recursion,
}

/// Accepted work, for which no task waits.
pub trait StoredWork: Send {
    /// Delivers the queue's answer, and must not block. The task that takes a container must [begin](Lease::begin) its
    /// lease.
    fn assign(self: Box<Self>, assignment: Assignment, detour: Option<Detour>);

    /// Asks the work's shard whether the work has ended while it was queued, as it does if it is cancelled.
    fn has_ended(&self) -> BoxFuture<'static, bool>;
}

/// Counts stored work that has been redirected. Drop it once the work has ended, or has been queued again.
pub struct Detour {
    pools: Pools,
    pool: PoolRef,
}

/// The stored work of one pool.
#[derive(Debug)]
pub struct StoredBacklog {
    pub spec: Arc<PoolSpec>,
    pub max_containers: Option<usize>,
    /// The entries for which no container has been requested.
    pub unrequested: usize,
    /// The reason why no node can run the entries.
    pub obstacle: Option<String>,
}

pub(super) enum Responder {
    Call(oneshot::Sender<Assignment>),
    Stored(Box<dyn StoredWork>),
}

impl Pools {
    /// The warm path: leases a container of `id`. Returns `None` if there is none, or if admission must decide.
    pub fn lease_warm(&self, id: &PoolId) -> Option<Lease> {
        let taken =
            self.inner.actors.with_pool(id, |pool| pool.take_warm(Instant::now()).map(|it| (pool.reference(), it)));
        let (pool, held) = taken??;
        let mut lease = Lease::new(self.clone(), pool, held);
        lease.begin();
        Some(lease)
    }

    /// Queues work for which the current task waits.
    pub fn enqueue(&self, request: Request) -> QueuedCall {
        let ((reply, answer), since) = (oneshot::channel(), request.entry.since);
        QueuedCall { pools: self.clone(), place: self.submit(request, Responder::Call(reply)), answer, since }
    }

    pub fn enqueue_stored(&self, request: Request, work: Box<dyn StoredWork>) {
        self.submit(request, Responder::Stored(work));
    }

    /// A container of this node for a caller. Cancel safe.
    ///
    /// # Errors
    /// [`AcquireError`]; nothing ran.
    pub async fn lease_here(
        &self,
        spec: PoolSpec,
        terms: AdmissionTerms,
        deadline: Option<Instant>,
    ) -> Result<Lease, AcquireError> {
        let entry = Entry::new(Lane::Callers, Origin::Local, Instant::now());
        self.enqueue(Request { spec, terms, entry, router: None }).wait_here(deadline).await
    }

    fn submit(&self, request: Request, reply: Responder) -> Option<(PoolRef, Ticket)> {
        if request.spec.is_unpooled() && (!request.terms.must_leave || request.entry.origin == Origin::Local) {
            let pools = self.clone();
            task::spawn_on(&self.inner.runtime, async move {
                let leased = pools.lease_unpooled(&request.spec, request.entry.lane).await;
                reply.send(leased.map_or_else(Assignment::Refused, Assignment::Container), None);
            });
            return None;
        }
        let queued = self.inner.actors.with_actor(self, &request.spec.id.clone(), |queue, actor| {
            let queued = queue.push(request, reply, Instant::now());
            // After a refusal, the actor drops the pool if that is empty.
            if !queued.as_ref().is_ok_and(|queued| !queued.must_wake) {
                actor.do_send(TakeTurn);
            }
            queued
        });
        let refuse = |(reply, refusal)| self.perform_all([Effect::Refuse { reply, refusal }]);
        queued.map(|queued| (queued.pool, queued.ticket)).map_err(refuse).ok()
    }

    /// Drops all stored work from the queues, because this process will not start it.
    pub fn remove_stored(&self) {
        let mut removed = Vec::new();
        self.inner.actors.for_each_pool(|pool| {
            let work = pool.lanes.remove_all(|entry| entry.origin == Origin::Shard);
            removed.extend((!work.is_empty()).then(|| (Arc::clone(&pool.spec), work)));
        });
        removed.into_iter().for_each(|(spec, _)| self.inner.actors.wake(&spec.id));
    }

    /// Visits every pool.
    pub fn stored_backlogs(&self) -> Vec<StoredBacklog> {
        let mut found: Vec<(StoredBacklog, Option<Arc<dyn Router>>)> = Vec::new();
        self.inner.actors.for_each_pool(|pool| {
            if pool.lanes.count(Origin::Shard) + pool.dispatch.redirected_stored > 0 {
                let (spec, max_containers) = (Arc::clone(&pool.spec), pool.cap());
                let router = pool.dispatch.router.clone().filter(|_| pool.terms.must_leave);
                let waiters = if pool.is_registered { pool.waiters() } else { pool.calls() };
                let unrequested = pool.lanes.len() + pool.dispatch.redirected_stored - waiters;
                found.push((StoredBacklog { spec, max_containers, unrequested, obstacle: None }, router));
            }
        });
        found
            .into_iter()
            .map(|(it, router)| StoredBacklog { obstacle: router.and_then(|it| it.obstacle()), ..it })
            .collect()
    }

    /// Refuses the work that admission has not seen yet.
    pub(super) fn close_queues(&self) {
        let mut effects = Vec::new();
        self.inner.actors.for_each_pool(|pool| pool.close(&mut effects));
        self.perform_all(effects);
    }

    /// Brings the terms of `pool` up to date. Ended work is otherwise dropped when it gets a container, so a pool without one
    /// also checks its next work. If that has ended, the pool has all its work rechecked, and holds up no other pool for it.
    pub(super) async fn refresh_terms(self, pool: PoolRef, router: Arc<dyn Router>) {
        match pool.try_lock().and_then(|pool| pool.loan_need(Instant::now())) {
            Some(LoanNeed::Lend) => router.lend_instance().await,
            Some(LoanNeed::Borrow) => router.borrow_instance().await,
            None => {}
        }
        let has_ended = pool.try_lock().and_then(|pool| match pool.lanes.first_stored_reply() {
            Some(Responder::Stored(work)) if pool.committed() == 0 => Some(work.has_ended()),
            _ => None,
        });
        let has_ended = OptionFuture::from(has_ended).await == Some(true);
        let terms = if has_ended { None } else { router.current_terms().await };
        self.update_pool(&pool, |pool, now| pool.set_terms(terms, now));
    }

    /// Applies `event` to `pool` unless that has been dropped, and wakes its actor if the event returns true.
    pub(super) fn update_pool(&self, pool: &PoolRef, event: impl FnOnce(&mut Pool<Live, Responder>, Instant) -> bool) {
        let to_wake =
            pool.try_lock().and_then(|mut pool| event(&mut pool, Instant::now()).then(|| Arc::clone(&pool.spec)));
        if let Some(spec) = to_wake {
            self.inner.actors.wake(&spec.id);
        }
    }
}

/// A call in its action's queue. Dropping it leaves the queue, and a container that is on its way goes to the next work.
pub struct QueuedCall {
    pools: Pools,
    /// The call's place in the queue. It is `None` once the call has been answered.
    place: Option<(PoolRef, Ticket)>,
    answer: oneshot::Receiver<Assignment>,
    since: Instant,
}

impl QueuedCall {
    /// Waits until `deadline`, or without end if there is none.
    pub async fn wait(mut self, deadline: Option<Instant>) -> Assignment {
        let answer = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline.into(), &mut self.answer).await.ok(),
            None => Some((&mut self.answer).await),
        };
        self.place.take_if(|_| answer.is_some());
        let mut assignment = match answer {
            Some(answer) => answer.unwrap_or(Assignment::Refused(AcquireError::ShuttingDown)),
            None => self.close().unwrap_or(Assignment::Refused(AcquireError::Deadline)),
        };
        let metrics = &self.pools.inner.metrics;
        match &mut assignment {
            Assignment::Container(lease) => {
                lease.begin();
                metrics.queued_for(self.since.elapsed());
            }
            Assignment::Redirect(_) | Assignment::Refused(AcquireError::Create(_)) => {}
            Assignment::Refused(_) | Assignment::Recursion => _ = metrics.refusals.inc(),
        }
        assignment
    }

    /// [`Self::wait`] for work of [`Origin::Local`].
    ///
    /// # Errors
    /// [`AcquireError`]; nothing ran.
    pub async fn wait_here(self, deadline: Option<Instant>) -> Result<Lease, AcquireError> {
        match self.wait(deadline).await {
            Assignment::Container(lease) => Ok(lease),
            Assignment::Refused(error) => Err(error),
            Assignment::Redirect(_) | Assignment::Recursion => unreachable!("local work stays until it can run"),
        }
    }

    /// Closes the channel, and returns the answer if it has been sent.
    fn close(&mut self) -> Option<Assignment> {
        self.answer.close();
        self.answer.try_recv().ok()
    }
}

impl Drop for QueuedCall {
    fn drop(&mut self) {
        let Some((pool, ticket)) = self.place.take() else { return };
        self.pools.update_pool(&pool, |pool, now| pool.cancel(ticket, now));
        if let Some(Assignment::Container(lease)) = self.close() {
            lease.release();
        }
    }
}

impl Responder {
    /// Returns `assignment` if the call no longer waits.
    pub fn send(self, assignment: Assignment, detour: Option<Detour>) -> Option<Assignment> {
        match self {
            Self::Call(reply) => reply.send(assignment).err(),
            Self::Stored(work) => {
                work.assign(assignment, detour);
                None
            }
        }
    }
}

impl Detour {
    pub(super) fn new(pools: Pools, pool: PoolRef) -> Self {
        Self { pools, pool }
    }
}

impl Drop for Detour {
    fn drop(&mut self) {
        self.pools.update_pool(&self.pool, Pool::end_detour);
    }
}
