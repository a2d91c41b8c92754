//! `/api/v1/namespaces`, and the limits of one.

use actix_web::HttpResponse;
use protocol::{EntityName, limits::EffectiveLimits, throttle::EnforcedRates};
use serde::Serialize;

use super::{error::ApiError, extract::Call, respond};

/// `GET /namespaces`: 200, exactly the namespace of the presented key.
pub fn list(call: &Call) -> HttpResponse {
    respond::ok(&[&call.caller.namespace])
}

#[derive(Serialize)]
struct Limits<'a> {
    #[serde(flatten)]
    effective: &'a EffectiveLimits,
    /// Not in OpenWhisk, which always enforces rates.
    enforced: EnforcedRates,
}

/// `GET …/limits`: 200 · 403 not the caller's.
pub async fn limits(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let (effective, enforced) = call.state.entities.limits_with_enforcement(&namespace).await?;
    Ok(respond::ok(&Limits { effective: &effective, enforced }))
}
