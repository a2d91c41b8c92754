//! Decides what a fire does for each rule of its trigger. Fires over HTTP and from feeds share it.
//!
//! Source: apache/openwhisk `Triggers.scala`.

use std::sync::Arc;

use protocol::{
    EntityName, RawJson,
    entity::{RuleLink, RuleStatus, Trigger},
    json::ObjectWriter,
    messages,
    ordering::{OrderingKeys, OrderingTerms, rule::RuleOrdering},
};
use whisp_entities::{
    EntityError,
    resolved::{ActionType, ResolvedAction},
};
use whisp_feeds::host::NO_RULE;

use super::Invoker;
use crate::flow::{self, KnownStep, OutsideNames};

/// A rule after its checks, before a fire chooses the version of its action.
pub enum ResolvedRule {
    Single(RuleOutcome),
    /// Each version has its own outcome, because their kinds and components can differ.
    Canary {
        action: Arc<ResolvedAction>,
        candidate: RuleOutcome,
        stable: RuleOutcome,
    },
}

impl ResolvedRule {
    /// Chooses the action's version for one fire.
    pub fn routed(&self) -> RuleOutcome {
        match self {
            Self::Single(outcome) => outcome.clone(),
            Self::Canary { action, candidate, .. } if Arc::ptr_eq(&Arc::clone(action).routed(), action) => {
                candidate.clone()
            }
            Self::Canary { stable, .. } => stable.clone(),
        }
    }

    /// Why a fire may not invoke the action, whatever its payload is.
    fn rejection(&self) -> Option<&str> {
        let has_weight = |action: &ResolvedAction, weight: u8| action.canary_weight() == Some(weight);
        match self {
            Self::Single(RuleOutcome::Rejected(text)) => Some(text),
            Self::Canary { action, candidate: RuleOutcome::Rejected(text), .. } if !has_weight(action, 0) => Some(text),
            Self::Canary { action, stable: RuleOutcome::Rejected(text), .. } if !has_weight(action, 100) => Some(text),
            Self::Single(_) | Self::Canary { .. } => None,
        }
    }

    /// The outcome that a batch of fires must allow for: a failure of either version, or else an invocation.
    pub fn worst_case(&self) -> &RuleOutcome {
        match self {
            Self::Single(outcome) => outcome,
            Self::Canary { candidate: RuleOutcome::Rejected(_), stable, .. }
            | Self::Canary { stable: stable @ RuleOutcome::Failed(_), .. } => stable,
            Self::Canary { candidate, .. } => candidate,
        }
    }
}

/// What a fire does for one rule.
#[derive(Clone)]
pub enum RuleOutcome {
    Invoke(Invoke),
    /// The rule is inactive, or the invocation was refused with this client error.
    Rejected(String),
    /// The invocation was refused with this server error.
    Failed(String),
}

/// The invocation that a rule makes.
#[derive(Clone)]
pub struct Invoke {
    pub(super) action: Arc<ResolvedAction>,
    /// The action is a flow with a step that may be retried.
    pub(super) may_retry_steps: bool,
    steps: Arc<[KnownStep]>,
    ordering: Option<OrderingPolicy>,
}

/// How an ordered rule finds its keys, and how many unfinished activations each may have.
#[derive(Clone)]
struct OrderingPolicy {
    key: RuleOrdering,
    limit: u32,
}

impl RuleOutcome {
    pub(super) fn is_ordered(&self) -> bool {
        matches!(self, Self::Invoke(Invoke { ordering: Some(_), .. }))
    }

    /// The terms of the rule's activation for a fire, if it is ordered. Events without a key share the trigger's name.
    pub(super) fn ordering_terms(
        &self,
        trigger: &EntityName,
        payload: &RawJson,
        source_keys: Option<&OrderingKeys>,
    ) -> Option<OrderingTerms> {
        let Self::Invoke(Invoke { action, ordering: Some(policy), .. }) = self else { return None };
        let keys = match &policy.key {
            RuleOrdering::SourceKey => source_keys.cloned(),
            RuleOrdering::Pointer(pointer) => pointer.key_of(payload).as_deref().map(OrderingKeys::single),
        };
        let keys = keys.unwrap_or_else(|| OrderingKeys::single(trigger.as_str()));
        Some(OrderingTerms { action: action.action.fqn(), keys, limit: policy.limit })
    }

    /// Whether [`Self::for_input`] can change the outcome, and so must be called for each fire.
    pub fn depends_on_input(&self) -> bool {
        let Self::Invoke(Invoke { action, steps, .. }) = self else { return false };
        action.is_final || steps.iter().any(KnownStep::is_connecting)
    }

    /// Whether there can be a [`Self::refusal`] for a trigger without parameters.
    pub(super) fn may_refuse(&self) -> bool {
        let has_names =
            |step: &KnownStep| !step.action.takes_payload_as_is() || step.action.action_type == ActionType::Conductor;
        matches!(self, Self::Invoke(Invoke { steps, .. }) if steps.iter().any(has_names))
    }

    /// Why an event must not have `names`: they would set a conductor's state, a variable or a protected parameter, also
    /// among those of the `trigger`.
    pub(super) fn refusal(&self, names: &OutsideNames, trigger: &RawJson) -> Option<&'static str> {
        let Self::Invoke(Invoke { steps, .. }) = self else { return None };
        names.override_trigger(trigger).then_some(messages::FINAL_PARAMETERS).or_else(|| names.refusal_by(steps))
    }

    /// Rejects the rule if `input` overrides a final parameter, or if the fire's `payload` redirects a credential among
    /// the trigger's `parameters`. All are JSON objects, and `input` is made of the other two.
    pub fn for_input(self, input: &RawJson, parameters: &RawJson, payload: &RawJson) -> Self {
        let Self::Invoke(Invoke { action, steps, .. }) = &self else { return self };
        let check = |step: &KnownStep| step.action.check_fire(parameters, payload);
        let checked = steps.iter().filter(|step| step.is_connecting()).try_for_each(check);
        if let Err(redirect) = checked {
            return Self::Rejected(redirect.to_string());
        }
        if action.is_final && action.arguments(input.as_str()).is_err() {
            return Self::Rejected(messages::FINAL_PARAMETERS.to_owned());
        }
        self
    }

    fn of_error(link: &RuleLink, error: EntityError) -> Self {
        if let EntityError::Refused(_, text) = error {
            return Self::Rejected(text);
        }
        tracing::error!(rule = %link.rule, %error, "failed to resolve the action of a rule");
        Self::Failed(error.text().to_owned())
    }
}

impl Invoker {
    /// Checks a rule like an invocation by `caller`, except for throttles and the payload.
    pub async fn resolve_rule(&self, caller: &EntityName, link: &RuleLink) -> ResolvedRule {
        if link.status == RuleStatus::Inactive {
            return ResolvedRule::Single(RuleOutcome::Rejected(messages::rule_inactive(&link.rule, &link.action)));
        }
        let action = match self.0.context.entities.resolve_link(caller, link).await {
            Ok(action) => action,
            Err(error) => return ResolvedRule::Single(RuleOutcome::of_error(link, error)),
        };
        let ordering = match self.ordering_policy(caller, link).await {
            Ok(ordering) => ordering,
            Err(error) => return ResolvedRule::Single(RuleOutcome::of_error(link, error)),
        };
        let current = self.check_rule_version(caller, link, &action, ordering.clone()).await;
        let Some(stable) = action.stable_version() else { return ResolvedRule::Single(current) };
        let stable = self.check_rule_version(caller, link, stable, ordering).await;
        ResolvedRule::Canary { action, candidate: current, stable }
    }

    async fn ordering_policy(
        &self,
        caller: &EntityName,
        link: &RuleLink,
    ) -> Result<Option<OrderingPolicy>, EntityError> {
        let Some(key) = self.0.context.entities.rule_ordering(&link.rule).await? else { return Ok(None) };
        Ok(Some(OrderingPolicy { key, limit: self.0.backlog.ordering_limit(caller).await? }))
    }

    async fn check_rule_version(
        &self,
        caller: &EntityName,
        link: &RuleLink,
        action: &Arc<ResolvedAction>,
        ordering: Option<OrderingPolicy>,
    ) -> RuleOutcome {
        let (entities, kind) = (&self.0.context.entities, action.action.exec.kind());
        if entities.kinds().is_deprecated(kind) {
            return RuleOutcome::Rejected(messages::runtime_deprecated(kind));
        }
        match entities.check_invocation(caller, action).await {
            Ok(()) => RuleOutcome::Invoke(Invoke {
                action: Arc::clone(action),
                may_retry_steps: flow::retries::may_retry_steps(entities, caller, action).await,
                steps: flow::known_steps(entities, caller, action).await.into(),
                ordering,
            }),
            Err(error) => RuleOutcome::of_error(link, error),
        }
    }
}

/// Why a feed's event must not fire now: no rule of `trigger` would run, or with `needs_all` an active one would not.
/// `rules` are in the order of its links.
pub(super) fn obstacle(trigger: &Trigger, rules: &[ResolvedRule], needs_all: bool) -> Option<String> {
    let active = || trigger.links().iter().zip(rules).filter(|(link, _)| link.status == RuleStatus::Active);
    let runs_any = active().any(|(_, rule)| rule.rejection().is_none());
    match active().find_map(|(link, rule)| Some((link, rule.rejection()?))) {
        Some(_) if runs_any && !needs_all => None,
        Some((link, text)) => Some(format!("The rule {} cannot run /{}: {text}", link.rule.name, link.action)),
        None => (!runs_any).then(|| NO_RULE.to_owned()),
    }
}

pub fn has_active_rule(trigger: &Trigger) -> bool {
    trigger.links().iter().any(|link| link.status == RuleStatus::Active)
}

/// The trigger's parameters as a JSON object.
pub fn parameters_json(trigger: &Trigger) -> RawJson {
    let mut parameters = ObjectWriter::new(String::new());
    trigger.parameters.0.iter().for_each(|parameter| parameters.raw(&parameter.key, parameter.value.as_str()));
    parameters.into_json()
}
