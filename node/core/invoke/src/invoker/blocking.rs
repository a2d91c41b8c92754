//! Blocking invocations: acquire a container, run and respond; then collect logs, release the container and write the
//! record.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{Activation, ActivationStatus, activation::Response, call::ActionCall, messages};
use tokio::{sync::oneshot, time::sleep_until};
use whisp_admin_api::Audience;
use whisp_base::clock;
use whisp_base::fair_permits::BudgetPermit;
use whisp_cluster::raft::PROPOSE_TIMEOUT;
use whisp_containers::{
    AcquireError, Lease, StartKind,
    pool::Assignment,
    queue::{Lane, Origin, Redirect},
};
use whisp_entities::resolved::ResolvedAction;

use super::Invoker;
use crate::{
    InvocationError, Invoked,
    context::{ActiveGuard, DetachOnDrop},
    flow::retries::{Unconfirmed, mark_unconfirmed},
    forwarding::{
        BlockingCall, is_over,
        support::{Attempts, Support, unplaceable, unsupported},
    },
    job::{Job, entry_of, failure, never_ran},
    run::{self, Ending, Ran, Recipient},
    scheduler::Scheduled,
    shortage::no_container,
    start::{self, Facts, Verdict, Visibility},
};
use whisp_logging::in_this_transaction;
use whisp_records::{
    usage::EndedCall,
    web::{HttpOutcome, Rules},
};

/// A call that has queued for this long is decided again. A container's own start does not count, or an action that is
/// updated faster than it starts would answer no call.
const STALE: Duration = Duration::from_millis(100);
/// How long a blocking call is retried while the nodes that run its kind refuse it. Gossip detects a dead node sooner.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(3);

type Outcome = Result<Invoked, InvocationError>;

/// Whether a blocking call has become accepted work by outlasting its deadline.
enum Acceptance {
    None,
    /// The acceptance can commit even if its reply was not awaited, so the activation must be finished in its shard.
    Proposed,
    /// The call is a step, and its caller has been answered. The node that ran the step continues the flow.
    Detached(Result<(), Unconfirmed>),
}

/// Why a call that missed the warm path does not run here.
enum NotHere {
    Ended(Outcome),
    /// The node that received the call accepts it as non-blocking work.
    Accept,
}

impl Invoker {
    /// Runs `job` for a caller of this node who waits until `deadline`.
    pub(super) async fn run_for_caller(
        &self,
        job: Box<Job>,
        action: Arc<ResolvedAction>,
        deadline: Instant,
    ) -> Outcome {
        let permit = self.0.context.reserve_arguments(&job.work)?;
        if self.0.context.is_stopping() {
            return Box::pin(self.run_late(job, action, permit, deadline)).await;
        }
        self.run_blocking(job, action, permit, deadline, true).await
    }

    /// Runs `job`; `anywhere` allows forwarding to another node. The work continues if the caller disconnects.
    pub(super) async fn run_blocking(
        &self,
        job: Box<Job>,
        action: Arc<ResolvedAction>,
        permit: Option<BudgetPermit>,
        deadline: Instant,
        anywhere: bool,
    ) -> Outcome {
        let (early, accepted_meanwhile) = oneshot::channel();
        let run = self.clone().blocking(job, action, permit, deadline, early, anywhere);
        tokio::select! {
            biased;
            outcome = DetachOnDrop::new(run, &self.0.context.tasks) => outcome,
            // The caller's wait timed out; the run continues in the background.
            Ok(outcome) = accepted_meanwhile => outcome,
        }
    }

    /// Handles a blocking call during shutdown by forwarding it, so that new calls do not delay the shutdown.
    async fn run_late(
        &self,
        job: Box<Job>,
        action: Arc<ResolvedAction>,
        permit: Option<BudgetPermit>,
        deadline: Instant,
    ) -> Outcome {
        let invoker = self.clone();
        let run = async move {
            let forwarder = &invoker.0.scheduler.forwarder;
            let call = BlockingCall { forwarder, job: &job, action: &action, deadline };
            if let Some(outcome) = Box::pin(forwarder.forward(&call, None, Vec::new())).await {
                return outcome;
            }
            if is_over(deadline) {
                // The wait for a container on the other node timed out.
                return Box::pin(invoker.accept(*job, action, permit)).await;
            }
            let context = &invoker.0.context;
            // A single node serves while its shutdown waits for tasks and workers anyway.
            let still_serves = context.members.live().is_empty() && invoker.0.apps.runs_commands();
            // Only this node still has a revision that was replaced.
            if !still_serves && !invoker.is_replaced(&job.work).await {
                return Err(InvocationError::Stopping);
            }
            Box::pin(invoker.run_blocking(job, action, permit, deadline, true)).await
        };
        DetachOnDrop::new(run, &self.0.context.tasks).await
    }

    /// Was the action of `work` updated or deleted since it was resolved?
    async fn is_replaced(&self, work: &ActionCall) -> bool {
        let context = &self.0.context;
        // Other nodes may have applied a write that is not acknowledged yet.
        if context.groups.up_to_date(PROPOSE_TIMEOUT).await.is_err() {
            return false;
        }
        let now = context.entities.action_for(work).await;
        now.is_ok_and(|now| now.is_none_or(|now| now.call_version() != work.version))
    }

    /// `early` receives the response if the work is still running at `deadline`. `permit` covers the arguments' memory.
    async fn blocking(
        self,
        mut job: Box<Job>,
        action: Arc<ResolvedAction>,
        permit: Option<BudgetPermit>,
        deadline: Instant,
        early: oneshot::Sender<Outcome>,
        anywhere: bool,
    ) -> Outcome {
        let context = &*self.0.context;
        if context.may_lose_record(&job.work) {
            return Err(InvocationError::RecordsWait);
        }
        let facts = Facts::of_new(context, &job, action).await;
        let mut action = match self.decide(&mut job, facts) {
            Ok(action) => action,
            Err(rejected) => return Ok(rejected),
        };
        let may_stay = !anywhere || !self.0.scheduler.forwarder.prefers_peer(&job.work, &action);
        let warm =
            if may_stay { context.hosts(&action).lease_warm(&context.pool_id(&job.work, &action)) } else { None };
        // A call that gets a warm container is registered only by its run.
        let active = warm.is_none().then(|| context.active.register(&job.work, job.flow.as_deref(), &action));
        let lease = match warm {
            Some(lease) => lease,
            None => {
                match Box::pin(self.find_container(&mut job, &mut action, deadline, anywhere, active.as_ref())).await {
                    Ok(lease) => lease,
                    Err(NotHere::Ended(outcome)) => return outcome,
                    Err(NotHere::Accept) => return Box::pin(self.accept(*job, action, permit)).await,
                }
            }
        };

        let (ran, acceptance, at_deadline) = self.run_until(&job, &action, lease, deadline, early).await;
        let recipient = if matches!(acceptance, Acceptance::None) { Recipient::Caller } else { Recipient::Record };
        let (record, used) = ran.into_record(context, &job, &action, recipient).await;
        let record = Arc::new(job.with_http_status(record, at_deadline));
        let store = context.stores(context.config.store_blocking, &job.work, &record);
        context.meter.calls.count(&record);
        if recipient == Recipient::Caller {
            context.count_direct(&job.work, &EndedCall { record: &record, action: Some(&action), flow: None });
        }
        // Respond first; logs, record and container are handled in the background.
        let invoker = self.clone();
        let free = |lease: Option<Lease>| lease.into_iter().for_each(Lease::release);
        match (acceptance, job.flow.take()) {
            (Acceptance::Detached(accepted), Some(mut flow)) => {
                if let Err(unconfirmed) = accepted {
                    mark_unconfirmed(&mut flow, unconfirmed);
                }
                let outcome = answer_at_deadline(&job, accepted);
                context.tasks.spawn(in_this_transaction(async move {
                    let record = run::end_step(&invoker.0.context, used, record, free).await;
                    Box::pin(invoker.0.backlog.finish_detached_step(&job.work, flow, record, store)).await;
                }));
                outcome
            }
            (acceptance, _) => {
                let answer = Invoked::Done(Arc::clone(&record));
                let ending = Ending { accepted: matches!(acceptance, Acceptance::Proposed), store };
                let end = async move { run::end(&invoker.0.context, used, record, ending, free, ()).await };
                context.tasks.spawn(in_this_transaction(end));
                Ok(answer)
            }
        }
    }

    /// The version that `job` runs, or its outcome if it does not.
    fn decide(&self, job: &mut Job, facts: Facts) -> Result<Arc<ResolvedAction>, Invoked> {
        match start::decide(job, facts) {
            Verdict::Run(action) => Ok(action),
            Verdict::Reject(rejection) => Err(match rejection.visibility {
                Visibility::Normal => self.end_without_run(job, rejection.record),
                Visibility::Hidden => Invoked::Done(Arc::new(rejection.record)),
            }),
            // Only work from the backlog is stored without parameters, which a flow needs.
            Verdict::Expand(action) => {
                let response = failure(ActivationStatus::WhiskError, messages::ACTION_VERSION_MISMATCH);
                Err(self.end_without_run(job, never_ran(&job.work, &action, response)))
            }
        }
    }

    fn end_without_run(&self, job: &Job, record: Activation) -> Invoked {
        self.0.context.end_without_run(&job.work, job.with_http_status(record, None))
    }

    /// Waits for a container, or runs `job` on a peer. `action` is replaced if it changes while the call is queued.
    async fn find_container(
        &self,
        job: &mut Job,
        action: &mut Arc<ResolvedAction>,
        deadline: Instant,
        anywhere: bool,
        active: Option<&ActiveGuard>,
    ) -> Result<Lease, NotHere> {
        let (context, scheduler) = (&self.0.context, &self.0.scheduler);
        start::mark_arguments(context, job, action);
        let mut entry = entry_of(&job.work, Lane::Callers, if anywhere { Origin::Client } else { Origin::Peer });
        let (mut attempts, could_create) = (Attempts(entry.since), !context.pools.cannot_create());
        job.first_action = Some(Arc::clone(action));
        loop {
            let began = Instant::now();
            let assignment = tokio::select! {
                biased;
                outcome = self.cancelled(job, action, active) => return Err(NotHere::Ended(outcome)),
                assignment = scheduler.wait(&job.work, action, entry, deadline) => assignment,
            };
            let scheduled = match assignment {
                Assignment::Container(lease) => Scheduled::Here(Ok(lease)),
                Assignment::Recursion => return Err(NotHere::Ended(Err(InvocationError::Recursion))),
                // Forwarded work can only go back to its sender, so no chains form.
                Assignment::Redirect(Redirect::Peer(_)) if !anywhere => {
                    return Err(NotHere::Ended(Err(InvocationError::SentBack)));
                }
                Assignment::Refused(error) if !anywhere && could_create && scheduler.has_just_broken(&error).await => {
                    return Err(NotHere::Ended(Err(InvocationError::SentBack)));
                }
                assignment => {
                    let call = BlockingCall { forwarder: &scheduler.forwarder, job, action, deadline };
                    Box::pin(scheduler.follow(&call, assignment, anywhere && could_create)).await
                }
            };
            attempts = scheduler.forwarder.attempts_after(attempts, began, action);
            let lease = match scheduled {
                Scheduled::Here(Ok(lease)) if queueing_delay(&lease, began) < STALE => return Ok(lease),
                Scheduled::Here(Ok(lease)) => Some(lease),
                Scheduled::Forwarded(outcome) => return Err(NotHere::Ended(outcome)),
                Scheduled::Returned => None,
                Scheduled::Here(Err(AcquireError::Create(_))) if !scheduler.is_current(job, action).await => None,
                Scheduled::Here(Err(error)) => return Err(self.without_container(job, action, error, anywhere)),
            };
            // Peers refuse a revision that was replaced after the call arrived.
            let (pool, facts) = (context.pool_id(&job.work, action), Box::pin(Facts::read(context, job)).await);
            let decided = self.decide(job, facts).map(|current| *action = current);
            let is_same_pool = decided.is_ok() && pool == context.pool_id(&job.work, action);
            match lease {
                Some(lease) if is_same_pool => return Ok(lease),
                Some(lease) => lease.release(),
                None => {}
            }
            decided.map_err(|rejected| NotHere::Ended(Ok(rejected)))?;
            entry.is_returned = is_same_pool;
            match (scheduler.forwarder.runs_here(action), anywhere) {
                (false, false) => return Err(NotHere::Ended(Err(InvocationError::Overloaded))),
                (false, true) if is_same_pool => Box::pin(self.wait_for_host(job, action, deadline, attempts)).await?,
                _ => {}
            }
        }
    }

    /// Completes when the queued `job` is cancelled or interrupted.
    async fn cancelled(&self, job: &Job, action: &ResolvedAction, active: Option<&ActiveGuard>) -> Outcome {
        let Some(active) = active else { return std::future::pending().await };
        active.cancelled().await;
        if active.is_interrupted() {
            return Err(InvocationError::Stopping);
        }
        Ok(self.end_without_run(job, never_ran(&job.work, action, Response::cancelled())))
    }

    fn without_container(&self, job: &Job, action: &ResolvedAction, error: AcquireError, is_own_call: bool) -> NotHere {
        let (context, shortages) = (&self.0.context, &self.0.scheduler.shortages);
        if is_own_call && matches!(error, AcquireError::Deadline) {
            if let Some(shortage) = shortages.memory_refusal(&context.pool_spec(&job.work, action), &error) {
                shortages.add_timeout(job.work.activation_id, shortage);
            }
            return NotHere::Accept;
        }
        let record =
            no_container(shortages, &job.work, action, &error).map(|response| never_ran(&job.work, action, response));
        let ended = record.map(|record| self.end_without_run(job, record));
        NotHere::Ended(ended.ok_or_else(|| self.refusal(job, action, error)))
    }

    fn refusal(&self, job: &Job, action: &ResolvedAction, error: AcquireError) -> InvocationError {
        let (context, shortages) = (&self.0.context, &self.0.scheduler.shortages);
        match shortages.memory_refusal(&context.pool_spec(&job.work, action), &error) {
            Some(shortage) => {
                InvocationError::NoMemory(shortage.explain("The action", Audience::Tenant(&job.work.namespace)))
            }
            None => error.into(),
        }
    }

    /// Pauses before the next attempt to forward `job`, whose action this node does not run.
    async fn wait_for_host(
        &self,
        job: &Job,
        action: &ResolvedAction,
        deadline: Instant,
        attempts: Attempts,
    ) -> Result<(), NotHere> {
        let response = match self.0.scheduler.forwarder.support(action, attempts).await {
            Support::None => unsupported(action),
            Support::Unplaceable(reason) => unplaceable(&reason),
            _ if is_over(deadline) => return Err(NotHere::Accept),
            Support::Live if attempts.elapsed() >= REFUSAL_TIMEOUT => {
                return Err(NotHere::Ended(Err(InvocationError::Overloaded)));
            }
            Support::Live | Support::Unknown => {
                attempts.pause().await;
                return Ok(());
            }
        };
        Err(NotHere::Ended(Ok(self.end_without_run(job, never_ran(&job.work, action, response)))))
    }

    /// Runs `job` on `lease` to its end. At `deadline` it is accepted as started, and `early` gets the outcome of that.
    /// In that case, also returns what a visitor got.
    async fn run_until(
        &self,
        job: &Job,
        action: &ResolvedAction,
        lease: Lease,
        deadline: Instant,
        early: oneshot::Sender<Outcome>,
    ) -> (Ran, Acceptance, Option<HttpOutcome>) {
        let start_ms = clock::unix_ms();
        let mut running = std::pin::pin!(run::run(&self.0.context, &self.0.scheduler.shortages, job, action, lease));
        tokio::select! {
            biased;
            ran = &mut running => return (ran, Acceptance::None, None),
            () = sleep_until(deadline.into()) => {}
        }
        let can_propose = !self.0.context.space().is_short();
        let accepting = Box::pin(async {
            let accepted = match can_propose {
                true => self.0.backlog.accept_running(job, action, start_ms).await,
                false => Err(Unconfirmed::WithRetries),
            };
            // The send fails only if the caller has gone.
            let _ = early.send(answer_at_deadline(job, accepted));
            accepted
        });
        if job.flow.is_some() {
            // The position may be in the shard from now on, so the caller's node must not continue the flow as well.
            let (ran, accepted) = tokio::join!(running, accepting);
            return (ran, Acceptance::Detached(accepted), None);
        }
        let (ran, at_deadline) = tokio::select! {
            biased;
            ran = &mut running => (ran, None),
            accepted = accepting => {
                if accepted.is_ok() && job.responder.is_some() {
                    self.0.context.meter.calls.count_late_response(&job.work.namespace, action);
                }
                let outcome = if accepted.is_ok() { HttpOutcome::accepted(Rules::of(&action.action)) } else { HttpOutcome::STILL_RUNNING };
                (running.await, Some(outcome))
            }
        };
        (ran, if can_propose { Acceptance::Proposed } else { Acceptance::None }, at_deadline)
    }
}

/// What the caller of `job` gets if it is still running when the wait ends.
fn answer_at_deadline(job: &Job, accepted: Result<(), Unconfirmed>) -> Outcome {
    let id = job.work.activation_id;
    accepted.map(|()| Invoked::Accepted(id)).map_err(|_| InvocationError::StillRunning(id))
}

/// The time since `began` that was not spent starting the container of `lease`.
fn queueing_delay(lease: &Lease, began: Instant) -> Duration {
    began.elapsed().saturating_sub(if lease.start == StartKind::Warm { Duration::ZERO } else { lease.start_took })
}
