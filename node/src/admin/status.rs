//! What `whisp status` shows.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use protocol::cluster::ShardMap;
use raft_store::{GroupId, StoreError};
use whisp_admin_api::{BackendStatus, DiskStatus, SessionStatus, Status};
use whisp_base::clock;
use whisp_cluster::raft::Groups;
use whisp_containers::{backend::Backend, pool::Pools};

use crate::{config::NodeConfig, metrics};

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
                min_free_bytes: space.margin_bytes(),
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
