//! The admin routes on the API listeners: checks the transport and the admin token, then calls [`crate::admin`].

use actix_web::{
    HttpRequest, HttpResponse,
    http::header::{AUTHORIZATION, CACHE_CONTROL, FORWARDED, HeaderValue, WWW_AUTHENTICATE, X_FORWARDED_FOR},
};
use protocol::{ByteSize, EntityName, ErrorCode, TransactionId};
use whisp_admin_api::REMOTE_PREFIX;

use crate::{
    admin::{
        MAX_BODY,
        remote::{Caller, Denied, Remote},
    },
    api::{
        ApiState,
        request::{body::Body, error::ApiError, respond},
        transport::{
            proxies::{client_address, forwarded_https, is_from_trusted_proxy, peer_address},
            tls::is_encrypted,
        },
    },
};

/// The admin route that `request` is for, with its query, and the admin API that serves it.
pub(crate) fn route<'a>(request: &'a HttpRequest, state: &'a ApiState) -> Option<(&'a str, &'a Remote)> {
    let route =
        request.uri().path_and_query()?.as_str().strip_prefix(REMOTE_PREFIX).filter(|rest| rest.starts_with('/'))?;
    Some((route, &state.services.admin))
}

/// The route's response · 401 no valid token · 403 insecure transport · 429 too many invalid tokens · 503 no quorum.
///
/// A caller who is already `admitted` needs no token.
pub(crate) async fn answer(
    request: &HttpRequest,
    route: &str,
    admin: &Remote,
    admitted: Option<Caller>,
    body: &mut Body,
    transaction: &TransactionId,
) -> HttpResponse {
    let mut response = call(request, route, admin, admitted, body).await.unwrap_or_else(|error| {
        let mut response = error.respond(transaction);
        if error.code() == ErrorCode::Unauthenticated {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(r#"Bearer realm="Whisp admin""#));
        }
        response
    });
    // No CORS headers: only the dashboard may call from a browser, on its own origin. Responses may hold keys.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    respond::name_request(&mut response, transaction);
    response
}

async fn call(
    request: &HttpRequest,
    route: &str,
    admin: &Remote,
    admitted: Option<Caller>,
    body: &mut Body,
) -> Result<HttpResponse, ApiError> {
    let caller = match admitted {
        Some(caller) => caller,
        None => {
            check_transport(request, admin).map_err(|reason| ApiError::new(ErrorCode::Forbidden, reason))?;
            let header = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
            admin.authenticate(header, client_address(request)).await?
        }
    };
    // The name only selects a share of the memory budget, which a body this small does not use.
    let share = EntityName::new("whisk.system").map_err(|_| ApiError::default_of(ErrorCode::Internal))?;
    let body = body.bytes(&share, ByteSize(MAX_BODY as u64)).await?;
    admin.call(caller, request, route, body.bytes).await.ok_or_else(ApiError::no_route)
}

/// A token must not have crossed a network in clear text, and a plain connection must not come from an action.
fn check_transport(request: &HttpRequest, admin: &Remote) -> Result<(), &'static str> {
    const NEEDS_TLS: &str = "Remote administration requires HTTPS or a connection from loopback.";
    let has_proxy_header = [X_FORWARDED_FOR, FORWARDED].iter().any(|name| request.headers().contains_key(name));
    match forwarded_https(request) {
        Some(false) => Err(NEEDS_TLS),
        _ if is_encrypted(request) => Ok(()),
        _ if !peer_address(request).is_loopback() => Err(NEEDS_TLS),
        _ if admin.actions_use_loopback() => {
            Err("Actions connect to this node from loopback, so administration requires HTTPS or the admin socket.")
        }
        None if has_proxy_header || is_from_trusted_proxy(request) => {
            Err("Remote administration through a proxy requires a trusted proxy that sends X-Forwarded-Proto: https.")
        }
        Some(true) | None => Ok(()),
    }
}

impl From<Denied> for ApiError {
    fn from(denied: Denied) -> Self {
        let code = match denied {
            Denied::NoToken | Denied::InvalidToken => ErrorCode::Unauthenticated,
            Denied::TooManyFailures => ErrorCode::TooManyRequests,
            Denied::Unavailable => ErrorCode::Unavailable,
        };
        Self::new(code, denied.to_string())
    }
}
