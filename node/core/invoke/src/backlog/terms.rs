//! Decides what the shard does with work that fails: retry it, make it a dead letter, or only record it.

use protocol::{
    EntityName,
    flow::Flow,
    letter_share,
    retry::{RetryTerms, WhenFull},
};
use whisp_entities::{
    resolved::{ActionType, ResolvedAction},
    retry_policy,
};

use super::Backlog;
use crate::{
    flow::{OnFailure, retries},
    job::Job,
};

impl Backlog {
    /// The terms of the new `job`, which resolves to `action`.
    pub async fn terms_of(&self, job: &Job, action: Option<&ResolvedAction>) -> Option<RetryTerms> {
        let (entities, namespace) = (&self.context.entities, &job.work.namespace);
        if let Some(flow) = &job.flow {
            return self.step_terms(action, flow, Box::pin(retries::may_retry_later(entities, flow)).await);
        }
        let may_retry_later = match action.filter(|action| action.action_type != ActionType::Primitive) {
            Some(flow) => Box::pin(retries::may_retry_steps(entities, namespace, flow)).await,
            None => false,
        };
        let policy = action.and_then(|action| retry_policy::of(&action.action.annotations));
        self.terms(OnFailure { policy, keeps_input: job.keeps_input && self.keeps_inputs(namespace) }, may_retry_later)
    }

    /// The terms of a call of `action` that a rule or a map of `namespace` makes.
    pub fn background_terms(
        &self,
        namespace: &EntityName,
        action: &ResolvedAction,
        may_retry_later: bool,
    ) -> Option<RetryTerms> {
        let policy = retry_policy::of(&action.action.annotations);
        self.terms(OnFailure { policy, keeps_input: self.keeps_inputs(namespace) }, may_retry_later)
    }

    /// The terms of the current step of `flow`.
    pub(super) fn step_terms(
        &self,
        action: Option<&ResolvedAction>,
        flow: &Flow,
        may_retry_later: bool,
    ) -> Option<RetryTerms> {
        if retries::is_unretried(flow) {
            return None;
        }
        let own = action.and_then(|action| retry_policy::of(&action.action.annotations));
        let on_failure =
            OnFailure { policy: own.or_else(|| retries::policy(flow)), keeps_input: retries::keeps_input(flow) };
        let terms = self.terms(on_failure, may_retry_later)?;
        // Otherwise blocking calls, which a full share cannot stop, could grow it without bound.
        Some(if retries::is_unconfirmed(flow) { RetryTerms { when_full: WhenFull::RunOnce, ..terms } } else { terms })
    }

    /// A later step cannot be refused, so a flow that `may_retry_later` is refused at its start while its share is full.
    pub fn terms(&self, OnFailure { policy, keeps_input }: OnFailure, may_retry_later: bool) -> Option<RetryTerms> {
        let when_full = match policy {
            None if keeps_input => WhenFull::DropLetter { may_retry_later },
            None if !may_retry_later => return None,
            _ => WhenFull::Refuse,
        };
        Some(RetryTerms { policy, limit: self.dead_letters.limit(), when_full })
    }

    /// Whether the work of `namespace` can leave a dead letter without retries. Such a letter lasts as long as the records.
    pub fn keeps_inputs(&self, namespace: &EntityName) -> bool {
        self.context.groups.has_level(letter_share::LEVEL)
            && self.context.entities.limits_in_effect(namespace).store_activations.unwrap_or(true)
    }
}
