//! Keeps a minimum of an action's containers initialized, whether or not it is called.

use std::{
    fmt::Display,
    sync::Arc,
    time::{Duration, Instant},
};

use actix::{ActorFutureExt, AsyncContext, Context, Handler, Message, WrapFuture};
use async_trait::async_trait;
use whisp_base::backoff::Backoff;

use super::ActionActor;
use crate::{AcquireError, Lease, Need, PoolKey, Pools, container::Live, pool_state::Initialization};

const LOG_TARGET: &str = "node::containers::minimum";

/// How often the actor checks for containers that were evicted or destroyed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The backoff after a failed start or initialization.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));

/// Loads an action's code into containers that were started in advance.
#[async_trait]
pub trait Initializer: Send + Sync {
    /// Sends `/init` to the container of `lease`. The future is dropped if a call evicts the container.
    ///
    /// # Errors
    /// The reason, for the log. The container is destroyed.
    async fn initialize(&self, lease: &mut Lease) -> Result<(), String>;
}

impl Pools {
    /// Keeps `count` containers of `need` initialized, until the next call for the same key. With a count of 0 they
    /// become ordinary idle containers.
    ///
    /// They are started with memory that no call needs, and any call may evict them once no other container is idle,
    /// even while they are being created or initialized.
    ///
    /// # Errors
    /// [`AcquireError::Full`] if the actor's mailbox is full; the previous count still applies.
    pub fn keep_warm(&self, need: &Need, count: usize, initializer: Arc<dyn Initializer>) -> Result<(), AcquireError> {
        self.actors().send(self, need, KeepWarm { count, initializer })
    }

    /// The containers of `key` that are initializing, initialized or in use.
    pub fn warm_containers(&self, key: &PoolKey) -> usize {
        self.actors().with_pool(key, |pool| pool.warm_containers()).unwrap_or(0)
    }
}

/// Sets the action's minimum.
#[derive(Message)]
#[rtype(result = "()")]
struct KeepWarm {
    count: usize,
    initializer: Arc<dyn Initializer>,
}

/// The state of an actor whose minimum is above 0.
pub(super) struct Minimum {
    count: usize,
    initializer: Arc<dyn Initializer>,
    /// The delay after the next failure.
    backoff: Backoff,
    /// Nothing is started or initialized before this time.
    retry_at: Instant,
}

impl Minimum {
    pub fn next_check(&self, now: Instant) -> Instant {
        self.retry_at.max(now + CHECK_INTERVAL)
    }
}

impl Handler<KeepWarm> for ActionActor {
    type Result = ();

    fn handle(&mut self, KeepWarm { count, initializer }: KeepWarm, ctx: &mut Context<Self>) {
        self.pools.decide(|state| state.set_minimum(&self.pool, count));
        let (backoff, retry_at) =
            self.minimum.take().map_or((BACKOFF, Instant::now()), |before| (before.backoff, before.retry_at));
        self.minimum = (count > 0).then_some(Minimum { count, initializer, backoff, retry_at });
        self.backlog.handled();
        self.maintain_minimum(ctx);
        self.set_timer_or_retire(ctx);
    }
}

impl ActionActor {
    /// Initializes the containers that have started, and starts those that are missing.
    pub(super) fn maintain_minimum(&mut self, ctx: &mut Context<Self>) {
        let now = Instant::now();
        let Some(minimum) = self.minimum.as_ref().filter(|minimum| minimum.retry_at <= now) else { return };
        // `has_uninitialized` keeps the periodic check off the node-wide lock.
        while self.pool.has_uninitialized() {
            let next = self.pools.inner.state.lock().begin_initialization(&self.pool.need.key);
            let Some(initialization) = next else { break };
            self.initialize(initialization, Arc::clone(&minimum.initializer), ctx);
        }
        if self.pool.containers() < minimum.count {
            self.pools.decide(|state| state.grow(&self.pool.need.key, now));
        }
    }

    fn initialize(
        &self,
        initialization: Initialization<Live>,
        initializer: Arc<dyn Initializer>,
        ctx: &mut Context<Self>,
    ) {
        let Initialization { action, held, cancel } = initialization;
        let mut lease = Lease::warm_up(self.pools.clone(), Arc::clone(&self.pool), action, held);
        // A failure leaves the lease to the actor, so that it backs off before it sees the container missing.
        let task = async move { (cancel.run_until_cancelled(initializer.initialize(&mut lease)).await, lease) };
        ctx.spawn(self.pools.inner.runtime.spawn(task).into_actor(self).map(|ended, actor, ctx| {
            match ended {
                Ok((Some(Ok(())), lease)) => actor.warmed_up(lease),
                Ok((Some(Err(reason)), _lease)) => actor.warm_up_failed(&reason),
                // An eviction is not a failure. The next check replaces the container if there is memory for it.
                Ok((None, lease)) => lease.destroy(),
                Err(aborted) => actor.warm_up_failed(&aborted),
            }
            actor.set_timer_or_retire(ctx);
        }));
    }

    fn warmed_up(&mut self, lease: Lease) {
        lease.finish_warm_up();
        if let Some(minimum) = &mut self.minimum {
            minimum.backoff.reset();
        }
    }

    /// Backs off after a failed start or initialization. Concurrent failures count as one.
    pub(super) fn warm_up_failed(&mut self, error: &dyn Display) {
        let now = Instant::now();
        let Some(minimum) = self.minimum.as_mut().filter(|minimum| minimum.retry_at <= now) else { return };
        let delay = minimum.backoff.next_delay();
        tracing::warn!(
            target: LOG_TARGET,
            action = %self.pool.need.key.action,
            %error,
            retry_in = ?delay,
            "failed to warm up a container for the action's minimum"
        );
        minimum.retry_at = now + delay;
    }
}
