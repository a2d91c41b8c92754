//! `…/scales/[{package}/]{name}`: how many workers an app runs. Not in OpenWhisk.

use std::collections::BTreeMap;

use actix_web::{HttpResponse, http::Method};
use protocol::{ByteSize, EntityName, level::FeatureLevel};
use serde::Deserialize;
use whisp_entities::EntityError;

use super::{body::Body, error::ApiError, extract::Call, respond};

const MAX_BODY: ByteSize = ByteSize::kib(16);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Counts {
    workers: BTreeMap<String, usize>,
}

/// `path` follows `scales`. `GET` and `PUT`: 200 the workers · 400 below feature level 4 · 403 not the caller's · 404 no such
/// app.
///
/// `PUT`: 400 an unknown type, or too many · 403 a limit or quota · 409 no version serves yet.
pub async fn route(
    call: &Call,
    namespace: EntityName,
    path: &[&str],
    body: &mut Body,
) -> Result<HttpResponse, ApiError> {
    let name = match *path {
        [name] if !name.is_empty() => call.entity(namespace, None, name)?,
        [package, name] if !name.is_empty() => call.entity(namespace, Some(package), name)?,
        _ => return Err(ApiError::no_route()),
    };
    let entities = &call.state.entities;
    let owned = async || entities.check_home(&call.caller.namespace, &name).await.map(|()| name.clone());
    match *call.method() {
        Method::GET => {
            let name = owned().await?;
            call.state.groups.require_level(FeatureLevel::V4, "Workers need").map_err(EntityError::from)?;
            Ok(respond::ok(&entities.scale(name).await?))
        }
        Method::PUT => {
            let name = owned().await?;
            let body = body.json(&call.caller.namespace, MAX_BODY).await?;
            let Counts { workers } = serde_json::from_str(body.text()?)
                .map_err(|_| ApiError::malformed(r#"send whole numbers from 0, as in {"workers": {"worker": 2}}"#))?;
            Ok(respond::ok(&entities.set_scale(name, workers).await?))
        }
        _ => Err(ApiError::no_route()),
    }
}
