//! Starts a node's parts in dependency order.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use rustix::net;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use whisp_base::{clock, task};
use whisp_cluster::{blobs::SharedBlobs, raft::Groups, sessions::lifecycle};
use whisp_containers::{PoolConfig, Pools, kinds::Kinds, manifest::Manifest, metrics::PoolMetrics, prewarm::StemCell};
use whisp_entities::{
    Entities,
    auth::{self, Authenticator, Users},
    collect,
};
use whisp_invoke::{
    InvokeConfig, Invoker, Parts, Remote,
    activations::{
        dead_letters::DeadLetters, metrics::ActivationMetrics, ordering_metrics::OrderingGauges, query::Activations,
        retention,
    },
    logs::AppLogs,
    usage::Reports,
};

use super::{
    Node, NodeError, Shared, backends, bind, catalog, dashboard, feeds, gateway, guest,
    joining::{self, Joined},
    listen, open, reclaim, telemetry, threads, tls, toolchains,
};
use crate::{
    admin::{self, AdminState, Nodes, Reporter, StatusCollector, problems::Diagnosis},
    api::{self, ActivationStats, ApiState, HttpMetrics, Services, Serving},
    backup,
    config::{ApiHost, NodeConfig},
    metrics,
};

/// Without an idle timeout, containers of replaced and deleted versions are removed after this long without use.
const OBSOLETE_AFTER: Duration = Duration::from_secs(600);
/// How long the founder of an empty cluster listens for the members of an earlier one before it reports ready.
const FOUNDER_DELAY: Duration = Duration::from_millis(1500);

impl Node {
    /// Starts everything and returns once requests are served. Runs on an actix system.
    ///
    /// # Errors
    /// [`NodeError`]; nothing is left running.
    pub(crate) async fn launch(config: NodeConfig) -> Result<Self, NodeError> {
        let started_ms = clock::unix_ms();
        let config = Arc::new(config);
        let manifest = match &config.containers.runtimes_manifest {
            None => Manifest::upstream(),
            Some(path) => Manifest::read(path)?,
        };
        let data_dir = &config.data_dir;
        std::fs::create_dir_all(data_dir)
            .map_err(|source| NodeError::DataDir { path: data_dir.display().to_string(), source })?;
        if data_dir.join(backup::UNFINISHED).exists() {
            // Starting would bootstrap an empty cluster next to the partial restore.
            return Err(NodeError::HalfRestored(data_dir.display().to_string()));
        }
        // Bind first, so that an address conflict is found before any state changes.
        let bound = bind(config.http.api_addr)?;
        let api_addr = net::getsockname(&bound).and_then(SocketAddr::try_from);
        let api_addr = api_addr.map_err(|error| NodeError::io("cannot get the API address")(error.into()))?;
        let metrics_socket = telemetry::MetricsSocket::bind(&config)?;
        let tls = tls::bind(&config)?;
        let dashboard = dashboard::bind(&config)?;
        let raft = threads::start("raft", config.resources.raft_threads)?;
        let work = threads::start("work", config.resources.work_threads)?;

        // Cluster membership.
        let Joined {
            token,
            key,
            address,
            store,
            groups,
            members,
            directory,
            entity_caches,
            records,
            inbox,
            draining,
            own_code,
            lost,
            identity_check,
            reporter,
        } = joining::join(&config, api_addr, &raft, &work).await?;
        let joined_at = Instant::now();

        // Container backend and pools.
        let mut registry = metrics::registry(&config.node_name, started_ms);
        metrics::register_store(&mut registry, store);
        let (backend, egress) = backends::start(&config, &manifest, api_addr, &work, &mut registry).await?;
        let tls = match tls {
            Some(bound) => Some(bound.start(&groups, &key, &work, &mut registry).await?),
            None => None,
        };
        let public_url = tls::public_url(&config, api_addr, tls.as_ref());
        let builds = api::builds::Builds { builder: backend.builder(), key: key.clone() };
        let (catalog, backend) = catalog::wrap(backend, &egress, &config, &public_url);
        let kinds = Kinds::new(&manifest, &backend.kinds())
            .with_executables_only(backend.executables_only())
            .with_image_pulls(backend.images().is_some())
            .with_builds(&*backend);
        backends::warn_of_missing(&manifest, &kinds.including([]));
        let usable_kinds = kinds.usable(backend.kinds());
        let blobs = SharedBlobs::of(&groups, data_dir, work.handle())?;
        // Cannot fail: the cell is set only here.
        let _ = own_code.set(blobs.clone());
        whisp_cluster::metrics::register(&mut registry, groups.clone(), members.clone(), blobs.clone());
        let (limits, keyring) = (config.limits.clone(), config.parameter_storage.clone());
        let backup = backup::Source { groups: groups.clone(), blobs: blobs.clone(), key: key.clone() };
        let entities = Entities::open(whisp_entities::Setup {
            groups: groups.clone(),
            caches: entity_caches,
            kinds,
            members: members.clone(),
            limits,
            blobs,
            keyring,
            data_key: Some(key.clone()),
            kept_versions: config.versions.keep,
        });
        toolchains::start(backend.toolchains(), &entities, &backup.blobs, work.handle());
        let api_host = backend.gateway().map_or(api_addr, |gateway| SocketAddr::new(gateway, api_addr.port()));
        let api_url = match config.api_host {
            ApiHost::Private => format!("http://{api_host}"),
            ApiHost::Public => public_url.clone(),
        };
        // Runtimes for executables pass on only the variables that begin with `__OW_`.
        let env = vec![("__OW_API_HOST".to_owned(), api_url), ("__OW_PUBLIC_URL".to_owned(), public_url.clone())];
        let pool_config = PoolConfig {
            node: groups.node(),
            limits: (&config.containers).into(),
            stem_cells: StemCell::configured(&config.containers, &manifest, entities.kinds()),
            prewarm_interval: config.containers.prewarm_interval,
            env,
        };
        let pool_metrics = PoolMetrics::register(&mut registry);
        let arbiters = config.resources.actor_threads;
        let pools = Pools::start_with(pool_config, Arc::clone(&backend), work.handle().clone(), pool_metrics, arbiters)
            .map_err(NodeError::io("cannot start the actors' thread"))?;
        task::spawn_on(work.handle(), pools.clone().run_trials());
        if let Ok(builder) = &builds.builder {
            let pools = pools.clone();
            builder.reclaim_with(Box::new(move |bytes| pools.reclaim_memory(bytes)));
        }

        // Invocation.
        task::spawn_on(work.handle(), records.clone().send_kept());
        metrics::list::RECORDS_DROPPED.register(&mut registry, records.dropped().clone());
        let keys = Arc::new(Authenticator::new(directory, key.clone(), config.auth.failed_logins_per_minute));
        task::spawn_on(work.handle(), auth::RoleKeys::new(groups.clone(), keys.clone()).keep_saving_uses());
        let parts = Parts {
            config: InvokeConfig::new(&config.activations),
            groups: groups.clone(),
            entities: entities.clone(),
            keys: keys.clone(),
            pools: pools.clone(),
            remote: Remote::new(members.clone(), Arc::clone(&draining)),
            records,
            metrics: ActivationMetrics::register(&mut registry),
            background: work.handle().clone(),
        };
        let app_logs = AppLogs::open(data_dir.join("logs"), config.logs);
        let grants = whisp_invoke::kv::grants::Grants::new(api_host);
        let invoker = Invoker::start(whisp_invoke::Setup {
            parts,
            dead_letters: DeadLetters::register(groups.clone(), config.dead_letters, &mut registry),
            app_logs: Some(app_logs.map_err(NodeError::io("cannot open the directory `logs` of the data directory"))?),
            tracer: telemetry::start_tracing(&config, &mut registry).await?,
            grants: Some(grants.clone()),
            check_web_result: crate::api::unsendable,
        });
        // Kinds must be known before any work is placed.
        task::spawn_on(work.handle(), invoker.publish_kinds(Arc::clone(&backend)));
        task::spawn_on(work.handle(), invoker.clone().log_kind_warnings());
        let obsolete_after = match config.containers.idle_timeout {
            whisp_containers::config::NO_IDLE_TIMEOUT => OBSOLETE_AFTER,
            configured => configured.max(OBSOLETE_AFTER),
        };
        task::spawn_on(work.handle(), invoker.clone().remove_obsolete_containers(obsolete_after));
        task::spawn_on(work.handle(), invoker.clone().mark_replaced_containers());
        if lost > 0 {
            tracing::info!(lost, "activations interrupted by the restart were recorded as lost");
        }
        task::spawn_on(work.handle(), invoker.clone().take_over(inbox));
        if !address.is_empty() {
            invoker.run_for_others();
            invoker.serve_cancellations();
            invoker.serve_logs();
            task::spawn_on(work.handle(), invoker.clone().tell_load());
            task::spawn_on(work.handle(), invoker.clone().release_on_low_disk_space());
        }
        let session_renewal = groups.stopped().child_token();
        task::spawn_on(
            raft.handle(),
            renew_session(groups.clone(), invoker.clone(), config.node_name.clone(), session_renewal.clone()),
        );
        task::spawn_on(work.handle(), retention::run(groups.clone(), config.activations.retention));
        task::spawn_on(work.handle(), OrderingGauges::register(&mut registry).keep_sampling(groups.clone()));
        task::spawn_on(work.handle(), collect::run(entities.clone()));

        // Event sources and the gateway.
        let shared = Shared {
            config: &config,
            groups: &groups,
            members: &members,
            key: &key,
            invoker: &invoker,
            egress: &egress,
            draining: &draining,
            public_url: &public_url,
            work: work.handle(),
        };
        let feeds = feeds::start(&shared, &mut registry);
        catalog::start(&shared, catalog, &feeds, &keys).await;
        let sso =
            crate::sso::Sso::new(&config.sso, shared.work).map_err(NodeError::io("cannot set up sso.providers"))?;
        let gateway = gateway::start(&shared, gateway::host_names(&shared, api_addr, tls.as_ref()), &mut registry);
        // Clients' connections may take half of the file descriptors, and the store needs some too.
        let app_connections = usize::try_from(api::descriptors() / 8 * 3).unwrap_or(usize::MAX);
        let apps = invoker.start_apps(config.apps.limits, app_connections, &mut registry);
        let hosts = gateway.clone();
        apps.set_origins(Box::new(move |app| api::probe_origins(&hosts, app)));
        // The probes of warm containers need the host names.
        task::spawn_on(work.handle(), invoker.keep_warm(&mut registry));
        let prefetcher = whisp_invoke::Prefetcher::start(&invoker, Arc::clone(&backend), &mut registry);
        let keep_workers = invoker.keep_workers(config.cluster.isolated_serving, &mut registry);
        let app_files = api::AppFiles::new(api::AppStorage {
            memory: config.apps.static_memory,
            max_index: config.apps.static_index,
            disk: config.apps.static_disk,
            directory: data_dir.clone(),
            is_disk_short: Box::new({
                let store = groups.store().clone();
                move || store.space().is_short()
            }),
        });
        let disk_meter = reclaim::DiskMeter {
            data_dir: data_dir.clone(),
            store: groups.store().clone(),
            stores: backend.disk_stores(),
            sites: app_files.clone(),
        };
        let disk = reclaim::start(&disk_meter, &entities, &pools, work.handle());
        let usage = Reports::new(groups.clone(), config.prices.clone());

        if !address.is_empty() && config.cluster.join.is_empty() && groups.is_unused() {
            tokio::time::sleep_until(joined_at + FOUNDER_DELAY).await;
        }

        // The admin socket, then the public API.
        let users = Users::new(groups.clone(), key);
        tokio::select! {
            updated = guest::update(&users, &config) => updated?,
            () = groups.forgotten() => return Err(NodeError::Removed(groups.node())),
            rejection = identity_check.monitor(&groups) => return Err(NodeError::rejected(rejection)),
        }
        metrics::register_work(&mut registry, pools.clone(), invoker.clone());
        let diagnosis = Diagnosis {
            config: Arc::clone(&config),
            groups: groups.clone(),
            invoker: invoker.clone(),
            pools: pools.clone(),
            blobs: backup.blobs.clone(),
        };
        registry.register_collector(Box::new(diagnosis.clone()));
        task::spawn_on(work.handle(), admin::disk_metric::register(disk_meter.clone(), &mut registry));
        let http_metrics = HttpMetrics::register(&mut registry);
        let idempotency = api::Idempotency::new(config.idempotency, &mut registry);
        let kv = Arc::new(whisp_invoke::kv::Kv::new(groups.clone(), disk, config.max_state_size, &mut registry));
        task::spawn_on(work.handle(), Arc::clone(&kv).keep_reclaiming());
        let cancellations = api::CancellationMetrics::register(&mut registry);
        backup::schedule::start(&backup, &config, work.handle(), &mut registry);
        let registry = Arc::new(registry);
        let status = StatusCollector {
            config: Arc::clone(&config),
            api_addr,
            started_ms,
            groups: groups.clone(),
            pools: pools.clone(),
            backend: Arc::clone(&backend),
            draining: Arc::clone(&draining),
            kinds: usable_kinds,
        };
        let nodes = Nodes {
            groups: groups.clone(),
            members: members.clone(),
            invoker: invoker.clone(),
            api_addr: api_addr.to_string(),
            draining: Arc::clone(&draining),
            token,
        };
        let tls_source = tls.as_ref().map(|tls| tls.source.clone());
        let tls_addr = tls_source.as_ref().map(|tls| tls.address);
        let admin = AdminState {
            users,
            nodes,
            backup,
            status: Arc::new(status),
            diagnosis,
            registry: Arc::clone(&registry),
            usage: usage.clone(),
            host_names: gateway.host_names().clone(),
            dashboard_url: dashboard.as_ref().map(|dashboard| dashboard.url(tls_source.as_ref())),
            tls: tls_source,
            apps: Some(apps.clone()),
            gateway: Some(gateway.clone()),
            disk_meter: Some(disk_meter),
        };
        admin::purge::serve_peers(&admin, work.handle());
        Reporter::new(&admin).serve_peers(work.handle());
        let admin_server =
            admin::start_server(data_dir, admin.clone()).map_err(NodeError::io("cannot create the admin socket"))?;
        drop(reporter);
        let mut listeners = vec![open(bound, api_addr)?];
        if api_host.ip() != api_addr.ip() && !api_addr.ip().is_unspecified() {
            // The only address on this host that containers can reach.
            match listen(api_host) {
                Ok(listener) => listeners.push(listener),
                Err(error) if api_host.ip().is_loopback() => {
                    tracing::warn!(
                        %error,
                        "failed to listen on the API address for actions; they may reach another process there"
                    );
                }
                Err(error) => return Err(error),
            }
        }
        let tls = tls.map(tls::Tls::listen).transpose()?;
        let dashboard = dashboard.map(|bound| bound.listen(&public_url, admin.tls.as_ref())).transpose()?;
        let app_service = api::AppService {
            apps,
            files: app_files,
            max_body: config.apps.max_body,
            compresses: config.apps.compress,
        };
        let rollouts = crate::rollouts::RolloutDriver {
            groups: groups.clone(),
            entities: entities.clone(),
            invoker: invoker.clone(),
            service: app_service.clone(),
        };
        let rollout_driver = groups.stopped().child_token();
        task::spawn_on(work.handle(), rollouts.run(rollout_driver.clone()));
        let serving = Serving::default();
        let state = ApiState {
            entities,
            activations: Activations::new(groups.clone()),
            invoker: invoker.clone(),
            keys,
            registry,
            metrics: http_metrics,
            serving: serving.clone(),
            groups: groups.clone(),
            isolated_serving: config.cluster.isolated_serving,
            services: Some(Services {
                activation_stats: ActivationStats::new(&config),
                admin: admin::remote::Remote::new(admin.clone(), backend.gateway().is_some_and(|ip| ip.is_loopback())),
                apps: app_service,
                builds,
                cancellations,
                certificates: admin.tls.as_ref().map(|tls| tls.certificates.clone()),
                idempotency,
                feeds: feeds.clone(),
                grants,
                gateway: gateway.clone(),
                kv,
                prefetcher,
                sso,
                usage,
                serves_metrics: config.metrics.on_api,
            }),
        };
        let (api_server, listeners) = api::start_server(&config.http, &config.proxy, state, listeners, tls, dashboard)
            .map_err(NodeError::io("cannot serve the API"))?;
        let mut servers = vec![api_server.handle(), admin_server.handle()];
        servers.extend(metrics_socket.serve(&admin.registry)?);
        actix_web::rt::spawn(api_server);
        actix_web::rt::spawn(admin_server);
        // Workers may call the API as soon as they start.
        task::spawn_on(work.handle(), keep_workers);
        serving.ready();
        Ok(Self {
            config,
            api_addr,
            tls_addr,
            serving,
            listeners,
            invoker,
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
            rollout_driver,
            servers,
            admin,
            released_admin: OnceLock::new(),
            raft,
            work,
        })
    }
}

/// Opens a new session whenever the current one expires, as it does when the process stalls for seconds. Shard leaders
/// fence the work started in the expired session.
async fn renew_session(groups: Groups, invoker: Invoker, name: String, session_renewal: CancellationToken) {
    let forever = async {
        loop {
            lifecycle::expired(&groups).await;
            tracing::warn!("session expired; other nodes take over the activations accepted by this node");
            invoker.end_session();
            while let Err(error) = lifecycle::next(&groups, &name).await {
                tracing::error!(%error, "failed to open a session; accepting no activations until a retry succeeds");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            invoker.begin_session();
        }
    };
    session_renewal.run_until_cancelled(forever).await;
}
