//! Puts accepted work into its action's queue, and takes it up again when the queue answers.
//!
//! The queue holds only the ID. No task waits for the work, and its payload is read when it gets a container or leaves.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};

use futures_util::future::BoxFuture;
use protocol::{call::ActionCall, command::ShardOp};
use whisp_cluster::sessions::lifecycle::Waiting;
use whisp_containers::{
    AcquireError, Lease, PoolId,
    pool::{Assignment, Detour, StoredWork},
    queue::{Entry, Lane, Origin, Redirect},
};
use whisp_entities::resolved::{ActionType, ResolvedAction};

use super::{Backlog, OwnedActivation, dispatch::QueueAnswer, items};
use crate::job::{Job, action_of, entry_of};

/// A container that accepted work holds until it runs.
pub(crate) struct ReservedContainer {
    pub(super) pool: PoolId,
    pub(super) lease: Lease,
}

/// Releases the container of work that does not run on it.
pub(crate) fn release(held: Option<ReservedContainer>) {
    if let Some(held) = held {
        held.lease.release();
    }
}

/// The entry of the accepted `job`, which goes into `lane` unless it belongs to a map.
pub(super) fn accepted_entry(job: &Job, waiting: Waiting, lane: Lane, origin: Origin) -> Entry {
    let (lane, position) = match items::map_of(job) {
        // The IDs of a map's items are in the order of their inputs.
        Some(map) => (Lane::Map(map), u128::from_be_bytes(*waiting.id.as_bytes())),
        // Within one millisecond, other IDs are in no order.
        None => (lane, waiting.id.unix_ms().into()),
    };
    Entry { position, attempt: waiting.attempt, ..entry_of(&job.work, lane, origin) }
}

struct QueuedActivation {
    backlog: Arc<Backlog>,
    owned: OwnedActivation,
    pool: PoolId,
    could_create: bool,
}

impl Backlog {
    /// Queues `job`, which its shard has accepted, for the pool of `action`. The work is resolved again before it starts, so that
    /// is only the pool that it is expected to need.
    pub(super) fn enqueue(self: &Arc<Self>, job: &Job, action: Option<&Arc<ResolvedAction>>, owned: OwnedActivation) {
        owned.claim.waits(owned.waiting);
        match action.filter(|action| is_plain_function(job, action)) {
            Some(action) => self.push(job, action, owned, false),
            None => self.dispatch_in_turn(owned, None),
        }
    }

    /// Resolves and queues the work of a feed's fires.
    pub fn enqueue_all(self: &Arc<Self>, accepted: Vec<(ActionCall, OwnedActivation)>) {
        let backlog = Arc::clone(self);
        self.context.spawn(async move {
            for (work, owned) in accepted {
                let job = Job::new(work, None);
                backlog.enqueue(&job, backlog.expected_action(&job).await.as_ref(), owned);
            }
        });
    }

    /// Starts work that its shard has delivered on an idle container, as new work would at its acceptance, or else queues it.
    pub(super) async fn start_or_enqueue(self: &Arc<Self>, job: &Job, owned: OwnedActivation) {
        let action = self.expected_action(job).await.filter(|action| is_plain_function(job, action));
        match action.as_ref().and_then(|action| self.lease_warm(&job.work, action)) {
            Some(held) => {
                let backlog = Arc::clone(self);
                self.context
                    .spawn(async move { backlog.execute(backlog.dispatch(owned, Some(held), None).await).await });
            }
            None => self.enqueue(job, action.as_ref(), owned),
        }
    }

    /// The dispatcher reports any error.
    async fn expected_action(&self, job: &Job) -> Option<Arc<ResolvedAction>> {
        action_of(&self.context.entities, &job.work, None).await.ok().flatten()
    }

    /// Reserves an idle container for `work`, unless it would overtake queued work or this node takes none.
    pub(crate) fn lease_warm(&self, work: &ActionCall, action: &ResolvedAction) -> Option<ReservedContainer> {
        let context = &self.context;
        if context.is_draining() || context.space().was_short() {
            return None;
        }
        let pool = context.pool_id(work, action);
        Some(ReservedContainer { lease: context.hosts(action).lease_warm(&pool)?, pool })
    }

    /// Queues `job`, which needs a container of `action`. It `is_returned` if it has left that queue without getting one.
    pub(super) fn push(
        self: &Arc<Self>,
        job: &Job,
        action: &Arc<ResolvedAction>,
        owned: OwnedActivation,
        is_returned: bool,
    ) {
        let (context, pools) = (&self.context, &self.context.pools);
        if self.cannot_start(&owned) {
            return self.dispatch_in_turn(owned, None);
        }
        super::first_decisions::note(job, action);
        let entry =
            Entry { since: owned.since, is_returned, ..accepted_entry(job, owned.waiting, owned.lane, Origin::Shard) };
        let request = self.scheduler.forwarder.queue_request(&job.work, action, entry);
        let (pool, could_create) = (request.spec.id.clone(), !pools.cannot_create());
        pools.enqueue_stored(
            request,
            Box::new(QueuedActivation { backlog: Arc::clone(self), owned, pool, could_create }),
        );
        // The check follows the push, so that either it or the shutdown removes the work.
        if context.is_stopping() {
            pools.remove_stored();
        }
    }

    /// Whether the work lacks disk space for its record, or a leader to commit its start.
    fn cannot_start(&self, owned: &OwnedActivation) -> bool {
        self.context.space().was_short() || self.gate(owned.waiting.shard).is_stalled()
    }

    /// Dispatches work that has no container and is in no queue, once it can start.
    fn dispatch_in_turn(self: &Arc<Self>, owned: OwnedActivation, answer: Option<QueueAnswer>) {
        let backlog = Arc::clone(self);
        self.unqueued.fetch_add(1, Relaxed);
        self.context.spawn(async move {
            let permit = async {
                backlog.context.space().room().await;
                backlog.gate(owned.waiting.shard).permit().await
            };
            let permit = backlog.context.stopping.run_until_cancelled(permit).await;
            backlog.unqueued.fetch_sub(1, Relaxed);
            let Some(permit) = permit else { return };
            let started = Box::pin(backlog.dispatch(owned, None, answer)).await;
            drop(permit);
            Box::pin(backlog.execute(started)).await;
        });
    }

    /// Gives up an item that this node cannot start, so that its shard assigns it to another.
    async fn return_to_shard(self: &Arc<Self>, owned: OwnedActivation) {
        let Waiting { id, shard, attempt } = owned.waiting;
        let Some(session) = self.session() else { return };
        let release = self.context.groups.insist_shard(shard, ShardOp::Release { id, session: session.id, attempt });
        if let Some(Err(_)) = self.while_in(&session, release).await {
            // If the release has committed after all, the shard denies the start.
            self.dispatch_in_turn(OwnedActivation { since: Instant::now(), ..owned }, None);
        }
    }
}

impl StoredWork for QueuedActivation {
    fn assign(self: Box<Self>, assignment: Assignment, detour: Option<Detour>) {
        let Self { backlog, owned, pool, could_create } = *self;
        let context = Arc::clone(&backlog.context);
        match assignment {
            Assignment::Refused(AcquireError::ShuttingDown) => {}
            Assignment::Refused(_) | Assignment::Recursion => {
                // A lack of disk space may be why the container did not start, and is no reason to fail the work.
                let answer = (!context.space().was_short()).then_some(QueueAnswer { pool, assignment, could_create });
                backlog.dispatch_in_turn(owned, answer);
            }
            Assignment::Container(lease) => context.spawn(async move {
                if backlog.cannot_start(&owned) {
                    // Containers stay available to blocking calls, which need neither space nor a leader.
                    lease.release();
                    return backlog.dispatch_in_turn(owned, None);
                }
                backlog.execute(backlog.dispatch(owned, Some(ReservedContainer { pool, lease }), None).await).await;
            }),
            Assignment::Redirect(Redirect::Shard) => context.spawn(async move {
                backlog.return_to_shard(owned).await;
                drop(detour);
            }),
            Assignment::Redirect(_) => context.spawn(async move {
                let started = backlog.dispatch(owned, None, Some(QueueAnswer { pool, assignment, could_create })).await;
                drop(detour);
                backlog.execute(started).await;
            }),
        }
    }

    fn has_ended(&self) -> BoxFuture<'static, bool> {
        let (groups, Waiting { id, shard, .. }) = (self.backlog.context.groups.clone(), self.owned.waiting);
        Box::pin(async move { matches!(groups.accepted_work(shard, id).await, Ok(None)) })
    }
}

/// Whether `job` is known to need a container of `action`. Tasks and flows are known only from their payloads.
fn is_plain_function(job: &Job, action: &ResolvedAction) -> bool {
    action.app.is_none() && action.action_type == ActionType::Primitive && !job.is_unresolved()
}
