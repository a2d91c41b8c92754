//! Refuses a visitor's request that has one of the headers in which Whisp tells code who is calling.

use actix_web::HttpRequest;
use whisp_gateway::policy::is_identity_header;

use super::{apps, gateway, hooks};
use crate::api::{ApiState, BASE, WEB, request::error::ApiError, transport::headers::folded_name};

/// What an app learns of a caller with a key or a session.
pub(super) const APP_HEADERS: [&str; 3] = ["x-whisp-user", "x-whisp-user-id", "x-whisp-role"];

/// Runs for every request, before it is routed.
///
/// # Errors
/// 400 if the request is for a web action, an API, an app's host or a webhook, and has an identity header.
pub(in crate::api) fn check(request: &HttpRequest, state: &ApiState) -> Result<(), ApiError> {
    match request.headers().keys().find(|name| is_identity(name.as_str())) {
        Some(name) if is_for_users_code(request, state) => Err(ApiError::bad_request(format!(
            "The request has the header '{name}', which says who is calling. Only Whisp sets it."
        ))),
        _ => Ok(()),
    }
}

/// Whether the lower-case `name` is an identity header in any [spelling](folded_name).
pub(super) fn is_identity(name: &str) -> bool {
    name.starts_with('x') && {
        let name = &*folded_name(name);
        is_identity_header(name) || APP_HEADERS.contains(&name)
    }
}

/// The REST API passes no header to code, so a proxy may add these there. At `__OW_APPS_URL` the caller is the namespace's own
/// code, which may forward the headers that it got; the app's proxy drops them.
fn is_for_users_code(request: &HttpRequest, state: &ApiState) -> bool {
    let path = request.uri().path();
    apps::claims(request, state).is_some()
        || match gateway::claims(request, state) {
            Some(claim) => claim.is_call(),
            None => path.starts_with(hooks::PATH) || path.strip_prefix(BASE).is_some_and(|path| path.starts_with(WEB)),
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_punctuation_disguises_an_identity_header() {
        for mark in "!#$%&'*+-.^_`|~".chars().map(String::from) {
            for name in APP_HEADERS.into_iter().chain(["x-api-key-id", "x-oidc-sub", "x-oidc-anything"]) {
                assert!(is_identity(&name.replace('-', &mark)), "{name} with {mark}");
            }
        }
        assert!(!["x-api-key", "x-whisp-key", "x-oidc", "x-user", "authorization"].into_iter().any(is_identity));
    }
}
