//! One container that several activations use at once.
//!
//! A task owns the container. Each activation has a handle and its own connection, and healthy connections are reused.
//! Output goes to the idle log unless the runtime tags it with its activation.
//!
//! Source: apache/openwhisk `docs/intra-concurrency.md`.

use std::{convert::Infallible, io, net::IpAddr, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::{ActivationId, ActivationStatus};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
};
use whisp_base::task::boxed;

use crate::{
    app::AppServer,
    backend::{
        BinaryCode, CollectedLogs, Connection, Container, CreateError, Footprint, IdleWatch, LogRequest, Loss,
        PreparedCode,
    },
    built::{BuildOffer, PreparedBuild},
    cpu_meter::CpuMeter,
    logs::{ConcurrentLogs, LiveLog, LogMask, LogWatcher},
    runtime::{Endpoint, proxy_client::ProxyConnection},
};

/// Capacity of the command channel. Senders wait when it is full.
const COMMAND_CAPACITY: usize = 16;

/// What all handles to one container share.
pub(crate) struct Common {
    name: String,
    logs: Option<Arc<ConcurrentLogs>>,
    app: Option<Arc<AppServer>>,
    source_address: Option<IpAddr>,
    cpu_meter: Option<Arc<CpuMeter>>,
    has_launcher: bool,
    commands: mpsc::Sender<Command>,
    /// Idle connections, at most as many as the peak number of users.
    connections: Mutex<Vec<ProxyConnection>>,
}

/// A request to the owner task. One without a result is done when its sender is dropped.
enum Command {
    MountFolders(String, oneshot::Sender<Result<(), CreateError>>),
    PrepareBuild(BuildOffer, oneshot::Sender<Result<PreparedBuild, CreateError>>),
    PrepareCode {
        sha256: [u8; 32],
        namespace: String,
        bytes: Option<Bytes>,
        reply: oneshot::Sender<Result<PreparedCode, CreateError>>,
    },
    Connect(oneshot::Sender<io::Result<Connection>>),
    WhyLost(Endpoint, oneshot::Sender<Loss>),
    HadMemoryKill(ActivationStatus, oneshot::Sender<bool>),
    Pause(oneshot::Sender<io::Result<()>>),
    Resume(oneshot::Sender<io::Result<()>>),
    Footprint(oneshot::Sender<io::Result<Footprint>>),
    SetMemoryLimit(u64, oneshot::Sender<io::Result<()>>),
    WatchIdle(IdleWatch, oneshot::Sender<()>),
    FlushIdleLog(oneshot::Sender<()>),
    ExitCause(oneshot::Sender<Option<String>>),
    Terminate(oneshot::Sender<()>),
    CloseIdleLog(Option<String>, oneshot::Sender<()>),
    Destroy(oneshot::Sender<()>),
}

impl Common {
    /// Gives `container` to a task of `runtime`. When the last handle is dropped, so is the container.
    pub fn new(container: Box<dyn Container>, runtime: &Handle) -> Arc<Self> {
        let (commands, taken) = mpsc::channel(COMMAND_CAPACITY);
        let (name, logs) = (container.name().to_owned(), container.concurrent_logs().cloned());
        let app = container.app().cloned();
        let (source_address, cpu_meter) = (container.source_address(), container.cpu_meter().cloned());
        let has_launcher = container.has_launcher();
        runtime.spawn(own(container, taken));
        Arc::new(Self {
            name,
            logs,
            app,
            source_address,
            cpu_meter,
            has_launcher,
            commands,
            connections: Mutex::default(),
        })
    }

    /// Takes an idle connection, preferably one that the current worker used last.
    pub fn take_connection(&self) -> Option<ProxyConnection> {
        let mut connections = self.connections.lock();
        let local = connections.iter().rposition(ProxyConnection::is_local);
        local.map(|at| connections.remove(at)).or_else(|| connections.pop())
    }

    /// Keeps `connection` for reuse if it is healthy.
    pub fn leave_connection(&self, connection: ProxyConnection) {
        if connection.is_usable() {
            self.connections.lock().push(connection);
        }
    }

    /// Closes idle connections, which may be half-open after a pause.
    pub fn close_connections(&self) {
        self.connections.lock().clear();
    }

    /// `None`: the task is gone, and the container with it.
    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(command(reply)).await.ok()?;
        answer.await.ok()
    }
}

/// Handles commands until the container is destroyed or all handles are dropped.
async fn own(mut container: Box<dyn Container>, mut commands: mpsc::Receiver<Command>) {
    loop {
        let command = tokio::select! {
            biased;
            command = commands.recv() => command,
            never = container.discard_logs() => match never {},
        };
        // Ignore send errors: the requester may have been cancelled.
        match command {
            None => return,
            Some(Command::PrepareCode { sha256, namespace, bytes, mut reply }) => {
                let code = BinaryCode { sha256: &sha256, namespace: &namespace, bytes: bytes.as_ref() };
                // Preparation can take minutes, and must not delay the removal of an abandoned container.
                tokio::select! {
                    prepared = container.prepare_code(code) => drop(reply.send(prepared)),
                    () = reply.closed() => {}
                }
            }
            Some(Command::PrepareBuild(offer, mut reply)) => {
                tokio::select! {
                    prepared = container.prepare_build(offer) => drop(reply.send(prepared)),
                    () = reply.closed() => {}
                }
            }
            Some(Command::MountFolders(namespace, reply)) => {
                drop(reply.send(container.mount_folders(&namespace).await))
            }
            Some(Command::Connect(reply)) => drop(reply.send(container.connect_beside().await)),
            Some(Command::WhyLost(during, reply)) => drop(reply.send(container.why_lost(during).await)),
            Some(Command::HadMemoryKill(status, reply)) => drop(reply.send(container.had_memory_kill(status).await)),
            Some(Command::Pause(reply)) => drop(reply.send(container.pause().await)),
            Some(Command::Resume(reply)) => drop(reply.send(container.resume().await)),
            Some(Command::Footprint(reply)) => drop(reply.send(container.footprint().await)),
            Some(Command::SetMemoryLimit(bytes, reply)) => drop(reply.send(container.set_memory_limit(bytes).await)),
            Some(Command::WatchIdle(watch, _done)) => container.watch_idle(watch).await,
            Some(Command::FlushIdleLog(_done)) => container.flush_idle_log().await,
            Some(Command::ExitCause(reply)) => drop(reply.send(container.exit_cause().await)),
            Some(Command::Terminate(mut done)) => {
                tokio::select! {
                    () = container.terminate() => {}
                    () = done.closed() => {}
                }
            }
            Some(Command::CloseIdleLog(last_line, _done)) => container.close_idle_log(last_line).await,
            Some(Command::Destroy(reply)) => {
                container.destroy().await;
                let _ = reply.send(());
                return;
            }
        }
    }
}

/// One activation's handle to a shared container.
pub(crate) struct Part(pub Arc<Common>);

fn gone() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the container is gone")
}

#[boxed]
impl Container for Part {
    fn name(&self) -> &str {
        &self.0.name
    }

    fn source_address(&self) -> Option<IpAddr> {
        self.0.source_address
    }

    fn cpu_meter(&self) -> Option<&Arc<CpuMeter>> {
        self.0.cpu_meter.as_ref()
    }

    fn app(&self) -> Option<&Arc<AppServer>> {
        self.0.app.as_ref()
    }

    fn has_launcher(&self) -> bool {
        self.0.has_launcher
    }

    async fn watch_idle(&mut self, watch: IdleWatch) {
        self.0.ask(|done| Command::WatchIdle(watch, done)).await;
    }

    async fn flush_idle_log(&mut self) {
        self.0.ask(Command::FlushIdleLog).await;
    }

    async fn exit_cause(&mut self) -> Option<String> {
        self.0.ask(Command::ExitCause).await?
    }

    async fn terminate(&mut self) {
        self.0.ask(Command::Terminate).await;
    }

    async fn close_idle_log(&mut self, last_line: Option<String>) {
        self.0.ask(|done| Command::CloseIdleLog(last_line, done)).await;
    }

    async fn mount_folders(&mut self, namespace: &str) -> Result<(), CreateError> {
        let mounted = self.0.ask(|reply| Command::MountFolders(namespace.to_owned(), reply)).await;
        mounted.unwrap_or_else(|| Err(CreateError::Platform(gone().to_string())))
    }

    async fn prepare_build(&mut self, offer: BuildOffer) -> Result<PreparedBuild, CreateError> {
        let prepared = self.0.ask(|reply| Command::PrepareBuild(offer, reply)).await;
        prepared.unwrap_or_else(|| Err(CreateError::Platform(gone().to_string())))
    }

    async fn prepare_code(&mut self, code: BinaryCode<'_>) -> Result<PreparedCode, CreateError> {
        let (sha256, namespace, bytes) = (*code.sha256, code.namespace.to_owned(), code.bytes.cloned());
        let prepared = self.0.ask(|reply| Command::PrepareCode { sha256, namespace, bytes, reply }).await;
        prepared.unwrap_or_else(|| Err(CreateError::Platform(gone().to_string())))
    }

    async fn connect(&mut self) -> io::Result<Connection> {
        self.0.ask(Command::Connect).await.unwrap_or_else(|| Err(gone()))
    }

    fn begin_activation(&mut self, id: ActivationId) {
        if let Some(logs) = &self.0.logs {
            logs.begin(id);
        }
    }

    fn watch_logs(&mut self, watcher: Arc<dyn LogWatcher>) {
        if let Some(logs) = &self.0.logs {
            watcher.attach(LiveLog::concurrent(Arc::clone(logs), watcher.activation()));
        }
    }

    fn concurrent_logs(&self) -> Option<&Arc<ConcurrentLogs>> {
        self.0.logs.as_ref()
    }

    async fn mask_logs(&mut self, mask: &Arc<LogMask>) {
        if let Some(logs) = &self.0.logs {
            logs.set_mask(mask);
        }
        if let Some(server) = &self.0.app {
            server.set_mask(mask);
        }
    }

    async fn drain_logs(&mut self) -> Infallible {
        std::future::pending().await
    }

    async fn collect_logs(&mut self, _: LogRequest) -> CollectedLogs {
        CollectedLogs::default()
    }

    async fn why_lost(&mut self, during: Endpoint) -> Loss {
        self.0.ask(|reply| Command::WhyLost(during, reply)).await.unwrap_or(Loss::Unexplained)
    }

    async fn had_memory_kill(&mut self, status: ActivationStatus) -> bool {
        self.0.ask(|reply| Command::HadMemoryKill(status, reply)).await.unwrap_or(false)
    }

    async fn pause(&mut self) -> io::Result<()> {
        self.0.ask(Command::Pause).await.unwrap_or_else(|| Err(gone()))
    }

    async fn resume(&mut self) -> io::Result<()> {
        self.0.ask(Command::Resume).await.unwrap_or_else(|| Err(gone()))
    }

    async fn footprint(&mut self) -> io::Result<Footprint> {
        self.0.ask(Command::Footprint).await.unwrap_or_else(|| Err(gone()))
    }

    async fn set_memory_limit(&mut self, bytes: u64) -> io::Result<()> {
        self.0.ask(|reply| Command::SetMemoryLimit(bytes, reply)).await.unwrap_or_else(|| Err(gone()))
    }

    async fn destroy(self: Box<Self>) {
        // `None`: it is gone already.
        let _ = self.0.ask(Command::Destroy).await;
    }
}
