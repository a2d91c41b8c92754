//! `POST /records/delete` with [`DeleteRecords`]: repeat it while the response has `next`. `GET /records/count` takes
//! the same members in its query, and returns the number of those records.

use actix_web::web::{Data, Json, Query, ServiceConfig, get, post};
use protocol::{EntityName, peer::leader::Which};
use whisp_admin_api::{DeleteRecords, DeletedRecords};
use whisp_records::activations::query::Activations;

use super::{AdminState, Answer, error::AdminError, purge::parse_namespace};
use crate::record_deletion;

pub(super) fn routes(config: &mut ServiceConfig) {
    config.route("/records/delete", post().to(delete)).route("/records/count", get().to(count));
}

async fn count(admin: Data<AdminState>, request: Query<DeleteRecords>) -> Answer<u64> {
    let namespace = checked_namespace(&admin, &request).await?;
    let which = Which { name: request.name.clone(), since_ms: None, upto_ms: Some(request.upto) };
    Ok(Json(Activations::new(admin.nodes.groups.clone()).count(&namespace, which).await?))
}

async fn delete(admin: Data<AdminState>, request: Json<DeleteRecords>) -> Answer<DeletedRecords> {
    let namespace = checked_namespace(&admin, &request).await?;
    Ok(Json(record_deletion::run(&admin.nodes.groups, &namespace, request.name.clone(), request.upto).await?))
}

/// Refuses a `request` whose names cannot be meant.
async fn checked_namespace(admin: &AdminState, request: &DeleteRecords) -> Result<EntityName, AdminError> {
    let DeleteRecords { namespace, name, .. } = request;
    let namespace = parse_namespace(namespace)?;
    if let Some(name) = name.as_deref().filter(|name| !name.splitn(2, '/').all(|part| EntityName::new(part).is_ok())) {
        return Err(AdminError::refused(format!("'{name}' is not a name of the form [PACKAGE/]FUNCTION")));
    }
    let count = async || Activations::new(admin.nodes.groups.clone()).count(&namespace, Which::default()).await;
    if admin.users.has_user(&namespace, None).await?.is_none() && count().await? == 0 {
        return Err(AdminError::refused(format!("the namespace {namespace} has neither a user nor records")));
    }
    Ok(namespace)
}
