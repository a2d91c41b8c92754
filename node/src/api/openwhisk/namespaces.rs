//! `/api/v1/namespaces`, and the limits of one.

use actix_web::{
    HttpResponse,
    http::header::{HeaderName, HeaderValue},
};
use protocol::{EntityName, limits::EffectiveLimits, throttle::EnforcedRates};
use serde::Serialize;

use crate::api::request::{error::ApiError, extract::Call, respond};

/// `GET /namespaces`: 200, exactly the namespace of the presented key. The header `x-whisp-role` has its role.
pub fn list(call: &Call) -> HttpResponse {
    let mut response = respond::ok(&[&call.caller.namespace]);
    let role = HeaderValue::try_from(call.access.role.to_string()).expect("a role is a word");
    response.headers_mut().insert(HeaderName::from_static("x-whisp-role"), role);
    response
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Limits<'a> {
    #[serde(flatten)]
    effective: &'a EffectiveLimits,
    /// Not in OpenWhisk, which always enforces rates.
    enforced: EnforcedRates,
    /// The kinds whose source code is refused. Not in OpenWhisk, which compiles it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    executable_kinds: Vec<&'a str>,
}

/// `GET …/limits`: 200 · 403 not the caller's.
pub async fn limits(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let (effective, enforced) = call.state.entities.limits_with_enforcement(&namespace).await?;
    let kinds = call.state.entities.cluster_kinds();
    let names = kinds.families().values().flatten().map(|kind| kind.kind.as_str());
    let executable_kinds = names.filter(|kind| kinds.needs_executable(kind)).collect();
    Ok(respond::ok(&Limits { effective: &effective, enforced, executable_kinds }))
}
