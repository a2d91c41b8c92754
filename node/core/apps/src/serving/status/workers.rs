//! Matches the workers that an app should have with those that the nodes report.

use whisp_entities::scales::UNPLACED;
use whisp_public_api::bodies::apps::{ScaleReport, WorkerPhase, WorkerStatus};

use crate::workers::{WorkerReport, WorkerState};

/// `reports`: those of this app, each with the name of its node.
pub(super) fn statuses(scale: ScaleReport, reports: &[&(String, WorkerReport)]) -> Vec<WorkerStatus> {
    let mut workers = Vec::new();
    for (name, worker_type) in scale.workers {
        // The version that serves does not have this type.
        let Some(command) = worker_type.command else { continue };
        for (index, node) in worker_type.nodes.into_iter().enumerate() {
            workers.push(status(format!("{name}.{}", index + 1), command.clone(), node, reports));
        }
    }
    workers
}

fn status(process: String, command: String, node: Option<String>, reports: &[&(String, WorkerReport)]) -> WorkerStatus {
    let own = reports.iter().filter(|(reporter, report)| node.as_ref() == Some(reporter) && report.process == process);
    // During a rollout, a node may report both a worker and the one that it replaces.
    let report = own.map(|(_, report)| report).min_by_key(|report| matches!(report.state, WorkerState::Stopping));
    let (state, error) = match (report, &node) {
        (Some(report), _) => (phase(report.state), report.error.clone()),
        (None, Some(_)) => (WorkerPhase::Unknown, None),
        (None, None) => (WorkerPhase::Unplaced, Some(UNPLACED.to_owned())),
    };
    WorkerStatus {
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

fn phase(state: WorkerState) -> WorkerPhase {
    match state {
        WorkerState::Starting => WorkerPhase::Starting,
        WorkerState::Running => WorkerPhase::Running,
        WorkerState::Backoff => WorkerPhase::Backoff,
        WorkerState::NoMemory => WorkerPhase::NoMemory,
        WorkerState::Stopping => WorkerPhase::Stopping,
    }
}
