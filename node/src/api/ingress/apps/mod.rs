//! Apps: the reverse proxy in front of their servers.
//!
//! [`claims`] decides whether a request is for an app's host, and [`answer`] serves it.
//!
//! - `internal`: requests from the namespace's own code.
//! - `unclaimed`: the home page of a name under `localhost` that has no app.
//! - `gate`: whether a request may pass, with `redirect` for HTTPS and `sign_in` for browsers.
//! - `identity`, `cookies`, `caching`: what the app learns of its caller, and what it and shared caches do not get.
//! - `version`, `canary`: the version that answers.
//! - `proxy`: one request, from the connection to the server until the response begins.
//! - `request`, `response`: the heads as the server and the client get them.
//! - `exchange`: both directions of the connection to the server.
//! - `download`, `websocket`: what follows the head.
//! - `files`: static files, which the node serves itself.
//! - `report`: the request's outcome, for statistics and for the client.

mod caching;
mod canary;
mod cookies;
mod download;
mod exchange;
mod files;
mod gate;
mod identity;
pub(crate) mod internal;
mod proxy;
mod redirect;
mod report;
mod request;
mod response;
pub(crate) mod sign_in;
pub(crate) mod unclaimed;
mod version;
mod websocket;

use actix_web::{HttpRequest, HttpResponse};
use protocol::{ByteSize, FullyQualifiedName, TransactionId, app::ingress::AppAccess, messages};
use whisp_apps::{
    serving::{AppCaller, Apps},
    sites::Sites,
    task_list::TaskList,
};
use whisp_base::live::LiveSetting;
use whisp_gateway::AppHost;

use self::gate::Decision;
pub(super) use self::gate::{Entrance, has_credential};
use super::{closed, gateway};
use crate::api::request::traces;
use crate::api::{
    ApiState,
    request::{body::Body, error::ApiError, respond},
};

/// What serves apps on a node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct AppService {
    pub apps: Apps,
    pub tasks: TaskList,
    pub sites: Sites,
    /// The largest request body.
    pub max_body: LiveSetting<ByteSize>,
    /// Whether the responses of servers and web actions may be compressed.
    pub compresses: bool,
}

/// A request for an app, without its body.
pub(crate) struct Incoming<'a> {
    pub request: &'a HttpRequest,
    pub state: &'a ApiState,
    pub transaction: &'a TransactionId,
    pub action: &'a FullyQualifiedName,
    /// The path and query that the app gets, undecoded.
    pub target: &'a str,
    /// Headers that replace the client's and the node's, by lower-case name. The first of a name counts.
    pub headers: &'a [(&'a str, &'a str)],
    /// The client's headers that were meant for the gateway, by lower-case name.
    pub withheld: &'a [&'a str],
    /// Before the gate, only the namespace's own code is identified.
    pub caller: &'a AppCaller,
}

/// What a request's host leads to.
pub(crate) enum Claim {
    Known(AppHost),
    /// This node has no read lease, so it may have missed a change.
    Unconfirmed(String),
}

/// Runs for every request, so it allocates nothing.
pub(crate) fn claims(request: &HttpRequest, state: &ApiState) -> Option<Claim> {
    let (hosts, has_lease) = (&state.services.gateway, state.groups.has_lease());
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
pub(crate) async fn answer(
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
        Claim::Unconfirmed(host) => state.services.gateway.app_at(&host)?,
    };
    let served = async {
        let freshness = freshness?;
        let AppHost::Bound(action) = &host else { return Ok(report::no_app(transaction)) };
        // No binding leads to an app.
        closed::check(state, action, action)?;
        let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
        let incoming = Incoming {
            request,
            state,
            transaction,
            action,
            target,
            headers: &[],
            withheld: &[],
            caller: &AppCaller::Anonymous,
        };
        let mut response = serve(&incoming, Entrance::Host, body).await;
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
/// The app's response · a redirect to HTTPS or the sign-in · 400 · 401, 403 not admitted · 404 no such app · 408 slow
/// body · 413 · 429 · 502 it crashed or did not start · 503 no container · 504 timeout.
pub(crate) async fn serve(incoming: &Incoming<'_>, entrance: Entrance, body: &mut Body) -> HttpResponse {
    let service = &incoming.state.services.apps;
    // One lookup yields the settings and the version, so that no deployment can come between the two.
    let newest = match service.apps.resolve(incoming.action, None).await {
        Ok(newest) => newest,
        Err(failure) => return report::respond(&failure, incoming.transaction),
    };
    traces::name_app(incoming.state.invoker.tracer(), incoming.request, incoming.action);
    let ingress = newest.ingress;
    let caller = match gate::decide(incoming, entrance, ingress) {
        Decision::Admit(caller) => caller,
        Decision::SignIn => return Box::pin(sign_in::reserved(incoming)).await,
        Decision::Respond(response) => return response,
    };
    let identity = identity::headers(&caller);
    let identity = identity.iter().flatten().map(|(name, value)| (*name, value.as_str()));
    let headers: Vec<_> = identity.chain(incoming.headers.iter().copied()).collect();
    let admitted = Incoming { headers: &headers, caller: &caller, ..*incoming };
    let mut response = version::serve(&admitted, service, newest, body).await;
    if ingress.access != AppAccess::Public {
        caching::make_private(response.headers_mut());
    }
    response
}
