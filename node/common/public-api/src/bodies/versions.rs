//! The versions, canaries and restarts of actions.

use std::collections::BTreeSet;

use protocol::deployment::DeploymentStamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::rollouts::RolloutStatus;

/// A kept version. It has no parameters or annotations, so that a listing stays small.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VersionSummary {
    pub version: String,
    pub revision: u64,
    pub updated: u64,
    pub current: bool,
    /// Whether it is the stable version of a canary.
    pub stable: bool,
    /// The percentage of invocations that it receives.
    pub weight: u8,
    pub kind: String,
    pub code_size: Option<u64>,
    pub code_sha256: Option<String>,
    /// The IDs of the keys that its parameters are encrypted with.
    pub encryption_keys: BTreeSet<String>,
    /// How many earlier versions the action keeps. Only the current version has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_versions: Option<u8>,
    /// Who made this version of an app, and how.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutStatus>,
    /// Which `whisp deploy` has written this version of a function.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment: Option<DeploymentStamp>,
}

/// A version of an app of which only the rollout is kept.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FailedVersion {
    pub version: String,
    pub updated: u64,
    pub failed: bool,
    pub rollout: RolloutStatus,
}

/// An entry of a list with `failed=true`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ListedVersion {
    Failed(FailedVersion),
    Kept(VersionSummary),
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeletedVersions {
    pub deleted: usize,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RollbackRequest {
    /// A version or a revision.
    pub version: Option<String>,
    pub force: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoredVersion {
    /// The new current version.
    pub version: String,
    /// The version that it is a copy of.
    pub restored: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CanaryRequest {
    /// Any value, so that the node can say what it expects.
    pub weight: Value,
    pub stable: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CanaryEnd {
    pub decision: CanaryDecision,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CanaryDecision {
    Promote,
    Abort,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CanaryStatus {
    pub candidate: String,
    pub stable: String,
    pub weight: u8,
    pub started: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartedFunction {
    /// How many it had.
    pub containers: u64,
}
