//! Finds a container or a peer for an activation, or a request to an app, that missed the warm path.
//!
//! 1. The action's actor answers "run here" or "forward to that peer". It consults [`PeerChoice`].
//! 2. If no peer takes the activation, it queues for a local container.
//! 3. While it waits for admission, it tries the peers again whenever one gains capacity. Each load update wakes one
//!    waiter, and the next is woken when that one has left. Waking all would send them all to the same node.

mod forward;
pub(crate) mod kinds;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use async_trait::async_trait;
use protocol::{NodeId, activation::Response, command::AcceptedWork};
use tokio::sync::Notify;
use whisp_base::{backoff::Backoff, task::boxed};
use whisp_cluster::sessions::lifecycle::Waiting;
use whisp_containers::{
    AcquireError, Lease,
    backend::CreateError,
    placement::{
        LocalState, Placed, Placement,
        rules::{self, Wish},
    },
};
use whisp_entities::resolved::ResolvedAction;

pub(crate) use self::forward::{Offered, is_over};
use crate::{
    InvocationError, Invoked,
    context::{ActiveGuard, Context},
    job::{Job, need, never_ran},
    large_payloads::{KeyedBudget, MAX_ARGUMENTS},
    start,
};

/// How long a waiter keeps its queue position while trying another node. Long enough for a rejection, and it bounds how
/// long a container is held for a waiter that has left.
const POSITION_TIMEOUT: Duration = Duration::from_millis(20);
/// Delay before a new waiter considers other nodes. It doubles after each failed attempt, so work that no other node
/// can run eventually gets a local container.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(600));
/// How often a waiter checks whether its action has other limits now.
const LIMITS_INTERVAL: Duration = Duration::from_secs(2);

/// Chooses the node and the container of an activation.
pub(crate) struct Scheduler {
    context: Arc<Context>,
    /// This node's CPU core count.
    pub cores: u16,
    /// Wakes one local waiter to check for capacity on other nodes.
    pub load_changed: Notify,
    /// The large arguments in flight to each peer. A peer stops reading a connection whose unanswered calls have 64 MB,
    /// which would delay all other calls.
    forwarded: KeyedBudget<NodeId>,
}

/// Accepted work that this node owns.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Owned {
    pub waiting: Waiting,
    /// More work of its action is queued behind it.
    pub has_followers: bool,
}

/// Where an activation came from, which determines how long it waits and how it leaves this node.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Source {
    /// A blocking call, or a request to an app, that this node received.
    Caller { deadline: Instant },
    /// It waits without a deadline.
    Shard(Owned),
    /// Work that a peer forwarded. It can only go back to that peer, so no chains form.
    Peer { deadline: Instant },
}

/// The outcome of scheduling.
#[allow(clippy::large_enum_variant, reason = "the large variant is the usual one, and a box would cost every call")]
pub(crate) enum Scheduled<T = Result<Invoked, InvocationError>> {
    /// A container of this node, or the reason why there is none.
    Here(Result<Lease, AcquireError>),
    /// The activation has left this node, with this outcome for its source.
    Left(T),
    /// Its action has changed while it waited, so it must be decided again.
    Outdated,
}

/// What differs between an activation and a request to an app in [`Scheduler::place`]. `Outcome` is the result of a
/// call that does not run on this node.
#[async_trait]
pub(crate) trait Placeable<Outcome: Send>: Sync {
    /// Adjusts `wish` to what the actor knows. `None` if the call stays whatever the peers offer.
    fn adjust(wish: Wish, local: &LocalState) -> Option<Wish>;

    /// Passes the call to another node, trying the peer `first` before others. `None` if no node took it.
    async fn leave(&self, first: Option<NodeId>) -> Option<Outcome>;

    /// Whether the call still resolves to the version that is being placed.
    async fn is_current(&self) -> bool;

    /// Completes when an update has changed the limits under which the call waits.
    async fn limits_changed(&self) {
        std::future::pending().await
    }

    /// Ends the wait for a container.
    async fn cancelled(&self) -> Outcome {
        std::future::pending().await
    }
}

impl Scheduler {
    pub fn new(context: Arc<Context>) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u16);
        Self { context, cores, load_changed: Notify::new(), forwarded: KeyedBudget::new(MAX_ARGUMENTS) }
    }

    /// Whether `job` still resolves to `action` on this node.
    pub async fn is_current(&self, job: &Job, action: &Arc<ResolvedAction>) -> bool {
        let current = job.action(&self.context.entities).await;
        current.is_ok_and(|current| current.is_some_and(|current| start::is_unchanged(action, &current)))
    }

    /// Finds a local container for `job`, or runs it on a peer. Cancel safe except while `job` is being forwarded.
    /// A blocking call passes its `active` entry, whose cancellation ends it. Accepted work is cancelled in its shard.
    pub async fn schedule(
        self: &Arc<Self>,
        job: &Job,
        action: &Arc<ResolvedAction>,
        source: Source,
        active: Option<&ActiveGuard>,
    ) -> Scheduled {
        let call = ActivationCall { scheduler: self, job, action, source, active };
        self.place(&call, &job.work, action, source).await
    }

    /// The placement loop, for the `call` that `work` describes.
    pub async fn place<Outcome: Send + 'static, P: Placeable<Outcome>>(
        self: &Arc<Self>,
        call: &P,
        work: &AcceptedWork,
        action: &Arc<ResolvedAction>,
        source: Source,
    ) -> Scheduled<Outcome> {
        let could_create = !self.context.pools.cannot_create();
        let mut placement: Option<Box<dyn Placement>> = None;
        if !matches!(source, Source::Peer { .. }) && !self.context.members.live().is_empty() {
            if !self.context.is_draining() && !self.context.space().was_short() {
                let owned = if let Source::Shard(owned) = source { Some(owned) } else { None };
                let wish = self.wish(work, action, owned);
                let (scheduler, action) = (Arc::clone(self), Arc::clone(action));
                placement = Some(Box::new(PeerChoice { scheduler, action, wish, adjust: P::adjust }));
            } else if let Some(outcome) = call.leave(None).await {
                // This node takes no work, so the actor had nothing to decide.
                return Scheduled::Left(outcome);
            }
        }

        let mut cancelled = call.cancelled();
        let mut limits_changed = call.limits_changed();
        let load_changed = &self.load_changed;
        let request = |placement| self.request_container(work, action, source, placement);
        let (mut answer, mut attempt) = (Box::pin(request(placement)), 1);
        loop {
            let placed = tokio::select! {
                biased;
                outcome = &mut cancelled => return Scheduled::Left(outcome),
                placed = &mut answer => Some(placed),
                () = &mut limits_changed => return Scheduled::Outdated,
                () = self.peer_has_capacity(work, action, source, BACKOFF.delay_after(attempt)) => None,
            };
            let left = match placed {
                Some(Ok(Placed::Here(lease))) => return Scheduled::Here(Ok(lease)),
                Some(Err(error)) => {
                    // Nothing ran, so work that was placed here just before the node broke can still go to a peer.
                    let may_leave = could_create
                        && matches!(error, AcquireError::Create(CreateError::Platform(_)))
                        && !self.context.members.live().is_empty()
                        && self.context.pools.trial_fails().await;
                    let left = if may_leave { call.leave(None).await } else { None };
                    return left.map_or(Scheduled::Here(Err(error)), Scheduled::Left);
                }
                Some(Ok(Placed::Forward(peer))) => {
                    // The new request joins the local queue only when polled, that is, if no peer takes the work.
                    answer.set(request(None));
                    call.leave(Some(peer)).await
                }
                None if !call.is_current().await => {
                    load_changed.notify_one();
                    return Scheduled::Outdated;
                }
                None => {
                    attempt += 1;
                    let mut leaving = Box::pin(call.leave(None));
                    match tokio::time::timeout(POSITION_TIMEOUT, &mut leaving).await {
                        Ok(left) => left,
                        Err(_elapsed) => {
                            // Give up the queue position.
                            answer.set(request(None));
                            load_changed.notify_one();
                            leaving.await
                        }
                    }
                }
            };
            if let Some(outcome) = left {
                if self.context.is_draining() {
                    // Wake the next waiter: all should leave a draining node.
                    load_changed.notify_one();
                }
                return Scheduled::Left(outcome);
            }
        }
    }

    /// Asks the action's actor for a container, or for a peer if there is a `placement`. Cancel safe.
    async fn request_container(
        &self,
        work: &AcceptedWork,
        action: &ResolvedAction,
        source: Source,
        placement: Option<Box<dyn Placement>>,
    ) -> Result<Placed, AcquireError> {
        let (pools, terms) = (&self.context.pools, self.context.hosts(action).terms(work));
        if let Source::Caller { deadline } | Source::Peer { deadline } = source {
            return pools.place_on(need(pools, work, action), terms, Some(deadline), placement).await;
        }
        // Accepted work outlasts a full queue or disk.
        let request = async {
            if placement.is_some() {
                match pools.place_on(need(pools, work, action), terms, None, placement).await {
                    Ok(Placed::Here(lease)) if self.context.space().was_short() => lease.give_back(),
                    Err(AcquireError::Full) => {}
                    placed => return placed,
                }
            }
            self.context.container_and_disk_space(work, action).await.map(Placed::Here)
        };
        tokio::select! {
            biased;
            // Do not start a container for work that will not run.
            () = self.context.stopping.cancelled() => Err(AcquireError::ShuttingDown),
            placed = request => placed,
        }
    }

    /// Sleeps for `backoff`, then waits for a load update that shows capacity for `work` elsewhere.
    async fn peer_has_capacity(&self, work: &AcceptedWork, action: &ResolvedAction, source: Source, backoff: Duration) {
        tokio::time::sleep(backoff).await;
        loop {
            self.load_changed.notified().await;
            if self.sees_vacancy(work, action, source) {
                return;
            }
        }
    }
}

/// An activation that needs a container.
struct ActivationCall<'a> {
    scheduler: &'a Scheduler,
    job: &'a Job,
    action: &'a Arc<ResolvedAction>,
    source: Source,
    active: Option<&'a ActiveGuard>,
}

#[boxed]
impl Placeable<Result<Invoked, InvocationError>> for ActivationCall<'_> {
    fn adjust(wish: Wish, local: &LocalState) -> Option<Wish> {
        rules::for_miss(wish, local)
    }

    async fn leave(&self, first: Option<NodeId>) -> Option<Result<Invoked, InvocationError>> {
        match self.source {
            Source::Caller { deadline } => self.scheduler.run_elsewhere(self.job, self.action, deadline, first).await,
            Source::Shard(owned) => {
                let offered = self.scheduler.start_elsewhere(owned, self.job, self.action, first).await;
                (offered == Offered::Started).then_some(Ok(Invoked::Accepted(owned.waiting.id)))
            }
            Source::Peer { .. } => Some(Err(InvocationError::SentBack)),
        }
    }

    async fn is_current(&self) -> bool {
        self.scheduler.is_current(self.job, self.action).await
    }

    async fn limits_changed(&self) {
        let limits = |action: &ResolvedAction| (action.action.limits.memory_mb, action.action.limits.instances);
        loop {
            tokio::time::sleep(LIMITS_INTERVAL).await;
            if let Ok(Some(current)) = self.job.action(&self.scheduler.context.entities).await
                && limits(&current) != limits(self.action)
            {
                return;
            }
        }
    }

    async fn cancelled(&self) -> Result<Invoked, InvocationError> {
        let Some(active) = self.active else { return std::future::pending().await };
        active.cancelled().await;
        if active.is_interrupted() {
            return Err(InvocationError::Stopping);
        }
        let record = never_ran(&self.job.work, self.action, Response::cancelled());
        Ok(self.scheduler.context.end_without_run(&self.job.work, record))
    }
}

/// The placement that an actor consults for one call.
struct PeerChoice {
    scheduler: Arc<Scheduler>,
    action: Arc<ResolvedAction>,
    wish: Wish,
    adjust: fn(Wish, &LocalState) -> Option<Wish>,
}

impl Placement for PeerChoice {
    fn better_peer(&self, local: LocalState) -> Option<NodeId> {
        let wish = (self.adjust)(self.wish, &local)?;
        self.scheduler.better_place(&self.scheduler.node_load(local.load), &self.action, &wish, &[])
    }
}
