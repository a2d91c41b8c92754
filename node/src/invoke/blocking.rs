//! Blocking invocations: acquire a container, run and respond; then collect logs, release the container and write the
//! record.

use std::{sync::Arc, time::Instant};

use protocol::{
    Activation,
    command::{AcceptedWork, ShardReply},
};
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::sleep_until,
};
use whisp_cluster::raft::{PROPOSE_TIMEOUT, ProposeError};
use whisp_containers::{AcquireError, Lease};

use super::{
    InvocationError, Invoked, Invoker, Job, Parts,
    detach::DetachOnDrop,
    flow::mark_unconfirmed,
    never_ran, no_container, pool_key,
    remote::is_over,
    run,
    run::{Ending, Ran},
    schedule::{Scheduled, Source},
};
use crate::{activations::record, entities::resolved::ResolvedAction, telemetry::in_this_transaction};

type Outcome = Result<Invoked, InvocationError>;

/// Whether a blocking call has become accepted work by outlasting its deadline.
enum Acceptance {
    None,
    /// The acceptance can commit even if its reply was not awaited, so the activation must be finished in its shard.
    Proposed,
    /// The call is a step, and its caller got this outcome. The node that ran the step continues the flow.
    Detached(Outcome),
}

impl Invoker {
    /// Runs `job` for a caller of this node who waits until `deadline`.
    pub(super) async fn run_for_caller(
        &self,
        job: Box<Job>,
        action: Arc<ResolvedAction>,
        deadline: Instant,
    ) -> Outcome {
        let permit = self.reserve_arguments(&job.work)?;
        if self.is_stopping() {
            return Box::pin(self.run_late(job, action, permit, deadline)).await;
        }
        self.run_blocking(job, action, permit, deadline, true).await
    }

    /// Runs `job`; `anywhere` allows forwarding to another node. The work continues if the caller disconnects.
    pub(super) async fn run_blocking(
        &self,
        job: Box<Job>,
        action: Arc<ResolvedAction>,
        permit: Option<OwnedSemaphorePermit>,
        deadline: Instant,
        anywhere: bool,
    ) -> Outcome {
        let (early, accepted_meanwhile) = oneshot::channel();
        let run = self.clone().blocking(job, action, permit, deadline, early, anywhere);
        tokio::select! {
            biased;
            outcome = DetachOnDrop::new(run, &self.0.tasks) => outcome,
            // The caller's wait timed out; the run continues in the background.
            Ok(outcome) = accepted_meanwhile => outcome,
        }
    }

    /// Handles a blocking call during shutdown by forwarding it, so that new calls do not delay the shutdown.
    async fn run_late(
        &self,
        job: Box<Job>,
        action: Arc<ResolvedAction>,
        permit: Option<OwnedSemaphorePermit>,
        deadline: Instant,
    ) -> Outcome {
        let invoker = self.clone();
        let run = async move {
            if let Some(outcome) = Box::pin(invoker.run_elsewhere(&job, &action, deadline, None)).await {
                return outcome;
            }
            if is_over(deadline) {
                // The wait for a container on the other node timed out.
                return Box::pin(invoker.accept(*job, action, permit)).await;
            }
            if !invoker.is_replaced(&job.work).await {
                return Err(InvocationError::Stopping);
            }
            // Only this node still has that revision.
            Box::pin(invoker.run_blocking(job, action, permit, deadline, true)).await
        };
        DetachOnDrop::new(run, &self.0.tasks).await
    }

    /// Was the action of `work` updated or deleted since it was resolved?
    async fn is_replaced(&self, work: &AcceptedWork) -> bool {
        let Parts { groups, entities, .. } = &self.0.parts;
        // Other nodes may have applied a write that is not acknowledged yet.
        if groups.up_to_date(PROPOSE_TIMEOUT).await.is_err() {
            return false;
        }
        let now = entities.action_for(work).await;
        now.is_ok_and(|now| now.is_none_or(|now| now.revision != work.revision))
    }

    /// `early` receives the response if the work is still running at `deadline`. `permit` covers the arguments' memory.
    async fn blocking(
        self,
        job: Box<Job>,
        action: Arc<ResolvedAction>,
        permit: Option<OwnedSemaphorePermit>,
        deadline: Instant,
        early: oneshot::Sender<Outcome>,
        anywhere: bool,
    ) -> Outcome {
        let work = &job.work;
        if self.may_lose_record(work) {
            return Err(InvocationError::RecordsWait);
        }
        if let Some(record) = self.beyond_limits(work, &action) {
            return Ok(self.end_without_run(work, record));
        }
        let source = if anywhere { Source::Caller { deadline } } else { Source::Peer { deadline } };
        let may_stay = !anywhere || !self.prefers_peer(work, &action);
        let warm = if may_stay { self.0.parts.pools.take_warm(&pool_key(work, &action)) } else { None };
        // A call that gets a warm container is registered only by its run.
        let active = warm.is_none().then(|| self.0.active.register(work, job.flow.as_deref(), &action));
        let lease = match warm {
            Some(lease) => lease,
            None if anywhere && !self.runs_here(&action) => {
                return Box::pin(self.run_on_peer(job, action, permit, deadline)).await;
            }
            None => match Box::pin(self.schedule(&job, &action, source, active.as_ref())).await {
                Scheduled::Left(outcome) => return outcome,
                Scheduled::Here(Ok(lease)) => lease,
                // The wait timed out before the start: the node that received the call accepts it as non-blocking work.
                Scheduled::Here(Err(AcquireError::Deadline)) if anywhere => {
                    return Box::pin(self.accept(*job, action, permit)).await;
                }
                Scheduled::Here(Err(error)) => match no_container(work, &error) {
                    Some(response) => return Ok(self.end_without_run(work, never_ran(work, &action, response))),
                    None => return Err(error.into()),
                },
            },
        };

        let (Ran { response, times, used }, acceptance) = self.run_until(&job, &action, lease, deadline, early).await;
        let record = Arc::new(record::record(work, &action, response, &times));
        let store = self.stores(self.0.parts.config.store_blocking, work, &record);
        // Respond first; logs, record and container are handled in the background.
        let invoker = self.clone();
        match (acceptance, job.flow.clone()) {
            (Acceptance::Detached(outcome), Some(mut flow)) => {
                if outcome.is_err() {
                    mark_unconfirmed(&mut flow);
                }
                self.0.tasks.spawn(in_this_transaction(async move {
                    let record = run::end_step(&invoker, used, record, &action, Lease::give_back).await;
                    Box::pin(invoker.finish_detached_step(&job.work, flow, record, store)).await;
                }));
                outcome
            }
            (acceptance, _) => {
                let answer = Invoked::Done(Arc::clone(&record));
                let ending = Ending { accepted: matches!(acceptance, Acceptance::Proposed), store };
                let end = async move { run::end(&invoker, used, record, &action, ending, Lease::give_back, ()).await };
                self.0.tasks.spawn(in_this_transaction(end));
                Ok(answer)
            }
        }
    }

    /// Runs `job` on `lease` to its end. At `deadline` it is accepted as started, and `early` gets the outcome of that.
    async fn run_until(
        &self,
        job: &Job,
        action: &ResolvedAction,
        lease: Lease,
        deadline: Instant,
        early: oneshot::Sender<Outcome>,
    ) -> (Ran, Acceptance) {
        let mut running = std::pin::pin!(run::run(self, job, action, lease));
        tokio::select! {
            biased;
            ran = &mut running => return (ran, Acceptance::None),
            () = sleep_until(deadline.into()) => {}
        }
        let can_propose = !self.space().is_short();
        let accepting = Box::pin(async {
            let still_running = Err(InvocationError::StillRunning(job.work.activation_id));
            let outcome = if can_propose { self.accept_started(job, action).await } else { still_running };
            // The send fails only if the caller has gone.
            let _ = early.send(outcome.clone());
            outcome
        });
        if job.flow.is_some() {
            // The position may be in the shard from now on, so the caller's node must not continue the flow as well.
            let (ran, outcome) = tokio::join!(running, accepting);
            return (ran, Acceptance::Detached(outcome));
        }
        let ran = tokio::select! {
            biased;
            ran = &mut running => ran,
            _ = accepting => running.await,
        };
        (ran, if can_propose { Acceptance::Proposed } else { Acceptance::None })
    }

    /// The caller's deadline has passed while the action runs: from now on it must end in a record, whatever happens
    /// to this node.
    async fn accept_started(&self, job: &Job, action: &ResolvedAction) -> Outcome {
        let (id, groups) = (job.work.activation_id, &self.0.parts.groups);
        let accepted = async {
            // The activation is already running, so the backlog limit does not apply.
            let op = self.accept_op(job, action, groups.session().ok_or(ProposeError::Stopped)?, true, u32::MAX);
            groups.propose_shard(groups.shard_of(&job.work.namespace), op).await
        };
        match accepted.await {
            // A duplicate is one that has its record by now.
            Ok(ShardReply::Accepted | ShardReply::Duplicate) => Ok(Invoked::Accepted(id)),
            Ok(reply) => {
                tracing::warn!(activation_id = %id, ?reply, "failed to persist running activation");
                Err(InvocationError::StillRunning(id))
            }
            Err(error) => {
                tracing::warn!(activation_id = %id, %error, "failed to persist running activation");
                Err(InvocationError::StillRunning(id))
            }
        }
    }

    /// Returns the outcome of an activation that never ran, and stores its record in the background.
    pub(super) fn end_without_run(&self, work: &AcceptedWork, record: Activation) -> Invoked {
        let record = Arc::new(record);
        self.0.parts.metrics.ended(&record);
        if self.stores(self.0.parts.config.store_blocking, work, &record) {
            let records = self.0.parts.records.clone();
            let record = Arc::clone(&record);
            self.0.tasks.spawn(in_this_transaction(async move {
                if let Some(place) = records.place(&record, false).await {
                    records.finish(record, true, place, ()).await;
                }
            }));
        }
        Invoked::Done(record)
    }
}
