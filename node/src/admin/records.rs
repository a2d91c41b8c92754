//! `POST /records/delete` with [`DeleteRecords`]: repeat it while the response has `next`.

use actix_web::web::{Data, Json, ServiceConfig, post};
use protocol::{EntityName, peer::leader::Which};
use whisp_admin_api::{DeleteRecords, DeletedRecords};
use whisp_invoke::activations::query::Activations;

use super::{AdminState, Answer, error::AdminError, purge::parse_namespace};
use crate::record_deletion;

pub(super) fn routes(config: &mut ServiceConfig) {
    config.route("/records/delete", post().to(delete));
}

async fn delete(admin: Data<AdminState>, request: Json<DeleteRecords>) -> Answer<DeletedRecords> {
    let DeleteRecords { namespace, name, upto } = request.into_inner();
    let namespace = parse_namespace(&namespace)?;
    if let Some(name) = name.as_deref().filter(|name| !name.splitn(2, '/').all(|part| EntityName::new(part).is_ok())) {
        return Err(AdminError::refused(format!("'{name}' is not a name of the form [PACKAGE/]FUNCTION")));
    }
    let count = async || Activations::new(admin.nodes.groups.clone()).count(&namespace, Which::default()).await;
    if admin.users.has_user(&namespace, None).await?.is_none() && count().await? == 0 {
        return Err(AdminError::refused(format!("the namespace {namespace} has neither a user nor records")));
    }
    Ok(Json(record_deletion::run(&admin.nodes.groups, &namespace, name, upto).await?))
}
