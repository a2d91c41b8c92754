//! Apps, with their status, statistics, workers, host names and trials.

use std::collections::BTreeMap;

use protocol::{EntityName, app::ingress::Ingress};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{Nullable, rollouts::RolloutStatus};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AppSummary {
    /// `[package/]name`.
    pub name: String,
    pub namespace: String,
    pub form: String,
    pub kind: String,
    pub version: String,
    pub updated: u64,
    /// Null also if the host names are closed.
    pub url: Option<String>,
    pub hosts: Vec<HostUrl>,
    /// The base path of an API whose policy closes the host names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub closed_by: Option<String>,
    /// Null before the first promotion. Release 0.3 does not report it.
    #[serde(deserialize_with = "super::present", skip_serializing_if = "Option::is_none")]
    pub serving: Nullable<String>,
    /// The version that is on its way, or a canary.
    pub candidate: Option<String>,
    pub weight: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub https_redirect: Option<bool>,
    /// The newest, in any state. The dashboard learns from this member that the cluster has rollouts.
    #[serde(deserialize_with = "super::present", skip_serializing_if = "Option::is_none")]
    pub rollout: Nullable<RolloutStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<AppStatus>,
}

impl AppSummary {
    pub fn rollout(&self) -> Option<&RolloutStatus> {
        self.rollout.as_ref()?.as_ref()
    }

    pub fn ingress(&self) -> Option<Ingress> {
        Some(Ingress { access: self.access.as_ref()?.parse().ok()?, https_redirect: self.https_redirect? })
    }
}

/// Health, restarts and the error are those of the version that serves.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AppStatus {
    pub health: AppHealth,
    /// Why it is down or degraded, as a clause.
    pub reason: Option<String>,
    /// Servers, workers and tasks of all versions.
    pub containers: usize,
    /// The sum of their memory limits.
    pub memory_mb: u64,
    pub restarts: u64,
    pub last_error: Option<LastAppError>,
    pub workers: Vec<WorkerStatus>,
    pub missing_nodes: Vec<String>,
    /// `None` if they could not be counted.
    pub unfinished_tasks: Option<usize>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AppHealth {
    /// No version serves yet.
    Deploying,
    Down,
    Degraded,
    Up,
    /// Nothing runs, and nothing has failed.
    Idle,
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LastAppError {
    pub time: u64,
    pub version: String,
    /// `None` for a failed request.
    pub process: Option<String>,
    pub node: String,
    pub message: String,
    /// The last lines of the process.
    pub output: Vec<String>,
}

/// One worker that should run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerStatus {
    /// Such as `worker.1`.
    pub process: String,
    pub command: String,
    pub node: Option<String>,
    pub state: WorkerPhase,
    pub version: Option<String>,
    /// When it entered its state.
    pub since: Option<u64>,
    pub restarts: u32,
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkerPhase {
    /// No node has taken it.
    Unplaced,
    Starting,
    Running,
    Backoff,
    NoMemory,
    Stopping,
    /// Its node has not reported it.
    #[default]
    #[serde(other)]
    Unknown,
}

/// An app's requests of the last hour.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AppStats {
    /// A node that has restarted since has lost its counts.
    pub since: u64,
    /// How many nodes answered.
    pub nodes: usize,
    /// The names of those that did not.
    pub missing_nodes: Vec<String>,
    /// Newest first.
    pub versions: Vec<AppVersionStats>,
    /// Only servers.
    pub containers: usize,
    pub open_streams: usize,
    /// Release 0.3 does not report it.
    pub timeline: Option<AppTimeline>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AppTimeline {
    pub missing_nodes: Vec<String>,
    /// Oldest first. The last one has not ended.
    pub minutes: Vec<AppMinuteStats>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AppMinuteStats {
    pub start: u64,
    pub requests: u64,
    pub errors: u64,
    /// `None` without requests.
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AppVersionStats {
    pub version: String,
    pub requests: u64,
    /// By class, such as `5xx`.
    pub statuses: BTreeMap<String, u64>,
    pub cold_starts: u64,
    pub p50_ms: f64,
    pub p99_ms: f64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct IngressReport {
    #[serde(flatten)]
    pub settings: Ingress,
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScaleRequest {
    pub workers: BTreeMap<String, usize>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ScaleReport {
    pub workers: BTreeMap<String, WorkerType>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerType {
    pub count: usize,
    /// `None` if the serving version lacks this type.
    pub command: Option<String>,
    /// The name of each worker's node.
    pub nodes: Vec<Option<String>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostUrl {
    /// A label or a domain.
    pub host: String,
    pub url: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostBinding {
    pub action: String,
}

/// A host name of the namespace.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HostClaim {
    /// A label or a domain.
    pub host: String,
    /// `[package/]name`, which need not exist.
    pub action: String,
    pub url: String,
    pub is_local: bool,
    /// The base path of an API whose policy closes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub closed_by: Option<String>,
    /// Only a list has it, and only if a public certificate is to be expected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<HostCertificate>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl HostClaim {
    /// A label can also be written in full.
    pub fn is(&self, name: &str) -> bool {
        self.host == name || self.url.split(['/', ':']).nth(3) == Some(name)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum HostCertificate {
    /// Its order is queued or in progress.
    Pending,
    /// Its order has failed or has to wait.
    Delayed { cause: String },
    #[serde(other)]
    Ready,
}

/// The variables with which `app-trials` starts the apps that use them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AppTrialRequest {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub package: Option<TrialPackage>,
    /// Apps to leave out, as `[PACKAGE/]NAME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TrialPackage {
    pub name: EntityName,
    pub parameters: Box<RawValue>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AppTrials {
    pub apps: Vec<CheckedApp>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckedApp {
    pub name: String,
    pub outcome: TrialOutcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    pub output: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TrialOutcome {
    Passed,
    Failed,
    /// The platform could not try the app now, but may later.
    Busy,
    /// The platform could not try the app.
    #[default]
    #[serde(other)]
    Unchecked,
}
