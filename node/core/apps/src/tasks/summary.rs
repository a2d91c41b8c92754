//! A task as the API shows it, derived from its record.

use protocol::{
    Activation, ActivationStatus, NodeId,
    cancel::{self, ActiveState},
    retry::annotation::{ATTEMPT, NEXT_ATTEMPT},
    task::{Task, annotation},
};
use serde::Deserialize;
pub use whisp_public_api::bodies::tasks::{TaskState, TaskSummary};
use whisp_records::activations::record::annotated;

/// The annotation that says whether a secret was replaced in a task's stdout.
pub(super) const MASKED: &str = "stdoutMasked";

pub(crate) fn state_of(record: &Activation) -> TaskState {
    let is_marked = |key: &str| annotated(record, key) == Some(true);
    match record.response.status {
        ActivationStatus::Success => TaskState::Succeeded,
        _ if is_marked(annotation::SKIPPED) => TaskState::Skipped,
        _ if is_marked(annotation::INTERRUPTED) => TaskState::Interrupted,
        _ if is_marked(cancel::ANNOTATION) => TaskState::Cancelled,
        _ if is_marked("timeout") => TaskState::TimedOut,
        _ if is_marked(annotation::NOT_STARTED) => TaskState::Failed,
        ActivationStatus::WhiskError => TaskState::Lost,
        ActivationStatus::ApplicationError | ActivationStatus::DeveloperError => TaskState::Failed,
    }
}

/// `None` if `record` is not that of a task.
pub(crate) fn ended(record: &Activation) -> Option<TaskSummary> {
    #[derive(Deserialize)]
    struct Failure {
        error: String,
    }

    let Task { process, command, timeout_ms } = Task::of(record)?;
    let failure = record.response.result.as_ref().and_then(|result| result.read::<Failure>().ok());
    Some(TaskSummary {
        id: record.activation_id,
        app: record.filter_name.to_string(),
        process,
        command,
        version: record.version.to_string(),
        subject: record.subject.clone(),
        state: state_of(record),
        timeout_ms,
        start: record.start_ms,
        end: record.end_ms,
        exit_code: annotated(record, annotation::EXIT_CODE),
        error: failure.map(|failure| failure.error),
        wait_reason: None,
        attempt: annotated(record, ATTEMPT),
        next_attempt: annotated(record, NEXT_ATTEMPT),
        node: annotated(record, annotation::NODE).map(NodeId),
        output_bytes: annotated(record, annotation::OUTPUT_BYTES).unwrap_or(0),
        is_stdout_masked: annotated(record, MASKED),
    })
}

/// `record` is the one that the task would get if it were lost.
pub(crate) fn unfinished(record: &Activation, state: ActiveState) -> Option<TaskSummary> {
    let (state, node) = match state {
        ActiveState::Running { node, .. } => (TaskState::Running, Some(node)),
        ActiveState::Queued | ActiveState::Backoff { .. } | ActiveState::RateLimited => (TaskState::Queued, None),
    };
    Some(TaskSummary { state, node, end: None, ..ended(record)? })
}
