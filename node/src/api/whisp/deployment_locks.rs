//! `…/deployment-locks?name=&holder=`: lets clients take turns in deploying a project. Not in OpenWhisk.
//!
//! A lock is advisory, so no other route looks at it.

mod stored;

use actix_web::HttpResponse;
use protocol::{EntityName, document::Document, level::FeatureLevel, messages};
use serde_json::json;
use whisp_base::{background, clock};
use whisp_entities::EntityError;

use self::stored::{DeploymentLocks, LIFETIME_MS};
use crate::api::request::{error::ApiError, extract::Call, respond};

const MAX_NAME_BYTES: usize = 64;
/// Each concurrent change of the namespace's locks can fail one.
const ATTEMPTS: usize = 32;

/// `PUT` takes or renews the lock: 200 · 400 also below feature level 8 · 403 · 409 it has another holder, or the namespace
/// has too many.
pub(crate) async fn put(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    let take = |locks: &mut DeploymentLocks, name: &str, holder: &str| locks.take(name, holder, clock::latest_ms());
    update(call, &namespace, take).await?;
    Ok(respond::ok(&json!({ "lifetimeMs": LIFETIME_MS })))
}

/// `DELETE` releases the lock if `holder` has it: 200 · 400 · 403.
pub(crate) async fn delete(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    let release = |locks: &mut DeploymentLocks, name: &str, holder: &str| {
        locks.release(name, holder);
        Ok(())
    };
    update(call, &namespace, release).await?;
    Ok(respond::ok(&json!({})))
}

/// `change` gets the name and the holder, and fails with the text of a conflict.
async fn update(
    call: &Call,
    namespace: &EntityName,
    change: impl Fn(&mut DeploymentLocks, &str, &str) -> Result<(), &'static str>,
) -> Result<(), ApiError> {
    call.must_own(namespace, namespace)?;
    let (name, holder, groups) = (parameter(call, "name")?, parameter(call, "holder")?, &call.state.groups);
    groups.require_level(FeatureLevel::V8, "Deployment locks need")?;
    let key = format!("{namespace}/");
    for _ in 0..ATTEMPTS {
        call.state.entities.up_to_date().await?;
        let (reader, read_key) = (groups.clone(), key.clone());
        let stored = background::blocking(move || reader.document::<DeploymentLocks>(&read_key)).await;
        let stored = stored.map_err(|error| EntityError::Corrupted(error.to_string()))?;
        let (revision, before) = stored.map(|stored| (Some(stored.revision), stored.value)).unwrap_or_default();
        let mut locks = before.clone();
        locks.expire(clock::unix_ms());
        change(&mut locks, name, holder).map_err(EntityError::conflict)?;
        let (condition, write) = (DeploymentLocks::unchanged(&key, revision), locks.write(&key));
        if locks == before || groups.write_if(vec![condition], vec![write]).await?.is_some() {
            return Ok(());
        }
    }
    Err(ApiError::unavailable(messages::CONCURRENT_MODIFICATION))
}

fn parameter<'a>(call: &'a Call, name: &str) -> Result<&'a str, ApiError> {
    let value = call.query.get(name).filter(|value| (1..=MAX_NAME_BYTES).contains(&value.len()));
    value.ok_or_else(|| ApiError::query(name, format_args!("it must have 1 to {MAX_NAME_BYTES} bytes")))
}
