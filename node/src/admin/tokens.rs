//! Admin tokens.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /admin-tokens` | list of [`AdminTokenInfo`] |
//! | `POST /admin-tokens/create` [`NewToken`] | [`CreatedToken`] |
//! | `POST /admin-tokens/revoke` [`WhichToken`] | `{}` |

use std::time::Duration;

use actix_web::web::{Data, Json, ReqData, ServiceConfig, get, post};
use whisp_admin_api::{AdminTokenInfo, CreatedToken, NewToken, WhichToken};
use whisp_entities::auth::AdminTokens;

use super::{AdminState, Answer, Done, audit::Caller};

pub(super) fn routes(config: &mut ServiceConfig) {
    config
        .route("/admin-tokens", get().to(list))
        .route("/admin-tokens/create", post().to(create))
        .route("/admin-tokens/revoke", post().to(revoke));
}

pub(super) fn of(admin: &AdminState) -> AdminTokens {
    AdminTokens::new(admin.backup.groups.clone(), admin.backup.key.clone())
}

async fn list(admin: Data<AdminState>) -> Answer<Vec<AdminTokenInfo>> {
    Ok(Json(of(&admin).list().await?))
}

async fn create(admin: Data<AdminState>, caller: ReqData<Caller>, new: Json<NewToken>) -> Answer<CreatedToken> {
    let token = of(&admin).create(&new.name, new.expires_in_ms.map(Duration::from_millis), &caller.who).await?;
    Ok(Json(CreatedToken { name: new.into_inner().name, token }))
}

async fn revoke(admin: Data<AdminState>, which: Json<WhichToken>) -> Answer<Done> {
    of(&admin).revoke(&which.name).await?;
    Ok(Json(Done {}))
}
