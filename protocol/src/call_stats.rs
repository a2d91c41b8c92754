//! Counts of the calls of each function and app, which do not depend on records (decision 0062).

mod counts;
mod histogram;
mod periods;
mod query;
mod refusals;
mod verdict;

use std::{str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};

pub use self::{
    counts::{CallCounts, HTTP_CLASSES},
    histogram::TimeHistogram,
    periods::{MINUTE_MS, Period, Resolution},
    query::{CallAnswer, CallQuery, CallSummary, SummaryPage, SummaryQuery},
    refusals::Refusals,
    verdict::{CallVerdict, is_error},
};
use crate::{
    Activation, ActivationStatus, EntityName, SessionId,
    entity::SemVer,
    incident::window::DirectCalls,
    rule_log,
    task::annotation::{SKIPPED, TASK},
    usage::BatchId,
};

/// A namespace has this many rows in a period, and as many totals. Further functions count as [`OTHER`].
pub const MAX_SERIES: u64 = 5000;
/// In a full table of totals, a new function may replace one that has had no call for this long.
pub const IDLE_SERIES_MS: u64 = 60 * MINUTE_MS;
/// No action can have this name.
pub const OTHER: &str = "(other)";
/// The annotation with the status that a web request got.
pub const HTTP_STATUS: &str = "httpStatus";
/// The annotation that says why a visitor did not get the result.
pub const WEB_ERROR: &str = "webError";
/// The annotation of a web call, or of one of its steps, whose `error` was the 3xx or 4xx response that its action
/// meant to send.
pub const DELIBERATE_STATUS: &str = "deliberateStatus";
/// The annotation with the method, the path and the status of a request to an app.
pub const APP_REQUEST: &str = "request";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CallType {
    Function,
    /// Its steps are counted too, under their own names.
    Sequence,
    /// A request to an app.
    App,
    /// A command of an app.
    Task,
    /// The runs of its conductor count as a function of the same name.
    Composition,
    /// An event that an active rule has dropped, under the name of its trigger. From feature level 7.
    Trigger,
    /// Requests for a web action that were [refused](Refusals), and so are no calls. From feature level 7.
    Refusal,
}

impl CallType {
    /// In the order of their numbers in stored keys.
    pub const STORED: [Self; 7] =
        [Self::Function, Self::Sequence, Self::App, Self::Task, Self::Composition, Self::Trigger, Self::Refusal];
    /// The types by which a reader can select calls.
    pub const ALL: [Self; 6] =
        [Self::Function, Self::Sequence, Self::App, Self::Task, Self::Composition, Self::Trigger];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Function => "function",
            Self::Sequence => "sequence",
            Self::App => "app",
            Self::Task => "task",
            Self::Composition => "composition",
            Self::Trigger => "trigger",
            Self::Refusal => "refusal",
        }
    }

    fn of(record: &Activation) -> Self {
        let annotations = &record.annotations;
        if annotations.get("kind").is_some_and(|kind| kind.as_str() == r#""sequence""#) {
            if annotations.get("conductor").is_some() { Self::Composition } else { Self::Sequence }
        } else if annotations.get(TASK).is_some() {
            Self::Task
        } else if annotations.get(APP_REQUEST).is_some() {
            Self::App
        } else {
            Self::Function
        }
    }
}

impl FromStr for CallType {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL.into_iter().find(|call_type| call_type.as_str() == text).ok_or(())
    }
}

/// What a namespace calls.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Callee {
    /// As in the `name` filter of activation lists.
    pub name: Arc<str>,
    pub call_type: CallType,
}

impl Callee {
    /// What this counts as beyond a limit.
    #[must_use]
    pub fn other(&self) -> Self {
        Self { name: OTHER.into(), call_type: self.call_type }
    }
}

/// The calls of one version that started in one period.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CallKey {
    pub period: Period,
    /// The invoking namespace.
    pub namespace: EntityName,
    pub callee: Callee,
    pub version: SemVer,
}

impl CallKey {
    /// The minute of `record`. `None` if it is no call, but a trigger or a skipped tick.
    pub fn of(record: &Activation) -> Option<Self> {
        let is_call = record.duration_ms.is_some() && record.annotations.get(SKIPPED).is_none();
        is_call.then(|| Self::new(record, CallType::of(record)))
    }

    fn new(record: &Activation, call_type: CallType) -> Self {
        Self {
            period: Resolution::MINUTE.period_at(record.start_ms),
            namespace: record.namespace.clone(),
            callee: Callee { name: Arc::clone(&record.filter_name), call_type },
            version: record.version,
        }
    }

    /// What this counts as beyond a limit.
    #[must_use]
    pub fn other(self) -> Self {
        Self { callee: self.callee.other(), version: SemVer::FIRST, ..self }
    }
}

/// All calls of a callee, for counters that never fall.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallTotals {
    /// Their peak memory is only that of the latest minute with a sample.
    pub counts: CallCounts,
    /// The start of the latest minute with a call.
    pub last_ms: u64,
    peak_minute_ms: u64,
}

impl CallTotals {
    pub fn add(&mut self, minute: Period, counts: &CallCounts) {
        if minute.start_ms() > self.peak_minute_ms && counts.memory_samples > 0 {
            self.peak_minute_ms = minute.start_ms();
            self.counts.peak_memory_mb = 0;
        }
        self.counts.add(counts);
        self.last_ms = self.last_ms.max(minute.start_ms());
    }
}

/// Adds the calls that have ended on one node. It shares the numbering of that node's batches of usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddCalls {
    pub session: SessionId,
    pub batch: BatchId,
    /// By minute.
    pub rows: Vec<(CallKey, CallCounts)>,
    pub direct: Vec<DirectCalls>,
}

/// Makes the totals of deleted functions count as idle, so that new functions may replace them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetireSeries {
    pub namespace: EntityName,
    pub callees: Vec<Callee>,
}

/// One error for each active rule that has dropped the event in the trigger's `record`, if any has. They have no times
/// and no usage.
pub fn refused_rules(record: &Activation) -> Option<(CallKey, CallCounts)> {
    let errors = Some(rule_log::refusal_count(record)).filter(|count| *count > 0)?;
    let mut counts = CallCounts { errors, ..CallCounts::default() };
    counts.outcomes[usize::from(ActivationStatus::ApplicationError.code())] = errors;
    Some((CallKey::new(record, CallType::Trigger), counts))
}

/// The status that the visitor got, if `record` is of a web request.
pub fn http_status(record: &Activation) -> Option<u16> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Request {
        status_code: u16,
    }

    match record.annotations.get(HTTP_STATUS) {
        Some(status) => status.as_str().parse().ok(),
        None => record.annotations.get(APP_REQUEST)?.read().ok().map(|request: Request| request.status_code),
    }
}
