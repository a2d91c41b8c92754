//! The image cache of the node that answers.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /images` | [`ImageReport`] |
//! | `POST /images/pull` [`WhichImage`] | [`CachedImage`], when the pull has ended |
//! | `POST /images/remove` [`WhichImage`] | the removed [`CachedImage`] |

use actix_web::{
    HttpResponse, ResponseError,
    http::StatusCode,
    web::{Data, Json, ServiceConfig, get, post},
};
use whisp_admin_api::WhichImage;
use whisp_containers::backend::process::images::{CachedImage, ImageError, ImageName, ImageReport, Images};
use whisp_images::PullError;

use super::{AdminState, Refusal};

#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("this node does not pull images; that needs the process backend and `enabled = true` in [images]")]
    Disabled,
    #[error("name either an image or a kind")]
    Ambiguous,
    #[error(transparent)]
    Image(#[from] ImageError),
}

pub(super) fn routes(config: &mut ServiceConfig) {
    config
        .route("/images", get().to(list))
        .route("/images/pull", post().to(pull))
        .route("/images/remove", post().to(remove));
}

async fn list(admin: Data<AdminState>) -> Json<ImageReport> {
    Json(images(&admin).map(Images::report).unwrap_or_default())
}

async fn pull(admin: Data<AdminState>, which: Json<WhichImage>) -> Result<Json<CachedImage>, RequestError> {
    Ok(Json(images(&admin)?.pull(name(&which)?).await?))
}

async fn remove(admin: Data<AdminState>, which: Json<WhichImage>) -> Result<Json<CachedImage>, RequestError> {
    Ok(Json(images(&admin)?.remove(name(&which)?).await?))
}

fn images(admin: &AdminState) -> Result<&Images, RequestError> {
    admin.status.backend.images().ok_or(RequestError::Disabled)
}

fn name(which: &WhichImage) -> Result<ImageName<'_>, RequestError> {
    match (&which.image, &which.kind) {
        (Some(image), None) => Ok(ImageName::Reference(image)),
        (None, Some(kind)) => Ok(ImageName::Kind(kind)),
        _ => Err(RequestError::Ambiguous),
    }
}

impl ResponseError for RequestError {
    fn status_code(&self) -> StatusCode {
        match self {
            Self::Image(ImageError::Pull(_, PullError::Node(_))) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        }
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).json(Refusal { error: self.to_string() })
    }
}
