//! The CORS headers of an API's responses.

use actix_web::{
    HttpRequest, HttpResponse,
    http::{
        Method,
        header::{
            ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
            ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
            ACCESS_CONTROL_REQUEST_HEADERS, HeaderValue, ORIGIN, VARY,
        },
    },
};
use whisp_gateway::Cors;

const METHODS: HeaderValue = HeaderValue::from_static("GET, POST, PUT, DELETE, PATCH, HEAD, OPTIONS");

/// Whether the gateway answers `OPTIONS` itself, even if the API has such an operation.
pub(super) fn answers_preflight(cors: &Cors) -> bool {
    matches!(cors, Cors::AnyOrigin { .. } | Cors::Origins(_))
}

/// Replaces or removes the headers that the web action set.
pub(super) fn apply(cors: &Cors, request: &HttpRequest, response: &mut HttpResponse) {
    let origin = request.headers().get(ORIGIN);
    let allowed = match cors {
        Cors::Unset => return,
        Cors::Disabled => None,
        Cors::AnyOrigin { credentials } => {
            Some(origin.filter(|_| *credentials).cloned().unwrap_or(HeaderValue::from_static("*")))
        }
        Cors::Origins(listed) => origin.filter(|origin| listed.iter().any(|listed| *origin == listed)).cloned(),
    };
    let headers = response.headers_mut();
    if answers_preflight(cors) {
        headers.append(VARY, HeaderValue::from_static("Origin"));
    }
    let Some(allowed) = allowed else {
        for name in [
            ACCESS_CONTROL_ALLOW_ORIGIN,
            ACCESS_CONTROL_ALLOW_METHODS,
            ACCESS_CONTROL_ALLOW_HEADERS,
            ACCESS_CONTROL_ALLOW_CREDENTIALS,
            ACCESS_CONTROL_EXPOSE_HEADERS,
            ACCESS_CONTROL_MAX_AGE,
        ] {
            headers.remove(name);
        }
        return;
    };
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, METHODS);
    if matches!(cors, Cors::AnyOrigin { credentials: false }) {
        headers.remove(ACCESS_CONTROL_ALLOW_CREDENTIALS);
    } else {
        headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
    if request.method() == Method::OPTIONS
        && let Some(requested) = request.headers().get(ACCESS_CONTROL_REQUEST_HEADERS)
    {
        headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, requested.clone());
    }
}
