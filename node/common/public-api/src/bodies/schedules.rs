//! The schedules of functions and apps, and their runs.

use serde::{Deserialize, Serialize};
use whisp_cron::AppSchedule;

use super::tasks::{TaskState, TaskSummary};

/// An entry of a list of schedules.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WithLastRun<S, R> {
    #[serde(flatten)]
    pub schedule: S,
    pub last_run: Option<R>,
}

pub type ListedSchedule = WithLastRun<ScheduleSummary, ScheduleRun>;
pub type ListedAppSchedule = WithLastRun<AppScheduleStatus, TaskSummary>;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppScheduleStatus {
    #[serde(flatten)]
    pub schedule: AppSchedule,
    pub next_run: Option<u64>,
    /// Why its ticks are waiting.
    pub problem: Option<String>,
    #[serde(default)]
    pub paused: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScheduleSummary {
    pub name: String,
    #[serde(flatten)]
    pub kind: ScheduleKind,
    /// The app, or the actions of the trigger's active rules.
    pub targets: Vec<String>,
    pub when: String,
    pub cron: Option<String>,
    pub timezone: Option<String>,
    pub command: Option<String>,
    pub state: ScheduleState,
    pub problem: Option<String>,
    pub next_run: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum ScheduleKind {
    App {
        app: String,
        process: String,
    },
    #[serde(other)]
    Function,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ScheduleState {
    Active,
    Paused,
    /// Its ticks cannot fire now.
    Waiting,
    Ended,
    #[serde(other)]
    Unknown,
}

/// The last attempt of a run that has ended, or else its first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ScheduleRun {
    pub id: String,
    pub state: RunState,
    pub start: u64,
    pub end: Option<u64>,
    pub attempt: Option<u32>,
    pub error: Option<String>,
    /// The error without the parameters and arguments that it quotes. The node shows it to some roles instead.
    #[serde(skip)]
    pub masked_error: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunState {
    Retrying,
    /// No record was kept.
    #[default]
    Unknown,
    #[serde(untagged)]
    Attempt(TaskState),
}
