//! The starts and failures of apps that this node has seen, by version. They are kept in memory, and `apps::status`
//! merges those of all nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use protocol::{EntityName, FullyQualifiedName, Revision, app::processes::WEB, usage::DAY_MS};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use whisp_base::clock;
use whisp_entities::resolved::ResolvedAction;

use super::{Failure, FailureKind};

/// The number of failed requests whose times are kept.
pub(crate) const FAILED_REQUESTS: usize = 5;
/// A version is forgotten this long after its last event.
const RETENTION_MS: u64 = 7 * DAY_MS;
/// A process's error explains the requests that fail within this time, so their errors do not replace it.
const AFTERMATH_MS: u64 = 60_000;
const MAX_MESSAGE_CHARS: usize = 1000;
const MAX_OUTPUT_LINES: usize = 30;

/// What happened to a server or worker.
#[derive(Debug, Clone, Copy)]
pub(crate) enum AppEvent<'a> {
    Started,
    DidNotStart(&'a Failure),
    /// It exited or hung after it had started.
    Crashed(&'a Failure),
}

/// An error of an app, with its secrets masked.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct AppError {
    /// Milliseconds since the epoch.
    pub time: u64,
    pub version: String,
    /// `None` for a failed request.
    pub process: Option<String>,
    /// Set by the node that merges the reports.
    pub node: String,
    pub message: String,
    /// The last lines of the process.
    pub output: Vec<String>,
}

impl AppError {
    fn new(action: &ResolvedAction, process: Option<&str>, message: &str, output: &[String]) -> Self {
        let last_lines = &output[output.len().saturating_sub(MAX_OUTPUT_LINES)..];
        Self {
            time: clock::unix_ms(),
            version: action.version.clone(),
            process: process.map(str::to_owned),
            node: String::new(),
            message: action.log_mask(&[]).apply(message).chars().take(MAX_MESSAGE_CHARS).collect(),
            output: action.mask_lines(last_lines.to_vec()),
        }
    }

    /// The error with the highest rank is shown as the last one.
    fn rank(&self) -> u64 {
        self.time + if self.process.is_some() { AFTERMATH_MS } else { 0 }
    }
}

/// The sum of some events. Times are those of the latest event in milliseconds since the epoch, or 0.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct EventSummary {
    pub server_started_ms: u64,
    pub server_failed_to_start_ms: u64,
    /// Any process crashed or did not start.
    pub process_failed_ms: u64,
    /// The latest [`FAILED_REQUESTS`], oldest first.
    pub requests_failed_ms: Vec<u64>,
    pub restarts: u64,
    pub last_error: Option<AppError>,
}

impl EventSummary {
    pub fn merge(&mut self, other: Self) {
        self.server_started_ms = self.server_started_ms.max(other.server_started_ms);
        self.server_failed_to_start_ms = self.server_failed_to_start_ms.max(other.server_failed_to_start_ms);
        self.process_failed_ms = self.process_failed_ms.max(other.process_failed_ms);
        self.requests_failed_ms.extend(other.requests_failed_ms);
        self.requests_failed_ms.sort_unstable();
        self.requests_failed_ms.drain(..self.requests_failed_ms.len().saturating_sub(FAILED_REQUESTS));
        self.restarts += other.restarts;
        self.last_error = self.last_error.take().into_iter().chain(other.last_error).max_by_key(AppError::rank);
    }

    fn is_expired(&self, now_ms: u64) -> bool {
        let last_error_ms = self.last_error.as_ref().map_or(0, |error| error.time);
        self.server_started_ms.max(last_error_ms) + RETENTION_MS < now_ms
    }
}

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct AppEvents {
    table: Arc<Mutex<Table>>,
    /// Wakes the monitor.
    pub wake: Arc<Notify>,
    /// The apps that the monitor has last found down.
    pub down: Arc<Mutex<Vec<FullyQualifiedName>>>,
    pub restarts: Counter,
}

#[derive(Debug, Default)]
struct Table {
    /// By revision, because an app that is deleted and deployed again reuses its version numbers.
    apps: BTreeMap<FullyQualifiedName, BTreeMap<Revision, EventSummary>>,
    changed: BTreeSet<FullyQualifiedName>,
}

impl AppEvents {
    /// `process` is the name that logs show.
    pub fn report(&self, action: &ResolvedAction, process: &str, event: AppEvent<'_>) {
        let (now_ms, mut summary) = (clock::unix_ms(), EventSummary::default());
        if let AppEvent::DidNotStart(failure) | AppEvent::Crashed(failure) = event {
            summary.process_failed_ms = now_ms;
            summary.last_error = Some(AppError::new(action, Some(process), &failure.cause, &failure.output));
        }
        match event {
            AppEvent::Started if process == WEB => summary.server_started_ms = now_ms,
            AppEvent::DidNotStart(_) if process == WEB => summary.server_failed_to_start_ms = now_ms,
            AppEvent::Crashed(_) => summary.restarts = 1,
            AppEvent::Started | AppEvent::DidNotStart(_) => {}
        }
        self.restarts.inc_by(summary.restarts);
        self.add(action, summary);
    }

    /// `failure` is `None` if the app itself answered with a server error.
    pub fn request_failed(&self, action: &ResolvedAction, message: &str, failure: Option<&Failure>) {
        let error = AppError::new(action, None, message, failure.map_or(&[][..], |failure| &failure.output));
        // A container that cannot be created, as with a missing image, has no process that reports it.
        let did_not_start = failure.is_some_and(|failure| failure.kind == FailureKind::DidNotStart);
        let summary = EventSummary {
            server_failed_to_start_ms: if did_not_start { error.time } else { 0 },
            requests_failed_ms: vec![error.time],
            last_error: Some(error),
            ..EventSummary::default()
        };
        self.add(action, summary);
    }

    /// Shows `message` as the last error, because most visitors leave before their request is refused.
    pub fn request_waits(&self, action: &ResolvedAction, message: &str) {
        let last_error = Some(AppError::new(action, None, message, &[]));
        self.add(action, EventSummary { last_error, ..EventSummary::default() });
    }

    fn add(&self, action: &ResolvedAction, summary: EventSummary) {
        let name = action.action.fqn();
        let mut table = self.table.lock();
        let versions = table.apps.entry(name.clone()).or_default();
        versions.entry(action.revision).or_default().merge(summary);
        table.changed.insert(name);
        self.wake.notify_one();
    }

    pub fn of(&self, name: &FullyQualifiedName, revision: Revision) -> EventSummary {
        let table = self.table.lock();
        let summary = table.apps.get(name).and_then(|versions| versions.get(&revision));
        summary.filter(|summary| !summary.is_expired(clock::unix_ms())).cloned().unwrap_or_default()
    }

    /// The apps that had an event since the previous call. Also removes what has expired.
    pub fn take_changed(&self) -> BTreeSet<FullyQualifiedName> {
        let (mut table, now_ms) = (self.table.lock(), clock::unix_ms());
        table.apps.retain(|_, versions| {
            versions.retain(|_, summary| !summary.is_expired(now_ms));
            !versions.is_empty()
        });
        std::mem::take(&mut table.changed)
    }

    /// Keeps only the version that serves and the newest one, which may be about to.
    pub fn forget_replaced(&self, name: &FullyQualifiedName, serving: Option<Revision>) {
        if let Some(versions) = self.table.lock().apps.get_mut(name) {
            let kept = [serving, versions.keys().next_back().copied()];
            versions.retain(|revision, _| kept.contains(&Some(*revision)));
        }
    }

    /// Keeps a failed start from counting again if the node that has seen the recovery restarts.
    pub fn forget_failed_start(&self, name: &FullyQualifiedName, revision: Revision, recovered_ms: u64) {
        if let Some(summary) = self.table.lock().apps.get_mut(name).and_then(|versions| versions.get_mut(&revision))
            && summary.server_failed_to_start_ms <= recovered_ms
        {
            summary.server_failed_to_start_ms = 0;
        }
    }

    pub fn apps_of(&self, namespace: &EntityName) -> Vec<FullyQualifiedName> {
        self.table.lock().apps.keys().filter(|name| name.path.namespace == *namespace).cloned().collect()
    }

    pub fn purge(&self, namespace: &EntityName) {
        self.table.lock().apps.retain(|name, _| name.path.namespace != *namespace);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(time: u64, process: Option<&str>) -> EventSummary {
        let [version, node, message] = ["0.0.1", "a", "failed"].map(str::to_owned);
        let error = AppError { time, version, process: process.map(str::to_owned), node, message, output: Vec::new() };
        EventSummary { requests_failed_ms: vec![time], last_error: Some(error), ..EventSummary::default() }
    }

    #[test]
    fn a_crash_stays_the_last_error_while_requests_fail_because_of_it() {
        let mut summary = failure(10, Some(WEB));
        for time in [17, 11, 16, 12, 15, 13, 14] {
            summary.merge(failure(time, None));
        }
        assert_eq!(summary.requests_failed_ms, [13, 14, 15, 16, 17]);
        assert_eq!(summary.last_error.as_ref().unwrap().time, 10);
        summary.merge(failure(11 + AFTERMATH_MS, None));
        assert_eq!(summary.last_error.unwrap().process, None);
    }
}
