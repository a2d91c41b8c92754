//! `…/incidents` and `…/notifications`: what is failing, and who is told. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::{
    ByteSize, EntityName, ErrorCode,
    incident::{Finding, Incident, IncidentKey},
};
use whisp_entities::{EntityError, auth::Role};
use whisp_feeds::sources::incidents::incident_json;

use crate::{
    api::request::{body::Body, collections, error::ApiError, extract::Call, respond},
    incidents,
    notifications::Notifier,
};

const MAX_BODY: ByteSize = ByteSize(16 << 10);

/// `GET`: 200 · 403 · 503.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    show(call, incidents::list(&call.state.groups, &namespace).await?).await
}

/// `DELETE ?name=`: 200 the dismissed incidents · 400 · 403 · 404 · 503.
pub async fn dismiss(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let groups = &call.state.groups;
    let mut open = incidents::list(groups, &namespace).await?;
    let name = name(call)?;
    open.retain(|(key, _)| key.name == name);
    if open.is_empty() {
        return Err(ApiError::new(ErrorCode::NotFound, "No open incident has this name."));
    }
    groups.audit(format!("dismissed the incidents of {name}")).await.map_err(EntityError::from)?;
    for (key, _) in &open {
        incidents::observe(groups, key, Finding::Dismissed).await?;
    }
    show(call, open).await
}

async fn show(call: &Call, mut open: Vec<(IncidentKey, Incident)>) -> Result<HttpResponse, ApiError> {
    // Viewers may not read results.
    for (_, incident) in
        open.iter_mut().filter(|(key, _)| key.kind.is_about_activations() && call.access.role < Role::Invoker)
    {
        incident.message.clear();
    }
    let shown: Vec<_> = open.iter().map(|(key, incident)| incident_json(key, incident)).collect();
    collections::document(call, &shown).await
}

/// `GET …/notifications`: 200.
pub async fn targets(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    Ok(respond::ok(&notifier(call, &namespace)?.list(&namespace).await?))
}

/// `PUT {"url"}`: 200 · 400.
pub async fn add_target(call: &Call, namespace: EntityName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let notifier = notifier(call, &namespace)?;
    let body = body.json(&namespace, MAX_BODY).await?;
    // The parser's own message may quote the URL.
    let malformed = |_| ApiError::malformed(r#"send {"url": "URL"}, and optionally "name" and "format""#);
    Ok(respond::ok(&notifier.add(&namespace, serde_json::from_str(body.text()?).map_err(malformed)?).await?))
}

/// `POST ?name=`: 200 · 400 the test did not arrive · 404 · 429.
pub async fn test_target(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    Ok(respond::ok(&notifier(call, &namespace)?.test(&namespace, name(call)?).await?))
}

/// `DELETE ?name=`: 200 · 404.
pub async fn remove_target(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    Ok(respond::ok(&notifier(call, &namespace)?.remove(&namespace, name(call)?).await?))
}

/// Every route of the targets answers 403 for another namespace, and 503.
fn notifier<'a>(call: &'a Call, namespace: &EntityName) -> Result<&'a Notifier, ApiError> {
    call.must_own(namespace, namespace)?;
    Ok(&call.state.services.notifier)
}

fn name(call: &Call) -> Result<&str, ApiError> {
    call.query.get("name").ok_or_else(|| ApiError::query("name", "it is required"))
}
