//! `…/secrets`: a namespace's secrets. No route returns a value. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::{ByteSize, EntityName, ErrorCode};
use whisp_entities::secrets::{MAX_VALUE_BYTES, ProposedVariables, SecretName};
use whisp_public_api::bodies::{apps::TrialOutcome, team::SecretValue};

use crate::api::request::{body::Body, error::ApiError, extract::Call, respond};

/// JSON takes up to six bytes for one.
const MAX_BODY: ByteSize = ByteSize(7 * MAX_VALUE_BYTES as u64);

/// `GET`: 200 · 403.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    Ok(respond::ok(&call.state.entities.secrets(namespace).await?))
}

/// `PUT /{name}?force= {"value"}`: 200 · 400 invalid or too many · 403 · 409 an app does not start with it · 413.
pub async fn put(call: &Call, namespace: EntityName, name: &str, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let (secret, force) = (own(call, &namespace, name)?, call.query.boolean("force", false)?);
    let body = body.json(&namespace, MAX_BODY).await?;
    // The parser's own message may quote the value.
    let SecretValue { value } =
        serde_json::from_str(body.text()?).map_err(|_| ApiError::malformed(r#"send {"value": "TEXT"}"#))?;
    if !force {
        check_apps_start(call, &namespace, name, &value).await?;
    }
    Ok(respond::ok(&call.state.entities.set_secret(namespace, secret, &value).await?))
}

/// An app that cannot be tried, as on a full cluster, is no obstacle: a leaked value must be replaceable then too.
async fn check_apps_start(call: &Call, namespace: &EntityName, name: &str, value: &str) -> Result<(), ApiError> {
    let variables = ProposedVariables::new([(name.to_owned(), value.to_owned())].into(), None)?;
    let apps = call.state.services.apps.apps.trials().check_variables(namespace.clone(), &[], &variables).await?;
    let Some(app) = apps.into_iter().find(|app| app.outcome == TrialOutcome::Failed) else { return Ok(()) };
    let text = format!(
        "The app {} does not start with the new value, so the secret was not changed; force=true stores it anyway. {}",
        app.name,
        app.cause.unwrap_or_default()
    );
    Err(ApiError::new(ErrorCode::Conflict, text))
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
