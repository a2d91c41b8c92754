//! Apps: the reverse proxy in front of their servers, and their management routes.
//!
//! [`claims`] decides whether a request is for an app's host, and [`answer`] serves it.
//!
//! - `proxy`: one request, from the connection to the server until the response begins.
//! - `request`, `response`: the heads as the server and the client get them.
//! - `exchange`: both directions of the connection to the server.
//! - `download`, `websocket`: what follows the head.
//! - `files`: static files, which the node serves itself.
//! - `report`: the request's outcome, for statistics and for the client.
//! - `rollout`: probes and promotes a version.

mod download;
mod exchange;
pub(super) mod files;
mod proxy;
mod report;
mod request;
mod response;
mod rollout;
mod websocket;

use actix_web::{HttpRequest, HttpResponse, http::Method};
use protocol::{ByteSize, EntityName, FullyQualifiedName, TransactionId, messages};
use whisp_gateway::AppHost;
use whisp_invoke::apps::Apps;

use super::{ApiState, body::Body, error::ApiError, extract::Call, gateway, respond};

/// What serves apps on a node.
pub(crate) struct AppService {
    pub apps: Apps,
    pub files: files::Files,
    /// The largest request body.
    pub max_body: ByteSize,
}

/// A request for an app, without its body.
pub(super) struct Incoming<'a> {
    pub request: &'a HttpRequest,
    pub state: &'a ApiState,
    pub transaction: &'a TransactionId,
    pub action: &'a FullyQualifiedName,
    /// The path and query that the app gets, undecoded.
    pub target: &'a str,
    /// Headers that replace the client's and the node's, by lower-case name. The first of a name counts.
    pub headers: &'a [(&'a str, &'a str)],
}

/// What a request's host leads to.
pub(super) enum Claim {
    Known(AppHost),
    /// This node has no read lease, so it may have missed a change.
    Unconfirmed(String),
}

/// Runs for every request, so it allocates nothing.
pub(super) fn claims(request: &HttpRequest, state: &ApiState) -> Option<Claim> {
    let (hosts, has_lease) = (&state.services.as_ref()?.gateway, state.groups.has_lease());
    if has_lease && !hosts.may_have_apps() {
        return None;
    }
    let host = gateway::domain(request)?;
    match hosts.app_at(&host) {
        found if has_lease => found.map(Claim::Known),
        found => (found.is_some() || hosts.is_claimable(&host)).then(|| Claim::Unconfirmed(host.into_owned())),
    }
}

/// Handles a request for the host of an app. `None` if the host turns out not to be one.
pub(super) async fn answer(
    request: &HttpRequest,
    claim: Claim,
    body: &mut Body,
    state: &ApiState,
    transaction: &TransactionId,
) -> Option<HttpResponse> {
    let freshness = match state.serving.is_draining() {
        true => Err(ApiError::unavailable(messages::NODE_STOPS)),
        false => state.groups.fresh(state.isolated_serving).await.map_err(ApiError::from),
    };
    let host = match claim {
        Claim::Known(host) => host,
        Claim::Unconfirmed(host) => state.services.as_ref()?.gateway.app_at(&host)?,
    };
    let served = async {
        let freshness = freshness?;
        let AppHost::Bound(action) = &host else { return Ok(report::no_app(transaction)) };
        let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
        let mut response = serve(&Incoming { request, state, transaction, action, target, headers: &[] }, body).await;
        respond::mark_if_stale(&mut response, freshness);
        Ok::<_, ApiError>(response)
    };
    let mut response = served.await.unwrap_or_else(|error| error.respond(transaction));
    if !response.headers().contains_key(respond::REQUEST_ID) {
        respond::name_request(&mut response, transaction);
    }
    Some(response)
}

/// Passes a request to its app. The caller has passed the read barrier.
///
/// The app's response · 400 · 404 no such app · 408 slow body · 413 · 429 · 502 it crashed or did not start · 503 no
/// container · 504 timeout.
pub(super) async fn serve(incoming: &Incoming<'_>, body: &mut Body) -> HttpResponse {
    let service = match incoming.state.services() {
        Ok(services) => &services.apps,
        Err(error) => return error.respond(incoming.transaction),
    };
    let target = match service.apps.target(incoming.action, None).await {
        Ok(target) => target,
        Err(failure) => return report::respond(&failure, incoming.transaction),
    };
    if let Some(files) = &target.app.files {
        return files::serve(incoming, service, &target, files, body).await;
    }
    proxy::proxy(incoming, service, target, body).await
}

/// `…/rollouts/[{package}/]{name}` and `…/appstats/[{package}/]{name}`. `path` begins with the collection.
///
/// 400 not an app · 403 not the caller's · 404 no such action.
pub(super) async fn route(call: &Call, namespace: EntityName, path: &[&str]) -> Result<HttpResponse, ApiError> {
    let (collection, name) = match *path {
        [collection, name] if !name.is_empty() => (collection, call.entity(namespace, None, name)?),
        [collection, package, name] if !name.is_empty() => (collection, call.entity(namespace, Some(package), name)?),
        _ => return Err(ApiError::no_route()),
    };
    if !matches!((call.method(), collection), (&Method::POST, "rollouts") | (&Method::GET, "appstats")) {
        return Err(ApiError::no_route());
    }
    let (entities, service) = (&call.state.entities, &call.state.services()?.apps);
    entities.check_home(&call.caller.namespace, &name).await?;
    let current = entities.resolve(&call.caller.namespace, &name).await?;
    if current.app.is_none() {
        return Err(ApiError::bad_request(format!("The action '{name}' is not an app.")));
    }
    match collection {
        "rollouts" => rollout::roll_out(call, service, &current).await,
        _ => Ok(respond::ok(&service.apps.stats(&name).await)),
    }
}
