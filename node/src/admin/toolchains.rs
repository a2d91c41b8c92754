//! The toolchains of the node that answers.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /toolchains` | [`ToolchainReport`] |
//! | `POST /toolchains/install` [`WantedToolchain`] | [`ToolchainEntry`], when it is installed |
//! | `POST /toolchains/remove` [`ToolchainId`] | [`ToolchainRemoval`] |

use std::sync::Arc;

use actix_web::{
    HttpResponse, ResponseError,
    http::StatusCode,
    web::{Data, Json, ServiceConfig, get, post},
};
use whisp_admin_api::{ToolchainEntry, ToolchainId, ToolchainRemoval, ToolchainReport, WantedToolchain};
use whisp_containers::backend::toolchains::{ToolchainError, Toolchains};

use super::{AdminState, Refusal};

#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("this node has no toolchains; they need the process backend")]
    OtherBackend,
    #[error(transparent)]
    Toolchain(#[from] ToolchainError),
}

type Reply<T> = Result<Json<T>, RequestError>;

pub(super) fn routes(config: &mut ServiceConfig) {
    config
        .route("/toolchains", get().to(list))
        .route("/toolchains/install", post().to(install))
        .route("/toolchains/remove", post().to(remove));
}

async fn list(admin: Data<AdminState>) -> Reply<ToolchainReport> {
    Ok(Json(toolchains(&admin)?.report().await))
}

async fn install(admin: Data<AdminState>, wanted: Json<WantedToolchain>) -> Reply<ToolchainEntry> {
    Ok(Json(toolchains(&admin)?.install_ahead(wanted.tool, wanted.version.as_deref()).await?))
}

async fn remove(admin: Data<AdminState>, which: Json<ToolchainId>) -> Reply<ToolchainRemoval> {
    Ok(Json(ToolchainRemoval { removed: toolchains(&admin)?.remove(&which.id).await? }))
}

fn toolchains(admin: &AdminState) -> Result<&Arc<Toolchains>, RequestError> {
    admin.status.backend.toolchains().ok_or(RequestError::OtherBackend)
}

impl ResponseError for RequestError {
    fn status_code(&self) -> StatusCode {
        match self {
            Self::Toolchain(ToolchainError::Unavailable(_)) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        }
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).json(Refusal { error: self.to_string() })
    }
}
