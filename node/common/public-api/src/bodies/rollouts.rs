//! The rollouts of apps.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::versions::RollbackRequest;

/// A new version that the node derives from a stored one.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "lowercase", deny_unknown_fields)]
pub enum RolloutChange {
    Restart {},
    Rollback(RollbackRequest),
    Env(EnvChange),
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EnvChange {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub set: BTreeMap<String, String>,
    /// Secrets to bind, in place of any variables of their names.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub secrets: BTreeSet<String>,
    /// Variables and bound secrets.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unset: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RolloutStatus {
    pub id: Option<String>,
    pub version: String,
    /// `deploy`, `rollback`, `restart`, `env` or `update`.
    pub operation: String,
    pub state: RolloutPhase,
    pub started: u64,
    /// The version that serves meanwhile.
    pub previous: Option<String>,
    /// The version that this one is a copy of.
    pub source: Option<String>,
    pub weight: Option<u8>,
    pub deployer: Option<String>,
    pub key: Option<String>,
    pub commit: Option<String>,
    pub release_task: Option<String>,
    pub start_ms: Option<u64>,
    pub probe_status: Option<u16>,
    pub error: Option<String>,
    /// The last lines of a server that failed.
    pub output: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RolloutPhase {
    Releasing,
    Starting,
    Cancelling,
    Succeeded,
    Failed,
    #[default]
    #[serde(other)]
    Unknown,
}

impl RolloutStatus {
    pub fn has_ended(&self) -> bool {
        matches!(self.state, RolloutPhase::Succeeded | RolloutPhase::Failed)
    }
}

/// A version that has started on request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProbedVersion {
    pub version: String,
    pub start_ms: Option<u64>,
    pub probe_status: Option<u16>,
}
