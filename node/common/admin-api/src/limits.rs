//! The bodies of `/limits` and `/throttling`.

use protocol::{identity::NamespaceLimits, throttle::EnforcedRates};
use serde::{Deserialize, Serialize};

pub const THROTTLING_PATH: &str = "/throttling";

#[derive(Debug, Serialize, Deserialize)]
pub struct Throttling {
    /// Whether every rate limit is enforced.
    pub enforced: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Enforce {
    pub on: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetLimits {
    pub namespace: String,
    pub limits: LimitsUpdate,
}

/// The response to [`SetLimits`].
#[derive(Debug, Serialize, Deserialize)]
pub struct LimitsStored {
    /// The limits that the system's limits override, a missing user, and the actions that can no longer run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Limits of a namespace under the names that OpenWhisk gives them. In a change: `None` leaves a limit as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LimitsUpdate {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invocations_per_minute: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fires_per_minute: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrent_invocations: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_kinds: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_activations: Option<bool>,
    /// Megabytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_action_memory: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_action_memory: Option<u32>,
    /// Megabytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_action_logs: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_action_logs: Option<u32>,
    /// Milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_action_timeout: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_action_timeout: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_action_concurrency: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_action_concurrency: Option<u32>,
    /// Such as `1 MB`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_parameter_size: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_payload_size: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub truncation_size: Option<String>,
}

impl LimitsUpdate {
    pub fn names_a_rate(&self) -> bool {
        self.rates() != EnforcedRates::default()
    }

    /// The rates that this update names.
    pub fn rates(&self) -> EnforcedRates {
        EnforcedRates::set_in(&self.over(NamespaceLimits::default()))
    }

    /// `old`, with the limits that this update names replaced.
    pub fn over(&self, old: NamespaceLimits) -> NamespaceLimits {
        let new = self.clone();
        NamespaceLimits {
            invocations_per_minute: new.invocations_per_minute.or(old.invocations_per_minute),
            concurrent_invocations: new.concurrent_invocations.or(old.concurrent_invocations),
            fires_per_minute: new.fires_per_minute.or(old.fires_per_minute),
            allowed_kinds: new.allowed_kinds.or(old.allowed_kinds),
            store_activations: new.store_activations.or(old.store_activations),
            min_action_memory_mb: new.min_action_memory.or(old.min_action_memory_mb),
            max_action_memory_mb: new.max_action_memory.or(old.max_action_memory_mb),
            min_action_logs_mb: new.min_action_logs.or(old.min_action_logs_mb),
            max_action_logs_mb: new.max_action_logs.or(old.max_action_logs_mb),
            min_action_timeout_ms: new.min_action_timeout.or(old.min_action_timeout_ms),
            max_action_timeout_ms: new.max_action_timeout.or(old.max_action_timeout_ms),
            min_action_concurrency: new.min_action_concurrency.or(old.min_action_concurrency),
            max_action_concurrency: new.max_action_concurrency.or(old.max_action_concurrency),
            max_parameter_size: new.max_parameter_size.or(old.max_parameter_size),
            max_payload_size: new.max_payload_size.or(old.max_payload_size),
            truncation_size: new.truncation_size.or(old.truncation_size),
        }
    }
}

impl From<NamespaceLimits> for LimitsUpdate {
    fn from(limits: NamespaceLimits) -> Self {
        Self {
            invocations_per_minute: limits.invocations_per_minute,
            fires_per_minute: limits.fires_per_minute,
            concurrent_invocations: limits.concurrent_invocations,
            allowed_kinds: limits.allowed_kinds,
            store_activations: limits.store_activations,
            min_action_memory: limits.min_action_memory_mb,
            max_action_memory: limits.max_action_memory_mb,
            min_action_logs: limits.min_action_logs_mb,
            max_action_logs: limits.max_action_logs_mb,
            min_action_timeout: limits.min_action_timeout_ms,
            max_action_timeout: limits.max_action_timeout_ms,
            min_action_concurrency: limits.min_action_concurrency,
            max_action_concurrency: limits.max_action_concurrency,
            max_parameter_size: limits.max_parameter_size,
            max_payload_size: limits.max_payload_size,
            truncation_size: limits.truncation_size,
        }
    }
}

/// One `key = value` line per limit, values as Python writes them.
impl std::fmt::Display for LimitsUpdate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let number = |name, value: Option<u32>| (name, value.map(|value| value.to_string()));
        let quoted = |text: &String| format!("'{text}'");
        let kinds = self.allowed_kinds.as_ref();
        let lines = [
            number("invocationsPerMinute", self.invocations_per_minute),
            number("firesPerMinute", self.fires_per_minute),
            number("concurrentInvocations", self.concurrent_invocations),
            (
                "allowedKinds",
                kinds.map(|kinds| format!("[{}]", kinds.iter().map(quoted).collect::<Vec<_>>().join(", "))),
            ),
            ("storeActivations", self.store_activations.map(|store| if store { "True" } else { "False" }.to_owned())),
            number("minActionMemory", self.min_action_memory),
            number("maxActionMemory", self.max_action_memory),
            number("minActionLogs", self.min_action_logs),
            number("maxActionLogs", self.max_action_logs),
            number("minActionTimeout", self.min_action_timeout),
            number("maxActionTimeout", self.max_action_timeout),
            number("minActionConcurrency", self.min_action_concurrency),
            number("maxActionConcurrency", self.max_action_concurrency),
            ("maxParameterSize", self.max_parameter_size.clone()),
            ("maxPayloadSize", self.max_payload_size.clone()),
            ("truncationSize", self.truncation_size.clone()),
        ];
        let set = lines.into_iter().filter_map(|(name, value)| value.map(|value| format!("{name} = {value}")));
        f.write_str(&set.collect::<Vec<_>>().join("\n"))
    }
}
