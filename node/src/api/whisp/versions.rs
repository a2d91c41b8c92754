//! `…/versions/[{package}/]{name}` and `…/canaries/[{package}/]{name}`: an action's history and its canary. Not in
//! OpenWhisk. They are collections of their own because `…/actions/a/versions` would name an action in the package `a`.
//!
//! Every route: 400 invalid request or a binding · 403 not the caller's · 404 no such action, version or canary ·
//! 409 another kind of entity, or a concurrent change.

use actix_web::{HttpResponse, http::StatusCode};
use protocol::{ByteSize, FullyQualifiedName};
use serde::de::DeserializeOwned;
use whisp_entities::{
    rollouts::{Delivery, machine::RolloutState},
    versions::{Rollback, Selector, Weight},
};
use whisp_public_api::bodies::versions::{
    CanaryDecision, CanaryEnd, CanaryRequest, DeletedVersions, ListedVersion, RollbackRequest,
};

use super::rollout;
use crate::api::request::{body::Body, error::ApiError, extract::Call, respond};

const MAX_BODY: ByteSize = ByteSize::kib(4);

pub(super) fn checked_rollback(request: RollbackRequest) -> Result<Rollback, ApiError> {
    Ok(Rollback { to: selector("version", request.version)?, force: request.force })
}

pub async fn delete(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    let deleted = call.state.entities.delete_versions(name, pinned_version(call)?).await?;
    Ok(respond::ok(&DeletedVersions { deleted }))
}

pub async fn canary(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    Ok(respond::ok(&call.state.entities.canary(name).await?))
}

/// The query parameter `version`.
pub fn pinned_version(call: &Call) -> Result<Option<Selector>, ApiError> {
    call.query.parsed_unless_absent("version", Selector::EXPECTED)
}

/// The query parameters `canary` and `rollout` of an update.
pub fn delivery(call: &Call) -> Result<Delivery, ApiError> {
    match (call.query.parsed_unless_absent("canary", Weight::EXPECTED)?, rollout::requested(call)?) {
        (None, None) => Ok(Delivery::Direct),
        (Some(weight), None) => Ok(Delivery::Canary(weight)),
        (None, Some(request)) => Ok(Delivery::Rollout(request)),
        (Some(_), Some(_)) => Err(ApiError::query("canary", "a rollout takes 'weight' instead")),
    }
}

/// With `failed=true`, the failed versions of an app follow those that are kept.
pub async fn list(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    let kept = call.state.entities.versions(name.clone()).await?;
    if !call.query.boolean("failed", false)? {
        return Ok(respond::ok(&kept));
    }
    let failed = call.state.entities.failed_versions(name).await?;
    let listed = kept.into_iter().map(ListedVersion::Kept).chain(failed.into_iter().map(ListedVersion::Failed));
    Ok(respond::ok(&listed.collect::<Vec<_>>()))
}

/// 200 the new version · 409 no earlier version, or one that allows more than the current one · 502 an app's version
/// did not start.
pub async fn rollback(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    let request = checked_rollback(read(call, body).await?)?;
    let rolled_back = call.state.entities.rollback(name.clone(), request).await?;
    if let Some(started) = &rolled_back.rollout
        && let RolloutState::Failed { cause, output } = rollout::outcome(call, &name, started).await?
    {
        return Ok(rollout::failure(call, StatusCode::BAD_GATEWAY, &cause, &output));
    }
    Ok(respond::ok(&rolled_back.versions))
}

/// `GET …/rollbacks/[{package}/]{name}?version=&force=`: 200 the rollback would be accepted · otherwise its refusal.
pub async fn check_rollback(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    let request = Rollback { to: pinned_version(call)?, force: call.query.boolean("force", false)? };
    call.state.entities.check_rollback(name, request).await?;
    Ok(respond::ok(&serde_json::json!({})))
}

/// 200 the canary · 409 no earlier version.
pub async fn set_canary(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    let CanaryRequest { weight, stable } = read(call, body).await?;
    let weight = weight.to_string().parse().map_err(|()| invalid("weight", Weight::EXPECTED))?;
    Ok(respond::ok(&call.state.entities.set_canary(name, weight, selector("stable", stable)?).await?))
}

/// 200 the promoted canary, or the new version after an abort.
pub async fn end_canary(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    Ok(match read::<CanaryEnd>(call, body).await?.decision {
        CanaryDecision::Promote => respond::ok(&call.state.entities.promote_canary(name).await?),
        CanaryDecision::Abort => respond::ok(&call.state.entities.abort_canary(name).await?.versions),
    })
}

/// An empty body counts as `{}`.
async fn read<T: DeserializeOwned>(call: &Call, body: &mut Body) -> Result<T, ApiError> {
    let body = body.json(&call.caller.namespace, MAX_BODY).await?;
    let text = body.text()?.trim();
    serde_json::from_str(if text.is_empty() { "{}" } else { text }).map_err(ApiError::malformed)
}

fn selector(member: &str, text: Option<String>) -> Result<Option<Selector>, ApiError> {
    text.map(|text| text.parse().map_err(|()| invalid(member, Selector::EXPECTED))).transpose()
}

fn invalid(member: &str, expected: &str) -> ApiError {
    ApiError::malformed(format!("'{member}' must be {expected}"))
}
