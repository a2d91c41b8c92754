//! Signing in to a node that runs with `--dev`.
//!
//! Any local client gets the guest's key and a stand-in for an admin token. The stand-in is no secret, so it opens
//! only the routes of the admin pages, which reveal no key. Other sites cannot send it, because an `Authorization`
//! header needs a CORS preflight, which this listener refuses.

use std::net::IpAddr;

use actix_web::{
    HttpRequest,
    http::{
        Method,
        header::{AUTHORIZATION, FORWARDED, HOST, X_FORWARDED_FOR},
        uri::Authority,
    },
};
use serde::Serialize;
use whisp_entities::auth::GUEST_KEY;

use super::Dashboard;
use crate::{
    admin::remote::Caller,
    api::{ApiState, transport::proxies::peer_address},
};

const ADMIN_TOKEN: &str = "whisp-admin.dev";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Credentials {
    key: String,
    admin_token: &'static str,
}

pub(super) fn credentials(request: &HttpRequest, state: &ApiState) -> Option<Credentials> {
    // `whisp dev` replaces the secret part of the guest key, so that other sites cannot call the API with it.
    let (uuid, _) = GUEST_KEY.split_once(':').filter(|_| is_from_developer(request))?;
    Some(Credentials { key: state.keys.own_credentials_of(uuid)?, admin_token: ADMIN_TOKEN })
}

/// The caller, if the stand-in token admits `request` to the admin route `route`, which may have a query.
pub(super) fn admin(request: &HttpRequest, route: &str) -> Option<Caller> {
    let path = route.split_once('?').map_or(route, |(path, _)| path);
    let is_open = matches!(
        (request.method(), path),
        (&Method::GET, "/overview" | "/images" | "/usage")
            | (&Method::POST, "/nodes/drain" | "/images/pull" | "/images/remove")
    );
    let token = request.headers().get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")?;
    (is_open && token == ADMIN_TOKEN && is_from_developer(request)).then(|| Caller::developer(peer_address(request)))
}

fn is_from_developer(request: &HttpRequest) -> bool {
    let is_proxied = [X_FORWARDED_FOR, FORWARDED].iter().any(|name| request.headers().contains_key(name));
    Dashboard::of(request).is_some_and(|dashboard| dashboard.is_dev)
        && peer_address(request).is_loopback()
        && !is_proxied
        && names_loopback(request)
}

/// A site that points its own name at loopback (DNS rebinding) needs no preflight, but its name is in `Host`.
fn names_loopback(request: &HttpRequest) -> bool {
    let authority = request.headers().get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    authority.is_some_and(|authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    })
}
