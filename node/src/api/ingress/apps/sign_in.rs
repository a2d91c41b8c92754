//! Browsers at team apps: who a cookie stands for, and the paths below `/.whisp/`.
//!
//! - `flow`: the steps of signing in and out.
//! - `requests`: what a browser's request says about itself.
//! - `pages`: the redirects and pages of those steps.

mod flow;
mod pages;
mod requests;

use actix_web::{HttpRequest, HttpResponse, http::Method};
use protocol::ErrorCode;
use whisp_base::clock;
use whisp_entities::auth::KeyHolder;

use self::flow::Visit;
pub(in crate::api) use self::flow::callback;
use super::{Incoming, cookies, gate::refusal};
use crate::{
    api::{ApiState, ingress::gateway, request::error::ApiError},
    config::sso::CallbackUrl,
    sso::apps::verify_cookie,
};

const SIGN_IN_PATH: &str = "/.whisp/sign-in";
const FINISH_PATH: &str = "/.whisp/signed-in";
const SIGN_OUT_PATH: &str = "/.whisp/sign-out";
pub(super) const SESSION_COOKIE: &str = "__Host-whisp-session";

/// The person whose cookie the request has, if their sign-in is valid for this host and the app's namespace.
///
/// # Errors
/// 403 if another origin has sent a write or a WebSocket handshake with the cookie.
pub(super) fn visitor(incoming: &Incoming<'_>, now_ms: u64) -> Result<Option<KeyHolder>, ApiError> {
    let Some((_, holder)) = session(incoming, now_ms) else { return Ok(None) };
    check_origin(incoming)?;
    Ok(Some(holder))
}

/// Sends a browser that loads a page to sign in. `None` for any other request.
pub(super) fn challenge(incoming: &Incoming<'_>) -> Option<HttpResponse> {
    let request = incoming.request;
    requests::is_navigation(request.method(), request.headers()).then(|| match Visit::new(incoming, clock::unix_ms()) {
        Ok(visit) => visit.redirect_to_sign_in(),
        Err(error) => refusal(&error, incoming.transaction),
    })
}

/// Serves a path below `/.whisp/`.
///
/// 200 a page · 303 · 400 invalid or used code · 401 the provider refused, or signing in is not set up · 403 no role, or
/// a foreign origin · 404 · 429 · 503.
pub(super) async fn reserved(incoming: &Incoming<'_>) -> HttpResponse {
    let routed = async {
        check_origin(incoming)?;
        let visit = Visit::new(incoming, clock::unix_ms())?;
        match (incoming.request.method(), incoming.request.uri().path()) {
            (&Method::GET, SIGN_IN_PATH) => visit.begin().await,
            (&Method::GET, FINISH_PATH) => visit.finish().await,
            (&Method::GET, SIGN_OUT_PATH) => Ok(visit.offer_sign_out()),
            (&Method::POST, SIGN_OUT_PATH) => visit.sign_out().await,
            _ => Err(ApiError::no_route()),
        }
    };
    routed.await.unwrap_or_else(|error: ApiError| refusal(&error, incoming.transaction))
}

/// `sso.callback_url`, if `request` is for its host. That host serves nothing else.
pub(in crate::api) fn claims<'a>(request: &HttpRequest, state: &'a ApiState) -> Option<&'a CallbackUrl> {
    callback_url(state).filter(|url| gateway::domain(request).is_some_and(|host| host == url.host()))
}

fn callback_url(state: &ApiState) -> Option<&CallbackUrl> {
    state.services.sso.callback_url.as_ref()
}

/// The uuid and the holder of the sign-in that the request's cookie names.
fn session<'a>(incoming: &Incoming<'a>, now_ms: u64) -> Option<(&'a str, KeyHolder)> {
    let (request, keys) = (incoming.request, &incoming.state.keys);
    let value = cookies::values(request.headers(), SESSION_COOKIE).next()?;
    let uuid = verify_cookie(keys.data_key(), &gateway::domain(request)?, value)?;
    let holder = keys.holder(uuid, now_ms)?;
    (*holder.namespace() == incoming.action.path.namespace).then_some((uuid, holder))
}

/// `SameSite` is not enough, because sibling apps are the same site.
fn check_origin(incoming: &Incoming<'_>) -> Result<(), ApiError> {
    let request = incoming.request;
    let own_origin = || callback_url(incoming.state)?.app_origin(&gateway::domain(request)?);
    let is_own = |origin: &str| {
        // A proxy may have removed the port from `Host`, or the browser may use another listener than the callback's.
        origin.strip_prefix("https://").is_some_and(|authority| Some(authority) == gateway::authority(request))
            || own_origin().is_some_and(|own| own == origin)
    };
    if requests::is_foreign_write(request.method(), request.headers(), is_own) {
        let text = "Only the app's own pages may use a sign-in to send data or to open a WebSocket.";
        return Err(ApiError::new(ErrorCode::Forbidden, text));
    }
    Ok(())
}
