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
use crate::{
    admission::Initialization,
    container::Live,
    held::Idle,
    pool::{Lease, Pools, Responder},
    spec::{PoolId, PoolSpec},
};

/// How often the actor checks for containers that were evicted or destroyed. It is not told about those.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A container that has stayed up for this long ends a series of failures.
const STABLE_AFTER: Duration = Duration::from_secs(15);
/// The backoff after a failed start or initialization, and after the exit of a container that was not stable.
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
    /// Keeps `count` containers of `spec` initialized, until the next call for the same pool. With a count of 0 they become
    /// ordinary idle containers.
    ///
    /// They are started with memory that no call needs, and any call may evict them once no other container is idle,
    /// even while they are being created or initialized.
    pub fn set_minimum(&self, spec: &PoolSpec, count: usize, initializer: Arc<dyn Initializer>) {
        self.inner.actors.with_actor(self, &spec.id, |queue, actor| {
            // A minimum keeps the pool, and so the actor, until the message arrives.
            queue.pool_or_new(spec.clone(), Instant::now()).minimum = if self.is_open() { count } else { 0 };
            actor.do_send(KeepWarm { id: spec.id.clone(), count, initializer });
        });
    }

    /// How often the containers of the minimum of `id` have failed to start or to stay up, since one last stayed up.
    pub fn minimum_failures(&self, id: &PoolId) -> u32 {
        self.inner.actors.with_pool(id, |pool| pool.minimum_failures).unwrap_or(0)
    }

    /// Whether a container of the minimum of `id` has stayed up since the last failure. It is false for a new pool.
    pub fn is_minimum_stable(&self, id: &PoolId) -> bool {
        self.inner.actors.with_pool(id, |pool| pool.is_minimum_stable).unwrap_or(false)
    }

    /// The containers of `id` that are initializing, initialized or in use.
    pub fn warm_count(&self, id: &PoolId) -> usize {
        self.inner.actors.with_pool(id, |pool| pool.warm_containers()).unwrap_or(0)
    }
}

/// The minimum of a pool has changed.
#[derive(Message)]
#[rtype(result = "()")]
struct KeepWarm {
    id: PoolId,
    count: usize,
    initializer: Arc<dyn Initializer>,
}

/// The actor's state for a pool whose minimum is above 0.
pub(super) struct Minimum {
    initializer: Arc<dyn Initializer>,
    /// The delay after the next failure.
    backoff: Backoff,
    /// Nothing is started or initialized before this time.
    retry_at: Instant,
    next_check: Instant,
    /// The time since which each check has found an initialized container, and no failure.
    up_since: Option<Instant>,
}

impl Minimum {
    pub fn due(&self) -> Instant {
        self.retry_at.max(self.next_check)
    }
}

impl Handler<KeepWarm> for ActionActor {
    type Result = ();

    fn handle(&mut self, KeepWarm { id, count, initializer }: KeepWarm, ctx: &mut Context<Self>) {
        if let Some(pool) = self.queue.pool(&id).map(|pool| pool.reference()) {
            self.pools.decide(|admission| admission.visit(&pool));
        }
        let now = Instant::now();
        let (backoff, retry_at) = self.minimums.remove(&id).map_or((BACKOFF, now), |it| (it.backoff, it.retry_at));
        if count == 0
            && let Some(mut pool) = self.queue.pool(&id)
        {
            (pool.idle_exits, pool.minimum_failures, pool.is_minimum_stable) = (0, 0, false);
        }
        if count > 0 {
            self.minimums.insert(id, Minimum { initializer, backoff, retry_at, next_check: now, up_since: None });
        }
        self.take_turn(ctx);
    }
}

impl ActionActor {
    /// Initializes the containers that have started, and starts those that are missing.
    pub(super) fn maintain_minimums(&mut self, now: Instant, ctx: &mut Context<Self>) {
        let due = self.minimums.iter_mut().filter(|(_, minimum)| minimum.due() <= now).map(|(id, minimum)| {
            minimum.next_check = now + CHECK_INTERVAL;
            (id.clone(), Arc::clone(&minimum.initializer))
        });
        for (id, initializer) in Vec::from_iter(due) {
            if !self.check_stability(&id, now) {
                continue;
            }
            // These checks keep a pool that has its minimum off the node-wide lock.
            let lacks_code = || self.queue.pool(&id).is_some_and(|it| it.warm_containers() < it.containers.existing());
            while lacks_code()
                && let Some(initialization) = self.pools.decide(|admission| admission.begin_initialization(&id))
            {
                self.initialize(id.clone(), initialization, Arc::clone(&initializer), ctx);
            }
            if self.queue.pool(&id).is_some_and(|pool| pool.containers.planned() < pool.minimum) {
                self.pools.decide(|admission| admission.grow(&id));
            }
        }
    }

    /// Returns false if the pool must back off, because a container has exited soon after its start.
    fn check_stability(&mut self, id: &PoolId, now: Instant) -> bool {
        let Some((mut pool, minimum)) = self.queue.pool(id).zip(self.minimums.get_mut(id)) else { return true };
        let is_stable = minimum.up_since.is_some_and(|since| since + STABLE_AFTER <= now);
        if is_stable {
            minimum.backoff.reset();
            pool.minimum_failures = 0;
            pool.is_minimum_stable = true;
        }
        let has_exited = std::mem::take(&mut pool.idle_exits) > 0;
        let is_up = !has_exited && (pool.containers.busy() > 0 || pool.unused().any(Idle::has_code));
        minimum.up_since = is_up.then(|| minimum.up_since.unwrap_or(now));
        drop(pool);
        if has_exited && !is_stable {
            self.warm_up_failed(id, &"it exited soon after its start");
            return false;
        }
        true
    }

    fn initialize(
        &self,
        id: PoolId,
        initialization: Initialization<Live, Responder>,
        initializer: Arc<dyn Initializer>,
        ctx: &mut Context<Self>,
    ) {
        let Initialization { pool, held, cancel } = initialization;
        let mut lease = Lease::warm_up(self.pools.clone(), pool, held);
        // A failure leaves the lease to the actor, so that it backs off before it sees the container missing.
        let task = async move { (cancel.run_until_cancelled(initializer.initialize(&mut lease)).await, lease) };
        ctx.spawn(self.pools.inner.runtime.spawn(task).into_actor(self).map(move |ended, actor, ctx| {
            match ended {
                Ok((Some(Ok(())), lease)) => lease.finish_warm_up(),
                Ok((Some(Err(reason)), _lease)) => actor.warm_up_failed(&id, &reason),
                // An eviction is not a failure. The next check replaces the container if there is memory for it.
                Ok((None, lease)) => lease.destroy(),
                Err(aborted) => actor.warm_up_failed(&id, &aborted),
            }
            actor.take_turn(ctx);
        }));
    }

    /// A container of `id` may need its code now, and there may be room for the next creation.
    pub(super) fn check_minimum_now(&mut self, id: &PoolId) {
        if let Some(minimum) = self.minimums.get_mut(id) {
            minimum.next_check = Instant::now();
        }
    }

    /// Backs off after a failed start or initialization. Concurrent failures count as one.
    pub(super) fn warm_up_failed(&mut self, id: &PoolId, error: &dyn Display) {
        let now = Instant::now();
        let Some(minimum) = self.minimums.get_mut(id).filter(|minimum| minimum.retry_at <= now) else { return };
        let delay = minimum.backoff.next_delay();
        tracing::warn!(
            action = %id.action,
            %error,
            retry_in = ?delay,
            "failed to warm up a container for the action's minimum"
        );
        (minimum.retry_at, minimum.up_since) = (now + delay, None);
        if let Some(mut pool) = self.queue.pool(id) {
            pool.minimum_failures += 1;
            pool.is_minimum_stable = false;
        }
    }
}
