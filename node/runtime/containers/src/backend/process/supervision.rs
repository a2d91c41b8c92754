//! What launchers and images share between calls: the task that reads their output and notices their exit.

use std::time::Duration;

use protocol::{error_cause, incident::shorten};
use tokio::{task::AbortHandle, time::Instant};
use whisp_sandbox::{Fork, PayloadExit, Sandbox};

use super::output::Output;
use crate::{
    backend::{EXIT_REASON_TIMEOUT, IdleWatch, REASON_POLL},
    logs::error_heading,
};

/// An exit is reported again at this interval, because the container may have been in use.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The processes of one container.
pub(super) trait Processes: Sync {
    /// The end of its first process.
    fn exit(&self) -> Option<PayloadExit>;
    fn has_exited(&self) -> bool;
    fn killed_for_memory(&self) -> bool;
}

impl Processes for Sandbox {
    fn exit(&self) -> Option<PayloadExit> {
        self.payload_exit()
    }

    fn has_exited(&self) -> bool {
        self.has_payload_exited()
    }

    fn killed_for_memory(&self) -> bool {
        self.killed_for_memory()
    }
}

impl Processes for Fork {
    fn exit(&self) -> Option<PayloadExit> {
        Some(self.exit())
    }

    fn has_exited(&self) -> bool {
        self.has_exited()
    }

    fn killed_for_memory(&self) -> bool {
        self.killed_for_memory()
    }
}

/// Dropping it ends the task.
pub(super) struct Supervision(AbortHandle);

impl Supervision {
    /// The task sleeps while the container is silent, so an idle one costs no CPU time.
    pub fn start(processes: &dyn Processes, output: &mut Output, watch: IdleWatch) -> Self {
        let IdleWatch { log, on_exit, runtime } = watch;
        let (read, exit) = (output.read_between_calls(log), processes.exit());
        let report_exit = async move {
            // The next call then finds a dead container, and goes to another.
            let Some(exit) = exit else { return };
            exit.wait().await;
            loop {
                on_exit();
                tokio::time::sleep(REPORT_INTERVAL).await;
            }
        };
        Self(runtime.spawn(async { tokio::join!(read, report_exit) }).abort_handle())
    }
}

impl Drop for Supervision {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Waits for a container to exit, and tells whether it exceeded its memory limit.
pub(super) async fn killed_for_memory(processes: &dyn Processes) -> bool {
    let until = Instant::now() + EXIT_REASON_TIMEOUT;
    loop {
        // Check liveness first: an OOM kill is recorded before the processes exit.
        let alive = !processes.has_exited();
        if processes.killed_for_memory() {
            return true;
        }
        if !alive || Instant::now() >= until {
            return false;
        }
        tokio::time::sleep(REASON_POLL).await;
    }
}

/// Why the payload has ended, if it has. `exit_code` is its code, if that is known.
pub(super) fn exit_cause(processes: &dyn Processes, output: &mut Output, exit_code: Option<i32>) -> Option<String> {
    if !processes.has_exited() {
        return None;
    }
    if processes.killed_for_memory() {
        return Some(crate::backend::OUT_OF_MEMORY.to_owned());
    }
    Some(with_printed_error(
        exit_code.map_or_else(|| "The process was killed".to_owned(), error_cause::of_exit),
        output,
    ))
}

/// Adds the uncaught error that a runtime has printed, if `cause` is its exit.
pub(super) fn with_printed_error(cause: String, output: &mut Output) -> String {
    match error_cause::is_exit_after_error(&cause).then(|| output.find_recent(error_heading)).flatten() {
        Some(error) => shorten(&format!("{cause}: {error}"), error_cause::MAX_BYTES),
        None => cause,
    }
}

/// Sends `signal`, also to a paused container, and waits until all its processes have exited.
pub(super) async fn terminate(sandbox: &Sandbox, signal: i32) {
    match sandbox.thaw_to_stop().await {
        Ok(()) => sandbox.terminate(signal).await,
        Err(error) => tracing::warn!(%error, "failed to resume container before stopping it"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct ExitingAt(Instant);

    impl Processes for ExitingAt {
        fn exit(&self) -> Option<PayloadExit> {
            None
        }

        fn has_exited(&self) -> bool {
            Instant::now() >= self.0
        }

        fn killed_for_memory(&self) -> bool {
            false
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_connection_waits_for_a_slow_exit_but_not_for_a_process_that_lives_on() {
        for (exits_after_ms, has_exited) in [(0, true), (1500, true), (60_000, false)] {
            let processes = ExitingAt(Instant::now() + Duration::from_millis(exits_after_ms));
            assert!(!killed_for_memory(&processes).await);
            assert_eq!(processes.has_exited(), has_exited, "{exits_after_ms} ms");
        }
    }
}
