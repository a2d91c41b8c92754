//! `…/versions/[{package}/]{name}` and `…/canaries/[{package}/]{name}`: an action's history and its canary. Not in
//! OpenWhisk. They are collections of their own because `…/actions/a/versions` would name an action in the package `a`.
//!
//! Every route: 400 invalid request, a binding, or below feature level 2 · 403 not the caller's · 404 no such action,
//! version or canary · 409 another kind of entity, or a concurrent change.

use actix_web::{HttpResponse, http::Method};
use protocol::{ByteSize, EntityName, FullyQualifiedName};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use whisp_entities::versions::{Rollback, Selector, Weight};

use super::{body::Body, error::ApiError, extract::Call, respond};

const MAX_BODY: ByteSize = ByteSize::kib(4);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RollbackBody {
    version: Option<String>,
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CanaryBody {
    weight: Value,
    stable: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DecisionBody {
    decision: Decision,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Decision {
    Promote,
    Abort,
}

/// `path` begins with the collection.
pub async fn route(
    call: &Call,
    namespace: EntityName,
    path: &[&str],
    body: &mut Body,
) -> Result<HttpResponse, ApiError> {
    let (collection, name) = match *path {
        [collection, name] if !name.is_empty() => (collection, call.entity(namespace, None, name)?),
        [collection, package, name] if !name.is_empty() => (collection, call.entity(namespace, Some(package), name)?),
        _ => return Err(ApiError::no_route()),
    };
    let entities = &call.state.entities;
    let owned = async || entities.check_home(&call.caller.namespace, &name).await.map(|()| name.clone());
    match (call.method(), collection) {
        (&Method::GET, "versions") => Ok(respond::ok(&entities.versions(owned().await?).await?)),
        (&Method::POST, "versions") => rollback(call, owned().await?, body).await,
        (&Method::DELETE, "versions") => {
            let deleted = entities.delete_versions(owned().await?, pinned_version(call)?).await?;
            Ok(respond::ok(&json!({ "deleted": deleted })))
        }
        (&Method::GET, "canaries") => Ok(respond::ok(&entities.canary(owned().await?).await?)),
        (&Method::PUT, "canaries") => set_canary(call, owned().await?, body).await,
        (&Method::POST, "canaries") => end_canary(call, owned().await?, body).await,
        _ => Err(ApiError::no_route()),
    }
}

/// The query parameter `version`.
pub fn pinned_version(call: &Call) -> Result<Option<Selector>, ApiError> {
    call.query.parsed_unless_absent("version", Selector::EXPECTED)
}

/// The query parameter `canary` of an update.
pub fn canary_weight(call: &Call) -> Result<Option<Weight>, ApiError> {
    call.query.parsed_unless_absent("canary", Weight::EXPECTED)
}

/// 200 the new version · 409 no earlier version, or one that allows more than the current one.
async fn rollback(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let RollbackBody { version, force } = read(call, body).await?;
    let rollback = Rollback { to: selector("version", version)?, force };
    Ok(respond::ok(&call.state.entities.rollback(name, rollback).await?))
}

/// 200 the canary · 409 no earlier version.
async fn set_canary(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let CanaryBody { weight, stable } = read(call, body).await?;
    let weight = weight.to_string().parse().map_err(|()| invalid("weight", Weight::EXPECTED))?;
    Ok(respond::ok(&call.state.entities.set_canary(name, weight, selector("stable", stable)?).await?))
}

/// 200 the promoted canary, or the new version after an abort.
async fn end_canary(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    Ok(match read::<DecisionBody>(call, body).await?.decision {
        Decision::Promote => respond::ok(&call.state.entities.promote_canary(name).await?),
        Decision::Abort => respond::ok(&call.state.entities.abort_canary(name).await?),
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
