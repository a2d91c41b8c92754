//! Blocking invocations: acquire a container, run and respond; then collect logs, release the container and write the
//! record.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use protocol::{
    Activation,
    command::{AcceptedWork, ShardReply},
};
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::sleep_until,
};
use whisp_cluster::raft::PROPOSE_TIMEOUT;
use whisp_containers::{AcquireError, Lease};

use super::{
    InvokeError, Invoked, Invoker, Parts,
    container_wait::Waited,
    detach::DetachOnDrop,
    need, never_ran, no_container, pool_key,
    remote::is_over,
    run,
    run::{Ending, Ran},
};
use crate::{activations::record, entities::resolved::ResolvedAction, telemetry::in_this_transaction};

type Outcome = Result<Invoked, InvokeError>;

impl Invoker {
    /// Runs `work`; `anywhere` allows forwarding to another node. The work continues if the caller disconnects.
    pub(super) async fn run_blocking(
        &self,
        work: Box<AcceptedWork>,
        action: Arc<ResolvedAction>,
        permit: Option<OwnedSemaphorePermit>,
        wait: Duration,
        anywhere: bool,
    ) -> Outcome {
        let (early, accepted_meanwhile) = oneshot::channel();
        let run = self.clone().blocking(work, action, permit, Instant::now() + wait, early, anywhere);
        tokio::select! {
            biased;
            outcome = DetachOnDrop::new(run, &self.0.tasks) => outcome,
            // The caller's wait timed out; the run continues in the background.
            Ok(outcome) = accepted_meanwhile => outcome,
        }
    }

    /// Handles a blocking call during shutdown by forwarding it, so that new calls do not delay the shutdown.
    pub(super) async fn run_late(
        &self,
        work: Box<AcceptedWork>,
        action: Arc<ResolvedAction>,
        permit: Option<OwnedSemaphorePermit>,
        wait: Duration,
    ) -> Outcome {
        let (invoker, deadline) = (self.clone(), Instant::now() + wait);
        let run = async move {
            if let Some(outcome) = Box::pin(invoker.run_elsewhere(&work, &action, deadline)).await {
                return outcome;
            }
            if is_over(deadline) {
                // The wait for a container on the other node timed out.
                return Box::pin(invoker.accept(*work, action, permit)).await;
            }
            if !invoker.is_replaced(&work).await {
                return Err(InvokeError::Stopping);
            }
            // Only this node has that revision still.
            let wait = deadline.saturating_duration_since(Instant::now());
            Box::pin(invoker.run_blocking(work, action, permit, wait, true)).await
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
        let now = entities.action(&work.action, work.binding.as_ref()).await;
        now.is_ok_and(|now| now.is_none_or(|now| now.revision != work.revision))
    }

    /// `early` receives the response if the work is still running at `deadline`. `permit` covers the arguments' memory.
    async fn blocking(
        self,
        work: Box<AcceptedWork>,
        action: Arc<ResolvedAction>,
        permit: Option<OwnedSemaphorePermit>,
        deadline: Instant,
        early: oneshot::Sender<Outcome>,
        anywhere: bool,
    ) -> Outcome {
        if self.may_lose_record(&work) {
            return Err(InvokeError::RecordsWait);
        }
        if let Some(record) = self.beyond_limits(&work, &action) {
            return Ok(self.end_without_run(&work, record));
        }
        let pools = &self.0.parts.pools;
        let key = pool_key(&work, &action);
        // With a free core, a local warm container is the fastest choice.
        let warm = if anywhere && self.is_saturated(&action) { None } else { pools.take_warm(&key) };
        if warm.is_none()
            && anywhere
            && let Some(outcome) = Box::pin(self.run_elsewhere(&work, &action, deadline)).await
        {
            return outcome;
        }
        let lease = match warm.or_else(|| pools.take_warm(&key)) {
            Some(lease) => lease,
            None => match Box::pin(self.wait_for_container(&work, &action, deadline, anywhere)).await {
                Waited::Left(outcome) => return outcome,
                Waited::Here(Ok(lease)) => lease,
                // The wait timed out before the start: the node that received the call accepts it as non-blocking work.
                Waited::Here(Err(AcquireError::Deadline)) if anywhere => {
                    return Box::pin(self.accept(*work, action, permit)).await;
                }
                Waited::Here(Err(error)) => match no_container(&work, &error) {
                    Some(response) => return Ok(self.end_without_run(&work, never_ran(&work, &action, response))),
                    None => return Err(error.into()),
                },
            },
        };

        let mut early = Some(early);
        let mut running = std::pin::pin!(run::run(&self, &work, &action, lease));
        // A proposed acceptance can commit even if its reply is not awaited, so the activation must then be finished in
        // the shard.
        let accepted = AtomicBool::new(false);
        let mut late = std::pin::pin!(async {
            sleep_until(deadline.into()).await;
            if self.space().is_short() {
                return Err(InvokeError::StillRunning(work.activation_id));
            }
            accepted.store(true, Ordering::Relaxed);
            Box::pin(self.accept_started(&work, &action)).await
        });
        let ran = loop {
            tokio::select! {
                biased;
                ran = &mut running => break ran,
                outcome = &mut late, if early.is_some() => {
                    // The send fails only if the caller has gone.
                    early.take().map(|early| early.send(outcome));
                }
            }
        };
        let Ran { response, times, used } = ran;
        let store = self.stores(self.0.parts.config.store_blocking, &work, &response);
        let ending = Ending { accepted: accepted.load(Ordering::Relaxed), store };
        let record = Arc::new(record::record(&work, &action, response, &times));
        let answer = Invoked::Done(Arc::clone(&record));
        // Respond first; logs, record and container are handled in the background.
        let (invoker, action) = (self.clone(), Arc::clone(&action));
        let end = async move { run::end(&invoker, used, record, &action, ending, Lease::give_back, ()).await };
        self.0.tasks.spawn(in_this_transaction(end));
        Ok(answer)
    }

    /// Waits for a local container, or runs the work on a node that has one sooner. Forwarded work goes back to its
    /// sender instead.
    async fn wait_for_container(
        &self,
        work: &AcceptedWork,
        action: &ResolvedAction,
        deadline: Instant,
        anywhere: bool,
    ) -> Waited<Result<Lease, AcquireError>, Outcome> {
        let pools = &self.0.parts.pools;
        let acquire = || pools.acquire(need(pools, work, action), Some(deadline));
        let leave = || async move {
            if anywhere { self.run_elsewhere(work, action, deadline).await } else { Some(Err(InvokeError::SentBack)) }
        };
        self.acquire_or_forward(work, action, acquire, leave).await
    }

    /// The caller's deadline has passed while the action runs: from now on it must end in a record, whatever happens
    /// to this node.
    async fn accept_started(&self, work: &AcceptedWork, action: &ResolvedAction) -> Result<Invoked, InvokeError> {
        let id = work.activation_id;
        // The activation is already running, so the backlog limit does not apply.
        match self.propose_accept(work, action, self.0.parts.groups.session(), true, u32::MAX).await {
            // A duplicate is one that has its record by now.
            Ok(ShardReply::Accepted | ShardReply::Duplicate) => Ok(Invoked::Accepted(id)),
            Ok(reply) => {
                tracing::warn!(activation_id = %id, ?reply, "failed to persist running activation");
                Err(InvokeError::StillRunning(id))
            }
            Err(error) => {
                tracing::warn!(activation_id = %id, %error, "failed to persist running activation");
                Err(InvokeError::StillRunning(id))
            }
        }
    }

    /// Returns the outcome of an activation that never ran, and stores its record in the background.
    pub(super) fn end_without_run(&self, work: &AcceptedWork, record: Activation) -> Invoked {
        let record = Arc::new(record);
        self.0.parts.metrics.ended(&record);
        if self.stores(self.0.parts.config.store_blocking, work, &record.response) {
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
