//! A running node: its parts, draining and shutdown. `startup` assembles it.

mod administration;
mod admission;
mod allocators;
mod apps;
pub(crate) mod backends;
mod backlog_limit;
mod catalog;
mod dashboard;
mod departure;
mod egress;
mod error;
mod execution;
mod features;
mod feeds;
mod gateway;
mod guest;
mod joining;
mod leave_files;
mod public_api;
pub(crate) mod reclaim;
mod rejoin;
mod session;
mod sockets;
mod startup;
pub(crate) mod system;
mod telemetry;
mod threads;
mod tls;
mod toolchains;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use actix_web::dev::ServerHandle;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;
use whisp_apps::runner::AppRunner;
use whisp_base::background::loops;
use whisp_cluster::{
    health::DiskState,
    membership::{identity_check::IdentityCheck, reconciler, stop_wait},
    raft::Groups,
    sessions::lifecycle,
};
use whisp_containers::{Pools, backend::Backend};
use whisp_egress::Egress;
use whisp_entities::auth::Users;
use whisp_feeds::Feeds;
use whisp_gateway::Gateway;
use whisp_invoke::Invoker;
use whisp_transport::liveness::Members;

pub use self::error::NodeError;
pub(crate) use self::sockets::bind;
use self::{
    leave_files::LeaveFiles,
    sockets::{listen, open},
    threads::{Threads, on},
};
use crate::{
    admin::{self, AdminState},
    api::{Listeners, Serving},
    config::NodeConfig,
};

/// Containers that are still leased when a node stops are given this long before they are killed.
const LEASE_GRACE: Duration = Duration::from_secs(2);
/// Timeout for closing the store. Tasks normally release it within milliseconds of shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// After its drain, a node whose disk hangs has this long to end its containers and close its store.
const HANGING_DISK_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest shutdown delay of a node with peers, which learn through gossip that it is draining.
const MIN_CLUSTER_DELAY: Duration = Duration::from_secs(2);
/// Time for the runtime to deliver a signal that has already arrived.
const SIGNAL_DELIVERY: Duration = Duration::from_millis(10);

/// What every feature's `start` can build on.
struct Shared<'a> {
    /// With the cluster's settings as of the start. `cluster.settings` follows those that change.
    config: &'a Arc<NodeConfig>,
    cluster: &'a joining::Joined,
    egress: &'a Egress,
    api_addr: SocketAddr,
    /// Where containers reach the API.
    api_host: SocketAddr,
    public_url: &'a str,
    started_ms: u64,
    raft: &'a tokio::runtime::Handle,
    work: &'a tokio::runtime::Handle,
}

/// A running node.
pub struct Node {
    config: Arc<NodeConfig>,
    api_addr: SocketAddr,
    tls_addr: Option<SocketAddr>,
    serving: Serving,
    listeners: Listeners,
    invoker: Invoker,
    app_runner: Arc<AppRunner>,
    pools: Pools,
    backend: Arc<dyn Backend>,
    egress: Egress,
    feeds: Feeds,
    gateway: Gateway,
    groups: Groups,
    members: Members,
    /// Set while the node takes no new work and leads no group.
    draining: Arc<AtomicBool>,
    identity_check: IdentityCheck,
    /// Cancelled at shutdown to stop session renewal.
    session_renewal: CancellationToken,
    rejoining: CancellationToken,
    rollout_driver: CancellationToken,
    servers: Vec<ServerHandle>,
    admin: AdminState,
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
    pub(crate) fn serve(config: NodeConfig) -> Result<(), NodeError> {
        system::disable_huge_pages();
        allocators::configure();
        system::raise_file_limit();
        let system = actix_web::rt::System::new();
        let (outcome, store) = system.block_on(async {
            let data_dir = config.data_dir.clone();
            let files = LeaveFiles(&data_dir);
            let node = match Self::launch(config).await {
                Err(NodeError::Removed(_)) if files.is_handing_over() => return Err(rejoin::restart(&data_dir)),
                launched => launched?,
            };
            let store = node.groups.store().clone();
            node.announce();
            let groups = &node.groups;
            let removed = loops::NODE_TABLE.supervise(|| groups.follow_table());
            let outcome = tokio::select! {
                signal = system::stop_signal() => signal.map_err(NodeError::io("cannot listen for signals")),
                cause = node.groups.failed() => Err(NodeError::Failed(cause)),
                () = removed => Err(NodeError::Removed(node.groups.node())),
                rejection = node.identity_check.monitor(&node.groups) => Err(NodeError::Rejected(rejection)),
            };
            if matches!(outcome, Err(NodeError::Rejected(_))) {
                // A drain needs the peers, which this process no longer calls.
                node.members.stop().await;
                node.stop(false).await;
                return Ok((outcome, store));
            }
            let will_rejoin = matches!(outcome, Err(NodeError::Removed(_))) && files.is_handing_over();
            match &outcome {
                Err(_) if will_rejoin => tracing::warn!("resuming the handover of the previous stop before rejoining"),
                Ok(()) => whisp_logging::expect_stop(),
                Err(NodeError::Removed(_)) => {
                    tracing::warn!("this node was removed; keep it running and keep its data until it exits");
                }
                Err(error) => tracing::error!(%error, "fatal node error"),
            }
            tracing::info!("stopping: waiting for running activations; a second signal stops immediately");
            if matches!(outcome, Err(NodeError::Failed(_))) {
                node.serving.drain();
            }
            let is_compute = !node.config.labels.role.stores_data();
            let is_leaving = outcome.is_ok() && node.config.leaves_on_stop && !is_compute;
            let leave = async {
                if is_leaving {
                    return departure::leave_cluster(&node).await;
                }
                node.drain().await;
                if matches!(outcome, Err(NodeError::Removed(_))) {
                    departure::await_handover(&node).await;
                } else if outcome.is_ok() && is_compute {
                    return departure::leave_as_compute(&node).await;
                }
                Ok(())
            };
            let mut next_signal = std::pin::pin!(system::stop_signal());
            let (drained, left) = tokio::select! {
                left = leave => (true, left),
                signal = &mut next_signal => {
                    signal.map_err(NodeError::io("cannot listen for signals"))?;
                    tracing::warn!("stopping immediately");
                    (false, if is_leaving { Err(departure::incomplete("it got a second signal")) } else { Ok(()) })
                }
            };
            if node.groups.health().disk(node.groups.node()) == DiskState::Hanging {
                system::exit_despite_hanging_disk(HANGING_DISK_TIMEOUT);
            }
            node.stop(drained).await;
            if will_rejoin {
                if drained && tokio::time::timeout(SIGNAL_DELIVERY, next_signal).await.is_err() {
                    return Ok((Err(rejoin::restart(&data_dir)), store));
                }
                return Ok((Err(departure::incomplete("it got a signal before it could rejoin")), store));
            }
            Ok::<_, NodeError>((outcome.and(left), store))
        })?;
        drop(system);
        // RocksDB may abort a process that exits with the database open.
        if let Err(error) = store.close(CLOSE_TIMEOUT) {
            tracing::warn!(%error, "failed to close the database");
        }
        outcome
    }

    /// Where the API listens; the configured port may have been 0.
    pub fn api_addr(&self) -> SocketAddr {
        self.api_addr
    }

    pub fn registry(&self) -> &Registry {
        &self.admin.registry
    }

    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    pub fn users(&self) -> &Users {
        &self.admin.users
    }

    fn announce(&self) {
        for warning in self.backend.warnings() {
            tracing::warn!("{warning}");
        }
        tracing::info!(
            api = %self.api_addr,
            tls = self.tls_addr.map(tracing::field::display),
            back_end = self.backend.name(),
            memory_mb = self.config.containers.memory.as_mib(),
            kinds = self.admin.status.kinds.join(" "),
            data_dir = %self.config.data_dir.display(),
            version = env!("CARGO_PKG_VERSION"),
            "ready"
        );
        if let Some(problem) = admin::problems::foreign_cluster(&self.groups) {
            tracing::warn!("{}; {}", problem.message, problem.fix);
        }
        if self.draining.load(Ordering::SeqCst) {
            tracing::warn!("this node is drained: it takes no new work until `whisp node undrain`");
        }
    }

    /// Fails `/ready` and keeps serving for `http.shutdown_delay`. Then stops starting work and waits up to
    /// `drain_timeout` for running activations. Accepted activations that have not started move to other nodes, or stay
    /// in their shard until the restart. With live peers, the node keeps accepting and forwarding invocations for as
    /// long as any activation runs locally, and then refuses connections. A voter spends what is left of `drain_timeout`
    /// on waiting for any voter that must replace it and is catching up.
    pub async fn drain(&self) {
        self.serving.leave();
        self.members.publish_stop();
        let has_peers = !self.members.live().is_empty();
        if has_peers {
            // Transfer leadership first, then give traffic time to move to the peers.
            self.draining.store(true, Ordering::SeqCst);
            self.step_down().await;
        }
        let minimum = if has_peers { MIN_CLUSTER_DELAY } else { Duration::ZERO };
        self.serving.shutdown_delay(self.config.proxy.shutdown_delay, minimum).await;
        self.feeds.stop().await;
        // The next leader repeats a probe, so the shutdown need not wait for one.
        self.rollout_driver.cancel();
        self.invoker.stop_placing();
        self.app_runner.stop_tasks_within(self.config.drain_timeout);
        let ended = async {
            if has_peers {
                // Actions call the API of the node that runs them.
                self.invoker.containers_idle().await;
                // Refuse connections before refusing invocations: a load balancer can retry only the former.
                self.listeners.close().await;
            } else {
                // A release can take minutes, and no other node could answer meanwhile.
                self.app_runner.commands_ended().await;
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
        let began = tokio::time::Instant::now();
        if tokio::time::timeout(self.config.drain_timeout, ended).await.is_err() {
            self.serving.drain();
            tracing::warn!(running = self.invoker.running(), "drain timed out; interrupting running activations");
            self.invoker.interrupt().await;
        }
        if has_peers && self.config.labels.role.stores_data() {
            let remaining = self.config.drain_timeout.saturating_sub(began.elapsed());
            // The session is still open, so a shard may still assign work to it.
            let has_waited = tokio::select! {
                has_waited = stop_wait::await_replacements(&self.groups, remaining) => has_waited,
                never = self.invoker.release_waiting() => match never {},
            };
            if has_waited {
                // The voter that has caught up may be the first that can take over.
                self.step_down().await;
            }
        }
        let groups = self.groups.clone();
        // The session is about to be closed on purpose, so stop renewing it.
        self.session_renewal.cancel();
        on(&self.raft, async move { lifecycle::close(&groups).await }).await;
    }

    async fn step_down(&self) {
        let (groups, members) = (self.groups.clone(), self.members.clone());
        on(&self.raft, async move { reconciler::step_down(&groups, |node| members.takes_work(node)).await }).await;
    }

    /// Stops all components in reverse order without waiting for activations. Call [`Node::drain`] first to let them
    /// finish.
    pub async fn stop(self, drained: bool) {
        self.serving.drain();
        self.rollout_driver.cancel();
        // Its descriptors would keep the API's sockets listening after the server has stopped.
        drop(self.listeners);
        for server in &self.servers {
            server.stop(drained).await;
        }
        admin::remove_socket(&self.config.data_dir);
        self.feeds.stop().await;
        self.gateway.stop(drained).await;
        telemetry::stop_tracing(&self.invoker).await;
        let Self { invoker, app_runner, pools, egress, groups, members, raft, work, .. } = self;
        // The workers' cgroups were claimed after the backend's and may lie inside them.
        egress.shutdown().await;
        let left = pools.shutdown(if drained { LEASE_GRACE } else { Duration::ZERO }).await;
        if drained && left > 0 {
            tracing::warn!(bytes = left, "containers were still in use and were killed");
        }
        invoker.flush_logs().await;
        drop((invoker, app_runner));
        members.stop().await;
        on(&raft, async move { groups.shutdown().await }).await;
        drop(work);
        drop(raft);
    }
}
