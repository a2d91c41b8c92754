//! `…/secrets`: a namespace's secrets. No route returns a value. Not in OpenWhisk.

use actix_web::{HttpResponse, http::Method};
use protocol::{ByteSize, EntityName};
use serde::Deserialize;
use whisp_entities::secrets::{MAX_VALUE_BYTES, SecretName};

use super::{body::Body, error::ApiError, extract::Call, respond};

/// JSON takes up to six bytes for one.
const MAX_BODY: ByteSize = ByteSize(7 * MAX_VALUE_BYTES as u64);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Secret {
    value: String,
}

/// `path` follows `secrets`. Every route answers 403 for another namespace.
///
/// `PUT /{name} {"value"}`: 200 · 400 invalid, too many, or below feature level 3 · 413.
/// `DELETE /{name}?force=`: 200 · 400 · 404 · 409 in use.
pub async fn route(
    call: &Call,
    namespace: EntityName,
    path: &[&str],
    body: &mut Body,
) -> Result<HttpResponse, ApiError> {
    let entities = &call.state.entities;
    let owned = |name: &str| {
        call.must_own(&namespace, format_args!("{namespace}/{name}"))?;
        SecretName::new(name).map_err(ApiError::bad_request)
    };
    match (call.method(), path) {
        (&Method::GET, []) => {
            call.must_own(&namespace, &namespace)?;
            Ok(respond::ok(&entities.secrets(namespace).await?))
        }
        (&Method::PUT, &[name]) if !name.is_empty() => {
            let name = owned(name)?;
            let body = body.json(&namespace, MAX_BODY).await?;
            // The parser's own message may quote the value.
            let Secret { value } =
                serde_json::from_str(body.text()?).map_err(|_| ApiError::malformed(r#"send {"value": "TEXT"}"#))?;
            Ok(respond::ok(&entities.set_secret(namespace, name, &value).await?))
        }
        (&Method::DELETE, &[name]) if !name.is_empty() => {
            let (name, force) = (owned(name)?, call.query.boolean("force", false)?);
            Ok(respond::ok(&entities.delete_secret(namespace, name, force).await?))
        }
        _ => Err(ApiError::no_route()),
    }
}
