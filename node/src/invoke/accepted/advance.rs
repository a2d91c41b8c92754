//! Accepted sequences and compositions. They have no coordinator: the node that ran a step works out the next, and one
//! commit records the first and accepts the second.

use std::sync::Arc;

use protocol::{
    Activation, ActivationId, ActivationStatus, SessionId, codec,
    command::{AcceptedWork, Finish, ShardOp, ShardReply},
    flow::Flow,
    idempotency::KeyClaim,
    messages,
    work::Advance,
};
use whisp_cluster::raft::{MAX_COMMAND, ProposeError};

use super::{
    Session,
    acceptance::{Candidate, Proposed},
    reservation::{give_back, lend_while},
};
use crate::{
    entities::resolved::ResolvedAction,
    invoke::{
        InvocationError, Invoked, Invoker, failure,
        flow::{self, Transition},
        idempotency::with_key,
    },
};

impl Invoker {
    /// Accepts a call of the flow `action`, and binds `key` to it. Not cancel safe, like [`Self::accept`].
    pub(in crate::invoke) async fn accept_flow(
        self,
        work: AcceptedWork,
        action: Arc<ResolvedAction>,
        key: Option<KeyClaim>,
    ) -> Result<Invoked, InvocationError> {
        let id = work.activation_id;
        let (finished, next) = flow::begin(&self.0.parts.entities, &work, &action, false).await.split();
        if let Some(step) = next {
            let (job, action) = step.into_job();
            let permit = self.reserve_arguments(&job.work)?;
            return self.accept_with(job, action, permit, key).await.map(|_| Invoked::Accepted(id));
        }
        // The flow failed before its first step. A 202 still promises a record.
        if self.space().is_short() {
            return Err(InvocationError::NoSpace);
        }
        let op = |session| advance_op(session, id, self.flow_records(&work, &finished, false, session), None);
        match self.propose_in_session(&work, |session| with_key(op(session), id, key.as_ref())).await {
            Ok(Proposed { reply: ShardReply::Advanced | ShardReply::Dropped, .. }) => {
                finished.iter().for_each(|record| self.0.parts.metrics.ended(record));
                Ok(Invoked::Accepted(id))
            }
            refused => Err(self.refusal(refused)),
        }
    }

    /// Replaces `work`, an accepted activation of the flow `action`, by its first step.
    pub(super) async fn expand(&self, work: AcceptedWork, action: &ResolvedAction, session: &Session) {
        let transition = flow::begin(&self.0.parts.entities, &work, action, false).await;
        self.advance(&work, None, transition, false, session).await;
    }

    /// Continues the flow of a blocking call that has timed out. `work` is the step that was running then.
    pub(in crate::invoke) async fn finish_detached_step(
        &self,
        work: &AcceptedWork,
        flow: Arc<Flow>,
        record: Arc<Activation>,
        store: bool,
    ) {
        if let Some(session) = self.unless_given_up(self.next_session()).await {
            self.finish_step(work, flow, record, store, &session).await;
        }
    }

    /// Commits `record`, with which the step `work` has ended, and continues `flow`.
    pub(super) async fn finish_step(
        &self,
        work: &AcceptedWork,
        flow: Arc<Flow>,
        record: Arc<Activation>,
        store: bool,
        session: &Session,
    ) {
        let blocking = flow.blocking;
        let transition = flow::resume(&self.0.parts.entities, work, Arc::unwrap_or_clone(flow), &record).await;
        let finish = Finish { session: session.id, record, log_parts: 0, store };
        match self.unless_given_up(self.0.parts.records.send_logs_ahead(finish)).await {
            Some(Ok(finish)) => self.advance(work, Some(finish), transition, blocking, session).await,
            Some(Err(error)) => abandoned(work.activation_id, &error),
            None => abandoned(work.activation_id, &ProposeError::Stopped),
        }
    }

    /// Commits `transition`, which follows `current`, and launches its next step. `step` is the record of `current`
    /// unless that is the flow itself.
    async fn advance(
        &self,
        current: &AcceptedWork,
        step: Option<Finish>,
        transition: Transition,
        blocking: bool,
        session: &Session,
    ) {
        let (id, groups) = (current.activation_id, &self.0.parts.groups);
        let build = |finished: &[Activation], next: Option<&Candidate>| {
            let records = step.iter().cloned().chain(self.flow_records(current, finished, blocking, session.id));
            let next = next
                .and_then(|next| Some(self.step(&next.job.work, next.job.flow.as_ref()?, &next.action, next.started)));
            advance_op(session.id, id, records.collect(), next)
        };
        let (mut finished, next) = transition.split();
        let mut next = next.map(|step| step.into_job()).map(|(job, action)| self.candidate(job, action));
        let mut op = build(&finished, next.as_ref());
        if codec::encoded_len(&op) > MAX_COMMAND as u64 {
            fail_oversized(&mut finished, next.take());
            op = build(&finished, None);
        }

        let held = next.as_mut().and_then(|next| next.held.take());
        let commit = self.unless_given_up(groups.insist_shard(groups.shard_of(&current.namespace), op));
        let (outcome, held) = lend_while(held, commit).await;
        match outcome.unwrap_or(Err(ProposeError::Stopped)) {
            Ok(ShardReply::Advanced) => {
                finished.iter().for_each(|record| self.0.parts.metrics.ended(record));
                if let Some(mut next) = next {
                    next.held = held;
                    return self.launch(next, Some(session.clone()));
                }
            }
            Ok(ShardReply::Retry(_)) => tracing::debug!(activation_id = %id, "step failed and will be retried"),
            // This is a retry of the last advance, or the activation was recorded as lost or has another owner.
            Ok(reply) => tracing::info!(activation_id = %id, ?reply, "flow is finished or continues elsewhere"),
            Err(error) => abandoned(id, &error),
        }
        give_back(held);
    }

    /// The ops that end the flows in `finished`, which `caller` belongs to.
    fn flow_records(
        &self,
        caller: &AcceptedWork,
        finished: &[Activation],
        blocking: bool,
        session: SessionId,
    ) -> Vec<Finish> {
        let parts = &self.0.parts;
        let level = if blocking { parts.config.store_blocking } else { parts.config.store_accepted };
        let finish = |record: &Activation| {
            let store = !parts.keys.is_blocked(&caller.subject) && self.stores(level, caller, record);
            Finish { session, record: Arc::new(record.clone()), log_parts: 0, store }
        };
        finished.iter().map(finish).collect()
    }
}

/// Builds the op, leaving out each result that repeats the previous record's.
fn advance_op(
    session: SessionId,
    current: ActivationId,
    mut finished: Vec<Finish>,
    next: Option<protocol::work::Step>,
) -> ShardOp {
    for at in (1..finished.len()).rev() {
        if finished[at].record.response.result == finished[at - 1].record.response.result {
            Arc::make_mut(&mut finished[at].record).response.result = None;
        }
    }
    ShardOp::Advance(Arc::new(Advance { session, current, finished, next }))
}

/// Fails every flow that ends or continues in a transition that does not fit into one log entry.
fn fail_oversized(finished: &mut Vec<Activation>, next: Option<Candidate>) {
    if let Some(Candidate { job, held, .. }) = next {
        give_back(held);
        finished
            .extend(job.flow.into_iter().flat_map(|flow| flow::abort_unstarted(Arc::unwrap_or_clone(flow)).split().0));
    }
    for record in finished {
        record.response = failure(ActivationStatus::ApplicationError, messages::STEP_TOO_LARGE);
    }
}

/// The step stays started, so it is recorded as lost, and its flow as failed, when this session ends.
fn abandoned(id: ActivationId, error: &ProposeError) {
    tracing::error!(activation_id = %id, %error, "failed to commit the end of a step; this process will not retry");
}
