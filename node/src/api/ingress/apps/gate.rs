//! Decides whether a request may reach its app, before any file, limit or container is involved.

use std::sync::Arc;

use actix_web::{
    HttpResponse,
    http::{
        StatusCode,
        header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, WWW_AUTHENTICATE},
    },
};
use protocol::{
    ErrorCode, TransactionId,
    app::ingress::{AppAccess, Ingress},
};
use whisp_apps::serving::AppCaller;
use whisp_base::clock;
use whisp_entities::auth::{Authenticator, KeyHolder};

use super::{Incoming, cookies, redirect, sign_in};
use crate::api::{
    request::{container_tokens::bearer, error::ApiError, extract::APP_KEY_HEADER},
    transport::proxies::client_address,
};

pub(super) const KEY_HEADER: HeaderName = HeaderName::from_static(APP_KEY_HEADER);
/// Begins the paths of a team app that belong to the sign-in.
const SIGN_IN_PATHS: &str = "/.whisp/";

const NO_CREDENTIAL: &str = "This app is not public. Send an API key of its namespace with Basic authentication, or in \
                             the header x-whisp-key. The namespace's code calls the app at __OW_APPS_URL.";
const NOT_ADMITTED: &str = "This app admits only keys of its own namespace that have at least the role 'invoker'.";

/// How a request has come to its app.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum Entrance {
    /// A label or domain of the app.
    Host,
    /// An API, whose host other code shares. No cookie counts there.
    Gateway,
    /// `__OW_APPS_URL`, which has identified the caller.
    Internal,
}

pub(super) enum Decision {
    Admit(AppCaller),
    /// The path is one of the sign-in's own.
    SignIn,
    /// A refusal or a redirect.
    Respond(HttpResponse),
}

/// Does no I/O.
pub(super) fn decide(incoming: &Incoming<'_>, entrance: Entrance, ingress: Ingress) -> Decision {
    if entrance == Entrance::Host
        && ingress.https_redirect
        && let Some(redirect) = redirect::to_https(incoming.request, incoming.state)
    {
        return Decision::Respond(redirect);
    }
    let namespace = &incoming.action.path.namespace;
    if incoming.caller.may_reach(namespace, ingress.access) {
        return Decision::Admit(incoming.caller.clone());
    }
    let has_sign_in = entrance == Entrance::Host && ingress.access == AppAccess::Team;
    if has_sign_in && incoming.target.starts_with(SIGN_IN_PATHS) {
        return Decision::SignIn;
    }
    let error = match identify(incoming, has_sign_in) {
        Ok(caller) if caller.may_reach(namespace, ingress.access) => return Decision::Admit(caller),
        Ok(AppCaller::Key(_)) => ApiError::new(ErrorCode::Forbidden, NOT_ADMITTED),
        Ok(_) => match has_sign_in.then(|| sign_in::challenge(incoming)).flatten() {
            Some(challenge) => return Decision::Respond(challenge),
            None => ApiError::new(ErrorCode::Unauthenticated, NO_CREDENTIAL),
        },
        Err(error) => error,
    };
    Decision::Respond(refusal(&error, incoming.transaction))
}

/// Whether `headers` have a credential that only apps take.
pub(in crate::api) fn has_credential(headers: &HeaderMap) -> bool {
    headers.contains_key(KEY_HEADER) || cookies::values(headers, sign_in::SESSION_COOKIE).next().is_some()
}

/// A key takes precedence over a cookie, even an invalid one.
fn identify(incoming: &Incoming<'_>, has_sign_in: bool) -> Result<AppCaller, ApiError> {
    let now_ms = clock::unix_ms();
    if let Some(holder) = key_holder(incoming, now_ms)? {
        return Ok(AppCaller::Key(Arc::new(holder)));
    }
    let visitor = if has_sign_in { sign_in::visitor(incoming, now_ms)? } else { None };
    Ok(visitor.map_or(AppCaller::Anonymous, |holder| AppCaller::Browser(Arc::new(holder))))
}

/// `None` if the request has no key.
fn key_holder(incoming: &Incoming<'_>, now_ms: u64) -> Result<Option<KeyHolder>, ApiError> {
    let headers = incoming.request.headers();
    let admit = |key: (&str, &str)| incoming.state.keys.admit_holder(key, || client_address(incoming.request), now_ms);
    if let Some(value) = headers.get(KEY_HEADER) {
        let key = str::from_utf8(value.as_bytes()).ok().and_then(|key| key.split_once(':'));
        return Ok(Some(admit(key.unwrap_or_default())?));
    }
    let key = headers.get_all(AUTHORIZATION).find_map(|value| Authenticator::key_in(value.as_bytes()));
    Ok(key.map(|(uuid, secret)| admit((uuid.as_str(), secret.as_str()))).transpose()?)
}

/// Whether `Authorization` holds a valid key, which no app gets, or a credential that an identified caller has meant for
/// the node.
pub(super) fn withholds_authorization(incoming: &Incoming<'_>) -> bool {
    let mut values = incoming.request.headers().get_all(AUTHORIZATION);
    if values.clone().any(|value| incoming.state.keys.has_key(value.as_bytes())) {
        return true;
    }
    if matches!(incoming.caller, AppCaller::Anonymous) {
        return false;
    }
    // By its public part, which is the same in the token for state.
    let is_token = |token: &str| {
        let grants = &incoming.state.services.grants;
        token.split_once('.').is_some_and(|(id, _)| grants.find(id).is_some())
    };
    values.any(|value| Authenticator::key_in(value.as_bytes()).is_some() || bearer(value).is_some_and(is_token))
}

pub(super) fn refusal(error: &ApiError, transaction: &TransactionId) -> HttpResponse {
    let mut response = error.respond(transaction);
    if response.status() == StatusCode::UNAUTHORIZED {
        // For `Basic`, a browser would ask for a key, and then add it to requests from any site.
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Whisp-Key"));
    }
    response
}
