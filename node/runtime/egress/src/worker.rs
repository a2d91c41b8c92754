//! The node's handle to one worker.

use tokio::{io::AsyncReadExt, net::unix::pipe, sync::watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use whisp_sandbox::Sandbox;

/// How much of the end of a worker's output is kept, in bytes.
const OUTPUT_TAIL: usize = 1024;

const STOPPED: &str = "the worker was stopped";

/// A running worker. Dropping it kills the process.
#[derive(Debug)]
pub struct Worker {
    exit_reason: watch::Receiver<Option<String>>,
    _kill: DropGuard,
}

impl Worker {
    /// Returns the handle and the task that owns the sandbox until it exits or `kill` is cancelled.
    pub(crate) fn supervise(
        sandbox: Sandbox,
        output: pipe::Receiver,
        kill: CancellationToken,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (sender, exit_reason) = watch::channel(None);
        let worker = Self { exit_reason, _kill: kill.clone().drop_guard() };
        let supervisor = async move {
            let reason = kill.run_until_cancelled(wait(&sandbox, output)).await;
            sandbox.destroy().await;
            sender.send_replace(reason);
        };
        (worker, supervisor)
    }

    /// Waits until the worker has exited and describes why, with the end of its output. Cancel safe.
    pub async fn exit_reason(&self) -> String {
        let mut receiver = self.exit_reason.clone();
        let reason = receiver.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_else(|| STOPPED.to_owned())
    }
}

async fn wait(sandbox: &Sandbox, mut output: pipe::Receiver) -> String {
    let (mut tail, mut buffer) = (Vec::new(), vec![0; OUTPUT_TAIL]);
    while let Ok(read @ 1..) = output.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[..read]);
        tail.drain(..tail.len().saturating_sub(OUTPUT_TAIL));
    }
    sandbox.exited().await;
    let cause = match sandbox.exit_code() {
        _ if sandbox.killed_for_memory() => "the worker exceeded its memory limit".to_owned(),
        Some(code) => format!("the worker exited with code {code}"),
        None => "the worker exited".to_owned(),
    };
    match String::from_utf8_lossy(&tail).trim() {
        "" => cause,
        output => format!("{cause}: {output}"),
    }
}
