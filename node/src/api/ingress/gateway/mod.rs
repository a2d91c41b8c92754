//! The HTTP side of the API gateway.
//!
//! [`claims`] decides whether a request is for the gateway, and [`answer`] serves it.
//!
//! - `call`: a call of an API, from routing to the web action. `app`: its end, if the operation leads to an app.
//! - `cors`, `record`: its CORS headers, and its entry in usage and the response log.
//! - `without_keys`: the request as its target gets it.
//! - `management`: OpenWhisk's `createApi`, `getApi` and `deleteApi`.

mod app;
mod call;
mod cors;
mod management;
mod record;
mod without_keys;

use std::borrow::Cow;

use actix_web::{HttpRequest, HttpResponse, http::header::HOST};
use protocol::{EntityName, TransactionId};
use whisp_gateway::Gateway;

use self::call::GatewayCall;
use super::cookies;
use crate::api::{
    ApiState, BASE, Dashboard,
    request::{body::Body, extract::percent_decoded, respond},
    transport::tls,
};

/// Precedes the namespace in the URL of an API.
pub(super) const PREFIX: &str = "/api/";
/// The longest `Host` header that names a host: a domain name, its final dot and a port.
const MAX_AUTHORITY: usize = 260;

/// A request for the gateway.
pub(crate) struct Claim<'a> {
    gateway: &'a Gateway,
    kind: Kind<'a>,
}

impl Claim<'_> {
    /// Whether it calls an API instead of managing one.
    pub fn is_call(&self) -> bool {
        !matches!(self.kind, Kind::Management(_))
    }
}

/// Paths are undecoded and begin with the base path.
enum Kind<'a> {
    /// Any path on a custom domain.
    Domain {
        namespace: EntityName,
        path: &'a str,
    },
    /// `/api/{namespace}{path}`
    Shared {
        namespace: Cow<'a, str>,
        path: &'a str,
    },
    Management(management::Action),
}

/// Runs for every request, so it allocates nothing for others than the gateway's.
pub(crate) fn claims<'a>(request: &'a HttpRequest, state: &'a ApiState) -> Option<Claim<'a>> {
    let (gateway, path) = (&state.services.gateway, request.uri().path());
    if gateway.has_domains()
        && let Some(namespace) = domain(request).and_then(|domain| gateway.domain_owner(&domain))
    {
        return Some(Claim { gateway, kind: Kind::Domain { namespace, path } });
    }
    let path = path.strip_prefix(PREFIX)?;
    let kind = match path.split_at(path.find('/').unwrap_or(path.len())) {
        ("v1", path) => Kind::Management(management::Action::at(path)?),
        (namespace, path) => Kind::Shared { namespace: percent_decoded(namespace, false)?, path },
    };
    Some(Claim { gateway, kind })
}

/// Like [`claims`], but only for `createApi`, `getApi` and `deleteApi`, whose responses no user's code produces.
pub(crate) fn claims_management<'a>(request: &HttpRequest, state: &'a ApiState) -> Option<Claim<'a>> {
    let action = management::Action::at(request.uri().path().strip_prefix(BASE)?)?;
    Some(Claim { gateway: &state.services.gateway, kind: Kind::Management(action) })
}

/// `None` if the path is under `/api/` but names no namespace with APIs. The node's other routes then apply.
pub(crate) async fn answer(
    request: &HttpRequest,
    Claim { gateway, kind }: Claim<'_>,
    body: &mut Body,
    state: &ApiState,
    transaction: &TransactionId,
    received_ms: u64,
) -> Option<HttpResponse> {
    let call = GatewayCall { request, gateway, state, transaction, received_ms };
    let mut response = match kind {
        // Boxed to keep this rare path out of every request's future.
        Kind::Management(action) => Box::pin(management::answer(&call, action, body)).await,
        Kind::Domain { namespace, path } => {
            call.serve(namespace.as_str(), path, body).await.unwrap_or_else(call::not_found)
        }
        Kind::Shared { namespace, path } => match call.serve(&namespace, path, body).await {
            Some(mut response) => {
                cookies::confine(request, &mut response);
                response
            }
            None => gateway.has_apis(&namespace).then(call::not_found)?,
        },
    };
    respond::name_request(&mut response, transaction);
    Some(response)
}

/// The host and port that the client addressed, if they are well-formed.
pub(crate) fn authority(request: &HttpRequest) -> Option<&str> {
    let authority = match request.uri().authority() {
        Some(authority) => authority.as_str(),
        None => request.headers().get(HOST)?.to_str().ok()?,
    };
    well_formed_authority(authority)
}

pub(crate) fn well_formed_authority(authority: &str) -> Option<&str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    ((1..=MAX_AUTHORITY).contains(&authority.len()) && authority.bytes().all(is_allowed)).then_some(authority)
}

/// The host as a key of the granted domains and apps' hosts.
pub(crate) fn domain(request: &HttpRequest) -> Option<Cow<'_, str>> {
    let host = authority(request)?.split(':').next()?;
    let host = host.strip_suffix('.').unwrap_or(host);
    Some(if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        host.to_ascii_lowercase().into()
    } else {
        host.into()
    })
}

fn scheme(request: &HttpRequest) -> &'static str {
    if tls::is_secure(request) { "https" } else { "http" }
}

/// The scheme and host for URLs that the sender of a management request is told.
pub(crate) fn origin(request: &HttpRequest, gateway: &Gateway) -> String {
    // The dashboard's listener does not serve APIs.
    let is_own_origin = !gateway.config().is_public_url_configured && Dashboard::of(request).is_none();
    match authority(request).filter(|_| is_own_origin) {
        Some(authority) => format!("{}://{authority}", scheme(request)),
        None => gateway.config().public_url.clone(),
    }
}
