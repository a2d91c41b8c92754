//! Probes a server that has left requests unanswered or failed them, and replaces it if it is hung or keeps failing its probe.
//!
//! A server with one worker looks the same on a slow route as when it is hung, and only time tells them apart. So a
//! server counts as hung once it has sent nothing, on any connection, for as long as it may take to start.

use std::{sync::Arc, time::Duration};

use protocol::app::processes::WEB;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};
use whisp_base::task;
use whisp_containers::app::AppServer;
use whisp_entities::resolved::ResolvedAction;

use super::{
    Apps, Failure, FailureKind, Target,
    upstream::{EXIT_TIMEOUT, Slot},
};
use crate::launch::{events::AppEvent, probe::Probe, replaced::is_replaced, start_timeout};

/// Requested if the app has no probe. Most apps answer 404 at once, whereas `/` may be the slow route.
const DEFAULT_PATH: &str = "/.well-known/whisp-probe";
/// Browsers cancel requests all the time. So a probe needs one request that waited this long, or several in a row.
const SUSPICIOUS_WAIT: Duration = Duration::from_secs(1);
const SUSPICIOUS_COUNT: u32 = 3;
/// How long an abandoned connection is kept for a late response.
const LATE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);
/// How often a check looks whether its version still serves.
const VERSION_INTERVAL: Duration = Duration::from_secs(1);
/// The most time between SIGTERM and SIGKILL. A hung process rarely handles signals, and requests are stuck in it.
const MAX_STOP_GRACE: Duration = Duration::from_secs(2);
/// A server is replaced once this many probes in a row have failed.
const FAILED_PROBES: u32 = 10;
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A slower probe ends the check for failures. Unanswered requests then show whether the server is hung.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a new container may repair what causes `status`. With 503, an app says that it waits for something else.
fn is_own_failure(status: u16) -> bool {
    status >= 500 && status != 503
}

/// Acts on a request that a server of this node did not answer, or answered with a server error.
pub(super) struct Watchdog {
    apps: Apps,
    action: Arc<ResolvedAction>,
}

impl Watchdog {
    pub fn new(apps: &Apps, target: &Target) -> Self {
        Self { apps: apps.clone(), action: Arc::clone(&target.action) }
    }

    /// The request has timed out, or its visitor has left. It has no `stream` if the server accepted no connection.
    pub fn unanswered(self, slot: Slot, stream: Option<TcpStream>, waited: Duration) {
        let Some(server) = slot.running_server().cloned() else { return };
        let runtime = self.apps.0.context.background.clone();
        let unanswered = server.silence().add_unanswered();
        if let Some(stream) = stream {
            task::spawn_on(&runtime, await_late_response(self.apps.clone(), Arc::clone(&server), stream));
        }
        if (waited >= SUSPICIOUS_WAIT || unanswered >= SUSPICIOUS_COUNT) && server.silence().begin_check() {
            task::spawn_on(&runtime, self.check(slot, server));
        }
    }

    /// Whether the response that begins with `bytes` is a reason to probe the server.
    pub fn suspects(&self, bytes: &[u8]) -> bool {
        bytes.get("HTTP/1.1 ".len()) == Some(&b'5') && self.probe_path().is_some()
    }

    /// The server has answered the request with a server error.
    pub fn failed(self, slot: Slot) {
        if let Some(server) = slot.running_server().cloned()
            && server.silence().begin_check()
        {
            let runtime = self.apps.0.context.background.clone();
            task::spawn_on(&runtime, self.check_failing(slot, server));
        }
    }

    async fn check_failing(self, slot: Slot, server: Arc<AppServer>) {
        let status = tokio::select! {
            biased;
            () = self.apps.0.context.stopping.cancelled() => None,
            () = self.version_replaced() => None,
            status = self.persistent_failure(&server) => status,
        };
        if let Some(status) = status {
            self.report(&server, &format!("failed {FAILED_PROBES} probes in a row, the last with status {status}"));
            server.begin_stop(self.action.processes.stop_grace());
            return slot.destroy();
        }
        drop(slot);
        // One broken route must not cause a probe for each of its requests.
        sleep(PROBE_INTERVAL).await;
        server.silence().pass_check();
    }

    /// The last status, if all of [`FAILED_PROBES`] fail.
    async fn persistent_failure(&self, server: &AppServer) -> Option<u16> {
        let mut probe = Probe::new(&self.apps.0.launcher, &self.action, self.probe_path()?);
        let mut failures = 0;
        loop {
            let status = timeout(PROBE_TIMEOUT, probe.status_for_accepted_host(server)).await.ok()?.ok()?;
            if !is_own_failure(status) {
                return None;
            }
            failures += 1;
            if failures == FAILED_PROBES {
                return Some(status);
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    fn probe_path(&self) -> Option<&str> {
        self.action.app.as_ref()?.probe.as_deref()
    }

    /// The server has refused the request's connection. Its other requests may finish.
    pub async fn refused(self, slot: Slot) {
        // An exit is reported where the server was started.
        if let Some(server) = slot.running_server()
            && timeout(EXIT_TIMEOUT, server.exited()).await.is_err()
            && server.silence().begin_check()
        {
            self.report(server, "stopped listening");
        }
        slot.destroy();
    }

    /// Holds `slot`, because a container without requests would be paused.
    async fn check(self, slot: Slot, server: Arc<AppServer>) {
        let context = &self.apps.0.context;
        let path = self.probe_path().unwrap_or(DEFAULT_PATH);
        let probe = Probe::new(&self.apps.0.launcher, &self.action, path);
        let limit = start_timeout(&self.action);
        tokio::select! {
            biased;
            () = server.silence().ended() => {}
            // Any status shows that the server is not hung.
            _ = probe.connect_and_send(&server) => server.silence().end(),
            () = context.stopping.cancelled() => {}
            () = self.version_replaced() => {}
            () = sleep(limit) => {
                self.report(&server, &format!("is hung: it answered no request or probe for {} s", limit.as_secs()));
                server.begin_stop(self.action.processes.stop_grace().min(MAX_STOP_GRACE));
                return slot.destroy();
            }
        }
        server.silence().pass_check();
    }

    /// Returns once the version is replaced or deleted, so that the check does not delay the container's stop.
    async fn version_replaced(&self) {
        let Ok(target) = self.apps.target_of(Arc::clone(&self.action)) else { return };
        let key = target.pool_id();
        while !is_replaced(&self.apps.0.context, &key).await {
            sleep(VERSION_INTERVAL).await;
        }
    }

    fn report(&self, server: &AppServer, predicate: &str) {
        let cause = format!("The app {predicate}.");
        let failure = Failure { kind: FailureKind::Crashed, cause, output: server.last_output() };
        server.note(&format!("whisp: the app {predicate}, so its container is replaced"));
        self.apps.0.launcher.events.report(&self.action, WEB, AppEvent::Crashed(&failure));
    }
}

/// A worker that is busy with a queue of abandoned requests shows its progress only by answering them. So only the
/// sending half of `stream` is closed, which the server cannot tell from a disconnect until it writes.
async fn await_late_response(apps: Apps, server: Arc<AppServer>, mut stream: TcpStream) {
    let Some(_abandoned) = server.silence().permit_abandoned() else { return };
    // These connections serve nobody, so they share the part of one namespace.
    let Some(_connection) = apps.0.connections.try_reserve("", 1) else { return };
    if stream.shutdown().await.is_ok() && matches!(timeout(LATE_RESPONSE_TIMEOUT, stream.read_u8()).await, Ok(Ok(_))) {
        server.silence().end();
    }
}
