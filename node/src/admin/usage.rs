//! `GET /usage`, with a [`Request`] as its query: a [`Report`] on one namespace or all.

use actix_web::{
    HttpResponse, ResponseError,
    http::StatusCode,
    web::{Data, Json, Query, ServiceConfig, get},
};

use super::Refusal;
use crate::usage::{Report, Reports, Request, UsageError};

pub(super) fn routes(config: &mut ServiceConfig) {
    config.route("/usage", get().to(report));
}

async fn report(reports: Data<Reports>, request: Query<Request>) -> Result<Json<Report>, UsageError> {
    reports.report(&request).await.map(Json)
}

impl ResponseError for UsageError {
    fn status_code(&self) -> StatusCode {
        match self {
            Self::Invalid(_) | Self::NotFinalized(_) => StatusCode::BAD_REQUEST,
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).json(Refusal { error: self.to_string() })
    }
}
