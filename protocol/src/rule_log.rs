//! The log of a trigger's record, which says in one JSON line for each rule what became of the event.
//!
//! Statistics, incidents, searches and the client all learn from it that an active rule has dropped an event. `apply`
//! reads it, so a change needs a feature level.
//!
//! Source: apache/openwhisk `Triggers.scala`.

use serde::{Deserialize, Serialize};

use crate::{Activation, ActivationId, ActivationStatus, entity::RuleLink, messages};

/// The annotation with the number of [refusals] in a record, if it has any. Lists read records without their logs.
pub const REFUSED_RULES: &str = "refusedRules";

/// What a fire did for one rule. Both names begin with their namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RuleLine {
    status_code: u8,
    success: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub activation_id: Option<ActivationId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    rule: String,
    pub action: String,
}

impl RuleLine {
    pub fn invoked(link: &RuleLink, id: ActivationId) -> Self {
        Self { activation_id: Some(id), ..Self::new(link, ActivationStatus::Success) }
    }

    /// Viewers and notification targets get `reason`, so it must not quote a parameter's value or the payload.
    pub fn not_invoked(link: &RuleLink, status: ActivationStatus, reason: &str) -> Self {
        Self { error: Some(reason.to_owned()), ..Self::new(link, status) }
    }

    fn new(link: &RuleLink, status: ActivationStatus) -> Self {
        Self {
            status_code: status.code(),
            success: status == ActivationStatus::Success,
            activation_id: None,
            error: None,
            rule: link.rule.to_string(),
            action: link.action.to_string(),
        }
    }

    /// The rule's name without its namespace.
    pub fn rule_name(&self) -> &str {
        self.rule.split_once('/').map_or(&self.rule, |(_, name)| name)
    }

    /// Whether the rule was active, and did not invoke its action.
    pub fn is_refusal(&self) -> bool {
        self.error.as_ref().is_some_and(|error| *error != messages::rule_inactive(&self.rule, &self.action))
    }

    /// A refusal in a fire of `trigger`, as a sentence for people.
    pub fn explain(&self, trigger: &str) -> String {
        let (rule, action, reason) = (self.rule_name(), &self.action, self.error.as_deref().unwrap_or_default());
        format!("The rule {rule} did not run /{action} for an event of the trigger {trigger}: {reason}")
    }
}

/// Makes `lines` the log of the trigger's `record`, and marks the record if they include refusals.
pub fn write(record: &mut Activation, lines: &[RuleLine]) {
    record.logs = lines.iter().map(|line| serde_json::to_string(line).expect("all keys are strings")).collect();
    let refusals = lines.iter().filter(|line| line.is_refusal()).count() as u64;
    if refusals > 0 {
        record.annotations.set(REFUSED_RULES, refusals);
    }
}

/// The lines in the `logs` of a trigger's record.
pub fn read(logs: &[String]) -> impl Iterator<Item = RuleLine> {
    logs.iter().filter_map(|line| serde_json::from_str(line).ok())
}

/// The active rules that did not invoke their action, among the `logs` of a trigger's record.
pub fn refusals(logs: &[String]) -> impl Iterator<Item = RuleLine> {
    read(logs).filter(RuleLine::is_refusal)
}

/// The number of [`refusals`] in `record`, which may be a summary.
pub fn refusal_count(record: &Activation) -> u64 {
    record.annotations.get(REFUSED_RULES).and_then(|count| count.as_str().parse().ok()).unwrap_or(0)
}
