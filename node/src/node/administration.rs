//! Assembles the admin API, and offers it to peers and on the local socket.

use std::sync::Arc;

use actix_web::dev::Server;
use prometheus_client::registry::Registry;

use super::{NodeError, Shared, dashboard, execution::Execution, features::Features, joining::Joined, tls::Tls};
use crate::admin::{self, AdminState, Nodes, Reporter, StatusCollector};

/// The socket answers once the returned server is spawned.
pub(super) fn start(
    shared: &Shared<'_>,
    execution: &Execution,
    features: &Features,
    tls: Option<&Tls>,
    dashboard: Option<&dashboard::Bound>,
    registry: Registry,
) -> Result<(AdminState, Server), NodeError> {
    let Shared { config, api_addr, started_ms, work, .. } = *shared;
    let Joined { groups, members, draining, token, .. } = shared.cluster;
    let Execution { backend, pools, invoker, usable_kinds, .. } = execution;
    let status = StatusCollector {
        config: Arc::clone(config),
        api_addr,
        started_ms,
        groups: groups.clone(),
        pools: pools.clone(),
        backend: Arc::clone(backend),
        draining: Arc::clone(draining),
        kinds: usable_kinds.clone(),
    };
    let nodes = Nodes {
        groups: groups.clone(),
        members: members.clone(),
        invoker: invoker.clone(),
        task_list: execution.tasks.clone(),
        api_addr: api_addr.to_string(),
        draining: Arc::clone(draining),
        token: token.clone(),
    };
    let tls_source = tls.map(|tls| tls.source.clone());
    let copy = crate::legacy::RollbackCopy::of(&config.data_dir);
    let admin = AdminState {
        users: features.users.clone(),
        nodes,
        backup: features.backup.clone(),
        status: Arc::new(status),
        diagnosis: features.diagnosis.clone(),
        registry: Arc::new(registry),
        scrape: crate::api::metrics_response,
        usage: features.usage.clone(),
        dashboard_url: dashboard.map(|dashboard| dashboard.url(tls_source.as_ref())),
        tls: tls_source,
        migration_warning: Arc::new(move || copy.warning()),
        apps: features.apps.apps.clone(),
        notifier: features.notifier.clone(),
        gateway: features.gateway.clone(),
        feeds: features.feeds.clone(),
        disk_meter: features.disk_meter.clone(),
    };
    admin::purge::start(&admin, work);
    Reporter::new(&admin).serve_peers(work);
    let admin_server = admin::start_server(&config.data_dir, admin.clone())
        .map_err(NodeError::io("cannot create the admin socket"))?;
    Ok((admin, admin_server))
}
