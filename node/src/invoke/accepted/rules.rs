//! Decides what a fire does for each rule of its trigger. Fires over HTTP and from feeds share it.
//!
//! Source: apache/openwhisk `Triggers.scala`.

use std::sync::Arc;

use protocol::{
    EntityName, RawJson,
    entity::{RuleLink, RuleStatus, Trigger},
    json::ObjectWriter,
    messages,
};

use crate::{
    entities::{EntityError, resolved::ResolvedAction},
    invoke::Invoker,
};

/// What a fire does for one rule.
#[derive(Clone)]
pub(crate) enum RuleOutcome {
    Invoke(Arc<ResolvedAction>),
    /// The rule is inactive, or the invocation was refused with this client error.
    Rejected(String),
    /// The invocation was refused with this server error.
    Failed(String),
}

impl RuleOutcome {
    /// Whether [`Self::for_input`] can change the outcome, and so must be called for each fire.
    pub fn depends_on_input(&self) -> bool {
        matches!(self, Self::Invoke(action) if action.is_final || action.stable_version().is_some())
    }

    /// Chooses the action's version for one fire. Rejects the rule if `input`, a JSON object, overrides a final
    /// parameter of that version.
    pub fn for_input(self, input: &RawJson) -> Self {
        let Self::Invoke(action) = self else { return self };
        let action = action.routed();
        if action.is_final && action.arguments(input.as_str()).is_err() {
            return Self::Rejected(messages::FINAL_PARAMETERS.to_owned());
        }
        Self::Invoke(action)
    }
}

impl Invoker {
    /// Checks a rule like an invocation by `caller`, except for throttles and the payload.
    pub(crate) async fn resolve_rule(&self, caller: &EntityName, link: &RuleLink) -> RuleOutcome {
        if link.status == RuleStatus::Inactive {
            return RuleOutcome::Rejected(messages::rule_inactive(&link.rule, &link.action));
        }
        let entities = &self.0.parts.entities;
        let resolve = async {
            let action = entities.resolve(caller, &link.action).await?;
            let kind = action.action.exec.kind();
            if entities.kinds().is_deprecated(kind) {
                return Err(EntityError::bad_request(messages::runtime_deprecated(kind)));
            }
            entities.check_invocation(caller, &action).await?;
            Ok(action)
        };
        match resolve.await {
            Ok(action) => RuleOutcome::Invoke(action),
            Err(EntityError::Refused(_, text)) => RuleOutcome::Rejected(text),
            Err(error) => {
                tracing::error!(rule = %link.rule, %error, "failed to resolve the action of a rule");
                RuleOutcome::Failed(error.text().to_owned())
            }
        }
    }
}

pub(crate) fn has_active_rule(trigger: &Trigger) -> bool {
    trigger.links().iter().any(|link| link.status == RuleStatus::Active)
}

/// The trigger's parameters as a JSON object.
pub(crate) fn parameters_json(trigger: &Trigger) -> RawJson {
    let mut parameters = ObjectWriter::new(String::new());
    trigger.parameters.0.iter().for_each(|parameter| parameters.raw(&parameter.key, parameter.value.as_str()));
    parameters.into_json()
}
