//! `/ready`: whether a load balancer should send requests to this node.

use actix_web::{
    HttpRequest, HttpResponse,
    http::{Version, header::USER_AGENT},
};
use whisp_base::stable_hash::StableHasher;
use whisp_cluster::membership::tolerance;

use crate::api::{
    ApiState,
    request::{error::ApiError, respond},
    transport::{pollers::PollerId, proxies::peer_address},
};

/// `/ready[?quorum][&caught-up]`: 200 · 400 · 503. This only advises load balancers: the node may still serve requests.
pub fn ready(request: &HttpRequest, state: &ApiState) -> Result<HttpResponse, ApiError> {
    let query = request.query_string();
    let obstacle = obstacle(state, flag(query, "quorum")?, flag(query, "caught-up")?);
    // A client with several hosts asks before each command, which must not make it a load balancer.
    if !request.headers().get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"whisp/")) {
        state.serving.record_poll(poller(request), obstacle.is_none());
    }
    obstacle.map_or_else(|| Ok(respond::text("ready")), |text| Err(ApiError::unavailable(text)))
}

/// Why the node is not ready.
fn obstacle(state: &ApiState, needs_quorum: bool, must_be_current: bool) -> Option<&'static str> {
    if state.groups.displaced_cluster().is_some() {
        Some("node is empty, and another cluster expects a member here; see `whisp status`")
    } else if state.serving.is_stopping() || state.invoker.is_draining() {
        Some("node is drained or shutting down; send requests to another node")
    } else if !state.serving.is_ready() {
        Some("the cluster is new, and not all of its expected nodes vote yet; see `whisp status`")
    } else if needs_quorum && !tolerance::has_meta_quorum(&state.groups) {
        Some("node does not reach a quorum; see `whisp status`")
    } else if needs_quorum && state.groups.is_unhealthy() {
        Some("node does not keep up with its cluster, or lacks a link to a leader; see `whisp status`")
    } else if must_be_current && !state.groups.health().has_caught_up() {
        Some("node is still catching up with its leaders; see `whisp status`")
    } else {
        None
    }
}

fn flag(query: &str, flag: &'static str) -> Result<bool, ApiError> {
    let mut parameters = query.split('&').map(|parameter| parameter.split_once('=').unwrap_or((parameter, "")));
    match parameters.find(|(name, _)| *name == flag) {
        None | Some((_, "false")) => Ok(false),
        Some((_, "" | "true")) => Ok(true),
        Some(_) => Err(ApiError::query(flag, "expected true or false")),
    }
}

fn poller(request: &HttpRequest) -> PollerId {
    PollerId {
        address: peer_address(request),
        method: request.method().clone(),
        user_agent: request.headers().get(USER_AGENT).map(|agent| StableHasher::new().bytes(agent.as_bytes()).finish()),
        is_http_10: request.version() == Version::HTTP_10,
    }
}
