//! A caller that waits: a container, the run, the answer; then logs, record, and the container back.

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
    /// Runs `work`, on another node if `anywhere`. A caller who goes away does not take it along.
    pub(super) async fn run_blocking(
        &self,
        work: Box<AcceptedWork>,
        action: Arc<ResolvedAction>,
        room: Option<OwnedSemaphorePermit>,
        wait: Duration,
        anywhere: bool,
    ) -> Outcome {
        let (early, accepted_meanwhile) = oneshot::channel();
        let run = self.clone().blocking(work, action, room, Instant::now() + wait, early, anywhere);
        tokio::select! {
            biased;
            outcome = DetachOnDrop::new(run, &self.0.tasks) => outcome,
            // It goes on without the caller, whose time is over.
            Ok(outcome) = accepted_meanwhile => outcome,
        }
    }

    /// The same for a call that comes while this node stops: only others run it, so that no caller keeps the node.
    pub(super) async fn run_late(
        &self,
        work: Box<AcceptedWork>,
        action: Arc<ResolvedAction>,
        room: Option<OwnedSemaphorePermit>,
        wait: Duration,
    ) -> Outcome {
        let (invoker, deadline) = (self.clone(), Instant::now() + wait);
        let run = async move {
            if let Some(outcome) = Box::pin(invoker.run_elsewhere(&work, &action, deadline)).await {
                return outcome;
            }
            if is_over(deadline) {
                // It waited for a container there, in vain.
                return Box::pin(invoker.accept(*work, action, room)).await;
            }
            if !invoker.is_replaced(&work).await {
                return Err(InvokeError::Stopping);
            }
            // Only this node has that revision still.
            let wait = deadline.saturating_duration_since(Instant::now());
            Box::pin(invoker.run_blocking(work, action, room, wait, true)).await
        };
        DetachOnDrop::new(run, &self.0.tasks).await
    }

    /// Was the action of `work` updated or deleted since it was resolved?
    async fn is_replaced(&self, work: &AcceptedWork) -> bool {
        let Parts { groups, entities, .. } = &self.0.parts;
        // Others may have applied what is not answered yet.
        if groups.up_to_date(PROPOSE_TIMEOUT).await.is_err() {
            return false;
        }
        let now = entities.action(&work.action, work.binding.as_ref()).await;
        now.is_ok_and(|now| now.is_none_or(|now| now.revision != work.revision))
    }

    /// `early` hears what becomes of work that still runs at `deadline`. `room`: for its arguments.
    async fn blocking(
        self,
        work: Box<AcceptedWork>,
        action: Arc<ResolvedAction>,
        room: Option<OwnedSemaphorePermit>,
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
        // On a free core, nothing is faster than a container that waits here.
        let warm = if anywhere && self.is_crowded(&action) { None } else { pools.take_warm(&key) };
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
                // Not started and the caller's patience is over: it becomes accepted work, of the node that the caller asked.
                Waited::Here(Err(AcquireError::Deadline)) if anywhere => {
                    return Box::pin(self.accept(*work, action, room)).await;
                }
                Waited::Here(Err(error)) => match no_container(&work, &error) {
                    Some(response) => return Ok(self.end_without_run(&work, never_ran(&work, &action, response))),
                    None => return Err(error.into()),
                },
            },
        };

        let mut early = Some(early);
        let mut running = std::pin::pin!(run::run(&self, &work, &action, lease));
        // Once proposed, the acceptance stands, whoever hears of it: the activation must be ended in the shard.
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
                    // A caller that went away does not want it.
                    early.take().map(|early| early.send(outcome));
                }
            }
        };
        let Ran { response, times, used } = ran;
        let store = self.stores(self.0.parts.config.store_blocking, &work, &response);
        let ending = Ending { accepted: accepted.load(Ordering::Relaxed), store };
        let record = Arc::new(record::record(&work, &action, response, &times));
        let answer = Invoked::Done(Arc::clone(&record));
        // The caller first: logs, record and container can wait, an answer cannot.
        let (invoker, action) = (self.clone(), Arc::clone(&action));
        let end = async move { run::end(&invoker, used, record, &action, ending, Lease::give_back, ()).await };
        self.0.tasks.spawn(in_this_transaction(end));
        Ok(answer)
    }

    /// A container here, or the outcome on a node that had one sooner. What came from another node leaves by way of that one.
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
        self.stand_in_line(work, action, acquire, leave).await
    }

    /// The caller's deadline has passed while the action runs: from now on it must end in a record, whatever happens
    /// to this node.
    async fn accept_started(&self, work: &AcceptedWork, action: &ResolvedAction) -> Result<Invoked, InvokeError> {
        let id = work.activation_id;
        // It runs already, so no backlog is too long for it.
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

    /// The answer for an activation that no container ran, whose record is stored beside.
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
