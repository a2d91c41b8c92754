//! Stores and loads retryable work. The shard decides on retries, so running an attempt needs nothing special.
//!
//! Retryable work is stored without the parameters of its action. Each attempt adds the current ones, so a corrected
//! parameter applies to retries and redrives, and a dead letter holds only what the caller sent.

use std::{collections::HashMap, sync::Arc};

use protocol::{
    ActivationId, RawJson,
    codec::DecodeError,
    command::AcceptedWork,
    flow::Flow,
    json::{Members, ObjectWriter},
    level::Feature,
    retry::{DeadLetterSize, RetryTerms, WhenFull, annotation::UNCONFIRMED},
    work::StoredWork,
};

use crate::{
    activations::dead_letters::DeadLetters,
    entities::resolved::{ActionType, ResolvedAction},
    invoke::{InvocationError, Invoker, Job},
    retry_policy,
};

impl Invoker {
    pub(crate) fn dead_letters(&self) -> &DeadLetters {
        &self.0.dead_letters
    }

    /// The bytes that the shard stores for `work`, which is a step of `flow` if there is one. Work that has `started`
    /// needs no payload unless it is retryable.
    pub(super) fn stored_payload(
        &self,
        work: &AcceptedWork,
        action: &ResolvedAction,
        flow: Option<&Flow>,
        started: bool,
        encode: impl FnOnce(&AcceptedWork) -> Vec<u8>,
    ) -> Vec<u8> {
        let terms = self.retry_terms(action, flow);
        let payload = match terms {
            Some(RetryTerms { policy: Some(_), .. }) => encode(&without_parameters(work, action)),
            _ if started => Vec::new(),
            _ => encode(work),
        };
        match terms {
            Some(terms) => terms.attach(&payload),
            None => payload,
        }
    }

    /// A step without a policy has that of the innermost flow with one.
    fn retry_terms(&self, action: &ResolvedAction, flow: Option<&Flow>) -> Option<RetryTerms> {
        let mut frames = flow.into_iter().flat_map(|flow| flow.outer.iter().chain([&flow.top]).rev());
        let policy = retry_policy::of(&action.action.annotations)
            .or_else(|| frames.find_map(|frame| retry_policy::of(&frame.record.annotations)));
        // Later steps are unknown now and cannot be refused then, so a full list refuses every new flow. A blocking
        // flow may become accepted work at any step.
        let starts_flow =
            flow.map_or(action.action_type != ActionType::Primitive, |flow| flow.steps == 1 || flow.blocking);
        if policy.is_none() && !starts_flow || self.0.parts.groups.require(Feature::Retries).is_err() {
            return None;
        }
        // Otherwise blocking calls, which a full list cannot stop, could grow it without bound.
        let is_unconfirmed = flow.is_some_and(|flow| flow.outermost().annotations.get(UNCONFIRMED).is_some());
        let when_full = if is_unconfirmed { WhenFull::RunOnce } else { WhenFull::Refuse };
        Some(RetryTerms { policy, limit: self.dead_letters().limit(), when_full })
    }

    /// Counts and describes the refusal of work in a namespace whose dead letters have `size`.
    pub(super) fn dead_letters_full(&self, size: DeadLetterSize) -> InvocationError {
        self.dead_letters().refusals.inc();
        InvocationError::DeadLettersFull { size, limit: self.dead_letters().limit() }
    }
}

/// Decodes stored work, and tells whether it is retryable.
pub(super) fn decode(bytes: &[u8]) -> Result<(StoredWork, bool), DecodeError> {
    let (terms, work) = RetryTerms::detach(bytes);
    Ok((StoredWork::decode(work)?, terms.is_some_and(|terms| terms.policy.is_some())))
}

/// Makes `job` the attempt `id`. The stored payload keeps the id that it was accepted and sealed with.
pub(super) fn become_attempt(job: &mut Job, id: ActivationId) {
    if job.work.activation_id == id {
        return;
    }
    // `waitTime` counts from the end of the backoff.
    (job.work.activation_id, job.work.received_ms) = (id, id.unix_ms());
    if let Some(step) = job.flow.as_mut().and_then(|flow| Arc::make_mut(flow).top.record.logs.last_mut()) {
        *step = id.to_string();
    }
}

/// Merges the parameters of `action` into the arguments of retryable `work`. `Err` is the error of the attempt.
pub(super) fn add_parameters(work: &mut AcceptedWork, action: &ResolvedAction) -> Result<(), String> {
    if !action.takes_payload_as_is() {
        // The caller was checked against final parameters at acceptance.
        let merged = action.step_arguments(&RawJson::checked(&work.arguments)).map_err(|error| error.to_string())?;
        work.arguments = merged.run.as_str().to_owned();
        work.init_env.extend(merged.init_env);
    }
    Ok(())
}

/// `work` without the arguments that equal a parameter of `action`.
fn without_parameters(work: &AcceptedWork, action: &ResolvedAction) -> AcceptedWork {
    // Arrays, and the empty arguments of a rule's activation, hold no parameters.
    let members = (!action.takes_payload_as_is()).then(|| Members::parse(&work.arguments).ok()).flatten();
    let Some(members) = members else { return work.clone() };
    let stored: HashMap<&str, &str> =
        action.parameters.0.iter().map(|parameter| (&*parameter.key, parameter.value.as_str())).collect();
    let mut own = ObjectWriter::new(String::with_capacity(work.arguments.len()));
    for (key, value) in members.iter().filter(|(key, value)| stored.get(key) != Some(&value.get())) {
        own.raw(key, value.get());
    }
    AcceptedWork { arguments: own.finish(), ..work.clone() }
}
