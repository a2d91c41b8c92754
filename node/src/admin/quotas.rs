//! The quotas of namespaces.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /quotas?namespace=NAME` | [`QuotaReport`] |
//! | `POST /quotas/set` [`SetQuota`], `POST /quotas/delete` [`OfNamespace`] | [`QuotaReport`], after the change |

use actix_web::web::{Data, Json, Query, ServiceConfig, get, post};
use protocol::EntityName;
use whisp_admin_api::{Quota, QuotaReport, SetQuota};
use whisp_entities::{auth::LimitReview, quotas};

use super::{AdminState, Answer, OfNamespace, error::AdminError, purge::parse_namespace};

pub(super) fn routes(config: &mut ServiceConfig) {
    config
        .route("/quotas", get().to(show))
        .route("/quotas/set", post().to(set))
        .route("/quotas/delete", post().to(delete));
}

async fn show(admin: Data<AdminState>, request: Query<OfNamespace>) -> Answer<QuotaReport> {
    report(&admin, parse_namespace(&request.namespace)?).await
}

async fn set(admin: Data<AdminState>, request: Json<SetQuota>) -> Answer<QuotaReport> {
    let namespace = parse_namespace(&request.namespace)?;
    let update = Quota { entities: request.entities, bytes: request.bytes };
    if update == Quota::default() && request.worker_memory.is_none() {
        return Err(AdminError::refused("no quota is given: set `entities`, `bytes` or `worker_memory`".to_owned()));
    }
    if let Some(bytes) = request.worker_memory {
        quotas::set_worker_memory(&admin.nodes.groups, &namespace, bytes).await?;
    }
    if update != Quota::default() {
        quotas::set(&admin.nodes.groups, &namespace, update).await?;
    }
    let review = LimitReview { users: &admin.users, namespace: &request.namespace };
    let mut report = report(&admin, namespace).await?;
    report.warnings.extend(review.missing_user().await);
    Ok(report)
}

async fn delete(admin: Data<AdminState>, request: Json<OfNamespace>) -> Answer<QuotaReport> {
    let namespace = parse_namespace(&request.namespace)?;
    quotas::delete(&admin.nodes.groups, &namespace).await?;
    report(&admin, namespace).await
}

async fn report(admin: &AdminState, namespace: EntityName) -> Answer<QuotaReport> {
    let (quota, used) = quotas::get(&admin.nodes.groups, &namespace).await?;
    let worker_memory = quotas::worker_memory(&admin.nodes.groups, &namespace).await?;
    Ok(Json(QuotaReport { namespace, quota, used, worker_memory, warnings: Vec::new() }))
}
