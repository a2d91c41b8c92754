//! `…/incidents` and `…/notifications`: what is failing, and who is told. Not in OpenWhisk.

use actix_web::{HttpResponse, http::Method};
use protocol::{ByteSize, EntityName, ErrorCode, incident::Finding};
use whisp_entities::{EntityError, auth::Role};
use whisp_feeds::sources::incidents::incident_json;

use super::{body::Body, collections, error::ApiError, extract::Call, respond};
use crate::incidents;

const MAX_BODY: ByteSize = ByteSize(16 << 10);

/// `GET`, and `DELETE ?name=`, which dismisses: 200 · 400 below feature level 5 · 403 · 404 · 503.
pub async fn incidents(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let groups = &call.state.groups;
    let mut open = incidents::list(groups, &namespace).await?;
    if call.method() == Method::DELETE {
        let name = name(call)?;
        open.retain(|(key, _)| key.name == name);
        if open.is_empty() {
            return Err(ApiError::new(ErrorCode::NotFound, "No open incident has this name."));
        }
        groups.audit(format!("dismissed the incidents of {name}")).await.map_err(EntityError::from)?;
        for (key, _) in &open {
            incidents::observe(groups, key, Finding::Dismissed).await?;
        }
    }
    // Viewers may not read results.
    for (_, incident) in
        open.iter_mut().filter(|(key, _)| key.kind.is_about_activations() && call.access.role < Role::Invoker)
    {
        incident.message.clear();
    }
    let shown: Vec<_> = open.iter().map(|(key, incident)| incident_json(key, incident)).collect();
    collections::document(call, &shown).await
}

/// `GET`, `PUT {"url"}`, `DELETE ?name=`, and `POST ?name=`, which sends a test: 200 · 400 invalid, or the test did not
/// arrive · 403 · 404 · 429 · 503.
pub async fn notifications(call: &Call, namespace: EntityName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let notifier = &call.state.services()?.notifier;
    let target = match *call.method() {
        Method::GET => return Ok(respond::ok(&notifier.list(&namespace).await?)),
        Method::PUT => {
            let body = body.json(&namespace, MAX_BODY).await?;
            // The parser's own message may quote the URL.
            let malformed = |_| ApiError::malformed(r#"send {"url": "URL"}, and optionally "name" and "format""#);
            notifier.add(&namespace, serde_json::from_str(body.text()?).map_err(malformed)?).await?
        }
        Method::POST => notifier.test(&namespace, name(call)?).await?,
        Method::DELETE => notifier.remove(&namespace, name(call)?).await?,
        _ => return Err(ApiError::no_route()),
    };
    Ok(respond::ok(&target))
}

fn name(call: &Call) -> Result<&str, ApiError> {
    call.query.get("name").ok_or_else(|| ApiError::query("name", "it is required"))
}
