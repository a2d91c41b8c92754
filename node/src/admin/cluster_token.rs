//! The cluster token.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /token` | [`Token`] |
//! | `POST /token/rotate` [`RotateToken`] | [`RotationProgress`] |

use actix_web::web::{Data, Json, ServiceConfig, get, post};
use whisp_admin_api::{RotateToken, RotationProgress};
use whisp_cluster::token::UNFINISHED;

use super::{AdminError, AdminState, Answer, NodesError, Token};

pub(super) fn routes(config: &mut ServiceConfig) {
    config.route("/token", get().to(show)).route("/token/rotate", post().to(rotate));
}

/// The warning in `whisp status` during a rotation.
pub(super) fn warning(admin: &AdminState) -> Result<Option<String>, NodesError> {
    Ok(admin.nodes.groups.token_rotation()?.map(|_| UNFINISHED.to_owned()))
}

async fn show(admin: Data<AdminState>) -> Answer<Token> {
    let identity = admin.nodes.groups.store().identity().map_err(NodesError::from)?;
    // `Nodes::token` dates from startup. Only a store that a user of the library assembled lacks an identity.
    Ok(Json(Token { token: identity.map_or_else(|| admin.nodes.token.clone(), |identity| identity.token) }))
}

async fn rotate(admin: Data<AdminState>, Json(request): Json<RotateToken>) -> Answer<RotationProgress> {
    match admin.nodes.groups.rotate_token(request.token, request.force).await {
        Ok(progress) => Ok(Json(progress)),
        Err(error) => {
            let state = warning(&admin)?.map(|warning| format!("\n{warning}")).unwrap_or_default();
            Err(AdminError::new(error.is_refusal(), &format!("{error}{state}")))
        }
    }
}
