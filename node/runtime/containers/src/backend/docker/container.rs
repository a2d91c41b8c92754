//! A Docker container: connecting, pausing, and finding out why it exited.

use std::{
    convert::Infallible,
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use bollard::{
    models::ContainerInspectResponse,
    query_parameters::{KillContainerOptions, KillContainerOptionsBuilder},
};
use protocol::{ActivationId, ActivationStatus, error_cause};
use tokio::{
    net::TcpStream,
    time::{self, Instant},
};
use whisp_base::task::{self, boxed};

use super::{
    engine::{Call, Engine, EngineError},
    log_queue::LogQueue,
    logs::{End, Logs},
    memory,
    removal::Claim,
};
use crate::{
    backend::{
        CONNECT_RETRY, CollectedLogs, Connection, Container, CreateError, EXIT_REASON_TIMEOUT, Footprint, IdleWatch,
        LogRequest, Loss, OUT_OF_MEMORY, REASON_POLL, ResourceGauges, process::large_files::LinkDirectory,
    },
    built::{BuildOffer, PreparedBuild},
    cpu_meter::CpuMeter,
    logs::{LogMask, LogWatcher, PendingLogs},
    runtime::Endpoint,
};

/// Where the action proxy of every image listens.
const PORT: u16 = 8080;

/// Timeout of one connection attempt. A successful local connect takes microseconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Retry interval while the runtime is not listening yet.
const CONNECT_POLL: Duration = Duration::from_millis(2);

/// How long to wait for a prewarmed container to listen. After that it is left unpaused.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Replaces [`EXIT_REASON_TIMEOUT`] when the exit code does not indicate a kill.
const NORMAL_EXIT_TIMEOUT: Duration = Duration::from_millis(200);
/// How often a container that has got its stop signal is inspected.
const STOP_POLL: Duration = Duration::from_millis(50);
/// Exit code after `SIGKILL`, the signal that the OOM killer sends.
const KILLED: i64 = 128 + 9;

/// A started container, removed on drop.
#[derive(Debug)]
pub(super) struct DockerContainer {
    engine: Engine,
    claim: Claim,
    network: String,
    /// Where its server listens.
    pub port: u16,
    /// Its first process, if the node can see it.
    pub root_pid: Option<i32>,
    pub cpu_meter: Option<Arc<CpuMeter>>,
    /// The signal that its image names, or else `SIGTERM`.
    pub stop_signal: String,
    memory_limit: Option<u64>,
    /// Its large files.
    pub links: Option<LinkDirectory>,
    /// `None` if the container had exited before its first inspection.
    incarnation: Option<Incarnation>,
    logs: LogQueue,
    sentinelled: bool,
    /// The image is user-supplied, so its failures are developer errors.
    is_user_image: bool,
    /// The container is known to have exited.
    has_exited: bool,
    /// It was connected to before.
    was_reached: bool,
    /// Prewarmed and paused. The first connection unpauses the container.
    resting: bool,
}

/// One run of a container and its address, which may be reassigned after it exits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Incarnation {
    address: IpAddr,
    started_at: String,
}

/// What the engine tells of a container.
struct State {
    running: bool,
    process: Option<(String, i32)>,
    incarnation: Option<Incarnation>,
    killed_for_memory: bool,
    exit_code: Option<i64>,
    log: Option<PathBuf>,
    stop_signal: Option<String>,
    memory_limit: Option<u64>,
}

/// Arguments of [`DockerContainer::new`].
pub(super) struct Parts {
    pub engine: Engine,
    pub claim: Claim,
    pub network: String,
    pub logs: Logs,
    pub sentinelled: bool,
    pub is_user_image: bool,
}

impl DockerContainer {
    /// Finds the address of a container that was started.
    ///
    /// # Errors
    /// The engine's, or [`EngineError::Refused`] if it runs and has no address; the claim comes back.
    pub async fn new(parts: Parts) -> Result<Self, (Claim, EngineError)> {
        let Parts { engine, claim, network, logs, sentinelled, is_user_image } = parts;
        let mut container = Self {
            engine,
            claim,
            network,
            port: PORT,
            root_pid: None,
            cpu_meter: None,
            stop_signal: String::new(),
            memory_limit: None,
            links: None,
            incarnation: None,
            logs: LogQueue::new(logs),
            sentinelled,
            is_user_image,
            has_exited: false,
            was_reached: false,
            resting: false,
        };
        let state = match container.state().await {
            Ok(state) => state,
            Err(error) => return Err((container.claim, error)),
        };
        if state.running && state.incarnation.is_none() {
            let message = format!("container has no address on network '{}'", container.network);
            return Err((container.claim, EngineError::Refused { what: "assign an address", status: 0, message }));
        }
        container.has_exited = !state.running;
        container.incarnation = state.incarnation;
        container.stop_signal = state.stop_signal.unwrap_or_else(|| "SIGTERM".to_owned());
        container.memory_limit = state.memory_limit;
        container.root_pid = visible_pid(state.process).await;
        if let Some(log) = state.log
            && let Some(logs) = container.logs.reader().await
        {
            logs.locate(log);
        }
        Ok(container)
    }

    async fn state(&self) -> Result<State, EngineError> {
        let name = self.claim.name().to_owned();
        let inspected =
            self.engine.call(Call::Inspect, |docker| async move { docker.inspect_container(&name, None).await });
        inspected.await.map(|found| State::of(found, &self.network))
    }

    /// `None` while it runs, or if the engine does not answer.
    pub async fn exit_code(&self) -> Option<i64> {
        self.state().await.ok().filter(|state| !state.running)?.exit_code
    }

    fn address(&self) -> Option<SocketAddr> {
        self.incarnation.as_ref().map(|incarnation| SocketAddr::new(incarnation.address, self.port))
    }

    /// Fails if the container has exited or restarted.
    async fn ensure_running(&mut self) -> io::Result<()> {
        // A failed inspection makes the container unusable and counts as a platform error.
        let state = self.state().await.map_err(|error| io::Error::new(io::ErrorKind::NotConnected, error))?;
        if !state.running || state.incarnation != self.incarnation {
            self.has_exited = !state.running;
            return Err(self.ended());
        }
        Ok(())
    }

    /// The error for an exited container: a developer error for user images, otherwise a platform error.
    fn ended(&self) -> io::Error {
        let kind = if self.is_user_image { io::ErrorKind::ConnectionAborted } else { io::ErrorKind::NotConnected };
        io::Error::new(kind, "container has exited")
    }

    async fn freeze(&mut self) -> Result<(), EngineError> {
        let name = self.claim.name().to_owned();
        // Set before the call: the container may be paused even if the response is lost.
        self.claim.paused = true;
        self.engine.call(Call::Pause, |docker| async move { docker.pause_container(&name).await }).await
    }

    async fn thaw(&mut self) -> io::Result<()> {
        let name = self.claim.name().to_owned();
        let thawed = self.engine.call(Call::Unpause, |docker| async move { docker.unpause_container(&name).await });
        thawed.await.map_err(io::Error::other)?;
        self.claim.paused = false;
        self.resting = false;
        Ok(())
    }
}

/// `process` is a container's ID and its first process. That number is another process's if the node has a PID namespace
/// of its own.
async fn visible_pid(process: Option<(String, i32)>) -> Option<i32> {
    let (id, pid) = process?;
    let cgroups = task::blocking(move || std::fs::read_to_string(format!("/proc/{pid}/cgroup"))).await;
    cgroups.ok()?.ok()?.contains(&id).then_some(pid)
}

/// Retries briefly, since most runtimes listen soon after starting. Each returned failure triggers an inspection, which
/// costs more than a hundred attempts.
async fn connect_with_retry(address: SocketAddr) -> io::Result<TcpStream> {
    let until = Instant::now() + CONNECT_RETRY;
    loop {
        let connected = time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        match connected.unwrap_or_else(|late| Err(late.into())) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && Instant::now() < until => {
                time::sleep(CONNECT_POLL).await;
            }
            connected => return connected,
        }
    }
}

impl State {
    fn of(found: ContainerInspectResponse, network: &str) -> Self {
        let log = super::log_file::path_of(&found);
        let state = found.state.unwrap_or_default();
        let running = state.running.unwrap_or(false);
        let endpoint = found.network_settings.and_then(|settings| settings.networks?.remove(network));
        let address = endpoint.and_then(|endpoint| endpoint.ip_address?.parse().ok());
        let incarnation = |address| Incarnation { address, started_at: state.started_at.unwrap_or_default() };
        Self {
            running,
            process: found.id.zip(state.pid.and_then(|pid| pid.try_into().ok())),
            incarnation: address.map(incarnation).filter(|_| running),
            killed_for_memory: state.oom_killed.unwrap_or(false),
            exit_code: state.exit_code,
            log,
            stop_signal: found.config.and_then(|config| config.stop_signal).filter(|signal| !signal.is_empty()),
            memory_limit: found.host_config.and_then(|config| config.memory?.try_into().ok()),
        }
    }
}

#[boxed]
impl Container for DockerContainer {
    fn name(&self) -> &str {
        self.claim.name()
    }

    fn cpu_meter(&self) -> Option<&Arc<CpuMeter>> {
        self.cpu_meter.as_ref()
    }

    fn source_address(&self) -> Option<IpAddr> {
        self.address().map(|address| address.ip())
    }

    async fn prepare_build(&mut self, offer: BuildOffer) -> Result<PreparedBuild, CreateError> {
        super::large_files::prepare(self.links.as_mut(), offer).await
    }

    /// Connects to this container. Seeing the same incarnation before and after connecting proves that the address was
    /// not reassigned in between.
    async fn connect(&mut self) -> io::Result<Connection> {
        if self.resting {
            self.thaw().await.map_err(|error| io::Error::new(io::ErrorKind::NotConnected, error))?;
        }
        let Some(address) = self.address() else { return Err(self.ended()) };
        if self.was_reached {
            // Check first: connecting to an address that no longer exists is slow to fail.
            self.ensure_running().await?;
        }
        let connected = connect_with_retry(address).await;
        self.ensure_running().await?;
        self.was_reached = true;
        Ok(Connection::Tcp(connected?.into_std()?))
    }

    async fn connect_beside(&mut self) -> io::Result<Connection> {
        self.connect().await
    }

    fn gauges(&self) -> Option<ResourceGauges> {
        Some(ResourceGauges::of_process(self.root_pid?, self.memory_limit.filter(|limit| *limit > 0)?))
    }

    /// The engine keeps the output, and the next pause or call notices an exit.
    async fn watch_idle(&mut self, watch: IdleWatch) {
        if let Some(logs) = self.logs.reader().await {
            logs.idle_log = Some(watch.log);
        }
    }

    async fn flush_idle_log(&mut self) {
        if let Some(logs) = self.logs.reader().await {
            logs.flush_idle(self.has_exited).await;
        }
    }

    async fn close_idle_log(&mut self, last_line: Option<String>) {
        self.flush_idle_log().await;
        let log = self.logs.reader().await.and_then(|logs| logs.idle_log.as_mut());
        if let Some((log, line)) = log.zip(last_line) {
            log.write(crate::logs::Stream::Stderr, &line);
        }
    }

    async fn exit_cause(&mut self) -> Option<String> {
        let state = self.state().await.ok().filter(|state| !state.running)?;
        self.has_exited = true;
        if state.killed_for_memory {
            return Some(OUT_OF_MEMORY.to_owned());
        }
        Some(error_cause::of_exit(state.exit_code?.try_into().ok()?))
    }

    async fn terminate(&mut self) {
        if self.claim.paused && self.thaw().await.is_err() {
            return;
        }
        let name = self.claim.name().to_owned();
        let options = KillContainerOptionsBuilder::new().signal(&self.stop_signal).build();
        let kill = |docker: bollard::Docker| async move { docker.kill_container(&name, Some(options)).await };
        if self.engine.call(Call::Remove, kill).await.is_err() {
            return;
        }
        while let Ok(state) = self.state().await {
            self.has_exited = !state.running;
            if self.has_exited {
                return;
            }
            time::sleep(STOP_POLL).await;
        }
    }

    fn begin_activation(&mut self, _: ActivationId) {
        self.logs.begin();
    }

    fn detach_logs(&mut self, request: LogRequest) -> Option<PendingLogs> {
        if request.wait_for_sentinels && self.sentinelled { self.logs.detach(request) } else { None }
    }

    fn watch_logs(&mut self, watcher: Arc<dyn LogWatcher>) {
        self.logs.watcher = Some(watcher);
    }

    async fn mask_logs(&mut self, mask: &Arc<LogMask>) {
        if let Some(logs) = self.logs.reader().await {
            logs.set_mask(mask);
        }
    }

    async fn drain_logs(&mut self) -> Infallible {
        self.logs.drain().await
    }

    async fn collect_logs(&mut self, request: LogRequest) -> CollectedLogs {
        let end = match request.wait_for_sentinels && self.sentinelled {
            true => End::Sentinels,
            false if self.has_exited => End::OfContainer,
            false => End::Now,
        };
        self.logs.collect(request, end).await
    }

    async fn had_memory_kill(&mut self, status: ActivationStatus) -> bool {
        // Application errors are routine, and a call to the engine costs more than a warm activation.
        status == ActivationStatus::DeveloperError && self.state().await.is_ok_and(|state| state.killed_for_memory)
    }

    async fn why_lost(&mut self, _: Endpoint) -> Loss {
        let mut until = Instant::now() + EXIT_REASON_TIMEOUT;
        loop {
            let state = self.state().await;
            self.has_exited = state.as_ref().is_ok_and(|state| !state.running);
            match state {
                Ok(state) if state.killed_for_memory => return Loss::OutOfMemory,
                Ok(state) if !state.running && state.exit_code != Some(KILLED) => {
                    until = until.min(Instant::now() + NORMAL_EXIT_TIMEOUT);
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(
                        container = self.name(),
                        %error,
                        "failed to inspect container after losing its connection"
                    );
                    return Loss::Unexplained;
                }
            }
            if Instant::now() >= until {
                return Loss::Unexplained;
            }
            time::sleep(REASON_POLL).await;
        }
    }

    async fn pause(&mut self) -> io::Result<()> {
        self.freeze().await.map_err(io::Error::other)
    }

    async fn resume(&mut self) -> io::Result<()> {
        self.thaw().await
    }

    /// Pausing is not enough, because removal unpauses the container first.
    async fn halt(&mut self) -> io::Result<()> {
        let name = self.claim.name().to_owned();
        let kill = self.engine.call(Call::Remove, |docker| async move {
            docker.kill_container(&name, None::<KillContainerOptions>).await
        });
        kill.await.map_err(io::Error::other)?;
        self.has_exited = true;
        Ok(())
    }

    async fn footprint(&mut self) -> io::Result<Footprint> {
        memory::footprint(&self.engine, self.claim.name()).await
    }

    async fn set_memory_limit(&mut self, bytes: u64) -> io::Result<()> {
        memory::set_limit(&self.engine, self.claim.name(), bytes).await?;
        self.ensure_running().await
    }

    async fn rest(&mut self) -> io::Result<()> {
        let Some(address) = self.address() else { return Ok(()) };
        let deadline = Instant::now() + LISTEN_TIMEOUT;
        // Nothing is sent, so a reassigned address is harmless.
        while !matches!(time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_))) {
            if Instant::now() >= deadline {
                return Ok(());
            }
            time::sleep(CONNECT_RETRY).await;
        }
        match self.freeze().await {
            Ok(()) => self.resting = true,
            Err(error) if error.is_refusal() => {
                tracing::warn!(
                    container = self.name(),
                    %error,
                    "failed to pause prewarmed container; leaving it running"
                );
            }
            Err(error) => return Err(io::Error::other(error)),
        }
        Ok(())
    }

    async fn destroy(mut self: Box<Self>) {
        // Removal would delete the logs that pending collections have not read yet.
        self.logs.reader().await;
        self.claim.remove().await;
    }
}
