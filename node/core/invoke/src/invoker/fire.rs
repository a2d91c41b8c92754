//! Accepts a trigger fire: its record and the activations of all its rules, in one commit.

use std::sync::Arc;

use protocol::{
    Activation, ActivationId, ActivationStatus, FullyQualifiedName, RawJson, SessionId,
    activation::Response,
    call::{ActionCall, Arguments, Caller, Lineage, Sender, Version},
    codec,
    command::{Finish, ShardOp, ShardReply},
    entity::{Parameters, RuleLink, SemVer},
    envelope::{Envelope, Input, Work},
    idempotency::KeyClaim,
    messages,
    ordering::OrderingKeys,
    rule_log::{self, RuleLine},
    work::{Fire, NewWork},
};
use whisp_base::clock;
use whisp_entities::{auth::AdmittedInput, resolved::ResolvedAction};

use super::{Invoker, RuleOutcome, rules::Invoke};
use crate::{
    InvocationError,
    backlog::{Candidate, Doubt, Proposed, may_still_commit, record_if_lost, release, with_key},
    context::DetachOnDrop,
    job::{Job, by_same_caller},
    start,
};

/// A validated fire of a trigger that has an active rule.
#[derive(Clone)]
pub struct Firing {
    pub caller: Caller,
    pub trigger: FullyQualifiedName,
    pub version: SemVer,
    /// The trigger's parameters, the value of `__ow_headers` and the request's body: each a JSON object.
    pub parameters: RawJson,
    pub headers: RawJson,
    pub payload: AdmittedInput<RawJson>,
    pub sender: Sender,
    /// The ordering keys that a feed's source gave the event.
    pub source_keys: Option<OrderingKeys>,
    /// All rules of the trigger, in order.
    pub rules: Vec<(RuleLink, RuleOutcome)>,
    pub lineage: Lineage,
    pub received_ms: u64,
    pub extra_logging: bool,
}

/// A fire's record and the activations of its rules, ready to be proposed.
pub(super) struct Draft {
    /// See [`invocation`].
    fire: ActionCall,
    record: Arc<Activation>,
    parameters: RawJson,
    sealed_headers: Vec<u8>,
    activations: Vec<NewWork>,
    backlog_limit: u32,
}

impl Draft {
    pub fn to_fire(&self, session: SessionId, store: bool) -> Fire {
        Fire {
            trigger: Finish { session, record: Arc::clone(&self.record), log_parts: 0, store },
            parameters: self.parameters.clone(),
            sealed_headers: self.sealed_headers.clone(),
            activations: self.activations.clone(),
            backlog_limit: self.backlog_limit,
        }
    }

    /// Its size in a log entry, to within a few bytes.
    pub fn encoded_len(&self) -> usize {
        codec::encoded_len(&(&self.record, &self.parameters, &self.sealed_headers, &self.activations)) as usize
    }
}

/// Why a fire was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum FireError {
    #[error(transparent)]
    Refused(#[from] InvocationError),
    /// If it commits after all, all its rules run.
    #[error("{}", messages::NOT_CONFIRMED)]
    Unconfirmed,
}

impl Invoker {
    /// Accepts `firing` and returns the id of the trigger's record. The work continues if this future is dropped.
    /// `input` is its parameters, headers and payload merged, which is the payload of each rule's action. The
    /// same commit binds `key`.
    ///
    /// # Errors
    /// [`FireError`].
    pub async fn fire(&self, firing: Firing, input: RawJson, key: Option<KeyClaim>) -> Result<ActivationId, FireError> {
        let _under_way = self.0.context.enter()?;
        self.0.context.check_space(&firing.caller.namespace)?;
        DetachOnDrop::new(self.clone().accept_fire(firing, input, key), &self.0.context.tasks).await
    }

    async fn accept_fire(
        self,
        firing: Firing,
        input: RawJson,
        key: Option<KeyClaim>,
    ) -> Result<ActivationId, FireError> {
        let bytes = input.as_str().len() + firing.payload.as_str().len();
        let _permit = self.0.context.reserve_bytes(&firing.caller.namespace, bytes)?;
        let id = ActivationId::new(clock::unix_ms());
        let mut candidates = Vec::new();
        let draft = self.draft(id, &firing, |work, action| {
            let candidate = self.rule_candidate(work, action, &input, &firing.parameters);
            let started = candidate.started;
            candidates.push(candidate);
            started
        });
        let store = self.stores_fire(&draft);
        let op = |session| with_key(ShardOp::Fire(Arc::new(draft.to_fire(session, store))), id, key.as_ref());
        match self.0.backlog.propose_in_session(&draft.fire, op).await {
            Ok(Proposed { reply: ShardReply::Accepted | ShardReply::Duplicate, session }) => {
                tracing::debug!(activation_id = %id, rules = candidates.len(), "fire accepted");
                candidates.into_iter().for_each(|candidate| self.0.backlog.launch(candidate, session.clone()));
                Ok(id)
            }
            refused => {
                candidates.iter_mut().for_each(|candidate| release(candidate.held.take()));
                if !refused.as_ref().is_err_and(may_still_commit) {
                    return Err(self.0.backlog.refusal(refused).into());
                }
                self.0.backlog.settle(Doubt::Fire { trigger: Arc::clone(&draft.record), rules: candidates });
                Err(FireError::Unconfirmed)
            }
        }
    }

    /// `claim` is called with the work of each rule that is invoked, and returns whether the commit also starts it.
    /// Ordered work is not claimed, because its shard delivers it when it may start.
    pub(super) fn draft(
        &self,
        id: ActivationId,
        firing: &Firing,
        mut claim: impl FnMut(ActionCall, &Arc<ResolvedAction>) -> bool,
    ) -> Draft {
        let mut fire = invocation(id, firing);
        fire.lineage = self.0.context.with_trace(fire.lineage);
        let (mut activations, mut lines) = (Vec::new(), Vec::new());
        for (link, outcome) in &firing.rules {
            let activation_id = ActivationId::new(clock::unix_ms());
            lines.push(log_line(link, outcome, activation_id));
            let RuleOutcome::Invoke(Invoke { action, may_retry_steps, .. }) = outcome else { continue };
            let mut lineage = fire.lineage.below(id);
            lineage.chain.sender = Some(firing.sender);
            let work = ActionCall { activation_id, lineage, ..by_same_caller(&fire, action) };
            let if_lost = record_if_lost(&work, Some(action), clock::unix_ms());
            let terms = self.0.backlog.background_terms(&work.namespace, action, *may_retry_steps);
            let ordering = outcome.ordering_terms(&firing.trigger.name, &firing.payload, firing.source_keys.as_ref());
            let stored = Envelope { ordering, terms, work: Some(Work::new(&work, Input::Fire(id), None)) }.encode();
            let started = !outcome.is_ordered() && claim(work, action);
            activations.push(NewWork { work: stored, if_lost, started });
        }
        let mut record = Arc::new(trigger_record(id, firing, &lines));
        self.0.context.records.disk_shares().restrict(&mut record);
        Draft {
            fire,
            record,
            parameters: firing.parameters.clone(),
            sealed_headers: self.0.backlog.seal(id, firing.headers.as_str()),
            activations,
            backlog_limit: self.0.context.config.backlog_limit,
        }
    }

    /// Whether to store the trigger's record. Call it once.
    pub(super) fn stores_fire(&self, draft: &Draft) -> bool {
        self.0.context.stores(self.0.context.config.store_accepted, &draft.fire, &draft.record)
    }

    /// Only a candidate that starts at once gets its arguments now. The others read the shared input when they start.
    fn rule_candidate(
        &self,
        work: ActionCall,
        action: &Arc<ResolvedAction>,
        input: &RawJson,
        parameters: &RawJson,
    ) -> Candidate {
        let mut candidate = self.0.backlog.candidate(Job::new(work, None), Some(Arc::clone(action)));
        if candidate.started {
            let job = &mut candidate.job;
            let may_start = match action.arguments(input.as_str()) {
                Ok(arguments) if arguments.init_env.is_empty() => {
                    job.work.arguments = (&arguments.run).into();
                    job.trigger_parameters = Some(parameters.clone());
                    start::may_skip_decision(&self.0.context, job, action)
                }
                _ => false,
            };
            // The dispatcher records the error, or learns from the stored input who has set the variables.
            if !may_start {
                job.work.arguments = Arguments::default();
                release(candidate.held.take());
                candidate.started = false;
            }
        }
        candidate
    }
}

/// The fire as an invocation of its trigger. Its rules' activations copy their caller from it.
pub(super) fn invocation(id: ActivationId, firing: &Firing) -> ActionCall {
    let (caller, lineage) = (firing.caller.clone(), firing.lineage.clone());
    let call = ActionCall::new(id, firing.trigger.clone(), Version::Unresolved, caller, lineage);
    ActionCall { received_ms: firing.received_ms, extra_logging: firing.extra_logging, ..call }
}

/// Every event gets its record here. The shard reports the refusals among `lines` when it commits that record.
pub(super) fn trigger_record(id: ActivationId, firing: &Firing, lines: &[RuleLine]) -> Activation {
    let mut record = Activation {
        namespace: firing.caller.namespace.clone(),
        name: firing.trigger.name.clone(),
        version: firing.version,
        subject: firing.caller.subject.clone(),
        activation_id: id,
        cause: None,
        start_ms: firing.received_ms,
        end_ms: None,
        duration_ms: None,
        response: Response {
            status: ActivationStatus::Success,
            result: Some(RawJson::clone(&firing.payload)),
            size: None,
        },
        logs: Vec::new(),
        annotations: Parameters::default(),
        publish: false,
        filter_name: firing.trigger.name.as_str().into(),
    };
    rule_log::write(&mut record, lines);
    record
}

/// `id` is used only if the rule's action is invoked.
fn log_line(link: &RuleLink, outcome: &RuleOutcome, id: ActivationId) -> RuleLine {
    match outcome {
        RuleOutcome::Invoke(_) => RuleLine::invoked(link, id),
        RuleOutcome::Rejected(text) => RuleLine::not_invoked(link, ActivationStatus::ApplicationError, text),
        RuleOutcome::Failed(text) => RuleLine::not_invoked(link, ActivationStatus::WhiskError, text),
    }
}
