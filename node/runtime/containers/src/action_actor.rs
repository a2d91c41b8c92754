//! One actor per action and invoking namespace. It owns the action's pool, answers the calls that miss the warm path,
//! and scales the pool: it runs starts, pauses and resumes, expires idle containers and keeps a [minimum](minimum) warm.
//!
//! This file follows a miss in order: [`Pools::place`] sends [`Place`], and the actor forwards the call, finds a
//! container that has become free, or asks node-wide admission for one.
//!
//! Actors do no I/O: tasks run on the pools' runtime and report back. An actor stops when its pool is empty.

mod minimum;
mod registry;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, Message, SpawnHandle, WrapFuture};
pub use minimum::Initializer;
use minimum::Minimum;
use protocol::NodeId;
use registry::Backlog;
pub use registry::{Acquire, Actors};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::{
    AcquireError, Lease, Need, PoolKey, Pools,
    container::{Outcome, Task},
    need::AdmissionTerms,
    placement::{LocalState, Placed, Placement},
    pool::{Answer, Pool, Responder},
    pool_state::WaiterId,
};

/// How long an actor with an empty pool outlives its last forwarded call, so that a stream of such calls reuses it.
const LINGER: Duration = Duration::from_secs(1);

impl Pools {
    /// Asks the action's actor where a call should run, and waits for a container until `deadline` (`None`: without
    /// end). Without a `placement` the answer is never [`Placed::Forward`].
    ///
    /// Cancel safe: a dropped future leaves the queue, and a container already on its way goes to the next waiter.
    ///
    /// # Errors
    /// [`AcquireError`]; nothing ran, so the work may be placed elsewhere.
    pub async fn place(
        &self,
        need: Need,
        deadline: Option<Instant>,
        placement: Option<Box<dyn Placement>>,
    ) -> Result<Placed, AcquireError> {
        self.place_on(need, AdmissionTerms::default(), deadline, placement).await
    }

    /// [`Pools::place`] with `terms`.
    #[doc(hidden)]
    pub async fn place_on(
        &self,
        need: Need,
        terms: AdmissionTerms,
        deadline: Option<Instant>,
        placement: Option<Box<dyn Placement>>,
    ) -> Result<Placed, AcquireError> {
        if need.is_unpooled() {
            return Box::pin(self.acquire_unpooled(need, deadline)).await.map(Placed::Here);
        }
        let (asked, waiter) = (Instant::now(), self.next_waiter());
        let (reply, answer) = oneshot::channel();
        let result = match self.actors().send(self, &need, Place { waiter, terms, reply, placement }) {
            Ok(()) => {
                QueuedRequest { pools: self, key: need.key, waiter, answer, answered: false }.wait(deadline).await
            }
            Err(refused) => Err(refused),
        };
        match &result {
            Ok(Placed::Here(lease)) => {
                self.inner.metrics.handed_out(lease.start);
                self.inner.metrics.queued_for(asked.elapsed());
            }
            Ok(Placed::Forward(_)) | Err(AcquireError::Create(_)) => {}
            Err(_) => {
                self.inner.metrics.refusals.inc();
            }
        }
        result
    }
}

/// Asks where a call should run. Answered through `reply`, possibly much later.
#[derive(Message)]
#[rtype(result = "()")]
struct Place {
    waiter: WaiterId,
    terms: AdmissionTerms,
    reply: oneshot::Sender<Answer>,
    placement: Option<Box<dyn Placement>>,
}

/// Starts, pauses or resumes one of the action's containers.
#[derive(Message)]
#[rtype(result = "()")]
struct Perform(Task);

/// The pool was empty when this message was sent.
#[derive(Message)]
#[rtype(result = "()")]
struct PoolEmptied;

struct ActionActor {
    pools: Pools,
    pool: Arc<Pool>,
    backlog: Arc<Backlog>,
    minimum: Option<Minimum>,
    /// The number of consecutive forwarded calls, and the time of the last one.
    forwarded: Option<(u32, Instant)>,
    timer: Option<(Instant, SpawnHandle)>,
    /// The actor has deregistered and may already have been replaced.
    is_retired: bool,
}

impl Actor for ActionActor {
    type Context = Context<Self>;
}

impl Handler<Place> for ActionActor {
    type Result = ();

    fn handle(&mut self, Place { waiter, terms, reply, placement }: Place, ctx: &mut Context<Self>) {
        let now = Instant::now();
        if let Some(peer) = self.better_peer(placement, now) {
            // The send fails only if the call was cancelled.
            drop(reply.send(Ok(Placed::Forward(peer))));
        } else if terms.max_containers.is_none()
            && let Some((action, held)) = self.pool.take_warm()
        {
            let lease = Lease::new(self.pools.clone(), Arc::clone(&self.pool), action, held);
            if let Err(Ok(Placed::Here(unwanted))) = reply.send(Ok(Placed::Here(lease))) {
                unwanted.hand_back();
            }
        } else {
            self.pools.decide(|state| {
                // Check under the lock: an earlier cancel found nothing to remove, and a later one finds the waiter.
                if reply.is_closed() {
                    return Vec::new();
                }
                state.enqueue(&self.pool, terms, waiter, Responder { pool: Arc::clone(&self.pool), reply }, now)
            });
        }
        self.backlog.handled();
        self.set_timer_or_retire(ctx);
    }
}

impl Handler<Perform> for ActionActor {
    type Result = ();

    fn handle(&mut self, Perform(task): Perform, ctx: &mut Context<Self>) {
        // Only the start of a warm-up can be evicted.
        let eviction = match &task {
            Task::Start { id, .. } => self.pool.warm_up_token(*id).unwrap_or_default(),
            Task::Pause { .. } | Task::Resume { .. } => CancellationToken::new(),
        };
        let outcome = self.pools.perform(task, eviction.clone()).into_actor(self);
        ctx.spawn(outcome.map(move |outcome, actor, ctx| {
            match outcome {
                Outcome::Started { action, id, result: Err(error) } if eviction.is_cancelled() => {
                    actor.pools.inner.metrics.evictions.inc();
                    actor.pools.decide(|state| state.start_failed(action, id, error));
                }
                outcome => {
                    if let Outcome::Started { result: Err(error), .. } = &outcome {
                        actor.warm_up_failed(error);
                    }
                    actor.pools.settle(outcome);
                }
            }
            actor.maintain_minimum(ctx);
            actor.set_timer_or_retire(ctx);
        }));
    }
}

impl Handler<PoolEmptied> for ActionActor {
    type Result = ();

    fn handle(&mut self, _: PoolEmptied, ctx: &mut Context<Self>) {
        self.set_timer_or_retire(ctx);
    }
}

impl ActionActor {
    fn new(pools: Pools, pool: Arc<Pool>, backlog: Arc<Backlog>) -> Self {
        Self { pools, pool, backlog, minimum: None, forwarded: None, timer: None, is_retired: false }
    }

    /// Consults `placement`, and counts the call if it is to be forwarded.
    fn better_peer(&mut self, placement: Option<Box<dyn Placement>>, now: Instant) -> Option<NodeId> {
        let forwarded = self.forwarded.take().filter(|(_, last)| now < *last + LINGER).map_or(0, |(count, _)| count);
        let placement = placement?;
        let load = self.pool.load();
        let peer = placement.better_peer(LocalState { load, containers: self.pool.containers(), forwarded })?;
        self.forwarded = Some((forwarded.saturating_add(1), now));
        Some(peer)
    }

    fn on_timer(&mut self, ctx: &mut Context<Self>) {
        self.timer = None;
        let now = Instant::now();
        // The containers of an action in steady use never expire, so its timer takes no node-wide lock.
        if self.next_expiry(now).is_some_and(|due| due <= now) {
            self.pools.decide(|state| state.tick(&self.pool.need.key, now));
        }
        self.maintain_minimum(ctx);
        self.set_timer_or_retire(ctx);
    }

    fn next_expiry(&self, now: Instant) -> Option<Instant> {
        self.pool.next_tick(&self.pools.inner.config.limits, now)
    }

    fn set_timer_or_retire(&mut self, ctx: &mut Context<Self>) {
        if self.is_retired {
            return;
        }
        let now = Instant::now();
        let linger = self.forwarded.map(|(_, last)| last + LINGER).filter(|until| *until > now);
        let check = self.minimum.as_ref().map(|minimum| minimum.next_check(now));
        let Some(due) = [self.next_expiry(now), linger, check].into_iter().flatten().min() else {
            // If this fails, a message is on its way: a request, or `PoolEmptied`.
            self.is_retired = self.pools.actors().retire(&self.pool.need.key);
            if self.is_retired {
                ctx.stop();
            }
            return;
        };
        match self.timer {
            Some((at, _)) if at <= due => return,
            Some((_, handle)) => {
                ctx.cancel_future(handle);
            }
            None => {}
        }
        self.timer = Some((due, ctx.run_later(due.saturating_duration_since(now), Self::on_timer)));
    }
}

/// The caller's side of a [`Place`]. Dropping it cancels the request.
struct QueuedRequest<'a> {
    pools: &'a Pools,
    key: PoolKey,
    waiter: WaiterId,
    answer: oneshot::Receiver<Answer>,
    answered: bool,
}

impl QueuedRequest<'_> {
    async fn wait(mut self, deadline: Option<Instant>) -> Answer {
        let answer = match deadline {
            None => (&mut self.answer).await,
            Some(deadline) => match tokio::time::timeout_at(deadline.into(), &mut self.answer).await {
                Ok(answer) => answer,
                Err(_elapsed) => return self.close_and_take_answer().unwrap_or(Err(AcquireError::Deadline)),
            },
        };
        self.answered = true;
        // A lost sender: the actors were stopped.
        answer.unwrap_or(Err(AcquireError::ShuttingDown))
    }

    /// Closes the reply channel and returns any answer already sent.
    fn close_and_take_answer(&mut self) -> Option<Answer> {
        self.answer.close();
        self.answer.try_recv().ok()
    }
}

impl Drop for QueuedRequest<'_> {
    fn drop(&mut self) {
        if self.answered {
            return;
        }
        if let Some(Ok(Placed::Here(lease))) = self.close_and_take_answer() {
            lease.hand_back();
        }
        // No effect if the waiter was already served. Later answers fail on the closed channel.
        self.pools.decide(|state| state.cancel(&self.key, self.waiter));
    }
}
