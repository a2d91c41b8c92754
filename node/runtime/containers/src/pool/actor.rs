//! One actor per action and invoking namespace. It runs the action's [queue](crate::queue), which holds the pools of all
//! its versions.
//!
//! The actor takes a turn whenever work arrives that no container will take by itself, and on a timer. In a turn, it decides for
//! each pool whether the work waits, is forwarded, or needs a container, which it then requests from admission. It also runs the
//! starts, pauses and resumes of its containers, and keeps a [minimum] of them warm.
//!
//! Actors do no I/O: operations run on the pools' runtime and report back. An actor stops when its queue is empty.

mod minimum;
mod registry;

use std::{collections::HashMap, sync::Arc, time::Instant};

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, Message, SpawnHandle, WrapFuture};

use self::minimum::Minimum;
pub use self::{minimum::Initializer, registry::Actors};
use super::{ActionQueue, Pools};
use crate::{
    container::{Operation, Outcome},
    spec::PoolId,
};

/// The queue needs a decision before the actor's timer fires.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct TakeTurn;

/// Starts, pauses or resumes a container of this pool.
#[derive(Message)]
#[rtype(result = "()")]
struct RunOperation(PoolId, Operation);

pub(super) struct ActionActor {
    pools: Pools,
    queue: Arc<ActionQueue>,
    /// One of the action's pools, by which the registry finds the actor.
    registered_as: PoolId,
    minimums: HashMap<PoolId, Minimum>,
    timer: Option<(Instant, SpawnHandle)>,
    /// The actor has deregistered, and may already have been replaced.
    is_retired: bool,
}

impl Actor for ActionActor {
    type Context = Context<Self>;
}

impl Handler<TakeTurn> for ActionActor {
    type Result = ();

    fn handle(&mut self, _: TakeTurn, ctx: &mut Context<Self>) {
        self.take_turn(ctx);
    }
}

impl Handler<RunOperation> for ActionActor {
    type Result = ();

    fn handle(&mut self, RunOperation(pool, operation): RunOperation, ctx: &mut Context<Self>) {
        // Only the start of a warm-up can be evicted.
        let warm_up = match &operation {
            Operation::Start { id, .. } => {
                self.queue.pool(&pool).and_then(|pool| Some(pool.warm_up(*id)?.cancel.clone()))
            }
            Operation::Pause { .. } | Operation::Resume { .. } => None,
        };
        let eviction = warm_up.unwrap_or_default();
        let outcome = self.pools.spawn_operation(operation, eviction.clone()).into_actor(self);
        ctx.spawn(outcome.map(move |outcome, actor, ctx| {
            match outcome {
                Outcome::Started { action, id, result: Err(error) } if eviction.is_cancelled() => {
                    actor.pools.inner.metrics.evictions.inc();
                    actor.pools.decide(|admission| admission.start_failed(action, id, error));
                }
                outcome => {
                    if let Outcome::Started { result: Err(error), .. } = &outcome {
                        actor.warm_up_failed(&pool, error);
                    }
                    actor.pools.settle(outcome);
                }
            }
            actor.check_minimum_now(&pool);
            actor.take_turn(ctx);
        }));
    }
}

impl ActionActor {
    fn new(pools: Pools, queue: Arc<ActionQueue>, registered_as: PoolId) -> Self {
        Self { pools, queue, registered_as, minimums: HashMap::new(), timer: None, is_retired: false }
    }

    fn take_turn(&mut self, ctx: &mut Context<Self>) {
        if self.is_retired {
            return;
        }
        let (now, mut effects) = (Instant::now(), Vec::new());
        let to_visit = self.queue.dispatch(now, &mut effects);
        self.pools.perform_all(effects);
        // A pool in steady use is not among these, so its actor takes no node-wide lock.
        for pool in to_visit {
            self.pools.decide(|admission| admission.visit(&pool));
        }
        if !self.pools.is_open() {
            // A drain also waits for work that leaves its queue without admission.
            self.pools.inner.changed.notify_waiters();
        }
        self.maintain_minimums(now, ctx);
        self.set_timer_or_retire(ctx);
    }

    fn set_timer_or_retire(&mut self, ctx: &mut Context<Self>) {
        let now = Instant::now();
        let Some(due) = self.queue.next_wake(now).into_iter().chain(self.minimums.values().map(Minimum::due)).min()
        else {
            // If the queue is not empty, whatever empties it will wake the actor.
            self.is_retired = self.pools.inner.actors.retire(&self.registered_as);
            if self.is_retired {
                ctx.stop();
            }
            return;
        };
        match self.timer {
            Some((at, _)) if at <= due => return,
            Some((_, handle)) => _ = ctx.cancel_future(handle),
            None => {}
        }
        let handle = ctx.run_later(due.saturating_duration_since(now), |actor, ctx| {
            actor.timer = None;
            actor.take_turn(ctx);
        });
        self.timer = Some((due, handle));
    }
}
