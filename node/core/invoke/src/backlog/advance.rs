//! Accepted sequences and compositions. They have no coordinator: the node that ran a step works out the next, and one
//! commit records the first and accepts the second.
//!
//! The shard retries only the attempt that a commit ends. So when a retryable flow fails between two steps, the attempt
//! that led there takes the failure, and the flow leaves a dead letter like any other.

use std::sync::Arc;

use protocol::{
    Activation, ActivationId, ActivationStatus, SessionId,
    activation::Response,
    call::ActionCall,
    codec,
    command::{Finish, ShardOp, ShardReply},
    flow::Flow,
    idempotency::KeyClaim,
    map::map_of,
    messages,
    retry::RetryPolicy,
    work::Advance,
};
use whisp_cluster::raft::{MAX_COMMAND, ProposeError};
use whisp_entities::{resolved::ResolvedAction, retry_policy};

use super::{
    Backlog, Session,
    acceptance::{Candidate, Proposed, with_key},
    items, payload,
    queueing::release,
};
use crate::{
    InvocationError, Invoked,
    flow::{self, Mode, NextStep, OnFailure, OutsideNames, Transition},
    job::{Job, failure},
    start::Visibility,
};

/// The unfinished work that an [`Advance`] ends.
struct Current<'a> {
    work: &'a ActionCall,
    /// Its record, unless the work is replaced without running.
    step: Option<Finish>,
    is_retryable: bool,
    /// Whether the outermost call was blocking.
    blocking: bool,
    /// That of the flows that end with it.
    visibility: Visibility,
}

impl Backlog {
    /// Accepts `job`, a call of the flow `action`, and binds `key` to it. Not cancel safe, like [`Self::accept`].
    pub async fn accept_flow(
        self: Arc<Self>,
        job: Job,
        action: Arc<ResolvedAction>,
        key: Option<KeyClaim>,
    ) -> Result<Invoked, InvocationError> {
        let (id, work) = (job.work.activation_id, job.work);
        let keeps_input = job.keeps_input && self.keeps_inputs(&work.namespace);
        let mode = Mode::Accepted(OnFailure { policy: None, keeps_input });
        let transition = flow::begin(&self.context.entities, &work, &action, OutsideNames::default(), mode).await;
        let is_retried = transition.failure.is_some() && retry_policy::of(&action.action.annotations).is_some();
        let (finished, next) = transition.split();
        let (job, action) = match next {
            // The flow itself becomes the attempt that fails.
            _ if is_retried => (Job::new(work, None), Some(action)),
            Some(NextStep { job, action }) => (*job, action),
            None => return self.record_failed_flow(&work, &finished, key).await,
        };
        let permit = self.context.reserve_arguments(&job.work)?;
        self.accept(job, action, permit, key).await.map(|_| Invoked::Accepted(id))
    }

    /// The flow `work` has failed before its first step. A 202 still promises a record.
    async fn record_failed_flow(
        &self,
        work: &ActionCall,
        finished: &[Activation],
        key: Option<KeyClaim>,
    ) -> Result<Invoked, InvocationError> {
        self.context.check_space(&work.namespace)?;
        let current =
            Current { work, step: None, is_retryable: false, blocking: false, visibility: Visibility::Normal };
        let op =
            |session| with_key(self.advance_op(&current, finished, None, session), work.activation_id, key.as_ref());
        match self.propose_in_session(work, op).await {
            Ok(Proposed { reply: ShardReply::Advanced | ShardReply::Dropped, .. }) => {
                self.count_flows(finished, current.visibility);
                Ok(Invoked::Accepted(work.activation_id))
            }
            refused => Err(self.refusal(refused)),
        }
    }

    /// Replaces `job`, which resolves to `action`, by the next step of a flow. The steps inherit its retry `policy`.
    /// `Err` is the response with which the caller must end this attempt instead.
    pub(super) async fn expand(
        self: &Arc<Self>,
        job: &Job,
        action: &Arc<ResolvedAction>,
        policy: Option<RetryPolicy>,
        session: &Session,
    ) -> Result<(), Response> {
        let (entities, work) = (&self.context.entities, &job.work);
        let (transition, blocking) = match &job.flow {
            None => {
                let of_fire = |parameters| OutsideNames::of_fired_flow(&work.arguments, parameters, work.sender());
                let outside = job.trigger_parameters.as_ref().map(of_fire).unwrap_or_default();
                let mode = Mode::Accepted(OnFailure { policy, keeps_input: job.keeps_input });
                (flow::begin(entities, work, action, outside, mode).await, false)
            }
            Some(flow) => (flow::repeat(entities, work, Flow::clone(flow), policy).await, flow.blocking),
        };
        let current =
            Current { work, step: None, is_retryable: policy.is_some(), blocking, visibility: Visibility::Normal };
        self.advance(current, transition, session).await
    }

    /// Continues the flow of a blocking call that has timed out. `work` is the step that was running then.
    pub async fn finish_detached_step(
        self: &Arc<Self>,
        work: &ActionCall,
        flow: Arc<Flow>,
        record: Arc<Activation>,
        store: bool,
    ) {
        if let Some(session) = self.unless_given_up(self.next_session()).await {
            self.finish_step(work, flow, record, store, Visibility::Normal, &session).await;
        }
    }

    /// Commits `record`, with which the step `work` has ended, and continues `flow`.
    pub(super) async fn finish_step(
        self: &Arc<Self>,
        work: &ActionCall,
        flow: Arc<Flow>,
        record: Arc<Activation>,
        store: bool,
        visibility: Visibility,
        session: &Session,
    ) {
        let (blocking, is_retryable) = (flow.blocking, flow::retries::policy(&flow).is_some());
        // A flow that has begun has its record, even if its user was blocked since.
        let visibility = if flow.steps > 1 { Visibility::Normal } else { visibility };
        let flow = Arc::unwrap_or_clone(flow);
        let transition =
            flow::resume(&self.context.entities, work, flow, &record, Mode::Accepted(OnFailure::default())).await;
        let finish = Finish { session: session.id, record, log_parts: 0, store };
        match self.unless_given_up(self.context.records.send_logs_ahead(finish)).await {
            Some(Ok(finish)) => {
                let current = Current { work, step: Some(finish), is_retryable, blocking, visibility };
                // Only work without a record of its own gets an error back.
                drop(self.advance(current, transition, session).await);
            }
            Some(Err(error)) => abandoned(work.activation_id, &error),
            None => abandoned(work.activation_id, &ProposeError::Stopped),
        }
    }

    /// Commits `transition`, which follows `current`, and launches its next step. `Err` is as in [`Self::expand`].
    async fn advance(
        self: &Arc<Self>,
        mut current: Current<'_>,
        mut transition: Transition,
        session: &Session,
    ) -> Result<(), Response> {
        let (id, groups) = (current.work.activation_id, &self.context.groups);
        if let Some(response) = transition.failure.take() {
            current.fail(response)?;
        }
        let (mut finished, next) = transition.split();
        let mut next = next.map(|NextStep { job, action }| self.candidate(*job, action));
        let mut op = self.advance_op(&current, &finished, next.as_ref(), session.id);
        if codec::encoded_len(&op) > MAX_COMMAND as u64 {
            // Every flow that would have ended or continued fails.
            let response = failure(ActivationStatus::ApplicationError, messages::STEP_TOO_LARGE);
            if let Some(Candidate { job, held, .. }) = next.take() {
                release(held);
                let aborted = job.flow.map(|flow| flow::abort_unstarted(Arc::unwrap_or_clone(flow)).split().0);
                finished.extend(aborted.into_iter().flatten());
            }
            finished.iter_mut().for_each(|record| record.response = response.clone());
            current.fail(response)?;
            op = self.advance_op(&current, &finished, None, session.id);
        }

        let mut held = next.as_mut().and_then(|next| next.held.take());
        let shard = groups.shard_of(&current.work.namespace);
        let commit = self.unless_given_up(groups.insist_shard(shard, op));
        match self.gate(shard).await_leader(&mut held, commit).await.unwrap_or(Err(ProposeError::Stopped)) {
            Ok(ShardReply::Advanced) => {
                self.count_flows(&finished, current.visibility);
                if let Some(next) = next {
                    self.launch(Candidate { held: held.take(), ..next }, Some(session.clone()));
                }
            }
            Ok(ShardReply::Retry(_)) => {
                tracing::debug!(activation_id = %id, "step failed and will be retried")
            }
            // This is a retry of the last advance, or the activation was recorded as lost or has another owner.
            Ok(reply) => {
                tracing::info!(
                    activation_id = %id,
                    ?reply,
                    "flow is finished or continues elsewhere"
                )
            }
            Err(error) => abandoned(id, &error),
        }
        release(held);
        Ok(())
    }

    fn count_flows(&self, finished: &[Activation], visibility: Visibility) {
        for record in finished {
            self.context.metrics.ended(record);
            if visibility == Visibility::Normal {
                self.context.meter.calls.count(record);
            }
        }
    }

    /// The op that ends `current` and the flows in `finished`, and accepts `next`.
    fn advance_op(
        &self,
        current: &Current<'_>,
        finished: &[Activation],
        next: Option<&Candidate>,
        session: SessionId,
    ) -> ShardOp {
        let (context, caller) = (&self.context, current.work);
        let level = if current.blocking { context.config.store_blocking } else { context.config.store_accepted };
        let is_in_map = match next {
            Some(next) => items::is_item_or_step(&next.job),
            None => finished.last().and_then(map_of).is_some(),
        };
        let flows = finished.iter().map(|record| {
            let store = match current.visibility {
                Visibility::Hidden => false,
                Visibility::Normal if is_in_map => items::stores(context, caller, record),
                Visibility::Normal => context.stores(level, caller, record),
            };
            let mut record = Arc::new(record.clone());
            context.records.disk_shares().restrict(&mut record);
            Finish { session, record, log_parts: 0, store }
        });
        let mut finished: Vec<Finish> = current.step.iter().cloned().chain(flows).collect();
        // Leave out each result that repeats the previous record's.
        for at in (1..finished.len()).rev() {
            if finished[at].record.response.result == finished[at - 1].record.response.result {
                Arc::make_mut(&mut finished[at].record).response.result = None;
            }
        }
        let next = next.and_then(|Candidate { job, action, started, .. }| {
            let (flow, action) = (job.flow.as_deref()?, action.as_deref());
            let terms = self.step_terms(action, flow, false);
            Some(payload::step(self.new_work(job, action, terms, *started), flow))
        });
        ShardOp::Advance(Arc::new(Advance { session, current: caller.activation_id, finished, next }))
    }
}

impl Current<'_> {
    /// Makes retryable work take the `response` with which its flow has failed. `Err` if it has no record to put it in.
    fn fail(&mut self, response: Response) -> Result<(), Response> {
        match &mut self.step {
            _ if !self.is_retryable => {}
            None => return Err(response),
            Some(step) if step.record.response.status == ActivationStatus::Success => {
                Arc::make_mut(&mut step.record).response = response;
            }
            Some(_) => {}
        }
        Ok(())
    }
}

/// The step stays started, so it is recorded as lost, and its flow as failed, when this session ends.
fn abandoned(id: ActivationId, error: &ProposeError) {
    tracing::error!(
        activation_id = %id,
        %error,
        "failed to commit the end of a step; this process will not retry"
    );
}
