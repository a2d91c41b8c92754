//! Runs accepted work whose start is committed, and ends it.

use std::sync::Arc;

use protocol::{Activation, ActivationStatus, task};
use whisp_containers::{Lease, PoolId};
use whisp_entities::resolved::ResolvedAction;

use super::{
    Backlog, Session,
    in_flight::ClaimGuard,
    items,
    queueing::{ReservedContainer, release},
    successor::OrderedSuccessor,
};
use crate::{
    job::{Job, transaction},
    run::{self, Ending, Recipient, Used, error_secrets},
    start::{Rejection, Visibility},
};
use whisp_logging::in_transaction;

/// Work that has its last decision, its grant and its container.
pub(super) struct Started {
    pub job: Job,
    pub action: Arc<ResolvedAction>,
    pub held: ReservedContainer,
    pub claim: ClaimGuard,
    pub session: Session,
}

/// How work has ended on this node.
struct Ended {
    record: Activation,
    visibility: Visibility,
    used: Used,
}

impl Backlog {
    pub(super) fn spawn_execution(self: &Arc<Self>, started: Started) {
        let backlog = Arc::clone(self);
        self.context.spawn(async move { backlog.execute(Some(started)).await });
    }

    /// Runs the work, if there is any, until it or its session ends.
    pub(super) async fn execute(self: &Arc<Self>, started: Option<Started>) {
        let Some(Started { job, action, held, claim, session }) = started else { return };
        let (id, transaction) = (job.work.activation_id, transaction(&job.work));
        let run = async {
            let ReservedContainer { pool, lease } = held;
            let (mut record, mut used) = match &job.task {
                Some(task) => {
                    let mut record = self.apps.run_task(&job, task, &action, lease).await;
                    error_secrets::attach(&mut record, None, &job, &action, &self.context.entities).await;
                    (record, Used::NOTHING)
                }
                None => {
                    let ran = tokio::select! {
                        biased;
                        ran = run::run(&self.context, &self.scheduler.shortages, &job, &action, lease) => ran,
                        never = items::cancel_when_stopped(&self.context, &job) => match never {},
                    };
                    if ran.used.is_withheld() {
                        return tracing::warn!(activation_id = %id, "activation not begun: its shard has ended or reassigned it");
                    }
                    ran.into_record(&self.context, &job, &action, Recipient::Record).await
                }
            };
            if used.has_failed_to_start() {
                items::mark_failed_start(self, &job, Some(&action), &mut record);
            }
            if items::is_item_or_step(&job) {
                used.note_item(&job.work);
            }
            let ended = Ended { record, visibility: Visibility::Normal, used };
            self.end_run(job, ended, pool, claim, &session).await;
        };
        let run = async {
            // Cancelling the run destroys its container.
            if session.end.run_until_cancelled(run).await.is_none() {
                tracing::warn!(
                    activation_id = %id,
                    "activation aborted: the cluster recorded it as lost with this node"
                );
            }
        };
        in_transaction(transaction, run).await;
    }

    /// Ends `job`, and passes its container to its action's queue or to the next work with its ordering key.
    async fn end_run(self: &Arc<Self>, mut job: Job, ended: Ended, pool: PoolId, claim: ClaimGuard, session: &Session) {
        let releases_key = job.flow.is_none() && ended.record.response.status == ActivationStatus::Success;
        // Queued work goes before the next work with the ordering key.
        let is_successor_next = holds_key(&job) && !self.context.pools.has_waiting(&pool);
        let mut successor: Option<Box<OrderedSuccessor>> = None;
        if releases_key && is_successor_next {
            successor = Box::pin(OrderedSuccessor::find(self, &job.work, &pool)).await;
        }
        let mut kept: Option<ReservedContainer> = None;
        let free = |lease: Option<Lease>| match lease {
            Some(lease) if successor.is_some() && lease.may_continue() => {
                kept = Some(ReservedContainer { pool, lease })
            }
            lease => lease.into_iter().for_each(Lease::release),
        };
        let guards = (claim, successor.as_deref().map(OrderedSuccessor::predecessor_guard));
        self.end(&mut job, ended, free, guards, session).await;
        match (successor, kept) {
            (Some(successor), Some(held)) if !self.context.is_stopping() => {
                successor.start(self, held, session.clone())
            }
            (_, kept) => {
                release(kept);
                // If work is queued, its start ends the linger.
                if is_successor_next {
                    self.flush_for_successor(&job);
                }
            }
        }
    }

    /// The next work with the ordering key of `job` waits for its record, so that must not linger.
    fn flush_for_successor(&self, job: &Job) {
        self.context.groups.flush_shard(self.context.groups.shard_of(&job.work.namespace));
    }

    /// Ends `job`, whose start is granted, without running it.
    pub(super) async fn reject(
        self: &Arc<Self>,
        mut job: Job,
        rejection: Box<Rejection>,
        claim: ClaimGuard,
        session: &Session,
    ) {
        claim.begins();
        let Rejection { mut record, visibility } = *rejection;
        if items::is_return(&record) {
            return items::finish_return(&self.context, record, claim).await;
        }
        if items::is_item_or_step(&job) {
            items::mark_rejection(self, &job, &mut record, visibility).await;
        }
        // The shard recognizes a task by its record, even if its app is gone.
        if let Some(annotation) = job.task.as_ref().map(|task| task.annotation()) {
            record.annotations.set(annotation.key, annotation.value);
            record.annotations.set(task::annotation::NOT_STARTED, true);
        }
        self.end(&mut job, Ended { record, visibility, used: Used::NOTHING }, drop, claim, session).await;
        if holds_key(&job) {
            self.flush_for_successor(&job);
        }
    }

    /// The one way in which a node ends queued work, whether it ran or not. The shard sees how the attempt ended, and
    /// so retries a failure or makes it a dead letter.
    ///
    /// `free` gets the container if it is reusable. The claim lasts until the record is written, so that a redelivery
    /// cannot run the work again.
    async fn end(
        self: &Arc<Self>,
        job: &mut Job,
        Ended { record, visibility, used }: Ended,
        free: impl FnOnce(Option<Lease>),
        claim: impl Send + 'static,
        session: &Session,
    ) {
        let (context, record) = (&*self.context, Arc::new(record));
        let store = match visibility {
            Visibility::Hidden => false,
            Visibility::Normal if items::is_item_or_step(job) => items::stores(context, &job.work, &record),
            Visibility::Normal => context.stores(context.config.store_accepted, &job.work, &record),
        };
        if visibility == Visibility::Normal {
            context.meter.calls.count(&record);
        }
        match job.flow.take() {
            None => run::end(context, used, record, Ending { accepted: true, store }, free, claim).await,
            Some(flow) => {
                let record = run::end_step(context, used, record, free).await;
                Box::pin(self.finish_step(&job.work, flow, record, store, visibility, session)).await;
            }
        }
    }
}

pub(super) fn holds_key(job: &Job) -> bool {
    job.work.lineage.chain.holds_key
}
