//! Assembles a node: startup order, draining and shutdown.

pub(crate) mod backends;
mod catalog;
mod egress;
mod feeds;
mod gateway;
mod joining;
pub(crate) mod system;
mod telemetry;
mod threads;
mod tls;

use std::{
    net::{SocketAddr, TcpListener},
    os::fd::OwnedFd,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use actix_web::dev::ServerHandle;
use prometheus_client::registry::Registry;
use protocol::NodeId;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use tokio_util::sync::CancellationToken;
use whisp_base::clock;
use whisp_cluster::{
    blobs::{SharedBlobs, files::BlobError},
    data_key::DataKey,
    membership::{TableError, bootstrap::EnterError, reconciler},
    raft::{Groups, StartError},
    read_lease::timers::TimersError,
    sessions::{lifecycle, lifecycle::SessionError},
};
use whisp_containers::{
    PoolConfig, Pools,
    backend::{Backend, docker, process},
    kinds::Kinds,
    manifest::{Manifest, ManifestError},
    metrics::PoolMetrics,
    prewarm::StemCell,
};
use whisp_egress::Egress;
use whisp_feeds::Feeds;
use whisp_gateway::Gateway;
use whisp_transport::liveness::Members;

use self::{
    joining::Joined,
    threads::{Threads, on},
};
use crate::{
    activations::{metrics::ActivationMetrics, query::Activations, retention},
    admin,
    admin::{Admin, Nodes, StatusSource},
    api,
    api::{AppState, HttpMetrics, Listeners, Services, Serving},
    auth,
    auth::{Authenticator, Users},
    backup,
    config::{Config, Settings},
    entities::{Entities, collect},
    invoke::{InvokeConfig, Invoker, Parts, remote::Remote},
    metrics,
    usage::Reports,
};

/// Containers that are still leased when a node stops are given this long before they are killed.
const LEASE_GRACE: Duration = Duration::from_secs(2);
/// Timeout for closing the store. Tasks normally release it within milliseconds of shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Length of the TCP accept queue.
const LISTEN_BACKLOG: i32 = 1024;
/// The shortest shutdown delay of a node with peers, which learn through gossip that it is draining.
const MIN_CLUSTER_DELAY: Duration = Duration::from_secs(2);

/// Why a node failed to start or stopped.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("cannot create the data directory {path}: {source}")]
    DataDir { path: String, source: std::io::Error },
    #[error("{0} contains an incomplete restore; wait for `whisp cluster restore` to finish, or run it again")]
    HalfRestored(String),
    #[error("cannot listen on {address}: {source}")]
    Listen { address: SocketAddr, source: std::io::Error },
    #[error(transparent)]
    Enter(#[from] EnterError),
    #[error(transparent)]
    Timers(#[from] TimersError),
    #[error(transparent)]
    Table(#[from] TableError),
    #[error(transparent)]
    Open(#[from] raft_store::OpenError),
    #[error(transparent)]
    Store(#[from] raft_store::StoreError),
    #[error(transparent)]
    Groups(#[from] StartError),
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error(transparent)]
    Blobs(#[from] BlobError),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(transparent)]
    Process(#[from] process::StartError),
    #[error(transparent)]
    Docker(#[from] docker::StartError),
    #[error("failed to update the guest user: {0}")]
    Guest(#[from] auth::UserError),
    #[error("a Raft group failed: {0}; fix the cause and restart the node")]
    Failed(String),
    #[error("node {0} was removed from the cluster; it can join as a new node with an empty data directory")]
    Removed(NodeId),
    #[error("{what}: {source}")]
    Io { what: &'static str, source: std::io::Error },
}

impl NodeError {
    fn io(what: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Io { what, source }
    }
}

/// The parts that feeds, the catalog and the gateway are built on.
struct Shared<'a> {
    settings: &'a Settings,
    groups: &'a Groups,
    members: &'a Members,
    key: &'a DataKey,
    invoker: &'a Invoker,
    egress: &'a Egress,
    draining: &'a Arc<AtomicBool>,
    public_url: &'a str,
    work: &'a tokio::runtime::Handle,
}

/// A running node.
pub struct Node {
    config: Arc<Config>,
    api_addr: SocketAddr,
    tls_addr: Option<SocketAddr>,
    serving: Serving,
    listeners: Listeners,
    /// `http.shutdown_delay`.
    shutdown_delay: Option<Duration>,
    invoker: Invoker,
    pools: Pools,
    backend: Arc<dyn Backend>,
    egress: Egress,
    feeds: Feeds,
    gateway: Gateway,
    groups: Groups,
    members: Members,
    /// Set while the node takes no new work and leads no group.
    draining: Arc<AtomicBool>,
    /// Cancelled at shutdown to stop session renewal.
    session_renewal: CancellationToken,
    servers: Vec<ServerHandle>,
    admin: Admin,
    /// Dropped last: openraft and the proposers, which must never wait behind requests.
    raft: Threads,
    /// Runs accepted activations and container tasks.
    work: Threads,
}

impl Node {
    /// Runs a node until SIGINT or SIGTERM, then drains it. After a disk failure the node stops on its own, because it
    /// cannot write again until it restarts.
    ///
    /// # Errors
    /// [`NodeError`] if it does not start, or its disk failed.
    pub fn run(config: Config) -> Result<(), NodeError> {
        Self::run_with(config.into())
    }

    /// Like [`Node::run`], with all settings.
    ///
    /// # Errors
    /// As [`Node::run`].
    pub fn run_with(settings: Settings) -> Result<(), NodeError> {
        system::disable_huge_pages();
        system::raise_file_limit();
        let system = actix_web::rt::System::new();
        let (outcome, store) = system.block_on(async {
            let node = Self::start_with(settings).await?;
            let store = node.groups.store().clone();
            node.announce();
            let outcome = tokio::select! {
                signal = system::stop_signal() => signal.map_err(NodeError::io("cannot listen for signals")),
                cause = node.groups.failed() => Err(NodeError::Failed(cause)),
                () = node.groups.follow_table() => Err(NodeError::Removed(node.groups.node())),
            };
            match &outcome {
                Ok(()) => {}
                Err(NodeError::Removed(_)) => {
                    tracing::warn!("this node was removed; keep it running and keep its data until it exits");
                }
                Err(error) => tracing::error!(%error, "fatal node error"),
            }
            tracing::info!("stopping: waiting for running activations; a second signal stops immediately");
            if matches!(outcome, Err(NodeError::Failed(_))) {
                node.serving.drain();
            }
            let leave = async {
                node.drain().await;
                if matches!(outcome, Err(NodeError::Removed(_))) {
                    tracing::info!(
                        "waiting for replicas to move to other nodes; their groups may need this node for a quorum"
                    );
                    node.groups.end_session();
                    node.groups.forgotten().await;
                }
            };
            let drained = tokio::select! {
                () = leave => true,
                signal = system::stop_signal() => {
                    signal.map_err(NodeError::io("cannot listen for signals"))?;
                    tracing::warn!("stopping immediately");
                    false
                }
            };
            node.stop(drained).await;
            Ok::<_, NodeError>((outcome, store))
        })?;
        drop(system);
        // RocksDB may abort a process that exits with the database open.
        if let Err(error) = store.close(CLOSE_TIMEOUT) {
            tracing::warn!(%error, "failed to close the database");
        }
        outcome
    }

    /// Starts everything and returns once requests are served. Runs on an actix system.
    ///
    /// # Errors
    /// [`NodeError`]; nothing is left running.
    pub async fn start(config: Config) -> Result<Self, NodeError> {
        Self::start_with(config.into()).await
    }

    /// Like [`Node::start`], with all settings.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub async fn start_with(settings: Settings) -> Result<Self, NodeError> {
        let started_ms = clock::unix_ms();
        let config = Arc::new(settings.config.clone());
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
        let metrics_socket = telemetry::MetricsSocket::bind(&settings)?;
        let tls = tls::bind(&settings)?;
        let raft = threads::start("raft", threads::raft_thread_count())?;
        let work = threads::start("work", 2)?;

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
        } = joining::join(&config, settings.timers.configured(&config.raft), api_addr, &raft, &work).await?;

        // Container backend and pools.
        let mut registry = metrics::registry(&config.node_name, started_ms);
        metrics::register_store(&mut registry, store);
        let backend = backends::start(&settings, &manifest, api_addr, &work, &mut registry).await?;
        let egress = egress::start(&settings, api_addr, &work)?;
        let tls = match tls {
            Some(bound) => Some(bound.start(&groups, &key, &work, &mut registry).await?),
            None => None,
        };
        let public_url = tls::public_url(&settings, api_addr, tls.as_ref());
        let (catalog, backend) = catalog::wrap(backend, &egress, &settings, &public_url);
        let kinds = Kinds::new(&manifest, &backend.kinds()).with_executables_only(backend.executables_only());
        backends::warn_of_missing(&manifest, &kinds);
        let usable_kinds = kinds.usable(backend.kinds());
        let blobs = SharedBlobs::of(&groups, data_dir, work.handle())?;
        // Cannot fail: the cell is set only here.
        let _ = own_code.set(blobs.clone());
        whisp_cluster::metrics::register(&mut registry, groups.clone(), members.clone(), blobs.clone());
        let (limits, keyring) = (config.limits.clone(), config.parameter_storage.clone());
        let backup = backup::Source { groups: groups.clone(), blobs: blobs.clone(), key: key.clone() };
        let entities = Entities::new(groups.clone(), entity_caches, kinds, limits, blobs, keyring);
        let api_host = backend.gateway().map_or(api_addr, |gateway| SocketAddr::new(gateway, api_addr.port()));
        let mut env = vec![("__OW_API_HOST".to_owned(), format!("http://{api_host}"))];
        if config.limits.concurrency.max > 1 {
            // OpenWhisk's images refuse a second activation without it.
            env.push(("__OW_ALLOW_CONCURRENT".to_owned(), "true".to_owned()));
        }
        let pool_config = PoolConfig {
            node: groups.node(),
            limits: (&config.containers).into(),
            stem_cells: StemCell::configured(&config.containers, &manifest, entities.kinds()),
            prewarm_interval: config.containers.prewarm_interval,
            env,
        };
        let pool_metrics = PoolMetrics::register(&mut registry);
        let pools = Pools::start(pool_config, Arc::clone(&backend), work.handle().clone(), pool_metrics)
            .map_err(NodeError::io("cannot start the actors' thread"))?;

        // Invocation.
        work.spawn(records.clone().send_kept());
        metrics::list::RECORDS_DROPPED.register(&mut registry, records.dropped().clone());
        let keys = Arc::new(Authenticator::new(directory, key.clone(), config.auth.failed_logins_per_minute));
        let invoker = Invoker::new(Parts {
            config: InvokeConfig::new(&config.activations),
            groups: groups.clone(),
            entities: entities.clone(),
            keys: keys.clone(),
            pools: pools.clone(),
            remote: Remote::new(members.clone(), Arc::clone(&draining)),
            records,
            metrics: ActivationMetrics::register(&mut registry),
            background: work.handle().clone(),
        });
        telemetry::start_tracing(&settings, &invoker, &mut registry).await?;
        // Kinds must be known before any work is placed.
        entities.allow_kinds_of(members.clone());
        work.spawn(invoker.publish_kinds(Arc::clone(&backend)));
        work.spawn(invoker.clone().log_kind_warnings());
        if lost > 0 {
            tracing::info!(lost, "activations interrupted by the restart were recorded as lost");
        }
        work.spawn(invoker.clone().take_over(inbox));
        if !address.is_empty() {
            invoker.run_for_others();
            work.spawn(invoker.clone().tell_load());
        }
        let session_renewal = groups.stopped().child_token();
        raft.spawn(renew_session(groups.clone(), invoker.clone(), config.node_name.clone(), session_renewal.clone()));
        work.spawn(retention::run(groups.clone(), config.activations.retention));
        work.spawn(collect::run(entities.clone()));

        // Event sources and the gateway.
        let shared = Shared {
            settings: &settings,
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
        catalog::start(&shared, catalog, &feeds).await;
        let gateway = gateway::start(&shared, &mut registry);
        let usage = Reports::new(groups.clone(), settings.prices.clone());

        // The admin socket, then the public API.
        let users = Users::new(groups.clone(), key);
        if config.dev {
            auth::create_guest(&users).await?;
        } else {
            auth::remove_guest(&users).await?;
        }
        metrics::register_work(&mut registry, pools.clone(), invoker.clone());
        let http_metrics = HttpMetrics::register(&mut registry);
        let registry = Arc::new(registry);
        let status = StatusSource {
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
        let admin = Admin { users, nodes, backup, status: Arc::new(status), registry: Arc::clone(&registry) };
        let tls_source = tls.as_ref().map(|tls| tls.source.clone());
        let tls_addr = tls_source.as_ref().map(|tls| tls.address);
        let own_hosts = admin::domains::OwnHosts::of(&settings, &public_url);
        let context = admin::Context { admin: admin.clone(), usage: usage.clone(), tls: tls_source, own_hosts };
        let admin_server =
            admin::serve_with(data_dir, context.clone()).map_err(NodeError::io("cannot create the admin socket"))?;
        let serving = Serving::default();
        let state = AppState {
            entities,
            activations: Activations::new(groups.clone()),
            invoker: invoker.clone(),
            keys,
            registry,
            metrics: http_metrics,
            serving: serving.clone(),
            groups: groups.clone(),
            isolated_serving: config.cluster.isolated_serving,
        };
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
        let serves_metrics = settings.metrics.on_api;
        let tls = tls.map(tls::Tls::listen).transpose()?;
        let remote_admin = admin::remote::Remote::new(context, backend.gateway().is_some_and(|ip| ip.is_loopback()));
        let services =
            Services { admin: remote_admin, feeds: feeds.clone(), gateway: gateway.clone(), usage, serves_metrics };
        let (api_server, listeners) =
            api::serve_with(&config.http, &settings.proxy, state, Some(services), listeners, tls)
                .map_err(NodeError::io("cannot serve the API"))?;
        let mut servers = vec![api_server.handle(), admin_server.handle()];
        servers.extend(metrics_socket.serve(&admin.registry)?);
        actix_web::rt::spawn(api_server);
        actix_web::rt::spawn(admin_server);
        serving.ready();
        Ok(Self {
            config,
            api_addr,
            tls_addr,
            serving,
            listeners,
            shutdown_delay: settings.proxy.shutdown_delay,
            invoker,
            pools,
            backend,
            egress,
            feeds,
            gateway,
            groups,
            members,
            draining,
            session_renewal,
            servers,
            admin,
            raft,
            work,
        })
    }

    /// Where the API listens; the configured port may have been 0.
    pub fn api_addr(&self) -> SocketAddr {
        self.api_addr
    }

    /// Where the API listens for HTTPS, if it does.
    pub fn tls_addr(&self) -> Option<SocketAddr> {
        self.tls_addr
    }

    /// The admin operations, for programs that embed a node.
    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    pub fn registry(&self) -> &Registry {
        &self.admin.registry
    }

    fn announce(&self) {
        for warning in self.backend.warnings() {
            tracing::warn!("{warning}");
        }
        tracing::info!(
            api = %self.api_addr,
            tls = self.tls_addr.map(tracing::field::display),
            back_end = self.backend.name(),
            kinds = self.admin.status.kinds.join(" "),
            data_dir = %self.config.data_dir.display(),
            version = env!("CARGO_PKG_VERSION"),
            "ready"
        );
        if self.draining.load(Ordering::SeqCst) {
            tracing::warn!("this node is drained: it takes no new work until `whisp node undrain`");
        }
    }

    /// Fails `/ready` and keeps serving for `http.shutdown_delay`. Then stops starting work and waits up to
    /// `drain_timeout` for running activations. Accepted activations that have not started move to other nodes, or stay
    /// in their shard until the restart. With live peers, the node keeps accepting and forwarding invocations for as
    /// long as any activation runs locally, and then refuses connections.
    pub async fn drain(&self) {
        self.serving.leave();
        let has_peers = !self.members.live().is_empty();
        if has_peers {
            // Transfer leadership first, then give traffic time to move to the peers.
            self.draining.store(true, Ordering::SeqCst);
            let (groups, members) = (self.groups.clone(), self.members.clone());
            on(&self.raft, async move { reconciler::step_down(&groups, |node| members.takes_work(node)).await }).await;
        }
        let minimum = if has_peers { MIN_CLUSTER_DELAY } else { Duration::ZERO };
        self.serving.shutdown_delay(self.shutdown_delay, minimum).await;
        self.feeds.stop().await;
        self.invoker.stop_placing();
        let ended = async {
            if has_peers {
                // Actions call the API of the node that runs them.
                self.invoker.containers_idle().await;
                // Refuse connections before refusing invocations: a load balancer can retry only the former.
                self.listeners.close().await;
            }
            self.serving.drain();
            self.invoker.drained().await;
        };
        let ended = async {
            tokio::select! {
                () = ended => {}
                never = self.invoker.release_waiting(), if has_peers => match never {},
            }
        };
        if tokio::time::timeout(self.config.drain_timeout, ended).await.is_err() {
            self.serving.drain();
            tracing::warn!(running = self.invoker.running(), "drain timed out; running activations are lost");
        }
        let groups = self.groups.clone();
        // The session is about to be closed on purpose, so stop renewing it.
        self.session_renewal.cancel();
        on(&self.raft, async move { lifecycle::close(&groups).await }).await;
    }

    /// Stops all components in reverse order without waiting for activations. Call [`Node::drain`] first to let them
    /// finish.
    pub async fn stop(self, drained: bool) {
        self.serving.drain();
        // Its descriptors would keep the API's sockets listening after the server has stopped.
        drop(self.listeners);
        for server in &self.servers {
            server.stop(drained).await;
        }
        admin::remove_socket(&self.config.data_dir);
        self.feeds.stop().await;
        self.gateway.stop(drained).await;
        telemetry::stop_tracing(&self.invoker).await;
        let Self { pools, egress, groups, members, raft, work, .. } = self;
        // The workers' cgroups were claimed after the backend's and may lie inside them.
        egress.shutdown().await;
        let left = pools.shutdown(if drained { LEASE_GRACE } else { Duration::ZERO }).await;
        if drained && left > 0 {
            tracing::warn!(bytes = left, "containers were still in use and were killed");
        }
        members.stop().await;
        on(&raft, async move { groups.shutdown().await }).await;
        drop(work);
        drop(raft);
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

fn listen(address: SocketAddr) -> Result<TcpListener, NodeError> {
    open(bind(address)?, address)
}

/// Binds `address` without listening, so that connections are refused until [`open`].
pub(crate) fn bind(address: SocketAddr) -> Result<OwnedFd, NodeError> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let bound = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None).and_then(|socket| {
        net::sockopt::set_socket_reuseaddr(&socket, true)?;
        net::bind(&socket, &address)?;
        Ok(socket)
    });
    bound.map_err(|error| NodeError::Listen { address, source: error.into() })
}

fn open(bound: OwnedFd, address: SocketAddr) -> Result<TcpListener, NodeError> {
    let opened = net::listen(&bound, LISTEN_BACKLOG);
    opened.map_err(|error| NodeError::Listen { address, source: error.into() })?;
    Ok(bound.into())
}
