//! A container that is a fork of its pool's template: a process in the template's sandbox, a socket and two pipes.

use std::{
    convert::Infallible,
    io::{self, PipeReader},
    os::unix::net::UnixStream,
    sync::Arc,
    time::Duration,
};

use protocol::{ActivationId, ActivationStatus};
use tokio::{io::AsyncReadExt, net::unix::pipe};
use whisp_base::task::boxed;
use whisp_sandbox::{Fork, ForkSockets};

use super::{
    container::{note_memory_kill, python_exit},
    output::Output,
    supervision::{self, Supervision, killed_for_memory},
};
use crate::{
    backend::{CollectedLogs, Connection, Container, Footprint, IdleWatch, LogRequest, Loss, ResourceGauges},
    cpu_meter::CpuMeter,
    logs::{LogMask, LogWatcher},
    runtime::Endpoint,
};

/// The longest wait for the template to tell how a fork has ended.
const EXIT_CODE_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct ForkedProcess {
    pub fork: Fork,
    pub connection: UnixStream,
    /// The template writes the fork's exit code here, as one byte.
    pub exit_code: PipeReader,
}

/// Dropping it kills its processes.
pub(super) struct ForkContainer {
    name: String,
    fork: Fork,
    connection: UnixStream,
    exit_code: ExitCode,
    cpu_meter: Arc<CpuMeter>,
    sockets: Option<Arc<ForkSockets>>,
    output: Output,
    supervision: Option<Supervision>,
}

enum ExitCode {
    Unread(PipeReader),
    /// `None` if the template has not told it.
    Read(Option<i32>),
}

impl ExitCode {
    async fn read(&mut self) -> Option<i32> {
        let code = match std::mem::replace(self, Self::Read(None)) {
            Self::Read(code) => code,
            Self::Unread(reader) => {
                let mut reader = pipe::Receiver::from_owned_fd(reader.into()).ok()?;
                Some(tokio::time::timeout(EXIT_CODE_TIMEOUT, reader.read_u8()).await.ok()?.ok()?.into())
            }
        };
        *self = Self::Read(code);
        code
    }
}

impl ForkContainer {
    pub fn new(name: String, process: ForkedProcess, output: Output) -> Self {
        let ForkedProcess { fork, connection, exit_code } = process;
        let cpu_meter = Arc::new(CpuMeter::new(vec![fork.pid()], None));
        let (exit_code, sockets) = (ExitCode::Unread(exit_code), fork.sockets().map(Arc::new));
        Self { name, fork, connection, exit_code, cpu_meter, sockets, output, supervision: None }
    }
}

#[boxed]
impl Container for ForkContainer {
    fn name(&self) -> &str {
        &self.name
    }

    fn source_address(&self) -> Option<std::net::IpAddr> {
        self.sockets.as_deref().map(ForkSockets::alias)
    }

    fn fork_sockets(&self) -> Option<&Arc<ForkSockets>> {
        self.sockets.as_ref()
    }

    fn cpu_meter(&self) -> Option<&Arc<CpuMeter>> {
        Some(&self.cpu_meter)
    }

    fn has_launcher(&self) -> bool {
        true
    }

    fn gauges(&self) -> Option<ResourceGauges> {
        Some(self.fork.gauges())
    }

    async fn watch_idle(&mut self, watch: IdleWatch) {
        self.supervision = Some(Supervision::start(&self.fork, &mut self.output, watch));
    }

    fn begin_activation(&mut self, _: ActivationId) {
        self.output.begin_call();
    }

    async fn close_idle_log(&mut self, last_line: Option<String>) {
        self.output.close(last_line.as_deref());
    }

    async fn exit_cause(&mut self) -> Option<String> {
        let exit_code = if self.fork.has_exited() { self.exit_code.read().await } else { None };
        supervision::exit_cause(&self.fork, &mut self.output, exit_code)
    }

    fn complete_cause(&mut self, cause: String) -> String {
        supervision::with_printed_error(cause, &mut self.output)
    }

    async fn terminate(&mut self) {
        match self.fork.set_frozen(false).await {
            Ok(()) => self.fork.terminate(libc::SIGTERM).await,
            Err(error) => tracing::warn!(%error, "failed to resume fork before stopping it"),
        }
    }

    async fn connect(&mut self) -> io::Result<Connection> {
        self.connection.try_clone().map(Connection::Unix)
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
            note_memory_kill(&self.fork, request, &mut logs);
        }
        logs
    }

    async fn why_lost(&mut self, during: Endpoint) -> Loss {
        if killed_for_memory(&self.fork).await { Loss::OutOfMemory } else { python_exit(&mut self.output, during) }
    }

    async fn had_memory_kill(&mut self, _: ActivationStatus) -> bool {
        self.fork.killed_for_memory()
    }

    async fn pause(&mut self) -> io::Result<()> {
        self.fork.set_frozen(true).await
    }

    async fn resume(&mut self) -> io::Result<()> {
        self.fork.set_frozen(false).await
    }

    async fn footprint(&mut self) -> io::Result<Footprint> {
        self.fork.usage().await.map(|usage| Footprint { memory: usage.memory, max_containers: usage.max_sandboxes })
    }

    async fn set_memory_limit(&mut self, bytes: u64) -> io::Result<()> {
        self.fork.set_memory_limit(bytes)
    }

    async fn destroy(self: Box<Self>) {
        let Self { fork, supervision, .. } = *self;
        drop(supervision);
        fork.destroy().await;
    }
}
