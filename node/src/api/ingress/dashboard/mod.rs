//! The dashboard's listener.
//!
//! The pages keep credentials in the browser, so nothing that a user wrote may be rendered on their origin. [`route`]
//! therefore lists what is served, and leaves out web actions, gateway APIs, custom domains and webhooks.
//!
//! - `files`: the embedded files.
//! - `headers`: the security headers of every response.
//! - `dev`: signing in without credentials under `--dev`.

mod dev;
mod files;
mod headers;

use std::net::TcpListener;

use actix_web::{
    HttpRequest, HttpResponse,
    http::{Method, header::LOCATION},
    web::Data,
};
use protocol::TransactionId;
use serde::Serialize;

use super::{gateway, plain_http};
use crate::api::{
    ApiState, BASE,
    openwhisk::info,
    request::{
        body::{Body, BodyBudget},
        error::ApiError,
        respond,
    },
    whisp::{remote_admin, sso},
};

/// A listening socket for the dashboard.
pub(crate) struct DashboardListener {
    pub socket: TcpListener,
    /// Whether it serves HTTPS, with the certificates of the API's TLS listener.
    pub is_encrypted: bool,
    pub dashboard: Dashboard,
}

/// The application data of requests to the dashboard's listener.
#[derive(Clone)]
pub(crate) struct Dashboard {
    /// The public URL of the API.
    pub api_url: String,
    pub is_dev: bool,
}

impl Dashboard {
    pub const PATH: &str = "/dashboard/";

    /// `None` if `request` came to another listener.
    pub(crate) fn of(request: &HttpRequest) -> Option<&Self> {
        request.app_data()
    }
}

/// `/dashboard/config.json`: what the pages need before anybody signs in.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PageConfig<'a> {
    version: &'static str,
    api_url: &'a str,
    dev: Option<dev::Credentials>,
    /// The kinds for which this node refuses source code.
    executable_kinds: Vec<&'a str>,
    #[serde(flatten)]
    capabilities: info::Capabilities<'a>,
}

pub(crate) async fn answer(
    request: &HttpRequest,
    body: &mut Body,
    state: Data<ApiState>,
    bodies: Data<BodyBudget>,
    transaction: &TransactionId,
    received_ms: u64,
) -> HttpResponse {
    let outcome = route(request, body, state, bodies, transaction, received_ms).await;
    let mut response = outcome.unwrap_or_else(|error| error.respond(transaction));
    respond::name_request(&mut response, transaction);
    headers::secure(response.headers_mut());
    response
}

async fn route(
    request: &HttpRequest,
    body: &mut Body,
    state: Data<ApiState>,
    bodies: Data<BodyBudget>,
    transaction: &TransactionId,
    received_ms: u64,
) -> Result<HttpResponse, ApiError> {
    let path = request.uri().path();
    if crate::api::is_uri_too_long(request) {
        return Err(ApiError::uri_too_long());
    }
    // The pages are refused too, so that nobody types a key into them.
    if plain_http::is_exposed(request, &state) {
        return Err(plain_http::refusal());
    }
    if let Some((route, admin)) = remote_admin::route(request, &state) {
        return Ok(remote_admin::answer(request, route, admin, dev::admin(request, route), body, transaction).await);
    }
    if let Some(claim) = gateway::claims_management(request, &state) {
        let response = gateway::answer(request, claim, body, &state, transaction, received_ms).await;
        return response.ok_or_else(ApiError::no_route);
    }
    // A value of state is never rendered: it needs a key, and is sent as `application/octet-stream`.
    let is_served = |path: &&str| path.starts_with("/namespaces") || path.starts_with("/state/");
    if let Some(path) = path.strip_prefix(BASE).filter(is_served) {
        return crate::api::authenticated(request, path, body, state, bodies, transaction, received_ms).await;
    }
    if let Some(path) = path.strip_prefix(sso::PATH) {
        return sso::route(request, path, body, &state, received_ms).await;
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Err(ApiError::no_route());
    }
    match (path, path.strip_prefix(Dashboard::PATH)) {
        (BASE, _) => Ok(info::api()),
        ("/" | "/dashboard", _) => Ok(HttpResponse::Found().insert_header((LOCATION, Dashboard::PATH)).finish()),
        (_, Some("config.json")) => page_config(request, &state),
        (_, Some(file)) => files::get(request, file),
        (_, None) => Err(ApiError::no_route()),
    }
}

fn page_config(request: &HttpRequest, state: &ApiState) -> Result<HttpResponse, ApiError> {
    let dashboard = Dashboard::of(request).ok_or_else(ApiError::no_route)?;
    let kinds = state.entities.cluster_kinds();
    let names = kinds.families().values().flatten().map(|kind| kind.kind.as_str());
    Ok(respond::ok(&PageConfig {
        version: env!("CARGO_PKG_VERSION"),
        api_url: &dashboard.api_url,
        dev: dev::credentials(request, state),
        executable_kinds: names.filter(|kind| kinds.needs_executable(kind)).collect(),
        capabilities: info::Capabilities::of(state, &kinds),
    }))
}
