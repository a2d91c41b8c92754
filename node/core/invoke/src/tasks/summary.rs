//! A task as the API shows it, derived from its record.

use protocol::{
    Activation, ActivationId, ActivationStatus, NodeId,
    cancel::{self, ActiveState},
    retry::annotation::{ATTEMPT, NEXT_ATTEMPT},
    task::{Task, annotation},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// Times are in milliseconds since the epoch.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskSummary {
    pub id: ActivationId,
    /// `[package/]name`.
    pub app: String,
    pub process: String,
    pub command: String,
    /// This and `start` are as of the acceptance until the task has ended.
    pub version: String,
    pub subject: String,
    pub state: TaskState,
    pub timeout_ms: u64,
    pub start: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// A sentence. Lists do not have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Why a queued task gets no memory. A list of all apps does not have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_attempt: Option<ActivationId>,
    /// The node that runs or ran the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// 0 until the task has ended.
    #[serde(skip)]
    pub(crate) output_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskState {
    Queued,
    Running,
    Succeeded,
    Failed,
    TimedOut,
    Cancelled,
    /// Its node shut down.
    Interrupted,
    /// The platform failed, so the command may have run in part, in full or not at all.
    Lost,
    Skipped,
}

impl TaskState {
    pub fn has_ended(self) -> bool {
        !matches!(self, Self::Queued | Self::Running)
    }

    pub(crate) fn of(record: &Activation) -> Self {
        let is_marked = |key: &str| annotated(record, key) == Some(true);
        match record.response.status {
            ActivationStatus::Success => Self::Succeeded,
            _ if is_marked(annotation::SKIPPED) => Self::Skipped,
            _ if is_marked(annotation::INTERRUPTED) => Self::Interrupted,
            _ if is_marked(cancel::ANNOTATION) => Self::Cancelled,
            _ if is_marked("timeout") => Self::TimedOut,
            _ if is_marked(annotation::NOT_STARTED) => Self::Failed,
            ActivationStatus::WhiskError => Self::Lost,
            ActivationStatus::ApplicationError | ActivationStatus::DeveloperError => Self::Failed,
        }
    }
}

impl TaskSummary {
    /// Whether the task has ended, and has no output beyond `offset`.
    pub fn ends_at(&self, offset: u64) -> bool {
        self.state.has_ended() && offset >= self.output_bytes
    }

    /// `None` if `record` is not that of a task.
    pub(crate) fn ended(record: &Activation) -> Option<Self> {
        #[derive(Deserialize)]
        struct Failure {
            error: String,
        }

        let Task { process, command, timeout_ms } = Task::of(record)?;
        let failure = record.response.result.as_ref().and_then(|result| result.read::<Failure>().ok());
        Some(Self {
            id: record.activation_id,
            app: record.filter_name.to_string(),
            process,
            command,
            version: record.version.to_string(),
            subject: record.subject.clone(),
            state: TaskState::of(record),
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
        })
    }

    /// `record` is the one that the task would get if it were lost.
    pub(crate) fn unfinished(record: &Activation, state: ActiveState) -> Option<Self> {
        let (state, node) = match state {
            ActiveState::Running { node, .. } => (TaskState::Running, Some(node)),
            ActiveState::Queued | ActiveState::Backoff { .. } => (TaskState::Queued, None),
        };
        Some(Self { state, node, end: None, ..Self::ended(record)? })
    }
}

pub(crate) fn annotated<T: DeserializeOwned>(record: &Activation, key: &str) -> Option<T> {
    record.annotations.get(key)?.read().ok()
}
