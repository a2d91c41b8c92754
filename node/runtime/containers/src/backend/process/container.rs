//! One container: a sandbox, a socket and two pipes.

use std::{convert::Infallible, io, sync::Arc};

use protocol::{ActivationId, ActivationStatus, messages};
use whisp_base::task::boxed;
use whisp_sandbox::{CODE_DIR, Payload, Sandbox};

use super::{
    built::{LoadedBuild, Stores},
    cache::Layer,
    code::{CodeError, Launcher, V8_OUT_OF_MEMORY},
    fork_container::ForkContainer,
    fork_server::ForkServer,
    launch::NO_DEBUGGER,
    launcher_command::LauncherCommand,
    launcher_socket::LauncherSocket,
    output::Output,
    platform,
    supervision::{self, Processes, Supervision, killed_for_memory},
    zygotes::Fork,
};
use crate::{
    backend::{
        BinaryCode, CollectedLogs, Connection, Container, CreateError, FirstFork, Footprint, IdleWatch, LogRequest,
        Loss, PreparedCode, ResourceGauges,
    },
    built::{BuildOffer, PreparedBuild},
    cpu_meter::CpuMeter,
    logs::{self, ConcurrentLogs, LogMask, LogWatcher, Stream},
    runtime::{Endpoint, archive::Format},
};

/// Dropping it kills its processes.
pub(super) struct ProcessContainer {
    name: String,
    sandbox: Sandbox,
    cpu_meter: Arc<CpuMeter>,
    launcher_socket: LauncherSocket,
    output: Output,
    launcher: Launcher,
    stores: Stores,
    /// The launcher's environment.
    env: Vec<(String, String)>,
    /// A launcher that waits for the toolchains of a build. The payload lacks only its command line.
    pub deferred: Option<(LauncherCommand, Payload)>,
    build: LoadedBuild,
    /// The mounted layers, held to protect them from eviction.
    layers: Vec<Arc<Layer>>,
    /// Whether the launcher may load `inspect.js`.
    pub may_inspect: bool,
    /// Unlike `launcher`, this is known before a build has provided its interpreter.
    pub is_python: bool,
    /// Set if a zygote has started the launcher.
    pub fork: Option<Fork>,
    supervision: Option<Supervision>,
}

impl ProcessContainer {
    pub fn new(
        name: String,
        sandbox: Sandbox,
        launcher_socket: LauncherSocket,
        output: Output,
        launcher: Launcher,
        stores: Stores,
        env: Vec<(String, String)>,
    ) -> Self {
        Self {
            name,
            cpu_meter: Arc::new(CpuMeter::new(sandbox.root_processes(), None)),
            sandbox,
            launcher_socket,
            output,
            launcher,
            stores,
            env,
            deferred: None,
            build: LoadedBuild::default(),
            layers: Vec::new(),
            may_inspect: false,
            is_python: false,
            fork: None,
            supervision: None,
        }
    }

    fn log(&mut self, text: &str) {
        text.lines().for_each(|line| self.output.add(Stream::Stderr, line));
    }

    /// The error that OpenWhisk's runtime gives for an archive that it cannot unpack.
    fn unpack_error(&self, format: Format) -> String {
        let format = if format == Format::Zip { "Zip" } else { "Tar GZ" };
        match self.launcher {
            Launcher::Node(_) => {
                format!(
                    "Initialization has failed due to: There was an error uncompressing the action {format} archive."
                )
            }
            Launcher::Python(_) | Launcher::Executable => {
                "The action failed to generate or locate a binary. See logs for details.".to_owned()
            }
        }
    }
}

pub(super) async fn footprint(sandbox: &Sandbox) -> io::Result<Footprint> {
    sandbox.usage().await.map(|usage| Footprint { memory: usage.memory, max_containers: usage.max_sandboxes })
}

/// Reports a memory kill that the activation has survived, as it can on cgroup v1, which kills only one process. That ends
/// the container, so that no later activation is blamed.
pub(super) fn note_memory_kill(processes: &dyn Processes, request: LogRequest, logs: &mut CollectedLogs) {
    if !request.developer_error && processes.killed_for_memory() {
        logs.lines.push(logs::node_line("The action exhausted its memory, and one of its processes was killed."));
        logs.unreliable = true;
    }
}

/// The Python launcher is both action and proxy, whereas OpenWhisk's runtime has a separate proxy process.
pub(super) fn python_exit(output: &mut Output, during: Endpoint) -> Loss {
    if during == Endpoint::Init {
        output.add(Stream::Stderr, messages::COMMAND_EXITED_INITIALIZING);
    }
    Loss::CommandExited
}

#[boxed]
impl Container for ProcessContainer {
    fn name(&self) -> &str {
        &self.name
    }

    fn cpu_meter(&self) -> Option<&Arc<CpuMeter>> {
        Some(&self.cpu_meter)
    }

    fn source_address(&self) -> Option<std::net::IpAddr> {
        self.sandbox.source_address()
    }

    fn has_launcher(&self) -> bool {
        true
    }

    fn gauges(&self) -> Option<ResourceGauges> {
        Some(self.sandbox.gauges())
    }

    async fn watch_idle(&mut self, watch: IdleWatch) {
        self.supervision = Some(Supervision::start(&self.sandbox, &mut self.output, watch));
    }

    fn begin_activation(&mut self, _: ActivationId) {
        self.output.begin_call();
    }

    async fn close_idle_log(&mut self, last_line: Option<String>) {
        self.output.close(last_line.as_deref());
    }

    async fn exit_cause(&mut self) -> Option<String> {
        let exit_code = match &mut self.fork {
            Some(fork) if self.sandbox.has_payload_exited() => fork.exit_code().await,
            _ => self.sandbox.exit_code(),
        };
        supervision::exit_cause(&self.sandbox, &mut self.output, exit_code)
    }

    fn complete_cause(&mut self, cause: String) -> String {
        supervision::with_printed_error(cause, &mut self.output)
    }

    async fn terminate(&mut self) {
        supervision::terminate(&self.sandbox, libc::SIGTERM).await;
    }

    async fn mount_folders(&mut self, namespace: &str) -> Result<(), CreateError> {
        self.stores.host_folders.mount(&mut self.sandbox, namespace).await
    }

    async fn prepare_build(&mut self, offer: BuildOffer) -> Result<PreparedBuild, CreateError> {
        self.build = self.stores.load(offer).await?;
        if let Some((command, payload)) = self.deferred.take() {
            let interpreter = self.build.interpreter.as_ref();
            self.launcher = interpreter.map_or(Launcher::Executable, Launcher::of);
            let argv = command.argv(interpreter)?;
            self.sandbox.spawn(Payload { argv, ..payload }).await.map_err(platform)?;
            self.cpu_meter.set_roots(self.sandbox.root_processes());
        }
        let env = self.build.environment(CODE_DIR, &self.env);
        let link_target = self.build.links.as_ref().map(|links| links.path().display().to_string());
        Ok(PreparedBuild { env, mounts_layer: self.build.layers.is_some(), link_target })
    }

    async fn prepare_code(&mut self, code: BinaryCode<'_>) -> Result<PreparedCode, CreateError> {
        let Some(cache) = &self.stores.code else { return Ok(PreparedCode::Inline) };
        match cache
            .provide(&mut self.sandbox, &self.launcher, code, self.build.layers.clone().unwrap_or_default())
            .await
        {
            Ok(provided) => {
                self.layers = provided.layers;
                self.log(provided.note.as_deref().unwrap_or_default());
                Ok(provided.code)
            }
            // The error text depends on the archive's format, which only its bytes tell.
            Err(CodeError::Refused(reason)) => match code.bytes.and_then(|bytes| Format::of(bytes)) {
                None => Ok(PreparedCode::NeedsBytes),
                Some(format) => {
                    self.log(&reason);
                    Err(CreateError::Developer(self.unpack_error(format)))
                }
            },
            Err(CodeError::Platform(reason)) => Err(CreateError::Platform(reason)),
        }
    }

    fn fork_obstacle(&self) -> Option<&'static str> {
        if !self.is_python {
            return Some("only Python functions fork");
        }
        self.stores.code.is_none().then_some("forks need the sandbox, which --unsafe-no-sandbox disables")
    }

    async fn become_template(&mut self) -> io::Result<FirstFork> {
        let (control, log_capacity) = (self.launcher_socket.connect()?, self.output.capacity);
        let (unused_output, _) = Output::new(log_capacity)?;
        let server = ForkServer { host: self.sandbox.host_forks().await?, control, log_capacity };
        let process = match server.fork_process(&[]).await {
            Ok(process) => process,
            Err(error) => return server.host.restore_limit().and(Err(error)),
        };
        let output = std::mem::replace(&mut self.output, unused_output);
        let container = Box::new(ForkContainer::new(self.name.clone(), process, output));
        Ok(FirstFork { container, source: Arc::new(server) })
    }

    async fn connect(&mut self) -> io::Result<Connection> {
        self.sandbox.reserve_scratch().await?;
        // The connection will carry `/init`, after which user code runs.
        self.sandbox.seal_mounts();
        self.launcher_socket.connect().map(Connection::Unix)
    }

    async fn connect_beside(&mut self) -> io::Result<Connection> {
        match &self.launcher_socket {
            LauncherSocket::Pair(_) => Err(io::ErrorKind::Unsupported.into()),
            LauncherSocket::Listener { .. } => self.connect().await,
        }
    }

    fn concurrent_logs(&self) -> Option<&Arc<ConcurrentLogs>> {
        self.output.concurrent()
    }

    async fn discard_logs(&mut self) -> Infallible {
        self.output.discard().await
    }

    fn watch_logs(&mut self, watcher: Arc<dyn LogWatcher>) {
        self.output.watcher = Some(watcher);
    }

    async fn mask_logs(&mut self, mask: &Arc<LogMask>) {
        self.output.set_mask(mask);
    }

    async fn drain_logs(&mut self) -> Infallible {
        self.output.drain().await
    }

    async fn collect_logs(&mut self, request: LogRequest) -> CollectedLogs {
        let mut logs = self.output.collect_flushed(request);
        if !self.cpu_meter.has_skipped_call() {
            note_memory_kill(&self.sandbox, request, &mut logs);
        }
        // The pool prefers the container that ran last, so this one would take activations away from the debugger.
        logs.unreliable |= self.may_inspect && logs.lines.iter().any(|line| line.ends_with(NO_DEBUGGER));
        logs
    }

    async fn why_lost(&mut self, during: Endpoint) -> Loss {
        if killed_for_memory(&self.sandbox).await {
            return Loss::OutOfMemory;
        }
        if matches!(self.launcher, Launcher::Node(_))
            && self.output.find_recent(|line| line.find(V8_OUT_OF_MEMORY)).is_some()
        {
            return Loss::OutOfMemory;
        }
        match self.launcher {
            Launcher::Python(_) => python_exit(&mut self.output, during),
            Launcher::Node(_) | Launcher::Executable => Loss::Unexplained,
        }
    }

    async fn had_memory_kill(&mut self, _: ActivationStatus) -> bool {
        self.sandbox.killed_for_memory()
    }

    async fn rest(&mut self) -> io::Result<()> {
        self.sandbox.release_scratch();
        Ok(())
    }

    async fn pause(&mut self) -> io::Result<()> {
        self.sandbox.freeze().await
    }

    async fn resume(&mut self) -> io::Result<()> {
        self.sandbox.thaw().await
    }

    async fn footprint(&mut self) -> io::Result<Footprint> {
        footprint(&self.sandbox).await
    }

    async fn set_memory_limit(&mut self, bytes: u64) -> io::Result<()> {
        self.sandbox.set_memory_limit(bytes)
    }

    async fn destroy(self: Box<Self>) {
        let Self { sandbox, layers, build, supervision, .. } = *self;
        drop(supervision);
        sandbox.destroy().await;
        drop((layers, build));
    }
}
