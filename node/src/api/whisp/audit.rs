//! `GET …/audit`, and the attribution of the other routes' changes.

use actix_web::HttpResponse;
use protocol::EntityName;
use whisp_admin_api::{DEFAULT_AUDIT_PAGE, MAX_AUDIT_PAGE};
use whisp_cluster::audit::{Actor, AuditError, Trails};

use crate::api::{
    request::{error::ApiError, extract::Call, respond},
    transport::proxies::client_address,
};

/// The author of the changes that `call` makes. `path` follows the namespace.
pub(crate) fn actor(call: &Call, path: &[&str]) -> Actor {
    let request = format!("{} {}", call.method(), path.join("/"));
    call.state.keys.actor(&call.caller, client_address(call.request()).to_string(), request)
}

/// `?limit=&before=`: 200 · 400 invalid · 403 · 503.
pub(crate) async fn get(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let limit = call.query.parsed("limit", &format!("1 to {MAX_AUDIT_PAGE}"))?.unwrap_or(DEFAULT_AUDIT_PAGE);
    let before = call.query.parsed_unless_absent("before", "the id of an entry")?;
    match call.state.groups.audit_trail(Trails::Of(namespace), before, limit).await {
        Ok(entries) => Ok(respond::ok(&entries)),
        Err(AuditError::Failed(error)) => Err(error.into()),
        Err(error @ AuditError::Limit) => Err(ApiError::bad_request(error.to_string())),
    }
}
