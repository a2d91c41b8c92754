//! A node takes no credential that has crossed the internet in plain HTTP, unless its operator accepts that.
//!
//! The refusal cannot undo the exposure. It makes a wrong URL fail at its first use, instead of leaking at every one.
//! Admin tokens and the tokens of containers have stricter rules of their own.

use std::net::IpAddr;

use actix_web::{
    HttpRequest,
    http::{Method, header::AUTHORIZATION},
};
use protocol::ErrorCode;
use whisp_entities::auth::Authenticator;

use super::{apps, hooks, web::SECRET_HEADER};
use crate::{
    api::{
        ApiState,
        request::error::ApiError,
        transport::{client::ClientConnection, proxies},
        whisp::sso,
    },
    config::IpNetwork,
};

pub(in crate::api) const REFUSAL: &str = "This server takes no keys or tokens over plain HTTP from public addresses, because \
    others can read them on the way. Use its https:// address, and replace any key that you have sent. A proxy that ends \
    TLS must be listed in http.trusted_proxies, and must not send X-Forwarded-Proto: http. An operator turns on HTTPS \
    with tls.addr, or accepts the risk with http.unsafe_public_plain_http.";

/// Decides which requests others may have read.
pub(crate) struct PlainHttp {
    /// The address at which containers reach the node. Their network may have any range.
    pub containers_gateway: Option<IpAddr>,
}

impl PlainHttp {
    fn is_exposed(&self, request: &HttpRequest, connection: &ClientConnection) -> bool {
        if proxies::is_from_trusted_proxy(request) {
            // A proxy that reports no scheme may have terminated TLS.
            return proxies::forwarded_https(request) == Some(false)
                && !IpNetwork::is_private(proxies::client_address(request));
        }
        // A request that a peer relays has no connection, and that peer has checked it.
        let ClientConnection::Http1 { is_encrypted: false, local_address, .. } = connection else { return false };
        let (peer, local) = (proxies::peer_address(request), local_address.map(|address| address.to_canonical()));
        let is_from_this_machine = local.is_some_and(|local| local == peer || Some(local) == self.containers_gateway);
        !IpNetwork::is_private(peer) && !is_from_this_machine
    }
}

/// Whether the node must take no credential from `request`.
pub(in crate::api) fn is_exposed(request: &HttpRequest, state: &ApiState) -> bool {
    let rule = state.services.plain_http.as_ref();
    rule.is_some_and(|rule| rule.is_exposed(request, &ClientConnection::of(request)))
}

/// Whether `request` is exposed, and has a header that the node checks on some route. Any other `Authorization` belongs
/// to a user's code.
pub(in crate::api) fn exposes_header(request: &HttpRequest, state: &ApiState) -> bool {
    let headers = request.headers();
    is_exposed(request, state)
        && (headers.get_all(AUTHORIZATION).any(|value| Authenticator::key_in(value.as_bytes()).is_some())
            || headers.contains_key(SECRET_HEADER)
            || apps::has_credential(headers))
}

/// Whether `request` is exposed, and is for a webhook, whose URL is its token, or for a sign-in, which returns a key.
pub(in crate::api) fn exposes_route(request: &HttpRequest, state: &ApiState) -> bool {
    is_exposed(request, state)
        // A browser would hide the refusal behind a failed preflight.
        && request.method() != Method::OPTIONS
        && [hooks::PATH, sso::PATH].iter().any(|path| request.uri().path().starts_with(path))
}

pub(in crate::api) fn refusal() -> ApiError {
    ApiError::new(ErrorCode::Forbidden, REFUSAL)
}
