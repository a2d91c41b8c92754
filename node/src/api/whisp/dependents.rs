//! `…/dependents`: what depends on things that are about to be deleted, replaced or taken over. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::{ByteSize, EntityName};
use whisp_entities::EntityError;
use whisp_public_api::bodies::dependents::{DependentsQuery, Kind, MAX_CHANGES};

use crate::{
    api::request::{body::Body, error::ApiError, extract::Call, respond},
    dependents::ChangeCheck,
};

const MAX_BODY: ByteSize = ByteSize(1 << 20);

/// `POST`: 200, and nothing is changed · 400 · 403 · 413 · 503 the check has no answer.
pub async fn post(call: &Call, namespace: EntityName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let body = body.json(&namespace, MAX_BODY).await?;
    let query: DependentsQuery = serde_json::from_str(body.text()?).map_err(ApiError::malformed)?;
    if query.changes.len() > MAX_CHANGES {
        return Err(ApiError::malformed(format_args!("a request may have {MAX_CHANGES} changes")));
    }
    // An empty answer would say that nothing depends on it.
    if query.changes.iter().any(|change| matches!(change.kind, Kind::Api | Kind::User | Kind::Unknown)) {
        return Err(ApiError::malformed("a kind must be action, package, trigger, rule or secret"));
    }
    let (state, services) = (&call.state, &call.state.services);
    let check = ChangeCheck {
        namespace: &namespace,
        groups: &state.groups,
        entities: &state.entities,
        invoker: &state.invoker,
        feeds: &services.feeds,
        gateway: &services.gateway,
    };
    match check.run(&query).await {
        Err(EntityError::Unavailable(cause)) => Err(ApiError::unavailable(cause)),
        found => Ok(respond::ok(&found?)),
    }
}
