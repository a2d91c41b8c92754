//! One container: a sandbox, a socket and two pipes.

use std::{convert::Infallible, io, time::Duration};

use async_trait::async_trait;
use protocol::messages;
use tokio::time::Instant;
use whisp_sandbox::Sandbox;

use super::{launcher_socket::LauncherSocket, output::Output};
use crate::{
    backend::{CollectedLogs, Connection, Container, LogRequest, Loss},
    logs::Stream,
    runtime::Endpoint,
};

const LOG_TARGET: &str = "node::containers::backend::process::container";

/// Timeout and interval for polling the exit reason. The kernel counts an OOM kill before delivering it, so a short
/// wait suffices. OpenWhisk waits two seconds because Docker reports late.
const EXIT_REASON_TIMEOUT: Duration = Duration::from_millis(100);
const REASON_POLL: Duration = Duration::from_millis(5);

/// Dropping it kills its processes.
pub(super) struct ProcessContainer {
    name: String,
    sandbox: Sandbox,
    launcher_socket: LauncherSocket,
    output: Output,
    /// One process is both action and proxy, whereas OpenWhisk's runtime has a separate proxy process.
    is_its_own_proxy: bool,
    paused: bool,
}

impl ProcessContainer {
    pub fn new(
        name: String,
        sandbox: Sandbox,
        launcher_socket: LauncherSocket,
        output: Output,
        is_its_own_proxy: bool,
    ) -> Self {
        Self { name, sandbox, launcher_socket, output, is_its_own_proxy, paused: false }
    }

    async fn killed_for_memory(&mut self) -> bool {
        let until = Instant::now() + EXIT_REASON_TIMEOUT;
        loop {
            // Check liveness first: an OOM kill is recorded before the processes exit.
            let alive = self.sandbox.is_alive();
            if self.sandbox.killed_for_memory() {
                return true;
            }
            if !alive || Instant::now() >= until {
                return false;
            }
            tokio::time::sleep(REASON_POLL).await;
        }
    }
}

#[async_trait]
impl Container for ProcessContainer {
    fn name(&self) -> &str {
        &self.name
    }

    async fn connect(&mut self) -> io::Result<Connection> {
        self.launcher_socket.connect().map(Connection::Unix)
    }

    async fn connect_beside(&mut self) -> io::Result<Connection> {
        match &self.launcher_socket {
            LauncherSocket::Pair(_) => Err(io::ErrorKind::Unsupported.into()),
            LauncherSocket::Listener { .. } => self.connect().await,
        }
    }

    async fn discard_logs(&mut self) -> Infallible {
        self.output.discard().await
    }

    async fn drain_logs(&mut self) -> Infallible {
        self.output.drain().await
    }

    async fn collect_logs(&mut self, request: LogRequest) -> CollectedLogs {
        self.output.collect(request).await
    }

    async fn why_lost(&mut self, during: Endpoint) -> Loss {
        if self.killed_for_memory().await {
            return Loss::OutOfMemory;
        }
        if !self.is_its_own_proxy {
            return Loss::Unexplained;
        }
        if during == Endpoint::Init {
            self.output.add(Stream::Stderr, messages::COMMAND_EXITED_INITIALIZING);
        }
        Loss::CommandExited
    }

    async fn pause(&mut self) -> io::Result<()> {
        self.paused = true;
        self.sandbox.freeze().await
    }

    async fn resume(&mut self) -> io::Result<()> {
        self.sandbox.thaw().await?;
        self.paused = false;
        Ok(())
    }

    async fn destroy(self: Box<Self>) {
        let Self { name, sandbox, paused, .. } = *self;
        // A frozen process handles the kill signal only after it is thawed.
        if paused && let Err(error) = sandbox.thaw().await {
            tracing::warn!(target: LOG_TARGET, container = name, %error, "failed to unpause container before removal");
        }
        sandbox.destroy().await;
    }
}
