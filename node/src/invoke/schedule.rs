//! Finds a container or a peer for an activation that missed the warm path.
//!
//! 1. The action's actor answers "run here" or "forward to that peer". It consults [`PeerChoice`].
//! 2. If no peer takes the activation, it queues for a local container.
//! 3. While it waits for memory, it tries the peers again whenever one gains capacity. Each load update wakes one
//!    waiter, and the next is woken when that one has left. Waking all would send them all to the same node.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::OptionFuture;
use protocol::{NodeId, activation::Response, command::AcceptedWork};
use whisp_cluster::sessions::lifecycle::Waiting;
use whisp_containers::{
    AcquireError, Lease,
    placement::{
        LocalState, Placed, Placement,
        rules::{self, Wish},
    },
};

use super::{InvocationError, Invoked, Invoker, Job, active::ActiveGuard, need, never_ran, remote::Offered};
use crate::entities::resolved::ResolvedAction;

/// How long a waiter keeps its queue position while trying another node. Long enough for a rejection, and it bounds how
/// long a container is held for a waiter that has left.
const POSITION_TIMEOUT: Duration = Duration::from_millis(20);
/// Delay before a new waiter considers other nodes. It doubles after each failed attempt, so work that no other node
/// can run eventually gets a local container.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// Where an activation came from, which determines how long it waits and how it leaves this node.
#[derive(Debug, Clone, Copy)]
pub(super) enum Source {
    /// A blocking call that this node received.
    Caller { deadline: Instant },
    /// Accepted work that this node owns. It waits without a deadline.
    Shard(Waiting),
    /// Work that a peer forwarded. It can only go back to that peer, so no chains form.
    Peer { deadline: Instant },
}

/// The outcome of scheduling.
pub(super) enum Scheduled {
    /// A container of this node, or the reason why there is none.
    Here(Result<Lease, AcquireError>),
    /// The activation has left this node, with this outcome for its source.
    Left(Result<Invoked, InvocationError>),
}

impl Invoker {
    /// Finds a local container for `job`, or runs it on a peer. Cancel safe except while `job` is being forwarded.
    /// A blocking call passes its `active` entry, whose cancellation ends it. Accepted work is cancelled in its shard.
    pub(super) async fn schedule(
        &self,
        job: &Job,
        action: &Arc<ResolvedAction>,
        source: Source,
        active: Option<&ActiveGuard>,
    ) -> Scheduled {
        let mut placement: Option<Box<dyn Placement>> = None;
        if !matches!(source, Source::Peer { .. }) && !self.members().live().is_empty() {
            if !self.is_draining() && !self.space().was_short() {
                let wish = self.wish(&job.work, action, matches!(source, Source::Shard(_)));
                placement = Some(Box::new(PeerChoice { invoker: self.clone(), action: Arc::clone(action), wish }));
            } else if let Some(outcome) = self.leave(job, action, source, None).await {
                // This node takes no work, so the actor had nothing to decide.
                return Scheduled::Left(outcome);
            }
        }

        let load_changed = &self.0.parts.remote.load_changed;
        let request = |placement| self.request_container(&job.work, action, source, placement);
        let (mut answer, mut backoff) = (Box::pin(request(placement)), MIN_BACKOFF);
        loop {
            let placed = tokio::select! {
                biased;
                Some(()) = OptionFuture::from(active.map(ActiveGuard::cancelled)) => {
                    let record = never_ran(&job.work, action, Response::cancelled());
                    return Scheduled::Left(Ok(self.end_without_run(&job.work, record)));
                }
                placed = &mut answer => Some(placed),
                () = self.peer_has_capacity(&job.work, action, backoff) => None,
            };
            let left = match placed {
                Some(Ok(Placed::Here(lease))) => return Scheduled::Here(Ok(lease)),
                Some(Err(error)) => return Scheduled::Here(Err(error)),
                Some(Ok(Placed::Forward(peer))) => {
                    // The new request joins the local queue only when polled, that is, if no peer takes the work.
                    answer.set(request(None));
                    self.leave(job, action, source, Some(peer)).await
                }
                None => {
                    backoff = (2 * backoff).min(MAX_BACKOFF);
                    let mut leaving = Box::pin(self.leave(job, action, source, None));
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
                if self.is_draining() {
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
        let pools = &self.0.parts.pools;
        if let Source::Caller { deadline } | Source::Peer { deadline } = source {
            return pools.place(need(pools, work, action), Some(deadline), placement).await;
        }
        // Accepted work outlasts a full queue or disk.
        let request = async {
            if placement.is_some() {
                match pools.place(need(pools, work, action), None, placement).await {
                    Ok(Placed::Here(lease)) if self.space().was_short() => lease.give_back(),
                    Err(AcquireError::Full) => {}
                    placed => return placed,
                }
            }
            self.container_and_disk_space(work, action).await.map(Placed::Here)
        };
        tokio::select! {
            biased;
            // Do not start a container for work that will not run.
            () = self.0.stopping.cancelled() => Err(AcquireError::ShuttingDown),
            placed = request => placed,
        }
    }

    /// Passes `job` to another node, trying the peer `first` before others. `None` if no node took it.
    async fn leave(
        &self,
        job: &Job,
        action: &ResolvedAction,
        source: Source,
        first: Option<NodeId>,
    ) -> Option<Result<Invoked, InvocationError>> {
        match source {
            Source::Caller { deadline } => self.run_elsewhere(job, action, deadline, first).await,
            Source::Shard(waiting) => {
                let offered = self.start_elsewhere(waiting, job, action, first).await;
                (offered == Offered::Started).then_some(Ok(Invoked::Accepted(waiting.id)))
            }
            Source::Peer { .. } => Some(Err(InvocationError::SentBack)),
        }
    }

    /// Sleeps for `backoff`, then waits for a load update that shows capacity for `work` elsewhere.
    async fn peer_has_capacity(&self, work: &AcceptedWork, action: &ResolvedAction, backoff: Duration) {
        tokio::time::sleep(backoff).await;
        loop {
            self.0.parts.remote.load_changed.notified().await;
            if self.sees_vacancy(work, action) {
                return;
            }
        }
    }
}

/// The placement that an actor consults for one activation.
struct PeerChoice {
    invoker: Invoker,
    action: Arc<ResolvedAction>,
    wish: Wish,
}

impl Placement for PeerChoice {
    fn better_peer(&self, local: LocalState) -> Option<NodeId> {
        let wish = rules::for_miss(self.wish, &local)?;
        self.invoker.better_place(&self.invoker.node_load(local.load), &self.action, &wish, &[])
    }
}
