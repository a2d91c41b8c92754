//! The cluster-wide throttling switch.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /throttling` | [`Throttling`] |
//! | `POST /throttling` [`Enforce`] | [`Throttling`] |

use actix_web::web::{Data, Json, ServiceConfig, get, post};
use whisp_admin_api::{Enforce, THROTTLING_PATH, Throttling};

use super::{AdminState, Answer};

pub(crate) fn routes(config: &mut ServiceConfig) {
    config.route(THROTTLING_PATH, get().to(show)).route(THROTTLING_PATH, post().to(switch));
}

async fn show(admin: Data<AdminState>) -> Answer<Throttling> {
    let enforced = admin.users.enforces_all_rates().await?;
    Ok(Json(Throttling { enforced }))
}

async fn switch(admin: Data<AdminState>, request: Json<Enforce>) -> Answer<Throttling> {
    admin.users.enforce_all_rates(request.on).await?;
    Ok(Json(Throttling { enforced: request.on }))
}
