//! Accepts a call: persists the activation, owned by this node, before the 202 response.

use std::{sync::Arc, time::Instant};

use protocol::{
    ActivationId, EntityName, SessionId,
    call::ActionCall,
    command::{Accept, ShardOp, ShardReply},
    idempotency::{KeyClaim, Keyed},
    letter_share::namespace_limit,
    ordering,
    retry::{DeadLetterSize, RetryTerms},
    work::{AcceptStep, NewWork},
};
use raft_store::mistakes::{self, Mistake};
use whisp_base::fair_permits::BudgetPermit;
use whisp_cluster::{
    raft::{PROPOSE_TIMEOUT, ProposeError},
    sessions::{confirmation::GrantedStart, lifecycle::Waiting},
};
use whisp_entities::{
    EntityError,
    resolved::{ActionType, ResolvedAction},
};

use super::{
    Backlog, OwnedActivation, Session,
    dispatch::Dispatcher,
    in_doubt::{Doubt, may_still_commit},
    machine::{Effect, Machine},
    payload::{self, record_if_lost},
    queueing::{ReservedContainer, release},
};
use crate::{FULL_PAUSE, InvocationError, Invoked, flow::retries::Unconfirmed, job::Job, start};

/// Work that starts with its acceptance is stored without its arguments. Larger ones are always stored, so that a warm
/// container does not decide whether they fit in a Raft entry.
const MAX_UNSTORED_ARGUMENTS: usize = 1 << 20;

/// New work that this process has claimed and is about to propose.
pub(crate) struct Candidate {
    pub job: Job,
    /// `None` for a step whose action could not be resolved.
    pub action: Option<Arc<ResolvedAction>>,
    /// Whether the op that accepts the work also starts it, which saves a commit.
    pub started: bool,
    /// The warm container that it starts on.
    pub held: Option<ReservedContainer>,
    pub(super) owned: OwnedActivation,
}

/// The reply to an op that accepts work.
pub(crate) struct Proposed {
    pub reply: ShardReply,
    /// The session that the work belongs to. `None` if an earlier attempt was fenced: an attempt whose reply was lost
    /// may have committed in the ended session.
    pub session: Option<Session>,
}

impl Backlog {
    /// Persists `job` and queues or starts it. The same commit binds `key`. `_permit` covers the arguments' memory
    /// until this returns. Not cancel safe: dropping it between the two steps strands the work.
    pub async fn accept(
        self: Arc<Self>,
        job: Job,
        action: Option<Arc<ResolvedAction>>,
        _permit: Option<BudgetPermit>,
        key: Option<KeyClaim>,
    ) -> Result<Invoked, InvocationError> {
        let terms = self.terms_of(&job, action.as_deref()).await;
        self.accept_on_terms(job, action, terms, key).await
    }

    /// [`Self::accept`] for work whose retry policy is not that of its action.
    pub async fn accept_on_terms(
        self: Arc<Self>,
        job: Job,
        action: Option<Arc<ResolvedAction>>,
        terms: Option<RetryTerms>,
        key: Option<KeyClaim>,
    ) -> Result<Invoked, InvocationError> {
        self.context.check_space(&job.work.namespace)?;
        let id = job.work.activation_id;
        let limit = self.backlog_limit(terms, job.flow.as_ref().is_some_and(|flow| flow.steps > 1));
        let mut candidate = self.candidate(job, action);
        let Candidate { job, action, started, .. } = &candidate;
        let root = job.flow.as_ref().map_or(id, |flow| flow.outermost().activation_id);
        let op = |owner| {
            let work = self.new_work(job, action.as_deref(), terms, *started);
            with_key(accept_op(job, work, owner, limit), root, key.as_ref())
        };
        match self.propose_in_session(&job.work, op).await {
            Ok(Proposed { reply: ShardReply::Accepted | ShardReply::Duplicate, session }) => {
                tracing::debug!(activation_id = %id, started, "activation accepted");
                self.launch(candidate, session);
                Ok(Invoked::Accepted(id))
            }
            refused => {
                release(candidate.held.take());
                // If ordered work has committed, its shard delivers it.
                if refused.as_ref().is_err_and(may_still_commit) && candidate.job.ordering.is_none() {
                    self.settle(if key.is_some() { Doubt::KeyedCall(candidate) } else { Doubt::Call(candidate) });
                }
                Err(self.refusal(refused))
            }
        }
    }

    /// Persists and queues `job`, whose id this node or another may be accepting too, or may have accepted before. The
    /// work has no retries, and is never withdrawn, because that would use up its id. Not cancel safe.
    pub async fn accept_repeatable(self: Arc<Self>, job: Job, action: ResolvedAction) -> Result<(), InvocationError> {
        if self.context.space().is_short() {
            return Err(InvocationError::NoSpace);
        }
        let shard = self.context.groups.shard_of(&job.work.namespace);
        let waiting = Waiting { id: job.work.activation_id, shard, attempt: 0 };
        // The shard grants a start again to the session that has it, so only the claim prevents a second run here.
        let Some(claim) = self.in_flight.take(waiting) else { return Ok(()) };
        // An app has one release at a time, and it may be the fix for a full backlog.
        let op = |owner| accept_op(&job, self.new_work(&job, Some(&action), None, false), owner, u32::MAX);
        loop {
            match self.propose_in_session(&job.work, op).await {
                Ok(Proposed { reply: ShardReply::Accepted | ShardReply::Duplicate, .. }) => break,
                Err(error) if error.may_pass() && !self.context.is_stopping() => {}
                refused => return Err(self.refusal(refused)),
            }
            tokio::time::sleep(FULL_PAUSE).await;
        }
        // If a duplicate has started elsewhere or has ended, the shard denies its start.
        self.enqueue(&job, None, OwnedActivation::new(waiting, claim));
        Ok(())
    }

    /// Persists the blocking call `job`, which has run since `start_ms` and has outlasted its caller's wait. It then
    /// ends in a record whatever happens to this node.
    pub async fn accept_running(&self, job: &Job, action: &ResolvedAction, start_ms: u64) -> Result<(), Unconfirmed> {
        let (id, groups) = (job.work.activation_id, &self.context.groups);
        // An open stream is not retried: no client would read the next attempt.
        let is_streaming = job.stream.as_ref().is_some_and(|sink| sink.is_answered());
        let terms = if is_streaming { None } else { self.terms_of(job, Some(action)).await };
        let mut if_lost = record_if_lost(&job.work, Some(action), start_ms);
        if job.responder.is_some() {
            whisp_records::web::note_request(&mut if_lost, &job.work);
        }
        let work = NewWork { if_lost, ..self.new_work(job, Some(action), terms, true) };
        let accepted = async {
            let (session, shard) =
                (groups.session().ok_or(ProposeError::Stopped)?, groups.shard_of(&job.work.namespace));
            let reply =
                groups.propose_shard(shard, accept_op(job, work, session, self.backlog_limit(terms, true))).await?;
            if reply == ShardReply::Accepted {
                // Its container may still be starting.
                job.granted.get_or_init(|| GrantedStart { work: Waiting { id, shard, attempt: 0 }, session });
            }
            Ok::<_, ProposeError>(reply)
        };
        match accepted.await {
            // A duplicate is one that has its record by now.
            Ok(ShardReply::Accepted | ShardReply::Duplicate) => Ok(()),
            Ok(reply) => {
                tracing::warn!(activation_id = %id, ?reply, "failed to persist running activation");
                let is_full = matches!(reply, ShardReply::BacklogFull { .. });
                Err(if is_full { Unconfirmed::WithoutRetries } else { Unconfirmed::WithRetries })
            }
            Err(error) => {
                tracing::warn!(activation_id = %id, %error, "failed to persist running activation");
                Err(Unconfirmed::WithRetries)
            }
        }
    }

    /// Containers bound the work that `is_under_way`, unless it has `terms`: an attempt in backoff holds none.
    fn backlog_limit(&self, terms: Option<RetryTerms>, is_under_way: bool) -> u32 {
        let is_exempt = is_under_way && (terms.is_none() || mistakes::makes(Mistake::IgnoresBacklogLimit));
        if is_exempt { u32::MAX } else { self.context.config.backlog_limit }
    }

    /// How many unfinished activations one ordering key of `namespace` may have.
    pub async fn ordering_limit(&self, namespace: &EntityName) -> Result<u32, EntityError> {
        let rates = self.context.entities.rates(namespace).await?;
        Ok(ordering::key_limit(self.context.config.backlog_limit, rates.concurrent_invocations))
    }

    /// Claims the new `job` before its shard can announce it, and reserves a warm container if it need not wait.
    pub fn candidate(&self, mut job: Job, action: Option<Arc<ResolvedAction>>) -> Candidate {
        if let Some(action) = &action {
            start::mark_arguments(&self.context, &mut job, action);
        }
        let work = &job.work;
        let may_start = |action: &&ResolvedAction| {
            (job.flow.is_some() || action.action_type == ActionType::Primitive)
                && work.arguments.len() <= MAX_UNSTORED_ARGUMENTS
                && job.task.is_none()
                && job.ordering.is_none()
                && start::may_skip_decision(&self.context, &job, action)
        };
        let held = action.as_deref().filter(may_start).and_then(|action| self.lease_warm(work, action));
        Candidate { started: held.is_some(), owned: self.claim(work), job, action, held }
    }

    /// Queues or runs `candidate`, which its shard has accepted. `session` is as in [`Proposed`].
    pub fn launch(self: &Arc<Self>, candidate: Candidate, session: Option<Session>) {
        let Candidate { job, action, started, held, owned } = candidate;
        if job.ordering.is_some() {
            // The shard delivers ordered work when it may start.
            return;
        }
        if !started {
            return self.enqueue(&job, action.as_ref(), owned);
        }
        let first = if session.is_some() {
            Effect::Decide
        } else {
            // Ask the shard which session has the start.
            owned.claim.waits(owned.waiting);
            Effect::Grant
        };
        let (backlog, dispatcher) =
            (Arc::clone(self), Dispatcher::new(self, Machine::owned(session), owned, job, held));
        self.context.spawn(async move { backlog.execute(dispatcher.run(first).await).await });
    }

    /// Proposes `op` to the shard of `work` in the current session, retrying in the next if that one was fenced.
    pub async fn propose_in_session(
        &self,
        work: &ActionCall,
        op: impl Fn(SessionId) -> ShardOp,
    ) -> Result<Proposed, ProposeError> {
        let (groups, deadline) = (&self.context.groups, Instant::now() + PROPOSE_TIMEOUT);
        let shard = groups.shard_of(&work.namespace);
        if groups.is_cut_off_from(shard) {
            return Err(ProposeError::NotLeader(format!("the link to the leader of shard {shard} is down")));
        }
        let mut was_fenced = false;
        loop {
            let is_last = self.context.is_stopping() || Instant::now() >= deadline;
            match self.session() {
                Some(session) => match groups.propose_shard(shard, op(session.id)).await? {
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
    pub fn refusal(&self, outcome: Result<Proposed, ProposeError>) -> InvocationError {
        match outcome.map(|proposed| proposed.reply) {
            Ok(ShardReply::BacklogFull { count }) => {
                InvocationError::BacklogFull { count, allowed: self.context.config.backlog_limit }
            }
            Ok(ShardReply::KeyRefused(refusal)) => InvocationError::Key(refusal),
            Ok(ShardReply::OrderingRefused(refusal)) => {
                self.context.metrics.ordering.count_refusal(&refusal);
                InvocationError::Ordering(refusal)
            }
            Ok(ShardReply::DeadLettersFull(size)) => self.dead_letters_full(size),
            Ok(reply) => InvocationError::NotRecorded(format!("{reply:?}")),
            Err(ProposeError::TooLarge { .. }) => InvocationError::TooLarge,
            Err(error) => InvocationError::NotRecorded(error.to_string()),
        }
    }

    /// Counts and describes the refusal of work because the dead letters of its function or its namespace have `size`.
    pub fn dead_letters_full(&self, size: DeadLetterSize) -> InvocationError {
        self.dead_letters.refusals.inc();
        let (of_function, of_namespace) = (self.dead_letters.limit(), namespace_limit(self.dead_letters.limit()));
        InvocationError::DeadLettersFull {
            size,
            limit: if size.reaches(&of_namespace) { of_namespace } else { of_function },
        }
    }
}

/// The op that accepts `job`, stored as `new`. `backlog_limit` caps the namespace's unfinished activations.
fn accept_op(job: &Job, new: NewWork, owner: SessionId, backlog_limit: u32) -> ShardOp {
    if let Some(flow) = &job.flow {
        return ShardOp::AcceptStep(Arc::new(AcceptStep { owner, step: payload::step(new, flow), backlog_limit }));
    }
    let NewWork { work, if_lost, started } = new;
    ShardOp::Accept(Arc::new(Accept { owner, work, if_lost, started, backlog_limit }))
}

/// `op`, which accepts the activation `id`, on the condition that it gets `key`, if there is one.
pub(crate) fn with_key(op: ShardOp, id: ActivationId, key: Option<&KeyClaim>) -> ShardOp {
    match key {
        Some(claim) => ShardOp::Keyed(Arc::new(Keyed { claim: claim.clone(), id, op })),
        None => op,
    }
}
