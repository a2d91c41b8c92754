//! The whole node, put together in one place: what is started, in which order, and how it ends.

mod backends;
mod joining;
mod system;
mod threads;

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
    api::{AppState, HttpMetrics, Serving},
    auth,
    auth::{Authenticator, Users},
    backup,
    config::Config,
    entities::{Entities, collect},
    invoke::{InvokeConfig, Invoker, Parts, remote::Remote},
    metrics,
};

/// Containers that are still leased when a node stops are given this long before they are killed.
const LEASES_END: Duration = Duration::from_secs(2);
/// Tasks of a stopped node let go of its database within milliseconds.
const CLOSED_WITHIN: Duration = Duration::from_secs(5);
/// Connections that may wait until they are taken.
const CONNECTING: i32 = 1024;
/// A node that leaves others serves for so long after it has said so: whoever distributes requests asks once a second or so.
const LINGER: Duration = Duration::from_secs(2);

/// Why a node does not start or ended.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("cannot create the data directory {path}: {source}")]
    DataDir { path: String, source: std::io::Error },
    #[error("{0} holds a part of a backup: `whisp cluster restore` is at work there, or has to be run again")]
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
    #[error("the sample user: {0}")]
    Guest(#[from] auth::UserError),
    #[error("a group of the store failed: {0}; once its cause is gone the node can be started again")]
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

/// A running node.
pub struct Node {
    config: Arc<Config>,
    api_addr: SocketAddr,
    serving: Serving,
    invoker: Invoker,
    pools: Pools,
    backend: Arc<dyn Backend>,
    groups: Groups,
    members: Members,
    /// It takes no new work and leads nothing.
    draining: Arc<AtomicBool>,
    /// Cancelled when it leaves for good.
    staying: CancellationToken,
    servers: Vec<ServerHandle>,
    admin: Admin,
    /// Dropped last: openraft and the proposers, which must never wait behind requests.
    raft: Threads,
    /// Accepted work, and all that containers need.
    work: Threads,
}

impl Node {
    /// Runs a node until SIGINT or SIGTERM, then drains it. One whose disk fails stops by itself: it can write nothing until
    /// it is started again, and must not go on answering as if it could.
    ///
    /// # Errors
    /// [`NodeError`] if it does not start, or its disk failed.
    pub fn run(config: Config) -> Result<(), NodeError> {
        system::small_pages();
        system::raise_file_limit();
        let system = actix_web::rt::System::new();
        let (outcome, store) = system.block_on(async {
            let node = Self::start(config).await?;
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
                    tracing::warn!("this node was removed: it and its data are needed until it ends by itself");
                }
                Err(error) => tracing::error!(%error, "the node cannot go on"),
            }
            tracing::info!("stopping: running activations end first; a second signal stops at once");
            if matches!(outcome, Err(NodeError::Failed(_))) {
                node.serving.drain();
            }
            let leave = async {
                node.drain().await;
                if matches!(outcome, Err(NodeError::Removed(_))) {
                    tracing::info!("its groups move to other nodes: they may have no majority without it until then");
                    node.groups.end_session();
                    node.groups.forgotten().await;
                }
            };
            let drained = tokio::select! {
                () = leave => true,
                signal = system::stop_signal() => {
                    signal.map_err(NodeError::io("cannot listen for signals"))?;
                    tracing::warn!("stopped at once");
                    false
                }
            };
            node.stop(drained).await;
            Ok::<_, NodeError>((outcome, store))
        })?;
        drop(system);
        // A process that ends while its database is open may be aborted by it.
        if let Err(error) = store.close(CLOSED_WITHIN) {
            tracing::warn!(%error, "the database was not closed");
        }
        outcome
    }

    /// Starts everything and returns once requests are served. Runs on an actix system.
    ///
    /// # Errors
    /// [`NodeError`]; nothing is left running.
    pub async fn start(config: Config) -> Result<Self, NodeError> {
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
            // It would found an empty cluster beside it.
            return Err(NodeError::HalfRestored(data_dir.display().to_string()));
        }
        // The address first: whether it is free should be known before anything is changed.
        let bound = bind(config.http.api_addr)?;
        let api_addr = net::getsockname(&bound).and_then(SocketAddr::try_from);
        let api_addr = api_addr.map_err(|error| NodeError::io("the API's address")(error.into()))?;
        let raft = threads::start("raft", threads::of_raft())?;
        let work = threads::start("work", 2)?;

        // Its part in the cluster.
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
        } = joining::join(&config, api_addr, &raft, &work).await?;

        // What runs actions.
        let mut registry = metrics::registry(&config.node_name, started_ms);
        metrics::register_store(&mut registry, store);
        let backend = backends::start(&config, &manifest, api_addr, &work, &mut registry).await?;
        let kinds = Kinds::new(&manifest, &backend.kinds()).with_executables_only(backend.executables_only());
        backends::warn_of_missing(&manifest, &kinds);
        let usable_kinds = kinds.usable(backend.kinds());
        let blobs = SharedBlobs::of(&groups, data_dir, work.handle())?;
        // Nobody else tells it.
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
        if lost > 0 {
            tracing::info!(lost, "activations that ran in the process before are recorded as lost");
        }
        work.spawn(invoker.clone().take_over(inbox));
        if !address.is_empty() {
            invoker.run_for_others();
            work.spawn(invoker.clone().tell_load());
        }
        let staying = groups.stopped().child_token();
        raft.spawn(stay(groups.clone(), invoker.clone(), config.node_name.clone(), staying.clone()));
        work.spawn(retention::run(groups.clone(), config.activations.retention));
        work.spawn(collect::run(entities.clone()));

        // Administration, then the world.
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
        let admin_server =
            admin::serve(data_dir, admin.clone()).map_err(NodeError::io("cannot make the admin socket"))?;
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
            // The only door of this machine that containers find open.
            match listen(api_host) {
                Ok(listener) => listeners.push(listener),
                Err(error) if api_host.ip().is_loopback() => {
                    tracing::warn!(%error, "actions reach whoever listens there instead of this node's API");
                }
                Err(error) => return Err(error),
            }
        }
        let api_server = api::serve(&config.http, state, listeners).map_err(NodeError::io("cannot serve the API"))?;
        let servers = vec![api_server.handle(), admin_server.handle()];
        actix_web::rt::spawn(api_server);
        actix_web::rt::spawn(admin_server);
        serving.ready();
        Ok(Self {
            config,
            api_addr,
            serving,
            invoker,
            pools,
            backend,
            groups,
            members,
            draining,
            staying,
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

    /// What administration does, for whoever runs the node in its own process.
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

    /// Begins nothing new and waits until what is under way has ended, at most the configured time. What was accepted and has
    /// not started is run by others, or stays in its shard for the next process. With company, invocations are taken and
    /// passed on for as long as something runs here.
    pub async fn drain(&self) {
        let has_company = !self.members.live().is_empty();
        if has_company {
            // Others go on with everything: first they lead, then they are asked.
            self.draining.store(true, Ordering::SeqCst);
            let (groups, members) = (self.groups.clone(), self.members.clone());
            on(&self.raft, async move { reconciler::step_down(&groups, |node| members.takes_work(node)).await }).await;
            tokio::time::sleep(LINGER).await;
        }
        self.invoker.stop_placing();
        let ended = async {
            if has_company {
                // Actions call the API of the node that runs them.
                self.invoker.containers_idle().await;
            }
            self.serving.drain();
            self.invoker.drained().await;
        };
        let ended = async {
            tokio::select! {
                () = ended => {}
                never = self.invoker.release_waiting(), if has_company => match never {},
            }
        };
        if tokio::time::timeout(self.config.drain_timeout, ended).await.is_err() {
            self.serving.drain();
            tracing::warn!(running = self.invoker.running(), "activations were still running and are lost");
        }
        let groups = self.groups.clone();
        // From here on it means to be given up.
        self.staying.cancel();
        on(&self.raft, async move { lifecycle::close(&groups).await }).await;
    }

    /// Stops everything, in reverse order. [`Node::drain`] comes first if nothing is to be lost; else nothing that runs is
    /// waited for.
    pub async fn stop(self, drained: bool) {
        self.serving.drain();
        for server in &self.servers {
            server.stop(drained).await;
        }
        admin::remove_socket(&self.config.data_dir);
        let Self { pools, groups, members, raft, work, .. } = self;
        let left = pools.shutdown(if drained { LEASES_END } else { Duration::ZERO }).await;
        if drained && left > 0 {
            tracing::warn!(bytes = left, "containers were still in use and were killed");
        }
        members.stop().await;
        on(&raft, async move { groups.shutdown().await }).await;
        drop(work);
        drop(raft);
    }
}

/// Opens a new session whenever the cluster has given this process up for lost, as it does if it stands still for seconds. What had
/// begun in the one before is fenced by the leaders of the shards.
async fn stay(groups: Groups, invoker: Invoker, name: String, staying: CancellationToken) {
    let forever = async {
        loop {
            lifecycle::expired(&groups).await;
            tracing::warn!("the cluster had given this node up for lost: others go on with what it had accepted");
            invoker.end_session();
            while let Err(error) = lifecycle::next(&groups, &name).await {
                tracing::error!(%error, "no new session; nothing is accepted here");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            invoker.begin_session();
        }
    };
    staying.run_until_cancelled(forever).await;
}

fn listen(address: SocketAddr) -> Result<TcpListener, NodeError> {
    open(bind(address)?, address)
}

/// Nobody else listens at `address` then, and nobody can connect before [`open`]: who would answer?
fn bind(address: SocketAddr) -> Result<OwnedFd, NodeError> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let bound = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None).and_then(|socket| {
        net::sockopt::set_socket_reuseaddr(&socket, true)?;
        net::bind(&socket, &address)?;
        Ok(socket)
    });
    bound.map_err(|error| NodeError::Listen { address, source: error.into() })
}

fn open(bound: OwnedFd, address: SocketAddr) -> Result<TcpListener, NodeError> {
    let opened = net::listen(&bound, CONNECTING);
    opened.map_err(|error| NodeError::Listen { address, source: error.into() })?;
    Ok(bound.into())
}
