//! Accepts a trigger fire: its record and the activations of all its rules, in one commit.

use std::sync::Arc;

use protocol::{
    Activation, ActivationId, ActivationStatus, FullyQualifiedName, RawJson, Revision, SessionId, TransactionId,
    activation::Response,
    codec,
    command::{AcceptedWork, Finish, ShardOp, ShardReply},
    entity::{Parameters, RuleLink, SemVer},
    idempotency::KeyClaim,
    identity::Identity,
    json::ObjectWriter,
    messages,
    work::{Fire, NewWork, StoredWork},
};
use whisp_base::clock;

use super::{
    RuleOutcome,
    acceptance::{Candidate, Proposed, may_still_commit, record_if_lost},
    reservation::give_back,
};
use crate::{
    entities::resolved::ResolvedAction,
    invoke::{
        InvocationError, Invoker, Job, by_same_caller, detach::DetachOnDrop, idempotency::with_key,
        traces::child_transaction,
    },
    telemetry::in_this_transaction,
};

/// A validated fire of a trigger that has an active rule.
#[derive(Clone)]
pub(crate) struct Firing {
    pub identity: Arc<Identity>,
    pub trigger: FullyQualifiedName,
    pub version: SemVer,
    /// The trigger's parameters, the value of `__ow_headers` and the request's body: each a JSON object.
    pub parameters: RawJson,
    pub headers: RawJson,
    pub payload: RawJson,
    /// All rules of the trigger, in order.
    pub rules: Vec<(RuleLink, RuleOutcome)>,
    pub transaction_id: TransactionId,
    pub received_ms: u64,
    pub extra_logging: bool,
}

/// A fire's record and the activations of its rules, ready to be proposed.
pub(super) struct Draft {
    /// See [`invocation`].
    fire: AcceptedWork,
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
pub(crate) enum FireError {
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
    pub(crate) async fn fire(
        &self,
        firing: Firing,
        input: RawJson,
        key: Option<KeyClaim>,
    ) -> Result<ActivationId, FireError> {
        // Register the task before checking for shutdown, so that drain cannot miss it.
        let _under_way = self.0.tasks.token();
        if self.0.tasks.is_closed() {
            return Err(InvocationError::Stopping.into());
        }
        if self.space().is_short() {
            return Err(InvocationError::NoSpace.into());
        }
        DetachOnDrop::new(self.clone().accept_fire(firing, input, key), &self.0.tasks).await
    }

    async fn accept_fire(
        self,
        firing: Firing,
        input: RawJson,
        key: Option<KeyClaim>,
    ) -> Result<ActivationId, FireError> {
        let _permit = self.reserve_bytes(input.as_str().len() + firing.payload.as_str().len())?;
        let id = ActivationId::new(clock::unix_ms());
        let mut candidates = Vec::new();
        let draft = self.draft(id, &firing, |work, action| {
            let candidate = self.rule_candidate(work, action, &input);
            let started = candidate.started;
            candidates.push(candidate);
            started
        });
        let store = self.stores_fire(&draft);
        let op = |session| with_key(ShardOp::Fire(Arc::new(draft.to_fire(session, store))), id, key.as_ref());
        match self.propose_in_session(&draft.fire, op).await {
            Ok(Proposed { reply: ShardReply::Accepted | ShardReply::Duplicate, session }) => {
                tracing::debug!(activation_id = %id, rules = candidates.len(), "fire accepted");
                candidates.into_iter().for_each(|candidate| self.launch(candidate, session.clone()));
                Ok(id)
            }
            refused => {
                candidates.iter_mut().for_each(|candidate| give_back(candidate.held.take()));
                if !refused.as_ref().is_err_and(may_still_commit) {
                    return Err(self.refusal(refused).into());
                }
                self.background(in_this_transaction(self.clone().settle_fire(Arc::clone(&draft.record), candidates)));
                Err(FireError::Unconfirmed)
            }
        }
    }

    /// `claim` is called with the work of each rule that is invoked, and returns whether the commit also starts it.
    pub(super) fn draft(
        &self,
        id: ActivationId,
        firing: &Firing,
        mut claim: impl FnMut(AcceptedWork, &Arc<ResolvedAction>) -> bool,
    ) -> Draft {
        let fire = AcceptedWork { transaction_id: self.with_trace(&firing.transaction_id), ..invocation(id, firing) };
        let (mut activations, mut logs) = (Vec::new(), Vec::new());
        for (link, outcome) in &firing.rules {
            let activation_id = ActivationId::new(clock::unix_ms());
            logs.push(log_line(link, outcome, activation_id));
            let RuleOutcome::Invoke(action) = outcome else { continue };
            let transaction_id = child_transaction(&fire.transaction_id, id);
            let work = AcceptedWork { activation_id, transaction_id, ..by_same_caller(&fire, action) };
            let if_lost = record_if_lost(&work, action);
            let encode = |work: &AcceptedWork| StoredWork::Rule { work: work.clone(), fire: id }.encode();
            let stored = self.stored_payload(&work, action, None, false, encode);
            activations.push(NewWork { work: stored, if_lost, started: claim(work, action) });
        }
        Draft {
            fire,
            record: Arc::new(trigger_record(id, firing, logs)),
            parameters: firing.parameters.clone(),
            sealed_headers: self.seal(id, firing.headers.as_str()),
            activations,
            backlog_limit: self.0.parts.config.backlog_limit,
        }
    }

    /// [`Self::stores`] for the trigger's record.
    pub(super) fn stores_fire(&self, draft: &Draft) -> bool {
        self.stores(self.0.parts.config.store_accepted, &draft.fire, &draft.record)
    }

    /// Only a candidate that starts at once gets its arguments now. The others read the shared input when they start.
    fn rule_candidate(&self, work: AcceptedWork, action: &Arc<ResolvedAction>, input: &RawJson) -> Candidate {
        let mut candidate = self.candidate(Job::plain(work), Arc::clone(action));
        if candidate.started {
            match action.arguments(input.as_str()) {
                Ok(arguments) => {
                    candidate.job.work.arguments = arguments.run.as_str().to_owned();
                    candidate.job.work.init_env = arguments.init_env;
                }
                // The dispatcher records the error.
                Err(_) => {
                    give_back(candidate.held.take());
                    candidate.started = false;
                }
            }
        }
        candidate
    }

    /// Decides a fire whose outcome is unknown, by ending its id without a record. If that comes first, the fire never
    /// commits. Otherwise its record is already visible, and the activations that it names must run.
    async fn settle_fire(self, record: Arc<Activation>, candidates: Vec<Candidate>) {
        let groups = &self.0.parts.groups;
        let (shard, id) = (groups.shard_of(&record.namespace), record.activation_id);
        let withdraw = async {
            let session = self.next_session().await.id;
            groups
                .insist_shard(shard, ShardOp::Finish(Arc::new(Finish { session, record, log_parts: 0, store: false })))
                .await
        };
        // On any other outcome this session has ended or is about to, and the shard reassigns what it owns.
        if let Some(Ok(ShardReply::Dropped)) = self.unless_given_up(withdraw).await {
            tracing::info!(activation_id = %id, "unconfirmed fire may have committed; scheduling its rules");
            for mut candidate in candidates {
                // The shard has the payload, and grants a start again to the session that has it.
                candidate.started = false;
                self.launch(candidate, None);
            }
        }
    }
}

/// The fire as an invocation of its trigger. Its rules' activations copy their caller from it.
pub(super) fn invocation(id: ActivationId, firing: &Firing) -> AcceptedWork {
    AcceptedWork {
        activation_id: id,
        action: firing.trigger.clone(),
        binding: None,
        revision: Revision::default(),
        subject: firing.identity.subject.clone(),
        namespace: firing.identity.namespace.clone(),
        key_uuid: firing.identity.uuid.clone(),
        transaction_id: firing.transaction_id.to_string(),
        arguments: String::new(),
        init_env: Vec::new(),
        cause: None,
        received_ms: firing.received_ms,
        extra_logging: firing.extra_logging,
    }
}

pub(super) fn trigger_record(id: ActivationId, firing: &Firing, logs: Vec<String>) -> Activation {
    Activation {
        namespace: firing.identity.namespace.clone(),
        name: firing.trigger.name.clone(),
        version: firing.version,
        subject: firing.identity.subject.clone(),
        activation_id: id,
        cause: None,
        start_ms: firing.received_ms,
        end_ms: None,
        duration_ms: None,
        response: Response { status: ActivationStatus::Success, result: Some(firing.payload.clone()), size: None },
        logs,
        annotations: Parameters::default(),
        publish: false,
        filter_name: firing.trigger.name.as_str().into(),
    }
}

/// The JSON line about one rule in the trigger's record. `id` is used only if the rule's action is invoked.
fn log_line(link: &RuleLink, outcome: &RuleOutcome, id: ActivationId) -> String {
    let (status, key, text) = match outcome {
        RuleOutcome::Invoke(_) => (ActivationStatus::Success, "activationId", id.to_string()),
        RuleOutcome::Rejected(text) => (ActivationStatus::ApplicationError, "error", text.clone()),
        RuleOutcome::Failed(text) => (ActivationStatus::WhiskError, "error", text.clone()),
    };
    let mut line = ObjectWriter::new(String::new());
    line.raw("statusCode", &status.code().to_string());
    line.raw("success", if status == ActivationStatus::Success { "true" } else { "false" });
    line.string(key, &text);
    line.string("rule", &link.rule.to_string());
    line.string("action", &link.action.to_string());
    line.finish()
}
