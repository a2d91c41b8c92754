//! Admin tokens.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /admin-tokens` | list of [`AdminTokenInfo`] |
//! | `POST /admin-tokens/create` [`NewToken`] | [`CreatedToken`] |
//! | `POST /admin-tokens/revoke` [`WhichToken`] | `{}` |

use std::time::Duration;

use actix_web::{
    HttpResponse, ResponseError,
    http::StatusCode,
    web::{Data, Json, ReqData, ServiceConfig, get, post},
};
use serde::{Deserialize, Serialize};

use super::{Admin, Done, Refusal, audit::Caller};
use crate::auth::{AdminTokenError, AdminTokenInfo, AdminTokens};

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewToken {
    pub name: String,
    /// Default: the token does not expire.
    pub expires_in_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CreatedToken {
    pub name: String,
    pub token: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WhichToken {
    pub name: String,
}

type Answer<T> = Result<Json<T>, AdminTokenError>;

pub(super) fn routes(config: &mut ServiceConfig) {
    config
        .route("/admin-tokens", get().to(list))
        .route("/admin-tokens/create", post().to(create))
        .route("/admin-tokens/revoke", post().to(revoke));
}

pub(super) fn of(admin: &Admin) -> AdminTokens {
    AdminTokens::new(admin.backup.groups.clone(), admin.backup.key.clone())
}

async fn list(admin: Data<Admin>) -> Answer<Vec<AdminTokenInfo>> {
    of(&admin).list().await.map(Json)
}

async fn create(admin: Data<Admin>, caller: ReqData<Caller>, new: Json<NewToken>) -> Answer<CreatedToken> {
    let token = of(&admin).create(&new.name, new.expires_in_ms.map(Duration::from_millis), &caller.who).await?;
    Ok(Json(CreatedToken { name: new.into_inner().name, token }))
}

async fn revoke(admin: Data<Admin>, which: Json<WhichToken>) -> Answer<Done> {
    of(&admin).revoke(&which.name).await?;
    Ok(Json(Done {}))
}

impl ResponseError for AdminTokenError {
    fn status_code(&self) -> StatusCode {
        if self.is_refusal() { StatusCode::BAD_REQUEST } else { StatusCode::SERVICE_UNAVAILABLE }
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).json(Refusal { error: self.to_string() })
    }
}
