//! Accepts a non-blocking call: persists the activation, owned by this node, before the 202 response.

use std::{sync::Arc, time::Instant};

use protocol::{
    Activation, ActivationId, ActivationStatus, SessionId,
    activation::Response,
    command::{Accept, AcceptedWork, ShardOp, ShardReply},
    flow::Flow,
    idempotency::KeyClaim,
    messages,
    retry::annotation::WITHDRAWN,
    work::{AcceptStep, NewWork, Step, StoredWork},
};
use tokio::sync::OwnedSemaphorePermit;
use whisp_cluster::{
    raft::{PROPOSE_TIMEOUT, ProposeError},
    sessions::lifecycle::Waiting,
};

use super::{
    OwnedActivation, Session,
    dispatch::{Dispatcher, State},
    reservation::{ReservedContainer, give_back},
};
use crate::{
    entities::resolved::{ActionType, ResolvedAction},
    invoke::{
        FULL_PAUSE, InvocationError, Invoked, Invoker, Job, failure, flow, idempotency::with_key,
        in_flight::ClaimGuard, never_ran, pool_key,
    },
    telemetry::in_this_transaction,
};

/// New work that this process has claimed and is about to propose.
pub(super) struct Candidate {
    pub job: Job,
    pub action: Arc<ResolvedAction>,
    /// Whether the op that accepts the work also starts it, which saves a commit.
    pub started: bool,
    /// The warm container that it starts on.
    pub held: Option<ReservedContainer>,
    owned: OwnedActivation,
}

/// The reply to an op that accepts work.
pub(super) struct Proposed {
    pub reply: ShardReply,
    /// The session that the work belongs to. `None` if an earlier attempt was fenced: an attempt whose reply was lost
    /// may have committed in the ended session.
    pub session: Option<Session>,
}

impl Invoker {
    /// Persists `job` and queues or starts it. Not cancel safe: dropping it between the two steps strands the work.
    /// `permit` covers the arguments' memory until this returns.
    pub(in crate::invoke) fn accept(
        self,
        job: Job,
        action: Arc<ResolvedAction>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> impl Future<Output = Result<Invoked, InvocationError>> {
        self.accept_with(job, action, permit, None)
    }

    /// Like [`Self::accept`], and binds `key` in the same commit.
    pub(in crate::invoke) async fn accept_with(
        self,
        job: Job,
        action: Arc<ResolvedAction>,
        _permit: Option<OwnedSemaphorePermit>,
        key: Option<KeyClaim>,
    ) -> Result<Invoked, InvocationError> {
        if self.space().is_short() {
            return Err(InvocationError::NoSpace);
        }
        let id = job.work.activation_id;
        // The backlog limit does not apply to a flow that has already run a step.
        let is_under_way = job.flow.as_ref().is_some_and(|flow| flow.steps > 1);
        let limit = if is_under_way { u32::MAX } else { self.0.parts.config.backlog_limit };
        let candidate = self.candidate(job, action);
        let Candidate { job, action, started, .. } = &candidate;
        let root = job.flow.as_ref().map_or(id, |flow| flow.outermost().activation_id);
        let op = |owner| with_key(self.accept_op(job, action, owner, *started, limit), root, key.as_ref());
        match self.propose_in_session(&job.work, op).await {
            Ok(Proposed { reply: ShardReply::Accepted | ShardReply::Duplicate, session }) => {
                tracing::debug!(activation_id = %id, started, "activation accepted");
                self.launch(candidate, session);
                Ok(Invoked::Accepted(id))
            }
            refused => {
                let mut candidate = candidate;
                give_back(candidate.held.take());
                if refused.as_ref().is_err_and(may_still_commit) {
                    match key {
                        None => self.withdraw(&candidate.job.work, &candidate.action, candidate.owned.claim),
                        Some(_) => self.background(in_this_transaction(self.clone().settle_keyed(candidate))),
                    }
                }
                Err(self.refusal(refused))
            }
        }
    }

    /// Claims the new `job` before its shard can announce it, and reserves a warm container if it need not wait.
    pub(super) fn candidate(&self, job: Job, action: Arc<ResolvedAction>) -> Candidate {
        let (work, parts) = (&job.work, &self.0.parts);
        let waiting = Waiting { id: work.activation_id, shard: parts.groups.shard_of(&work.namespace), attempt: 0 };
        let owned = OwnedActivation { waiting, claim: self.0.in_flight.take_new(waiting) };
        let must_wait = job.flow.is_none() && action.action_type != ActionType::Primitive
            || self.0.accepted.has_waiting(&(work.namespace.clone(), work.action.clone()))
            || self.is_draining()
            || self.space().was_short()
            || self.beyond_limits(work, &action).is_some();
        let lease = if must_wait { None } else { parts.pools.take_warm(&pool_key(work, &action)) };
        let held = lease.map(|lease| self.reserve(work, &action, lease));
        Candidate { started: held.is_some(), job, action, held, owned }
    }

    /// Queues or runs `candidate`, which its shard has accepted. `session` is as in [`Proposed`].
    pub(super) fn launch(&self, candidate: Candidate, session: Option<Session>) {
        let Candidate { job, action, started, held, owned } = candidate;
        owned.claim.waits(owned.waiting);
        if !started {
            return self.enqueue((job.work.namespace, job.work.action), owned);
        }
        let (held, state) = match (held, session) {
            (Some(held), Some(session)) => return self.spawn_run(job, action, held, owned.claim, session),
            (None, Some(session)) => (None, State::Granted(action, session)),
            // Ask the shard which session has the start.
            (held, None) => (held, State::Reserved(action)),
        };
        Dispatcher { invoker: self.clone(), owned, job, held }.spawn(state);
    }

    /// Proposes `op` to the shard of `work` in the current session, retrying in the next if that one was fenced.
    pub(super) async fn propose_in_session(
        &self,
        work: &AcceptedWork,
        op: impl Fn(SessionId) -> ShardOp,
    ) -> Result<Proposed, ProposeError> {
        let (groups, deadline) = (&self.0.parts.groups, Instant::now() + PROPOSE_TIMEOUT);
        let mut was_fenced = false;
        loop {
            let is_last = self.is_stopping() || Instant::now() >= deadline;
            match self.session() {
                Some(session) => match groups.propose_shard(groups.shard_of(&work.namespace), op(session.id)).await? {
                    ShardReply::SessionFenced if !is_last => was_fenced = true,
                    reply => return Ok(Proposed { reply, session: (!was_fenced).then_some(session) }),
                },
                None if is_last => return Err(ProposeError::Stopped),
                None => {}
            }
            tokio::time::sleep(FULL_PAUSE).await;
        }
    }

    /// The caller's error for an op that did not accept its work.
    pub(super) fn refusal(&self, outcome: Result<Proposed, ProposeError>) -> InvocationError {
        match outcome.map(|proposed| proposed.reply) {
            Ok(ShardReply::BacklogFull { count }) => {
                InvocationError::BacklogFull { count, allowed: self.0.parts.config.backlog_limit }
            }
            Ok(ShardReply::KeyRefused(refusal)) => InvocationError::Key(refusal),
            Ok(ShardReply::DeadLettersFull(size)) => self.dead_letters_full(size),
            Ok(reply) => InvocationError::NotRecorded(format!("{reply:?}")),
            Err(ProposeError::TooLarge { .. }) => InvocationError::TooLarge,
            Err(error) => InvocationError::NotRecorded(error.to_string()),
        }
    }

    /// Finishes `work` in case its acceptance still commits. The caller got an error and may retry. Without this, the
    /// work would never be scheduled and would count against the backlog forever.
    fn withdraw(&self, work: &AcceptedWork, action: &ResolvedAction, claim: ClaimGuard) {
        let response = failure(ActivationStatus::WhiskError, messages::RESOURCE_PROVISION_ERROR);
        let mut record = never_ran(work, action, response);
        record.annotations.set(WITHDRAWN, true);
        let invoker = self.clone();
        self.background(in_this_transaction(async move {
            if let Some(place) = invoker.0.parts.records.place(&record, true).await {
                invoker.0.parts.records.finish(Arc::new(record), false, place, claim).await;
            }
        }));
    }

    /// Decides a keyed acceptance whose outcome is unknown. If it has committed, it must run rather than be withdrawn,
    /// because repeated requests may already have been answered with its id. Otherwise its key stays free.
    async fn settle_keyed(self, candidate: Candidate) {
        let Waiting { id, shard, .. } = candidate.owned.waiting;
        let withdraw = async {
            let session = self.next_session().await.id;
            self.0.parts.groups.insist_shard(shard, ShardOp::Withdraw { session, id }).await
        };
        // After an error or fencing, the shard reassigns what this session owns.
        if let Some(Ok(ShardReply::Duplicate)) = self.unless_given_up(withdraw).await {
            tracing::info!(activation_id = %id, "unconfirmed activation may have committed; scheduling it");
            self.launch(candidate, None);
        }
    }

    /// The op that accepts `job`. `started` means that the work already has a container. `backlog_limit` caps the
    /// namespace's unfinished activations.
    pub(in crate::invoke) fn accept_op(
        &self,
        job: &Job,
        action: &ResolvedAction,
        owner: SessionId,
        started: bool,
        backlog_limit: u32,
    ) -> ShardOp {
        if let Some(flow) = &job.flow {
            let step = self.step(&job.work, flow, action, started);
            return ShardOp::AcceptStep(Arc::new(AcceptStep { owner, step, backlog_limit }));
        }
        let work = if started && job.stream.as_ref().is_some_and(|sink| sink.is_answered()) {
            // An open stream is not retried: no client would read the next attempt.
            Vec::new()
        } else {
            self.stored_payload(&job.work, action, None, started, |work| self.encode_work(work, action))
        };
        let if_lost = record_if_lost(&job.work, action);
        ShardOp::Accept(Arc::new(Accept { owner, work, if_lost, started, backlog_limit }))
    }

    /// The step `work` of `flow` as its shard stores it. `started` is as in [`Self::accept_op`].
    pub(super) fn step(&self, work: &AcceptedWork, flow: &Arc<Flow>, action: &ResolvedAction, started: bool) -> Step {
        let stored = |work: &AcceptedWork| StoredWork::Step {
            sealed_arguments: self.seal(work.activation_id, &work.arguments),
            work: AcceptedWork { arguments: String::new(), ..work.clone() },
            flow: Arc::clone(flow),
        };
        let bytes = self.stored_payload(work, action, Some(flow), started, |work| stored(work).encode());
        let work = NewWork { work: bytes, if_lost: record_if_lost(work, action), started };
        Step { work, enclosing: flow::records_if_lost(flow) }
    }

    /// Encrypts `text`, which belongs to the activation `id`, with the data key.
    pub(super) fn seal(&self, id: ActivationId, text: &str) -> Vec<u8> {
        self.0.parts.keys.data_key().seal(&id.to_string(), text)
    }

    pub(super) fn unseal(&self, id: ActivationId, sealed: &[u8]) -> Option<String> {
        self.0.parts.keys.data_key().unseal(&id.to_string(), sealed)
    }
}

/// Whether an op that failed with `error` may be in a log.
pub(super) fn may_still_commit(error: &ProposeError) -> bool {
    matches!(error, ProposeError::Timeout | ProposeError::NotLeader(_))
}

/// The record of `work` if its node is lost. `apply` fills in the response.
pub(super) fn record_if_lost(work: &AcceptedWork, action: &ResolvedAction) -> Activation {
    never_ran(work, action, Response { status: ActivationStatus::WhiskError, result: None, size: None })
}
