//! Where the tokens of this node's containers are read, and where they count.

use std::net::IpAddr;

use actix_web::{
    HttpRequest,
    http::header::{FORWARDED, HeaderValue, X_FORWARDED_FOR},
};

use crate::api::transport::client::ClientConnection;

/// The token in an `Authorization` header of the scheme `Bearer`.
pub(crate) fn bearer(header: &HeaderValue) -> Option<&str> {
    let (scheme, token) = header.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Code may show its environment in a result or a log. A token from there must be useless at the public address.
pub(crate) fn is_sent_directly_to(address: IpAddr, request: &HttpRequest) -> bool {
    let is_proxied = [FORWARDED, X_FORWARDED_FOR].iter().any(|name| request.headers().contains_key(name));
    let is_same = |local: IpAddr| local == address.to_canonical() || (address.is_unspecified() && local.is_loopback());
    !is_proxied
        && ClientConnection::of(request).plain_local_address().is_some_and(|local| is_same(local.to_canonical()))
}
