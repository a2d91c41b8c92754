//! Certificates.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /tls/ca` | [`Authority`] |
//! | `POST /tls/renew` [`Renew`] | `{}` once the order is scheduled |

use std::net::SocketAddr;

use actix_web::web::{Data, Json, ServiceConfig, get, post};
use serde::{Deserialize, Serialize};
use whisp_tls::{Certificates, TlsError};

use super::{AdminState, Answer, Done};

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

impl TlsSource {
    pub(super) fn status(&self) -> TlsStatus {
        TlsStatus { addr: self.address, status: self.certificates.status() }
    }
}

pub(super) fn routes(config: &mut ServiceConfig) {
    config.route("/tls/ca", get().to(authority)).route("/tls/renew", post().to(renew));
}

async fn authority(admin: Data<AdminState>) -> Answer<Authority> {
    Ok(Json(Authority { certificate: whisp_tls::authority_certificate(&admin.nodes.groups).await? }))
}

async fn renew(admin: Data<AdminState>, request: Json<Renew>) -> Answer<Done> {
    let no_listener = || TlsError::Refused("this node has no TLS listener (--tls-addr)".to_owned());
    admin.tls.as_ref().ok_or_else(no_listener)?.certificates.renew(&request.domain).await?;
    Ok(Json(Done {}))
}
