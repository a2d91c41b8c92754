//! The response of `lookup`: what an ID stands for, and how far that has come.

use protocol::ordering::status::Predecessor;
use serde::{Deserialize, Serialize};

use super::activations::CurrentActivation;

/// The end of the error for a request for the record of a call that has not ended.
pub const NO_RECORD_YET: &str = "and has no record yet.";

/// `A` is an entry of OpenWhisk's list of activations.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LookupResult<A> {
    pub kind: LookupKind,
    /// The ID of the map, or else that of the first attempt.
    pub id: String,
    /// `[package/]name` of the action, app or trigger. A map has none here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// `None` for a map, which has a route of its own.
    #[serde(flatten)]
    pub progress: Option<JobProgress>,
    /// The records of the attempts that have ended, the first one first.
    pub attempts: Vec<A>,
    /// Earlier activations with the same request ID, which a client can send more than once.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<String>,
    /// Present with `calls=true`, unless the job is known to have made no call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calls: Option<MadeCalls>,
}

/// The calls that the code of a job has made, in any of its attempts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MadeCalls {
    /// In the order of their IDs.
    pub items: Vec<MadeCall>,
    /// False if there may be more.
    pub complete: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MadeCall {
    /// Of its first attempt.
    pub activation_id: String,
    pub name: String,
    pub state: JobState,
    /// Once it has ended: the status of its last attempt, or `cancelled`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LookupKind {
    Fire,
    Map,
    /// An item of the map `id`, which has no record.
    Item,
    /// A request to an app or a web action.
    Request,
    #[serde(other)]
    Activation,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobProgress {
    pub state: JobState,
    /// When a delayed call or the next attempt starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due: Option<u64>,
    /// Since when it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<u64>,
    /// The number of the unfinished attempt, if the work or its step has retries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    /// The unfinished step or attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<CurrentActivation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<Predecessor>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
}

impl JobProgress {
    pub fn of(state: JobState) -> Self {
        Self { state, due: None, start: None, attempt: None, current: None, waits_for: None, wait_reason: None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobState {
    Delayed,
    Queued,
    Running,
    Backoff,
    /// The last of the attempts is the outcome.
    Ended,
    /// It has ended in an attempt whose record was not stored or is gone.
    Unrecorded,
}

impl JobState {
    /// As in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Delayed => "delayed",
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Backoff => "backoff",
            Self::Ended => "ended",
            Self::Unrecorded => "unrecorded",
        }
    }

    pub fn in_words(self) -> &'static str {
        if self == Self::Backoff { "waiting for a retry" } else { self.as_str() }
    }

    pub fn is_final(self) -> bool {
        matches!(self, Self::Ended | Self::Unrecorded)
    }
}
