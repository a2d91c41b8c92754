//! Certificates.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /tls/ca` | [`Authority`] |
//! | `POST /tls/renew` [`Renew`] | `{}` once the order is scheduled |

use std::net::SocketAddr;

use actix_web::web::{Data, Json, ServiceConfig, get, post};
use whisp_admin_api::{Authority, Renew, TlsStatus};
use whisp_tls::{Certificates, TlsError};

use super::{AdminState, Answer, Done};

/// The node's TLS listener.
#[derive(Clone)]
pub(crate) struct TlsSource {
    pub address: SocketAddr,
    pub certificates: Certificates,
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
