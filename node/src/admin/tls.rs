//! Certificates.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /tls/ca` | [`Authority`] |
//! | `POST /tls/renew` [`Renew`] | `{}` once the order is scheduled |

use std::net::SocketAddr;

use actix_web::{
    HttpResponse, ResponseError,
    http::StatusCode,
    web::{Data, Json, ServiceConfig, get, post},
};
use serde::{Deserialize, Serialize};
use whisp_tls::{Certificates, TlsError};

use super::{Admin, Done, Refusal};

/// The node's TLS listener.
#[derive(Clone)]
pub(crate) struct TlsSource {
    pub address: SocketAddr,
    pub certificates: Certificates,
}

/// The member `tls` of `GET /status`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TlsStatus {
    pub addr: SocketAddr,
    #[serde(flatten)]
    pub status: whisp_tls::Status,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Authority {
    /// PEM.
    pub certificate: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Renew {
    pub domain: String,
}

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Failure(#[from] TlsError);

impl TlsSource {
    pub(super) fn status(&self) -> TlsStatus {
        TlsStatus { addr: self.address, status: self.certificates.status() }
    }
}

pub(super) fn routes(config: &mut ServiceConfig) {
    config.route("/tls/ca", get().to(authority)).route("/tls/renew", post().to(renew));
}

async fn authority(admin: Data<Admin>) -> Result<Json<Authority>, Failure> {
    Ok(Json(Authority { certificate: whisp_tls::authority_certificate(&admin.nodes.groups).await? }))
}

async fn renew(tls: Data<Option<TlsSource>>, request: Json<Renew>) -> Result<Json<Done>, Failure> {
    let no_listener = || TlsError::Refused("this node has no TLS listener (--tls-addr)".to_owned());
    tls.get_ref().as_ref().ok_or_else(no_listener)?.certificates.renew(&request.domain).await?;
    Ok(Json(Done {}))
}

impl ResponseError for Failure {
    fn status_code(&self) -> StatusCode {
        if self.0.is_refusal() { StatusCode::BAD_REQUEST } else { StatusCode::SERVICE_UNAVAILABLE }
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).json(Refusal { error: self.to_string() })
    }
}
