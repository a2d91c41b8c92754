//! `…/rollouts/[{package}/]{name}`: starts, shows and cancels the rollouts of an app, which `crate::rollouts` drives.
//!
//! Every route: 400 invalid request or not an app · 403 not the caller's · 404.

use std::time::Duration;

use actix_web::{HttpResponse, http::StatusCode};
use protocol::{ByteSize, ErrorCode, FullyQualifiedName, app::ingress::AppAccess, entity::SemVer};
use whisp_apps::serving::{Failure, FailureKind};
use whisp_entities::{
    rollouts::{AppChange, Rollout, RolloutRequest, in_progress, machine::RolloutState},
    versions::{Selector, Verdict, Weight},
};
use whisp_public_api::bodies::{
    builds::FailureWithOutput,
    rollouts::{ProbedVersion, RolloutChange},
};

use crate::api::{
    request::{body::Body, error::ApiError, extract::Call, respond},
    whisp::versions::{checked_rollback, pinned_version},
};

/// Enough for an app's whole environment, however it is escaped.
const MAX_BODY: ByteSize = ByteSize::kib(512);
const MAX_ID: usize = 64;
/// How often a request that waits for a rollout reads its state.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// 202 the rollout.
pub async fn cancel(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    Ok(accepted(&call.state.entities.cancel_rollout(name).await?))
}

/// The query `rollout=true&id=&weight=&commit=` of an action's `PUT`.
pub fn requested(call: &Call) -> Result<Option<RolloutRequest>, ApiError> {
    if !call.query.boolean("rollout", false)? {
        let stray = ["weight", "commit", "restrict"].into_iter().find(|name| call.query.get(name).is_some());
        return stray.map_or(Ok(None), |name| Err(ApiError::query(name, "it needs rollout=true")));
    }
    let commit = call.query.get("commit");
    let hash = commit.map(|commit| commit.strip_suffix("-dirty").unwrap_or(commit));
    if hash.is_some_and(|hash| !(7..=64).contains(&hash.len()) || !hash.bytes().all(|byte| byte.is_ascii_hexdigit())) {
        return Err(ApiError::query("commit", "it must be 7 to 64 hexadecimal digits, optionally followed by -dirty"));
    }
    let restriction = call.query.parsed_unless_absent("restrict", AppAccess::EXPECTED)?.unwrap_or_default();
    Ok(Some(RolloutRequest { id: id(call)?, commit: commit.map(str::to_owned), weight: weight(call)?, restriction }))
}

fn id(call: &Call) -> Result<Option<String>, ApiError> {
    let Some(id) = call.query.get("id") else { return Ok(None) };
    if id.is_empty() || id.len() > MAX_ID || !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Err(ApiError::query("id", format_args!("it must be 1 to {MAX_ID} letters, digits and hyphens")));
    }
    Ok(Some(id.to_owned()))
}

fn weight(call: &Call) -> Result<Option<Weight>, ApiError> {
    call.query.parsed_unless_absent("weight", Weight::EXPECTED)
}

/// `?id=&version=`: 200 the newest rollout that matches.
pub async fn get(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    let version: Option<SemVer> = call.query.parsed_unless_absent("version", "a version such as 0.0.3")?;
    let id = id(call)?;
    let is_wanted = |it: &Rollout| (id.is_none() || it.id == id) && version.is_none_or(|version| it.version == version);
    let found = call.state.entities.rollouts(&name).await?.into_iter().find(is_wanted);
    let rollout = found.ok_or_else(|| ApiError::new(ErrorCode::NotFound, "There is no such app or rollout."))?;
    let mut document = rollout.status();
    if !rollout.state.has_ended()
        && let Some(reason) = call.state.invoker.wait_reasons(&name.path.namespace).await.of_server(&name)
    {
        document.wait_reason = Some(reason.to_owned());
    }
    Ok(respond::ok(&document))
}

/// `?id=`: 202 the new rollout · 409 another one is in progress, the app has a canary, or there is no earlier version.
pub async fn change(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    if weight(call)?.is_some() {
        return Err(ApiError::query("weight", "only a deployment can become a canary"));
    }
    let body = body.json(&call.caller.namespace, MAX_BODY).await?;
    let change = match serde_json::from_str(body.text()?).map_err(ApiError::malformed)? {
        RolloutChange::Restart {} => AppChange::Restart,
        RolloutChange::Rollback(rollback) => AppChange::Rollback(checked_rollback(rollback)?),
        RolloutChange::Env(env) => AppChange::Env(env),
    };
    Ok(accepted(&call.state.entities.change_app(name, change, id(call)?).await?))
}

fn accepted(rollout: &Rollout) -> HttpResponse {
    respond::json(StatusCode::ACCEPTED, &rollout.status())
}

/// `?version=&weight=`: probes a version that a plain `PUT` has stored, and lets the outcome decide its canary.
///
/// 200 it serves · 409 it is not the current version, or has a rollout · 502 it failed, and its canary was aborted ·
/// 503 it could not be tried, and its canary was aborted.
pub async fn probe_current(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    let (entities, service) = (&call.state.entities, &call.state.services.apps);
    let current = crate::api::whisp::app_list::current_app(call, &name).await?;
    let (revision, version) = (current.revision, current.action.version);
    let wanted = pinned_version(call)?.ok_or_else(|| ApiError::query("version", "it is required"))?;
    if ![Selector::Version(version), Selector::Revision(revision)].contains(&wanted) {
        return Err(ApiError::new(ErrorCode::Conflict, format!("The current version is {version}, not {wanted}.")));
    }
    if current.is_in_rollout() {
        return Err(in_progress(version).into());
    }
    let weight = weight(call)?;
    let success = |start_ms: Option<u64>, probe_status: Option<u16>| {
        respond::ok(&ProbedVersion { version: version.to_string(), start_ms, probe_status })
    };
    if current.processes.release.is_some()
        && let Some(started) = entities.release_candidate(name.clone(), revision, weight).await?
    {
        return match outcome(call, &name, &started).await? {
            RolloutState::Succeeded { start_ms, probe_status } => Ok(success(start_ms, probe_status)),
            RolloutState::Failed { cause, output } => Ok(failure(call, StatusCode::BAD_GATEWAY, &cause, &output)),
            _ => Err(in_progress(version).into()),
        };
    }
    match service.apps.start_and_probe(&service.sites, &name, revision).await {
        Ok(probed) => {
            entities.end_rollout(name, revision, weight.map_or(Verdict::Promote, Verdict::Shift)).await?;
            Ok(success(Some(probed.start_time.as_millis() as u64), probed.status))
        }
        Err(Failure { kind, cause, output }) => {
            let status = if kind == FailureKind::Unavailable {
                StatusCode::SERVICE_UNAVAILABLE
            } else {
                StatusCode::BAD_GATEWAY
            };
            let response = failure(call, status, &cause, &output);
            entities.end_rollout(name, revision, Verdict::Abort { cause, output }).await?;
            Ok(response)
        }
    }
}

/// Waits for the last state of the rollout `started`, for the routes whose clients do not watch.
pub async fn outcome(call: &Call, name: &FullyQualifiedName, started: &Rollout) -> Result<RolloutState, ApiError> {
    let unknown = || {
        ApiError::unavailable(format!(
            "Version {} is being rolled out, and its outcome is not known yet.",
            started.version
        ))
    };
    while !call.state.serving.is_draining() {
        call.state.entities.up_to_date().await.map_err(|_| unknown())?;
        let mut rollouts = call.state.entities.rollouts(name).await?.into_iter();
        let found = rollouts.find(|it| (it.version, it.started_ms) == (started.version, started.started_ms));
        let state = found.ok_or_else(ApiError::missing)?.state;
        if state.has_ended() {
            return Ok(state);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(unknown())
}

pub fn failure(call: &Call, status: StatusCode, cause: &str, output: &[String]) -> HttpResponse {
    let (error, code) = (cause.to_owned(), call.transaction.to_string());
    respond::json(status, &FailureWithOutput { error, code, output: output.to_vec() })
}
