//! The response to `GET /status`.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Deserialize, Serialize};

use crate::{BackupStatus, FaultTolerance, MemoryUsage, PoolReport, Problem, TimersMs, TlsStatus, UpgradeProgress};

/// The response to `GET /status`.
#[derive(Debug, Serialize, Deserialize)]
pub struct FullStatus {
    #[serde(flatten)]
    pub status: Status,
    /// `None` from a node whose binary does not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problems: Option<Vec<Problem>>,
    #[serde(flatten)]
    pub tolerance: FaultTolerance,
    /// The cluster's settings that some node sets, with the values that apply on this node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cluster_settings: BTreeMap<String, String>,
    /// The value of `limits.timeout.max` in effect. `None` from a node whose binary does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_action_timeout_ms: Option<u32>,
    /// The node that leads each shard once the cluster has settled, by the group's name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub preferred_leaders: BTreeMap<String, u64>,
    /// `None` from a node whose binary has no feature levels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeProgress>,
    /// `None` from a node whose binary does not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timers: Option<TimerReport>,
    /// `None` without a TLS listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsStatus>,
    /// Present during a rotation of the cluster token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_warning: Option<String>,
    /// Present while the node keeps its data from before a migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration_warning: Option<String>,
    /// `None` if the dashboard is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dashboard_url: Option<String>,
    /// This and the next are `None` from a node whose binary does not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_usage: Option<DiskUsage>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_usage: Option<MemoryUsage>,
    /// `None` until a scheduled backup has succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupStatus>,
}

impl FullStatus {
    /// The problems, of which an older node reports only a full disk.
    pub fn known_problems(&self) -> Vec<Problem> {
        let disk_full = || self.status.disk.is_short.then(|| Problem::disk_full(&self.status.node_name));
        self.problems.clone().unwrap_or_else(|| Vec::from_iter(disk_full()))
    }
}

/// A snapshot of a node's state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Status {
    pub version: String,
    pub node: u64,
    pub node_name: String,
    pub pid: u32,
    /// Milliseconds since the process started.
    pub uptime_ms: u64,
    pub data_dir: PathBuf,
    pub disk: DiskStatus,
    pub api_addr: String,
    /// The guest key works.
    pub dev: bool,
    /// Memory of the process itself, containers excluded; `None` where the system does not tell.
    pub resident_bytes: Option<u64>,
    pub backend: BackendStatus,
    pub containers: PoolReport,
    pub cluster_id: String,
    pub groups: Vec<GroupReport>,
    pub sessions: Vec<SessionStatus>,
}

/// The disk of the data directory.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DiskStatus {
    pub free_bytes: u64,
    /// Below this threshold, writes and non-blocking invocations are refused.
    pub min_free_bytes: u64,
    /// Free space was low at the last check.
    pub is_short: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackendStatus {
    pub name: String,
    pub kinds: Vec<String>,
    /// Warnings for the operator, such as a missing sandbox layer.
    pub warnings: Vec<String>,
}

/// A node's open session, as recorded in `meta`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SessionStatus {
    pub node: u64,
    pub node_name: String,
    pub incarnation: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskUsage {
    pub store_bytes: u64,
    pub blobs_bytes: u64,
    /// Unpacked archives and dependency layers.
    pub code_bytes: u64,
    pub installations_bytes: u64,
    pub toolchains_bytes: u64,
    pub images_bytes: u64,
    pub sites_bytes: u64,
    pub scratch_bytes: u64,
    pub logs_bytes: u64,
    /// Everything else on the file system, including other programs' files.
    pub other_bytes: u64,
}

impl DiskUsage {
    pub fn categories(&self) -> [(&'static str, u64); 10] {
        [
            ("store", self.store_bytes),
            ("blobs", self.blobs_bytes),
            ("code", self.code_bytes),
            ("installations", self.installations_bytes),
            ("toolchains", self.toolchains_bytes),
            ("images", self.images_bytes),
            ("sites", self.sites_bytes),
            ("scratch", self.scratch_bytes),
            ("logs", self.logs_bytes),
            ("other", self.other_bytes),
        ]
    }
}

/// What `whisp status` shows of a group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GroupReport {
    /// `meta` or `shard N`.
    pub group: String,
    pub leader: Option<u64>,
    pub term: u64,
    pub last_log: u64,
    pub applied: u64,
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// On the leader: the entries that each other member lacks.
    pub lags: Vec<(u64, u64)>,
}

/// The timers of one node, and the latencies that it measures.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TimerReport {
    /// `default`, `fast` or `custom`.
    pub profile: String,
    pub meta: TimersMs,
    pub shard: TimersMs,
    /// Whether these are the cluster's timers, which all voters have run.
    pub confirmed: bool,
    /// Median of this node's recent fsyncs.
    pub fsync_ms: f64,
    /// To the slowest peer. `None` if none has answered lately.
    pub round_trip_ms: Option<f64>,
    /// How long a write or management read waits before it gets 503.
    pub request_timeout_ms: f64,
    /// Each has the form "problem: remedy".
    pub warnings: Vec<String>,
}
