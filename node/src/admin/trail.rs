//! `GET /audit?namespace=&operators=&before=&limit=`: entries of the replicated audit trail, newest first.

use actix_web::web::{Data, Json, Query, ServiceConfig, get};
use protocol::EntityName;
use serde::Deserialize;
use whisp_admin_api::AuditEntry;
use whisp_admin_api::DEFAULT_AUDIT_PAGE;
use whisp_cluster::audit::{AuditError, Trails};
use whisp_entities::auth::UserError;

use super::{AdminState, Answer, error::AdminError};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    namespace: Option<String>,
    #[serde(default)]
    operators: bool,
    before: Option<u64>,
    limit: Option<usize>,
}

pub(super) fn routes(config: &mut ServiceConfig) {
    config.route("/audit", get().to(list));
}

async fn list(admin: Data<AdminState>, request: Query<Request>) -> Answer<Vec<AuditEntry>> {
    let trails = match (&request.namespace, request.operators) {
        (None, false) => Trails::All,
        (None, true) => Trails::Operators,
        (Some(name), false) => Trails::Of(
            EntityName::new(name.as_str()).map_err(|error| UserError::NamespaceIllegal(name.clone(), error))?,
        ),
        (Some(_), true) => return Err(AdminError::refused("give either `namespace` or `operators`".to_owned())),
    };
    match admin.nodes.groups.audit_trail(trails, request.before, request.limit.unwrap_or(DEFAULT_AUDIT_PAGE)).await {
        Ok(entries) => Ok(Json(entries)),
        Err(AuditError::Failed(error)) => Err(error.into()),
        Err(error @ AuditError::Limit) => Err(AdminError::refused(error.to_string())),
    }
}
