//! Containers of apps. An app's process is an HTTP server itself, so its container has no action proxy.
//!
//! A backend creates the container without a process, because the command and the environment belong to the action.
//! [`AppServer::start`] then takes the place of `/init`, and [`AppServer::connect`] that of `/run`. The container of a
//! task or a worker runs [another command](AppServer::start_command) instead of the server.

mod discovery;
mod exit;
mod gunicorn;
mod idle;
mod lifecycle;
mod needs_root;
mod output;
mod pacing;
mod port_poller;
mod ports;
mod silence;
pub(crate) mod without_shell;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::fd::OwnedFd,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::app::{App, processes::AppProcesses};
use tokio::{net::TcpStream, runtime::Handle, sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use whisp_base::task;
use whisp_sandbox::ResourceGauges;

pub(crate) use self::exit::KILLED;
pub use self::{exit::ProcessExit, output::Tee, silence::Silence};
use self::{gunicorn::Heartbeats, idle::IdleConnections, output::AppOutput, pacing::Pacer};
pub use crate::logs::OutputSink;
use crate::{
    built::BuildOffer,
    cpu_meter::CpuMeter,
    footprint::Footprint,
    logs::LogMask,
    provision::{BinaryCode, CreateError, PreparedCode},
};

/// What to run in an app's container.
#[derive(Debug, Clone)]
pub struct Launch {
    pub app: Arc<App>,
    /// The action's name, without its namespace and package.
    pub name: String,
    /// The most requests that the container gets at once.
    pub concurrency: u32,
    /// Later entries replace earlier ones and the backend's defaults.
    pub env: Vec<(String, String)>,
}

/// The backend's part of an app's container. Dropping it kills the container.
#[async_trait]
pub(crate) trait AppProcess: Send + Sync + 'static {
    /// As [`Container::mount_folders`](crate::backend::Container::mount_folders).
    async fn mount_folders(&self, _namespace: &str) -> Result<(), CreateError> {
        Ok(())
    }

    /// As [`Container::prepare_build`](crate::backend::Container::prepare_build). An app that is an image runs no
    /// built code.
    async fn prepare_build(&self, _offer: BuildOffer) -> Result<(), CreateError> {
        Ok(())
    }

    /// As [`Container::prepare_code`](crate::backend::Container::prepare_code), but never [`PreparedCode::Inline`] if
    /// the container needs the code.
    async fn prepare_code(&self, code: BinaryCode<'_>) -> Result<PreparedCode, CreateError>;

    /// Spawns the shell `command`, or else the app's server. Returns the port on which a server is expected to listen.
    async fn spawn(&self, launch: &Launch, command: Option<&str>) -> Result<u16, CreateError>;

    /// Whether the process is an image's that may expect to be root, but has the sandbox's user.
    fn emulates_users(&self) -> bool {
        false
    }

    /// Passes on the output until the process has exited.
    async fn run(&self, output: &mut OutputSink) -> ProcessExit;

    /// The ID of the container's first process, if the node can see it.
    async fn root_pid(&self) -> Option<i32> {
        None
    }

    /// `None` if the node cannot measure the container.
    async fn gauges(&self) -> Option<ResourceGauges> {
        None
    }

    /// The addresses at which to look for the server.
    fn addresses(&self) -> &'static [IpAddr] {
        &[IpAddr::V4(Ipv4Addr::LOCALHOST)]
    }

    /// Where the process listens, as far as the backend can see.
    async fn listeners(&self) -> Vec<SocketAddr> {
        Vec::new()
    }

    /// An unconnected, non-blocking socket for `address`, if the node can use a loopback interface that only this
    /// container has.
    async fn loopback_socket(&self, _address: SocketAddr) -> Option<OwnedFd> {
        None
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream>;

    async fn set_paused(&self, is_paused: bool) -> io::Result<()>;

    /// Resumes the container for SIGTERM, even if it could not get the resources to serve.
    async fn resume_to_stop(&self) -> io::Result<()> {
        self.set_paused(false).await
    }

    /// As [`Container::footprint`](crate::backend::Container::footprint).
    async fn footprint(&self) -> io::Result<Footprint> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// As [`Container::set_memory_limit`](crate::backend::Container::set_memory_limit).
    async fn set_memory_limit(&self, _bytes: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Sends SIGTERM, or an image's own stop signal. The call may last until the processes have exited.
    async fn terminate(&self);

    async fn kill(&self);

    async fn remove(&self);
}

/// The process in one container: a command, or the HTTP server, which is shared by the requests that it serves.
pub struct AppServer {
    process: Box<dyn AppProcess>,
    /// Set once the process is spawned.
    address: Mutex<Option<SocketAddr>>,
    /// Whether the address has changed since the first request.
    has_moved: AtomicBool,
    /// The connection that found the port open, for the request that waits for the start.
    first_connection: Mutex<Option<std::net::TcpStream>>,
    idle: IdleConnections,
    output: Mutex<AppOutput>,
    pacer: Pacer,
    silence: Silence,
    /// Set while the container is paused.
    paused: tokio::sync::Mutex<Option<Heartbeats>>,
    /// The time between SIGTERM and SIGKILL when the pool gives the container up.
    stop_grace: Mutex<Duration>,
    /// When a stopping process gets SIGKILL.
    kill_at: watch::Sender<Option<Instant>>,
    /// Whether `kill_at` is set. Requests read this without a lock.
    is_stopping: AtomicBool,
    /// The exit, and its text.
    exit: OnceLock<(ProcessExit, String)>,
    exited: CancellationToken,
    /// Cancelled when the pool gives the container up.
    removed: CancellationToken,
    runtime: Handle,
}

impl AppServer {
    pub(crate) fn new(process: impl AppProcess) -> Self {
        Self {
            process: Box::new(process),
            address: Mutex::default(),
            has_moved: AtomicBool::new(false),
            first_connection: Mutex::default(),
            idle: IdleConnections::default(),
            output: Mutex::default(),
            pacer: Pacer::default(),
            silence: Silence::default(),
            paused: tokio::sync::Mutex::default(),
            stop_grace: Mutex::new(AppProcesses::default().stop_grace()),
            kill_at: watch::Sender::new(None),
            is_stopping: AtomicBool::new(false),
            exit: OnceLock::new(),
            exited: CancellationToken::new(),
            removed: CancellationToken::new(),
            runtime: Handle::current(),
        }
    }

    /// As [`Container::mount_folders`](crate::backend::Container::mount_folders).
    ///
    /// # Errors
    /// The container must not be used.
    pub async fn mount_folders(&self, namespace: &str) -> Result<(), CreateError> {
        self.process.mount_folders(namespace).await
    }

    /// Offers what the app's build has left besides the archive. Call it first.
    ///
    /// # Errors
    /// The container must not be used.
    pub async fn prepare_build(&self, offer: BuildOffer) -> Result<(), CreateError> {
        self.process.prepare_build(offer).await
    }

    /// Offers the app's archive. Call it once, or a second time after [`PreparedCode::NeedsBytes`].
    ///
    /// # Errors
    /// The container must not be used.
    pub async fn prepare_code(&self, code: BinaryCode<'_>) -> Result<PreparedCode, CreateError> {
        self.process.prepare_code(code).await
    }

    pub(crate) fn set_mask(&self, mask: &Arc<LogMask>) {
        self.output.lock().set_mask(mask);
    }

    pub fn set_stop_grace(&self, grace: Duration) {
        *self.stop_grace.lock() = grace;
    }

    /// Spawns the server and waits up to `timeout` until its port accepts a connection.
    ///
    /// # Errors
    /// The container must not be used. [`Self::last_output`] has the details of a developer error.
    pub async fn start(
        self: &Arc<Self>,
        launch: &Launch,
        output: OutputSink,
        timeout: Duration,
    ) -> Result<(), CreateError> {
        self.start_on_any_port(launch, output, timeout, Box::pin(async { None })).await
    }

    /// Like [`Self::start`], but also accepts `own_port`, which the app names as its server's. That future is polled
    /// only once the server has opened another port than `$PORT`.
    pub async fn start_on_any_port(
        self: &Arc<Self>,
        launch: &Launch,
        output: OutputSink,
        timeout: Duration,
        own_port: BoxFuture<'_, Option<u16>>,
    ) -> Result<(), CreateError> {
        let port = self.spawn(launch, None, output, None).await?;
        self.discover(port, own_port, timeout).await
    }

    /// Spawns the shell `command` instead of the server. `tee` gets its output too, without the node's notes.
    ///
    /// # Errors
    /// The container must not be used.
    pub async fn start_command(
        self: &Arc<Self>,
        launch: &Launch,
        command: &str,
        output: OutputSink,
        tee: Option<Tee>,
    ) -> Result<(), CreateError> {
        self.spawn(launch, Some(command), output, tee).await.map(drop)
    }

    async fn spawn(
        self: &Arc<Self>,
        launch: &Launch,
        command: Option<&str>,
        output: OutputSink,
        tee: Option<Tee>,
    ) -> Result<u16, CreateError> {
        let port = self.process.spawn(launch, command).await?;
        *self.address.lock() = Some((Ipv4Addr::LOCALHOST, port).into());
        self.output.lock().open(output, tee);
        let subject = if command.is_some() { "command" } else { "app" };
        task::spawn_on(&self.runtime, Arc::clone(self).watch(subject));
        Ok(port)
    }

    /// Adds a line from the node to the log of a running process.
    pub fn note(&self, line: &str) {
        self.output.lock().note(line);
    }

    /// While the output `is_held`, the node stops reading it after the current batch, so the process blocks.
    pub fn hold_output(&self, is_held: bool) {
        self.pacer.hold(is_held);
    }

    pub fn silence(&self) -> &Silence {
        &self.silence
    }

    /// Waits until the pool has given the container up.
    pub(crate) async fn removed(&self) {
        self.removed.cancelled().await;
    }

    /// The last lines of the output.
    pub fn last_output(&self) -> Vec<String> {
        self.output.lock().last_lines()
    }

    /// A new connection, registered with the current runtime.
    ///
    /// # Errors
    /// If the server is not listening.
    pub async fn connect(&self) -> io::Result<TcpStream> {
        let address = self.address().ok_or(io::ErrorKind::NotConnected)?;
        let first = self.first_connection.lock().take();
        let stream = match first.filter(port_poller::is_unused) {
            Some(first) => TcpStream::from_std(first)?,
            None => self.process.connect(address).await?,
        };
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// A connection of the current runtime that has been idle for less than `max_idle`.
    pub fn take_idle(&self, max_idle: Duration) -> Option<TcpStream> {
        let connection = self.idle.take(max_idle)?;
        if self.has_moved.load(Ordering::SeqCst) && connection.peer_addr().ok()?.port() != self.address()?.port() {
            return None;
        }
        Some(connection)
    }

    fn address(&self) -> Option<SocketAddr> {
        *self.address.lock()
    }

    /// Keeps a connection of the current runtime for another request.
    pub fn put_idle(&self, connection: TcpStream) {
        self.idle.put(connection);
    }

    /// A new meter for the running process, if the node can see it. Admission does not count what it measures.
    pub async fn cpu_meter(&self) -> Option<CpuMeter> {
        Some(CpuMeter::new(vec![self.process.root_pid().await?], None))
    }

    /// The most memory that the container has used, in bytes.
    pub async fn peak_memory(&self) -> Option<u64> {
        self.process.gauges().await?.peak_memory()
    }

    pub(crate) async fn footprint(&self) -> io::Result<Footprint> {
        // A stopping server is not paused, so its use can still grow.
        if self.is_stopping() || self.exit().is_some() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.process.footprint().await
    }

    pub(crate) async fn set_memory_limit(&self, bytes: u64) -> io::Result<()> {
        self.process.set_memory_limit(bytes).await
    }

    /// Stops the process within its grace period, and removes the container.
    pub(crate) async fn destroy(self: &Arc<Self>) {
        if self.address().is_some() {
            let grace = *self.stop_grace.lock();
            self.stop(grace).await;
        }
        self.removed.cancel();
        self.process.remove().await;
    }

    /// Stops the process at once, without waiting for its end.
    pub(crate) fn kill(&self) {
        self.begin_stop(Duration::ZERO);
        // Ends the task that would otherwise keep the process.
        self.removed.cancel();
    }
}

/// `env` with only the last value of each variable.
pub(crate) fn distinct(env: impl IntoIterator<Item = (String, String)>) -> Vec<(String, String)> {
    env.into_iter().collect::<std::collections::BTreeMap<_, _>>().into_iter().collect()
}
