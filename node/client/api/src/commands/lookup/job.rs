//! Asks the host about an ID, once or until its job has ended.

use std::{
    thread,
    time::{Duration, Instant},
};

use serde_json::value::RawValue;
use whisp_public_api::bodies::lookup::{JobProgress, JobState, LookupKind, LookupResult, MadeCalls};

use super::progress;
use crate::{
    Client, DEFAULT_NAMESPACE, Error, Route,
    commands::activation::{record::Activation, time},
    oldest_host, output,
};

/// The interval between two questions doubles from the first of these to the second.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(2);
/// The longest sleep until a due time, after which a cancellation is noticed.
const MAX_SLEEP: Duration = Duration::from_secs(10);
/// A blocking call is answered before its record is stored, and is in no list in between.
const RECORD_DELAY: Duration = Duration::from_secs(3);
/// A wait outlasts an outage of the host, such as a restart, of up to this long.
const MAX_OUTAGE: Duration = Duration::from_secs(60);
/// The beginning of the answer for an unknown ID. A host that lacks the route answers 404 too.
const NOT_KEPT: &str = "Nothing in this namespace has this ID";

/// What the host knows about an ID.
pub(crate) struct Job {
    pub kind: LookupKind,
    pub id: String,
    pub name: String,
    pub progress: Option<JobProgress>,
    /// Summaries, which have no logs and no result.
    pub attempts: Vec<Activation>,
    pub others: Vec<String>,
    /// Only [`Self::find_with_calls`] asks for them.
    pub calls: Option<MadeCalls>,
    /// The answer as the host sent it.
    pub json: String,
}

impl Job {
    /// # Errors
    /// 404 with what the host does not keep, or [`Error::Failed`] if it has no lookup.
    pub fn find(client: &Client, id: &str) -> Result<Self, Error> {
        Self::fetch(client, &route(id))
    }

    /// Like [`Self::find`], with the calls that the job has made, which cost the host a search.
    pub fn find_with_calls(client: &Client, id: &str) -> Result<Self, Error> {
        Self::fetch(client, &route(id).query("calls", true))
    }

    fn fetch(client: &Client, route: &Route) -> Result<Self, Error> {
        let json: Box<RawValue> = client.get_as(route).map_err(|error| match error.status() {
            Some(404 | 405) if !is_unknown_id(&error) => Error::Failed(oldest_host::needed_for("Looking up an ID")),
            _ => error,
        })?;
        let invalid = |_| Error::Failed("The response is not the result of a lookup; check the API host".to_owned());
        let found: LookupResult<serde_json::Value> = serde_json::from_str(json.get()).map_err(invalid)?;
        let attempts =
            found.attempts.into_iter().map(serde_json::from_value).collect::<Result<_, _>>().map_err(invalid)?;
        let LookupResult { kind, id, name, progress, others, calls, .. } = found;
        Ok(Self {
            kind,
            id,
            name: name.unwrap_or_default(),
            progress,
            attempts,
            others,
            calls,
            json: json.get().to_owned(),
        })
    }

    /// Asks until the job has ended, and tells each new state on standard error. A map is returned as it is.
    pub fn await_end(client: &Client, id: &str) -> Result<Self, Error> {
        let (mut interval, mut answered) = (MIN_INTERVAL, Instant::now());
        let mut told: Option<String> = None;
        loop {
            let mut pause: Duration = interval;
            match Self::find(client, id) {
                Ok(job) if job.state().is_none_or(JobState::is_final) => return Ok(job),
                Ok(job) => {
                    let state: String = progress::describe(&job);
                    if told.as_ref() != Some(&state) {
                        output::stderr_line(&output::clean(&format!("{} {state}", job.name)));
                        (told, pause) = (Some(state), MIN_INTERVAL);
                    }
                    (answered, pause) = (Instant::now(), pause.max(job.time_until_due().min(MAX_SLEEP)));
                }
                Err(error) if is_unknown_id(&error) && answered.elapsed() < RECORD_DELAY => {}
                Err(error) if is_unknown_id(&error) && told.is_some() => {
                    return Err(Error::Failed("The job has ended, but its outcome has no record".to_owned()));
                }
                Err(error) if told.is_some() && is_outage(&error) && answered.elapsed() < MAX_OUTAGE => {}
                Err(error) => return Err(error),
            }
            thread::sleep(pause);
            interval = (2 * pause).min(MAX_INTERVAL);
        }
    }

    /// `None` for a map or an item of one.
    pub fn state(&self) -> Option<JobState> {
        self.progress.as_ref().map(|progress| progress.state)
    }

    /// The summary of its last attempt, once it has ended.
    pub fn outcome(&self) -> Option<&Activation> {
        self.attempts.last().filter(|_| self.state() == Some(JobState::Ended))
    }

    fn time_until_due(&self) -> Duration {
        let due_ms: u64 = self.progress.as_ref().and_then(|progress| progress.due).unwrap_or(0);
        Duration::from_millis(due_ms.saturating_sub(time::ago(0)))
    }
}

fn route(id: &str) -> Route {
    Route::new(["namespaces", DEFAULT_NAMESPACE, "lookup"]).query("id", id)
}

pub(crate) fn is_unknown_id(error: &Error) -> bool {
    error.is_not_found() && error.to_string().contains(NOT_KEPT)
}

fn is_outage(error: &Error) -> bool {
    matches!(error.root(), Error::Unreachable(_)) || matches!(error.status(), Some(429 | 502..=504))
}
