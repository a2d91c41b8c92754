//! Watches the rollouts that the cluster performs. No step of one depends on this client.

use std::{
    thread,
    time::{Duration, Instant},
};

use whisp_client::{ApiError, Error, Reply, Route, output, signals};
use whisp_public_api::bodies::rollouts::{RolloutPhase, RolloutStatus};

use super::tasks::output::{Destination, Follower};
use crate::host::{self, Host};

/// The interval grows with the time waited, so that a quick rollout is noticed at once.
const MIN_POLL: Duration = Duration::from_millis(10);
const MAX_POLL: Duration = Duration::from_millis(500);
/// How long the rest of a release command's output is awaited after its rollout has ended.
const LAST_OUTPUT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a command cannot report a new version as serving.
pub(crate) enum RolloutError {
    /// The version will not serve.
    Failed(Error),
    /// It may serve, now or later.
    Unknown(Error),
}

impl RolloutError {
    fn unknown(error: Error, app: &str) -> Self {
        Self::Unknown(error.context(format_args!("the new version may still be rolled out, so {}", where_to_look(app))))
    }

    /// The `error` of a request that stores a version of `app`. A proxy or the node may give up on one that takes effect.
    fn of_request(error: Error, app: &str) -> Self {
        match may_have_taken_effect(&error) {
            true => Self::unknown(error, app),
            // The explanation of a conflict names the app and what is in the way.
            false if error.status() == Some(409) && !whisp_client::platform::is_wsk() => Self::Failed(error),
            false => Self::Failed(error.context("nothing was stored")),
        }
    }
}

impl From<RolloutError> for Error {
    fn from((RolloutError::Failed(error) | RolloutError::Unknown(error)): RolloutError) -> Self {
        error
    }
}

fn may_have_taken_effect(error: &Error) -> bool {
    matches!(error.root(), Error::Unreachable(_)) || error.status().is_some_and(|status| status >= 500)
}

fn where_to_look(app: &str) -> String {
    format!("see `whisp app versions {}`", whisp_plan::shell::quote(app))
}

pub(super) fn route(host: &Host, app: &str) -> Route {
    host::route("rollouts", &host.own(app))
}

/// Lets `start` request a rollout with a new ID, and returns when its version serves. The output of the release command,
/// and of a failed start, goes to stderr.
pub(super) fn run(
    host: &Host,
    app: &str,
    mut start: impl FnMut(&str) -> Result<Reply, Error>,
) -> Result<RolloutStatus, RolloutError> {
    let id = format!("{:032x}", rand::random::<u128>());
    let route = route(host, app).query("id", &id);
    while let Err(error) = start(&id) {
        let is_conflict = error.status() == Some(409);
        // The response may have been lost, or a proxy may have repeated the request.
        if (is_conflict || may_have_taken_effect(&error)) && host.client.get(&route).is_ok() {
            break;
        }
        if !(is_conflict && wait_for_earlier(host, app).is_ok_and(|has_waited| has_waited)) {
            return Err(RolloutError::of_request(error, app));
        }
    }
    let ended = watch(host, app, &route).map_err(|error| RolloutError::unknown(error, app))?;
    let deleted = "the outcome is unknown, because the app or the version was deleted meanwhile";
    let ended = ended.ok_or_else(|| RolloutError::Unknown(Error::Failed(deleted.to_owned())))?;
    match ended.state {
        RolloutPhase::Succeeded => Ok(ended),
        _ => Err(RolloutError::Failed(failure(&ended, app))),
    }
}

/// `None` if the rollout is deleted.
fn watch(host: &Host, app: &str, route: &Route) -> Result<Option<RolloutStatus>, Error> {
    let mut release = ReleaseOutput::NotBegun;
    let mut has_explained_wait = false;
    let ended = poll(host, || {
        let Some(current) = find(host, route)? else { return Ok(Some(None)) };
        release.print_next(host, app, &current);
        if let Some(reason) = current.wait_reason.as_ref().filter(|_| !has_explained_wait) {
            note(&format!("Waiting to start {app} {}. {reason}", current.version));
            has_explained_wait = true;
        }
        Ok(current.has_ended().then_some(Some(current)))
    })?;
    let Some(ended) = ended else { return Ok(None) };
    let deadline = Instant::now() + LAST_OUTPUT_TIMEOUT;
    while Instant::now() < deadline && release.print_next(host, app, &ended) {}
    if matches!(release, ReleaseOutput::Following(_)) {
        output::warning(format_args!("the release command's output may be incomplete; see `whisp app logs {app}`"));
    }
    Ok(Some(ended))
}

enum ReleaseOutput {
    NotBegun,
    Following(Box<Follower>),
    Complete,
}

impl ReleaseOutput {
    /// Returns whether more can be read. Output that is unavailable must not hide the rollout's outcome.
    fn print_next(&mut self, host: &Host, app: &str, rollout: &RolloutStatus) -> bool {
        if let (Self::NotBegun, Some(task)) = (&self, &rollout.release_task) {
            note(&format!("Running the release command of {app} {}:", rollout.version));
            *self = Self::Following(Box::new(Follower::new(task, Destination::Log)));
        }
        let Self::Following(follower) = self else { return false };
        let polled = follower.poll(host);
        if matches!(polled, Ok(Some(_))) {
            *self = Self::Complete;
        }
        matches!(polled, Ok(None))
    }
}

fn find(host: &Host, route: &Route) -> Result<Option<RolloutStatus>, Error> {
    match host.client.get_as(route) {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(Some),
    }
}

/// Ends the rollout of `app`, and returns it once it is undone.
pub(super) fn abort(host: &Host, app: &str) -> Result<RolloutStatus, Error> {
    let aborted: RolloutStatus = host.client.delete(&route(host, app))?.json()?;
    let route = route(host, app).query("version", &aborted.version);
    poll(host, || Ok(find(host, &route)?.is_none_or(|current| current.has_ended()).then_some(())))?;
    Ok(aborted)
}

/// Waits until `app` has no rollout, and returns whether it had one. Call it before reading the stored app, which is a
/// version that may yet fail.
pub(crate) fn wait_for_earlier(host: &Host, app: &str) -> Result<bool, Error> {
    let mut has_waited = false;
    poll(host, || {
        let Some(earlier) = find(host, &route(host, app))?.filter(|newest| !newest.has_ended()) else {
            return Ok(Some(has_waited));
        };
        if !std::mem::replace(&mut has_waited, true) {
            let version = earlier.version;
            note(&format!("Waiting for the rollout of {app} {version}; `whisp app abort {app}` ends it."));
        }
        Ok(None)
    })
}

/// From now on, Ctrl-C says that it has stopped only this command.
pub(crate) fn explain_interruption(app: &str) {
    let message = format!(
        "Interrupted. If the host has received a new version, it still rolls that out; {}.",
        where_to_look(app)
    );
    // Without the handler, the signal still ends the command.
    let _ = signals::on_stop(move || {
        note(&message);
        std::process::exit(signals::INTERRUPTED);
    });
}

/// Calls `step` until it has a result, also across a node's restart or an election.
fn poll<T>(host: &Host, mut step: impl FnMut() -> Result<Option<T>, Error>) -> Result<T, Error> {
    let began = Instant::now();
    let mut failing_since: Option<Instant> = None;
    loop {
        match step() {
            Ok(Some(result)) => return Ok(result),
            Ok(None) => failing_since = None,
            Err(error) => {
                let is_temporary = may_have_taken_effect(&error) || error.status() == Some(429);
                let outage = failing_since.map_or(Duration::ZERO, |since| since.elapsed());
                if !is_temporary || outage >= host.reconnect_timeout {
                    return Err(error);
                }
                if failing_since.is_none() {
                    note(&format!("The host does not answer. Retrying for {} s.", host.reconnect_timeout.as_secs()));
                    failing_since = Some(Instant::now());
                }
            }
        }
        thread::sleep((began.elapsed() / 10).clamp(MIN_POLL, MAX_POLL));
    }
}

fn failure(rollout: &RolloutStatus, app: &str) -> Error {
    let version = &rollout.version;
    print_last_output(app, version, &rollout.output);
    let outcome = match rollout.previous {
        Some(_) => format!("version {version} did not start, and the previous one keeps serving"),
        None => "the app did not start, and was removed again".to_owned(),
    };
    let message = output::clean(rollout.error.as_deref().unwrap_or("The rollout failed.")).into_owned();
    // Scripts know a failed deployment by the exit code of this status.
    Error::from(ApiError { status: 502, message, code: None, hint: None }).context(outcome)
}

/// Only an app without a probe is promoted after such a response.
pub(super) fn probe_warning(rollout: &RolloutStatus, app: &str) -> Option<String> {
    let status = rollout.probe_status?;
    let advice = match status {
        400 => "if it checks host names, as Django does with ALLOWED_HOSTS, allow the one in its URL".to_owned(),
        508 => return Some("the app is deployed, but GET / leads to a redirect loop".to_owned()),
        500.. => format!("see `whisp app logs {app}`, and name a probe to keep such a version out of service"),
        _ => return None,
    };
    Some(format!("the app is deployed, but answered {status} to GET / or the page it redirects to; {advice}"))
}

fn print_last_output(app: &str, version: &str, lines: &[String]) {
    if !lines.is_empty() {
        note(&format!("The last output of {app} {version}:"));
    }
    lines.iter().for_each(|line| output::stderr_line(&format!("  {}", output::stderr_log_text(line))));
}

fn note(text: &str) {
    output::stderr_line(&output::clean(text));
}
