//! `…/keys`: the named keys of a namespace. Not in OpenWhisk.

use actix_web::{
    HttpResponse,
    http::header::{CACHE_CONTROL, HeaderValue},
};
use protocol::{ByteSize, EntityName, ErrorCode};
use whisp_entities::auth::{CreatedKey, KeyError, NewKey, RoleKeys, UserError};
use whisp_public_api::bodies::team::{IssuedKey, RevokedKey};

use crate::api::request::{body::Body, error::ApiError, extract::Call, respond};

const MAX_BODY: ByteSize = ByteSize::kib(4);
const SHARING_BEGINS: &str = "From now on, actions of this namespace get no owner's key. Earlier results, logs and \
    parameters may hold one; if so, replace it with `whisp user rotate`.";

/// `GET`: 200. Every route answers 403 for another namespace and 503 without a leader.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    Ok(respond::ok(&keys(call).list(&namespace).await?))
}

/// `DELETE /{name}`: 200 · 404.
pub async fn revoke(call: &Call, namespace: EntityName, name: &str) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, format_args!("{namespace}/{name}"))?;
    let uuid = keys(call).revoke(&namespace, name).await?;
    tracing::info!(%namespace, name, uuid, by = call.caller.uuid, "key revoked");
    Ok(respond::ok(&RevokedKey { name: name.to_owned(), uuid }))
}

fn keys(call: &Call) -> RoleKeys {
    RoleKeys::new(call.state.groups.clone(), call.state.keys.clone())
}

/// 200 with the secret · 400 invalid or too many · 409 the name is taken.
pub async fn create(call: &Call, namespace: EntityName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let body = body.json(&namespace, MAX_BODY).await?;
    let new: NewKey = serde_json::from_str(body.text()?)
        .map_err(|error| ApiError::malformed(format!(r#"{error}; send {{"name": "ci", "role": "deployer"}}"#)))?;
    let CreatedKey { info, credentials, begins_sharing } = keys(call).create(&call.caller, &new).await?;
    tracing::info!(%namespace, name = info.name, role = %info.role, uuid = info.uuid, by = call.caller.uuid, "key created");
    let warnings = Vec::from_iter(begins_sharing.then(|| SHARING_BEGINS.to_owned()));
    let shown = IssuedKey { info, key: credentials.to_string(), namespace: None, warnings };
    let mut response = respond::ok(&shown);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

impl From<KeyError> for ApiError {
    fn from(error: KeyError) -> Self {
        let code = match error {
            KeyError::Name | KeyError::Lifetime | KeyError::TooMany | KeyError::NotSignedIn => ErrorCode::BadRequest,
            KeyError::NoUser(_) => ErrorCode::Forbidden,
            KeyError::SignInRate | KeyError::TooManySignIns => ErrorCode::TooManyRequests,
            KeyError::Exists(_) => ErrorCode::Conflict,
            KeyError::Unknown(_) => ErrorCode::NotFound,
            KeyError::CallerDeleted => ErrorCode::Unauthenticated,
            KeyError::Failed(UserError::Propose(error)) => return error.into(),
            KeyError::Failed(UserError::Contended) => {
                return Self::unavailable("Too many changes of this namespace's keys are in progress. Try again.");
            }
            KeyError::Failed(error) => {
                tracing::error!(%error, "failed to read keys");
                return Self::default_of(ErrorCode::Internal);
            }
        };
        Self::new(code, error.to_string())
    }
}
