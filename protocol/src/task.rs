//! Tasks: accepted work that runs a shell command in a version of an app. From feature level 4.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    Activation, ActivationStatus, RawJson,
    activation::Response,
    app::processes::{RELEASE, SCHEDULE},
    entity::Parameter,
};

/// The annotations of a task's record.
pub mod annotation {
    /// The [`Task`](super::Task). Every record of a task has it, and no other record does.
    pub const TASK: &str = "task";
    pub const EXIT_CODE: &str = "exitCode";
    /// The id of the node that ran the command.
    pub const NODE: &str = "node";
    /// The number of bytes that the command wrote to stdout and stderr.
    pub const OUTPUT_BYTES: &str = "outputBytes";
    /// Marks a task that was stopped because its node shut down.
    pub const INTERRUPTED: &str = "interrupted";
    /// Marks a task whose command certainly did not run.
    pub const NOT_STARTED: &str = "notStarted";
    /// Marks an interactive task whose client was still following it when it failed. It opens no incident.
    pub const ATTENDED: &str = "attended";
    /// Marks a tick of a schedule that ran nothing. For an alarm, the record of the fire has it.
    pub const SKIPPED: &str = "skipped";
    /// The revision at which the app of a tick was created, if that was at feature level 5 or later.
    pub const INCARNATION: &str = "incarnation";
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    /// `release`, `run` or `schedule.NAME`.
    pub process: String,
    pub command: String,
    pub timeout_ms: u64,
}

impl Task {
    /// The task that `record` belongs to, if any.
    pub fn of(record: &Activation) -> Option<Self> {
        record.annotations.get(annotation::TASK)?.read().ok()
    }

    pub fn annotation(&self) -> Parameter {
        Parameter::new(annotation::TASK, RawJson::from(serde_json::json!(self)))
    }

    pub fn is_release(&self) -> bool {
        self.process == RELEASE
    }

    /// Whether the task is a tick of a schedule. A tick is skipped while an earlier one is unfinished.
    pub fn is_scheduled(&self) -> bool {
        self.process.split_once('.').is_some_and(|(kind, _)| kind == SCHEDULE)
    }
}

/// The name that selects the records of the tasks of `app`, or of its `process`, in a list. No action has such a name.
pub fn filter_name(app: &str, process: Option<&str>) -> Arc<str> {
    format!("{app}#{}", process.unwrap_or_default()).into()
}

/// The record of a task that does not run because of `reason`, made from the `record` of its acceptance.
pub fn skipped(mut record: Activation, reason: &str) -> Activation {
    record.annotations.set(annotation::SKIPPED, true);
    Activation { response: Response::failure(ActivationStatus::ApplicationError, reason), ..record }
}
