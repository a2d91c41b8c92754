//! `…/secrets`: a namespace's secrets. No route returns a value. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::{ByteSize, EntityName};
use whisp_entities::secrets::{MAX_VALUE_BYTES, SecretName};
use whisp_public_api::bodies::team::SecretValue;

use crate::api::request::{body::Body, error::ApiError, extract::Call, respond};

/// JSON takes up to six bytes for one.
const MAX_BODY: ByteSize = ByteSize(7 * MAX_VALUE_BYTES as u64);

/// `GET`: 200 · 403.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    Ok(respond::ok(&call.state.entities.secrets(namespace).await?))
}

/// `PUT /{name} {"value"}`: 200 · 400 invalid, too many, or below feature level 3 · 403 · 413.
pub async fn put(call: &Call, namespace: EntityName, name: &str, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let name = own(call, &namespace, name)?;
    let body = body.json(&namespace, MAX_BODY).await?;
    // The parser's own message may quote the value.
    let SecretValue { value } =
        serde_json::from_str(body.text()?).map_err(|_| ApiError::malformed(r#"send {"value": "TEXT"}"#))?;
    Ok(respond::ok(&call.state.entities.set_secret(namespace, name, &value).await?))
}

/// `DELETE /{name}?force=`: 200 · 400 · 403 · 404 · 409 in use.
pub async fn delete(call: &Call, namespace: EntityName, name: &str) -> Result<HttpResponse, ApiError> {
    let (name, force) = (own(call, &namespace, name)?, call.query.boolean("force", false)?);
    Ok(respond::ok(&call.state.entities.delete_secret(namespace, name, force).await?))
}

fn own(call: &Call, namespace: &EntityName, name: &str) -> Result<SecretName, ApiError> {
    call.must_own(namespace, format_args!("{namespace}/{name}"))?;
    SecretName::new(name).map_err(ApiError::bad_request)
}
