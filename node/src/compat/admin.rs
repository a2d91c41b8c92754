//! The released forms of the admin API's state.

use std::{
    path::Path,
    sync::{Arc, atomic::AtomicBool},
};

use actix_web::{HttpResponse, ResponseError, dev::Server, http::StatusCode};
use prometheus_client::registry::Registry;
use raft_store::StoreError;
use whisp_admin_api::Prices;
use whisp_cluster::raft::Groups;
use whisp_containers::{Pools, backend::Backend};
use whisp_entities::auth::Users;
use whisp_invoke::usage::Reports;

use super::config::{Config, Settings};
use crate::{
    admin::{AdminState, Nodes, NodesError, Refusal, Status, StatusCollector, start_server},
    backup,
    config::NodeConfig,
};

/// State shared by the admin handlers.
#[derive(Clone)]
pub struct Admin {
    pub users: Users,
    pub nodes: Nodes,
    pub backup: backup::Source,
    pub status: Arc<StatusSource>,
    pub registry: Arc<Registry>,
}

/// Where the parts of a [`Status`] come from.
pub struct StatusSource {
    pub config: Arc<Config>,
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

/// Serves administration on the socket in `data_dir`, which must be this process's own. The server runs once it is
/// awaited or spawned on an actix system.
///
/// # Errors
/// If the socket cannot be made.
pub fn serve(data_dir: &Path, admin: Admin) -> std::io::Result<Server> {
    let (groups, invoker) = (admin.nodes.groups.clone(), admin.nodes.invoker.clone());
    let status = Arc::new(admin.status.collector());
    let state = AdminState {
        diagnosis: crate::admin::problems::Diagnosis {
            settings: crate::shared_settings::SharedSettings::new(Arc::clone(&status.config)),
            clocks: Default::default(),
            groups,
            invoker,
            pools: status.pools.clone(),
            blobs: admin.backup.blobs.clone(),
        },
        usage: Reports::new(admin.nodes.groups.clone(), Prices::default().into()),
        users: admin.users,
        nodes: admin.nodes,
        backup: admin.backup,
        status,
        registry: admin.registry,
        scrape: crate::api::metrics_response,
        tls: None,
        dashboard_url: None,
        apps: None,
        notifier: None,
        gateway: None,
        feeds: None,
        disk_meter: None,
    };
    start_server(data_dir, state)
}

impl Admin {
    pub(super) fn of(state: &AdminState) -> Self {
        let AdminState { users, nodes, backup, status, registry, .. } = state.clone();
        let status = StatusSource {
            config: Arc::new(Config::of(NodeConfig::clone(&status.config))),
            api_addr: status.api_addr,
            started_ms: status.started_ms,
            groups: status.groups.clone(),
            pools: status.pools.clone(),
            backend: Arc::clone(&status.backend),
            draining: Arc::clone(&status.draining),
            kinds: status.kinds.clone(),
        };
        Self { users, nodes, backup, status: Arc::new(status), registry }
    }
}

impl StatusSource {
    /// Blocking: reads the store.
    ///
    /// # Errors
    /// [`StoreError`] if that fails.
    pub fn collect(&self) -> Result<Status, StoreError> {
        self.collector().collect()
    }

    fn collector(&self) -> StatusCollector {
        StatusCollector {
            config: Arc::new(Settings::from(Config::clone(&self.config)).into_complete()),
            api_addr: self.api_addr,
            started_ms: self.started_ms,
            groups: self.groups.clone(),
            pools: self.pools.clone(),
            backend: Arc::clone(&self.backend),
            draining: Arc::clone(&self.draining),
            kinds: self.kinds.clone(),
        }
    }
}

impl ResponseError for NodesError {
    fn status_code(&self) -> StatusCode {
        if self.is_askers() { StatusCode::BAD_REQUEST } else { StatusCode::SERVICE_UNAVAILABLE }
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).json(Refusal { error: self.to_string() })
    }
}
