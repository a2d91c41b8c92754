//! What `whisp status` shows.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use protocol::cluster::ShardMap;
use raft_store::{GroupId, StoreError};
use serde::{Deserialize, Serialize};
use whisp_base::clock;
use whisp_cluster::raft::{GroupReport, Groups};
use whisp_containers::{backend::Backend, pool::Pools, report::PoolReport};

use super::{problems::Problem, upgrade::progress::Progress};
use crate::{config::NodeConfig, metrics};

/// The response to `GET /status`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FullStatus {
    #[serde(flatten)]
    pub status: Status,
    /// `None` from a node whose binary does not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problems: Option<Vec<Problem>>,
    /// The node that leads each shard once the cluster has settled, by the group's name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub preferred_leaders: BTreeMap<String, u64>,
    /// `None` from a node whose binary has no feature levels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Progress>,
    /// `None` from a node whose binary does not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timers: Option<whisp_cluster::timing::TimerReport>,
    /// `None` without a TLS listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<super::tls::TlsStatus>,
    /// Present during a rotation of the cluster token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_warning: Option<String>,
    /// `None` if the dashboard is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dashboard_url: Option<String>,
    /// This and the next are `None` from a node whose binary does not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_usage: Option<crate::node::reclaim::DiskUsage>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_usage: Option<whisp_invoke::shortage::MemoryUsage>,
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

/// Where the parts of a [`Status`] come from.
pub(crate) struct StatusCollector {
    pub config: Arc<NodeConfig>,
    /// As bound: the configured port may be 0.
    pub api_addr: std::net::SocketAddr,
    pub started_ms: u64,
    pub groups: Groups,
    pub pools: Pools,
    pub backend: Arc<dyn Backend>,
    /// This node takes no new work.
    pub draining: Arc<AtomicBool>,
    /// Kinds that actions can have here.
    pub kinds: Vec<String>,
}

impl StatusCollector {
    pub fn preferred_leaders(&self) -> Result<BTreeMap<String, u64>, StoreError> {
        let map = self.groups.setting::<ShardMap>(ShardMap::SETTING)?.map(|map| map.value).unwrap_or_default();
        let preferred = |shard| Some((GroupId::Shard(shard).to_string(), map.replicas(shard).first()?.0));
        Ok(self.groups.shards().filter_map(preferred).collect())
    }

    /// Blocking: reads the store.
    ///
    /// # Errors
    /// [`StoreError`] if that fails.
    pub fn collect(&self) -> Result<Status, StoreError> {
        let space = self.groups.store().space();
        let sessions = self.groups.store().meta().sessions()?;
        let sessions = sessions.into_iter().filter(|newest| newest.open).map(|open| SessionStatus {
            node: open.session.node.0,
            node_name: open.node_name,
            incarnation: open.session.incarnation,
        });
        let mut containers = self.pools.report();
        // The pools' own flag is set only at shutdown.
        containers.draining |= self.draining.load(Ordering::SeqCst);
        Ok(Status {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node: self.groups.node().0,
            node_name: self.config.node_name.clone(),
            pid: std::process::id(),
            uptime_ms: clock::unix_ms().saturating_sub(self.started_ms),
            data_dir: self.config.data_dir.clone(),
            disk: DiskStatus {
                free_bytes: space.free_bytes(),
                min_free_bytes: space.min_free_bytes(),
                is_short: space.was_short(),
            },
            api_addr: self.api_addr.to_string(),
            dev: self.config.dev,
            resident_bytes: metrics::resident_bytes(),
            backend: BackendStatus {
                name: self.backend.name().to_owned(),
                kinds: self.kinds.clone(),
                warnings: self.backend.warnings(),
            },
            containers,
            cluster_id: self.groups.settings().cluster_id.clone(),
            groups: self.groups.report(),
            sessions: sessions.collect(),
        })
    }
}
