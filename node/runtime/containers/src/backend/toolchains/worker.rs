//! Runs `whisp toolchain-worker`, so that the solver's memory and a malformed package cannot affect the node.

use std::{io, os::unix::process::ExitStatusExt, path::PathBuf, process::Stdio, time::Duration};

use protocol::toolchain::worker::{COMMAND, WorkerRequest};
use serde::de::DeserializeOwned;
use tokio::{io::AsyncWriteExt, process::Command};
use tokio_util::sync::CancellationToken;

#[derive(Clone)]
pub(super) struct Worker {
    program: PathBuf,
    timeout: Duration,
    pub stopped: CancellationToken,
}

impl Worker {
    pub fn new(program: PathBuf, timeout: Duration) -> Self {
        Self { program, timeout, stopped: CancellationToken::new() }
    }

    /// Dropping the future kills the process.
    pub async fn run<T: DeserializeOwned>(&self, request: WorkerRequest) -> Result<T, String> {
        let output = tokio::select! {
            output = self.output(request) => output,
            () = self.stopped.cancelled() => return Err("the node is stopping".to_owned()),
            () = tokio::time::sleep(self.timeout) => {
                return Err(format!("it took longer than {} s (toolchains.timeout)", self.timeout.as_secs()));
            }
        };
        let reply = output.and_then(|output| Ok(serde_json::from_slice(&output)?));
        reply.map_err(|error| format!("the toolchain worker failed: {error}"))?
    }

    async fn output(&self, request: WorkerRequest) -> io::Result<Vec<u8>> {
        let line = serde_json::to_string(&request)? + "\n";
        let mut command = Command::new(&self.program);
        command.arg0("whisp").arg(COMMAND).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        command.envs(whisp_egress::ProcessProxy::child_variables());
        // Ctrl-C must not end an installation while the node drains.
        let mut child = command.process_group(0).spawn()?;
        // The worker exits if this closes.
        let mut stdin = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        stdin.write_all(line.as_bytes()).await?;
        let output = child.wait_with_output().await?;
        if output.status.signal() == Some(libc::SIGKILL) {
            return Err(io::Error::other("it was killed, probably for lack of memory; lower containers.memory"));
        }
        if output.status.success() { Ok(output.stdout) } else { Err(io::Error::other(output.status.to_string())) }
    }
}
