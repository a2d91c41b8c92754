//! Watches a spawned process until it exits, and pauses and stops it.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{self, Instant};

use super::{AppServer, OutputSink, ProcessExit, gunicorn::Heartbeats};

/// How long the node waits for the last output of a process that it has killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

impl AppServer {
    /// Passes on the output until the process has ended. `subject` names the process in the log.
    pub(super) async fn watch(self: Arc<Self>, subject: &'static str) {
        let server = Arc::clone(&self);
        let mut output: OutputSink = Box::new(move |stream, bytes| {
            server.pacer.count(bytes.len());
            server.output.lock().write(stream, bytes);
        });
        let exit = tokio::select! {
            exit = self.pacer.run(self.process.run(&mut output)) => exit,
            () = self.stop_when_asked() => ProcessExit::Lost("did not exit after SIGKILL"),
            () = self.removed.cancelled() => ProcessExit::REMOVED,
        };
        if matches!(exit, ProcessExit::Code(1..)) && !self.is_stopping() {
            self.note_if_root_is_needed();
        }
        let predicate = exit.to_string();
        let last_line = match &exit {
            _ if !self.is_stopping() => Some(format!("whisp: the {subject} {predicate}")),
            ProcessExit::OutOfMemory => Some(format!("whisp: the {subject} ran out of memory after SIGTERM")),
            ProcessExit::Code(_) | ProcessExit::Lost(_) => None,
        };
        self.output.lock().close(last_line);
        self.exit.get_or_init(|| (exit, predicate));
        self.exited.cancel();
    }

    /// Returns only if the process outlives SIGKILL.
    async fn stop_when_asked(&self) {
        // The sender is in `self`.
        let _ = self.kill_at.subscribe().wait_for(Option::is_some).await;
        let began = Instant::now();
        if let Err(error) = self.resume().await {
            tracing::warn!(%error, "failed to resume app before stopping it");
        }
        tokio::select! {
            () = self.process.terminate() => self.grace_ended().await,
            () = self.grace_ended() => {}
        }
        self.note(&format!("whisp: sending SIGKILL {:.0} s after SIGTERM", began.elapsed().as_secs_f64()));
        self.process.kill().await;
        self.hold_output(false);
        time::sleep(KILL_TIMEOUT).await;
    }

    async fn grace_ended(&self) {
        let mut kill_at = self.kill_at.subscribe();
        loop {
            let deadline = kill_at.borrow_and_update().unwrap_or_else(Instant::now);
            if time::timeout_at(deadline, kill_at.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Sends SIGTERM, and SIGKILL after `grace`. A later call can only shorten the grace period.
    pub fn begin_stop(&self, grace: Duration) {
        // Servers wait for their open connections before they exit.
        self.idle.close();
        if self.exit.get().is_none() {
            self.is_stopping.store(true, Ordering::SeqCst);
            let deadline = Instant::now() + grace;
            self.kill_at.send_modify(|kill_at| *kill_at = Some(kill_at.map_or(deadline, |at| at.min(deadline))));
        }
    }

    /// [`Self::begin_stop`], then [`Self::ended`].
    pub async fn stop(&self, grace: Duration) -> &ProcessExit {
        self.begin_stop(grace);
        self.ended().await
    }

    /// Whether the process was asked to stop before it ended.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    /// Waits until the spawned process has ended and all its output is passed on. Cancel safe.
    pub async fn ended(&self) -> &ProcessExit {
        self.exited.cancelled().await;
        self.exit.get().map_or(&ProcessExit::REMOVED, |(exit, _)| exit)
    }

    /// How the process ended, as a predicate, if it has.
    pub fn exit(&self) -> Option<&str> {
        self.exit.get().map(|(_, predicate)| predicate.as_str())
    }

    /// Waits for [`Self::exit`].
    pub async fn exited(&self) -> &str {
        self.ended().await;
        self.exit().unwrap_or_default()
    }

    /// Leaves a stopping process running.
    pub(crate) async fn pause(&self) -> io::Result<()> {
        let mut paused = self.paused.lock().await;
        if self.is_stopping() {
            return Ok(());
        }
        // The server's keep-alive timers would expire together as soon as it resumes.
        self.idle.clear();
        // A call that fails may have frozen some processes.
        let outcome = self.process.set_paused(true).await;
        *paused = Some(Heartbeats::find(self.process.root_pid().await));
        outcome
    }

    pub(crate) async fn resume(&self) -> io::Result<()> {
        let mut paused = self.paused.lock().await;
        let Some(heartbeats) = paused.take() else { return Ok(()) };
        heartbeats.skip_pause().await;
        let resumed = match self.is_stopping() {
            true => self.process.resume_to_stop().await,
            false => self.process.set_paused(false).await,
        };
        resumed.inspect_err(|error| match error.kind() {
            // The pool replaces the container, which needs no scratch space to stop.
            io::ErrorKind::StorageFull => *paused = Some(Heartbeats::find(None)),
            // A frozen process cannot use its grace period.
            _ => self.begin_stop(Duration::ZERO),
        })
    }
}
