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
//! - `rollout`: the routes of rollouts.

mod download;
mod exchange;
pub(super) mod files;
mod proxy;
mod report;
mod request;
mod response;
pub(super) mod rollout;
mod websocket;

use std::sync::Arc;

use actix_web::{HttpRequest, HttpResponse};
use protocol::{
    ByteSize, EntityName, FullyQualifiedName, Revision, TransactionId, app::processes::is_without_web, messages,
};
use whisp_entities::{Entities, resolved::ResolvedAction, versions::Selector};
use whisp_gateway::AppHost;
use whisp_invoke::apps::{Apps, Failure, Probed};

use super::{ApiState, body::Body, error::ApiError, extract::Call, gateway, respond};

/// What serves apps on a node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct AppService {
    pub apps: Apps,
    pub files: files::Files,
    /// The largest request body.
    pub max_body: ByteSize,
}

impl AppService {
    /// Checks that a version of the app `name` can serve its static files, and that its server starts and answers.
    pub async fn start_and_probe(
        &self,
        entities: &Entities,
        name: &FullyQualifiedName,
        revision: Revision,
    ) -> Result<Probed, Failure> {
        let target = self.apps.target(name, Some(Selector::Revision(revision))).await?;
        self.files.check(entities, &target).await?;
        self.apps.probe(&target).await
    }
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
        Ok(target) if is_without_web(&target.app) => return report::no_app(incoming.transaction),
        Ok(target) => target,
        Err(failure) => return report::respond(&failure, incoming.transaction),
    };
    if let Some(files) = &target.app.files {
        return files::serve(incoming, service, &target, files, body).await;
    }
    proxy::proxy(incoming, service, target, body).await
}

/// `GET …/appstats/[{package}/]{name}`: 200 · 400 not an app · 403 not the caller's · 404 no such action.
pub(super) async fn stats(call: &Call, namespace: EntityName, path: &[&str]) -> Result<HttpResponse, ApiError> {
    let (name, service) = (app_name(call, namespace, path)?, &call.state.services()?.apps);
    call.state.entities.check_home(&call.caller.namespace, &name).await?;
    current_app(call, &name).await?;
    Ok(respond::ok(&service.apps.stats(&name).await))
}

/// Reads `[{package}/]{name}`.
fn app_name(call: &Call, namespace: EntityName, path: &[&str]) -> Result<FullyQualifiedName, ApiError> {
    match *path {
        [name] if !name.is_empty() => call.entity(namespace, None, name),
        [package, name] if !name.is_empty() => call.entity(namespace, Some(package), name),
        _ => Err(ApiError::no_route()),
    }
}

async fn current_app(call: &Call, name: &FullyQualifiedName) -> Result<Arc<ResolvedAction>, ApiError> {
    let current = call.state.entities.resolve(&call.caller.namespace, name).await?;
    if current.app.is_none() {
        return Err(ApiError::bad_request(format!("The action '{name}' is not an app.")));
    }
    Ok(current)
}
