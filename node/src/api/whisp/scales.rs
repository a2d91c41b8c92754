//! `…/scales/[{package}/]{name}`: how many workers an app runs. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::{ByteSize, FullyQualifiedName};
use whisp_public_api::bodies::apps::ScaleRequest;

use crate::api::request::{body::Body, error::ApiError, extract::Call, respond};

const MAX_BODY: ByteSize = ByteSize::kib(16);

/// `GET`: 200 the workers · 403 not the caller's · 404 no such app.
pub async fn get(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    Ok(respond::ok(&call.state.entities.scale(name).await?))
}

/// `PUT`: as `GET`, and 400 an unknown type, or too many · 403 a limit or quota · 409 no version serves yet.
pub async fn put(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    let body = body.json(&call.caller.namespace, MAX_BODY).await?;
    let ScaleRequest { workers } = serde_json::from_str(body.text()?)
        .map_err(|_| ApiError::malformed(r#"send whole numbers from 0, as in {"workers": {"worker": 2}}"#))?;
    Ok(respond::ok(&call.state.entities.set_scale(name, workers).await?))
}
