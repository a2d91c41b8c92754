//! Matches the workers that an app should have with those that the nodes report.

use serde::Serialize;
use whisp_entities::scales::{ScaleReport, UNPLACED};

use crate::workers::{WorkerReport, WorkerState};

/// One worker that should run.
#[derive(Debug, Serialize)]
pub(super) struct WorkerStatus {
    /// Such as `worker.1`.
    pub process: String,
    command: String,
    node: Option<String>,
    state: ShownState,
    version: Option<String>,
    /// When it entered its state, in milliseconds since the epoch.
    since: Option<u64>,
    restarts: u32,
    pub error: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum ShownState {
    /// No node has taken it.
    Unplaced,
    /// Its node has not reported it.
    Unknown,
    #[serde(untagged)]
    Reported(WorkerState),
}

impl WorkerStatus {
    /// `reports`: those of this app, each with the name of its node.
    pub fn all(scale: ScaleReport, reports: &[&(String, WorkerReport)]) -> Vec<Self> {
        let mut workers = Vec::new();
        for (name, worker_type) in scale.workers {
            // The version that serves does not have this type.
            let Some(command) = worker_type.command else { continue };
            for (index, node) in worker_type.nodes.into_iter().enumerate() {
                workers.push(Self::new(format!("{name}.{}", index + 1), command.clone(), node, reports));
            }
        }
        workers
    }

    fn new(process: String, command: String, node: Option<String>, reports: &[&(String, WorkerReport)]) -> Self {
        let own =
            reports.iter().filter(|(reporter, report)| node.as_ref() == Some(reporter) && report.process == process);
        // During a rollout, a node may report both a worker and the one that it replaces.
        let report = own.map(|(_, report)| report).min_by_key(|report| matches!(report.state, WorkerState::Stopping));
        let (state, error) = match (report, &node) {
            (Some(report), _) => (ShownState::Reported(report.state), report.error.clone()),
            (None, Some(_)) => (ShownState::Unknown, None),
            (None, None) => (ShownState::Unplaced, Some(UNPLACED.to_owned())),
        };
        Self {
            version: report.map(|report| report.version.clone()),
            since: report.map(|report| report.since_ms),
            restarts: report.map_or(0, |report| report.restarts),
            process,
            command,
            node,
            state,
            error,
        }
    }

    pub fn is_running(&self) -> bool {
        matches!(self.state, ShownState::Reported(WorkerState::Running))
    }
}
