//! Starts a node's parts in dependency order. `execution` and `features` list theirs in the same way.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use whisp_base::{clock, task, test_hooks};
use whisp_containers::manifest::Manifest;

use super::{
    Node, NodeError, Shared, administration, apps, backends, dashboard, execution, features,
    joining::{self, Joined},
    public_api, rejoin, telemetry, threads, tls,
};
use crate::{api::Serving, backup, config::NodeConfig, metrics};

impl Node {
    /// Starts everything and returns once requests are served. Runs on an actix system.
    ///
    /// # Errors
    /// [`NodeError`]; nothing is left running.
    pub async fn launch(mut config: NodeConfig) -> Result<Self, NodeError> {
        let started_ms = clock::unix_ms();
        let manifest = match &config.containers.runtimes_manifest {
            None => Manifest::upstream(),
            Some(path) => Manifest::read(path)?,
        };
        prepare_data_dir(&config.data_dir)?;
        let first_start =
            backup::FirstStart::check(&config).map_err(NodeError::io("cannot start the restored node"))?;

        // Bind first, so that an address conflict is found before any state changes.
        let (api_socket, api_addr) = public_api::bind(&config)?;
        let metrics_socket = telemetry::MetricsSocket::bind(&config)?;
        let tls = tls::bind(&config)?;
        let dashboard = dashboard::bind(&config)?;
        rejoin::prepare(&mut config).await?;
        let raft = threads::start("raft", config.resources.raft_threads)?;
        let work = threads::start("work", config.resources.work_threads)?;

        let (cluster, reporter) = joining::join(&Arc::new(config), api_addr, &raft, &work).await?;
        if let Some(first_start) = first_start {
            first_start.finish(&cluster.groups).await.map_err(NodeError::io("cannot record the restore"))?;
        }
        let config = cluster.settings.started();
        let mut registry = metrics::registry(&config.node_name, started_ms);
        metrics::register_store(&mut registry, cluster.store.clone());
        let (backend, egress) = backends::start(&config, &manifest, api_addr, &work, &mut registry).await?;
        let tls = match tls {
            Some(bound) => Some(bound.start(&cluster, &work, &mut registry).await?),
            None => None,
        };
        let public_url = tls::public_url(&config, api_addr, tls.as_ref());
        let shared = Shared {
            config: &config,
            cluster: &cluster,
            egress: &egress,
            api_addr,
            api_host: backend.gateway().map_or(api_addr, |gateway| SocketAddr::new(gateway, api_addr.port())),
            public_url: &public_url,
            started_ms,
            raft: raft.handle(),
            work: work.handle(),
        };
        // Recovered work may call the API at once. Its connections wait in the accept queue until the API is served.
        let plain_sockets = public_api::listen_plain(&shared, api_socket)?;
        let execution = execution::start(&shared, &manifest, backend, &mut registry).await?;
        delay_for_test().await;
        let (features, keep_workers) = features::start(&shared, &execution, tls.as_ref(), &mut registry).await?;
        let feeds = features.feeds.clone();
        let gateway = features.gateway.clone();

        // The admin socket, then the public API.
        let (admin, admin_server) =
            administration::start(&shared, &execution, &features, tls.as_ref(), dashboard.as_ref(), registry)?;
        drop(reporter);
        let sockets = public_api::listen(&shared, plain_sockets, tls, dashboard, admin.tls.as_ref())?;
        let rollout_driver = apps::start_rollouts(&shared, &execution, &features.apps);
        apps::start_schedules(&shared, &execution, &feeds, &rollout_driver);
        let release_holds = crate::hold_release::run(
            cluster.groups.clone(),
            execution.entities.clone(),
            execution.invoker.clone(),
            rollout_driver.clone(),
        );
        task::spawn_on(work.handle(), release_holds);
        let serving = Serving::default();
        let (api_server, listeners) = public_api::start(&shared, &execution, features, &admin, &serving, sockets)?;
        let mut servers = vec![api_server.handle(), admin_server.handle()];
        servers.extend(metrics_socket.serve(&admin.registry)?);
        actix_web::rt::spawn(api_server);
        actix_web::rt::spawn(admin_server);
        // Workers may call the API as soon as they start.
        task::spawn_on(work.handle(), keep_workers);
        cluster.become_ready(&config, &serving, work.handle());

        let Joined { groups, members, draining, identity_check, rejoining, .. } = cluster;
        let execution::Execution { invoker, app_runner, pools, backend, session_renewal, .. } = execution;
        Ok(Self {
            config,
            api_addr,
            tls_addr: admin.tls.as_ref().map(|tls| tls.address),
            serving,
            listeners,
            invoker,
            app_runner,
            pools,
            backend,
            egress,
            feeds,
            gateway,
            groups,
            members,
            draining,
            identity_check,
            session_renewal,
            rejoining,
            rollout_driver,
            servers,
            admin,
            raft,
            work,
        })
    }
}

async fn delay_for_test() {
    if let Some(seconds) = test_hooks::value("STARTUP_DELAY_SECONDS").and_then(|text| text.parse().ok()) {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }
}

fn prepare_data_dir(data_dir: &Path) -> Result<(), NodeError> {
    std::fs::create_dir_all(data_dir)
        .map_err(|source| NodeError::DataDir { path: data_dir.display().to_string(), source })?;
    if data_dir.join(backup::UNFINISHED).exists() {
        // Starting would bootstrap an empty cluster next to the partial restore.
        return Err(NodeError::HalfRestored(data_dir.display().to_string()));
    }
    Ok(())
}
