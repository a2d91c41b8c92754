//! The commands that apps run once.

use protocol::{ActivationId, NodeId};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct TaskRequest {
    pub app: String,
    pub command: String,
    pub timeout_ms: Option<u64>,
    #[serde(default)]
    pub retries: u32,
}

/// The answer to a request that has started a task, or a run of a schedule.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AcceptedRun {
    pub id: ActivationId,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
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
    /// Only the node knows it, once the task has ended.
    #[serde(skip)]
    pub output_bytes: u64,
    /// Whether masking changed its stdout. It is known like `output_bytes`, unless release 0.7 ran the task.
    #[serde(skip)]
    pub is_stdout_masked: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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
    /// A state of a later release.
    #[serde(other)]
    Unknown,
}

impl TaskState {
    pub fn has_ended(self) -> bool {
        !matches!(self, Self::Queued | Self::Running)
    }
}

impl TaskSummary {
    /// Whether the task has ended, and has no output beyond `offset`.
    pub fn ends_at(&self, offset: u64) -> bool {
        self.state.has_ended() && offset >= self.output_bytes
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TaskOutput {
    pub task: TaskSummary,
    pub output: Vec<TaskOutputChunk>,
    /// Where the next request continues.
    pub offset: u64,
    /// Whether output before this page is no longer available.
    pub gap: bool,
    pub done: bool,
    /// On the last page, whether `***` has replaced something in the stdout that this reader got. Release 0.7 does not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub masked: Option<bool>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TaskOutputChunk {
    /// `stdout` or `stderr`.
    pub stream: String,
    /// Base64.
    pub data: String,
}
