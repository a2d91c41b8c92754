//! `GET /usage`, with a [`Request`] as its query: a [`UsageReport`] on one namespace or all.

use actix_web::web::{Data, Json, Query, ServiceConfig, get};
use whisp_admin_api::UsageReport;
use whisp_records::usage::Request;

use super::{AdminState, Answer};

pub(super) fn routes(config: &mut ServiceConfig) {
    config.route("/usage", get().to(report));
}

async fn report(admin: Data<AdminState>, request: Query<Request>) -> Answer<UsageReport> {
    Ok(Json(admin.usage.report(&request).await?))
}
