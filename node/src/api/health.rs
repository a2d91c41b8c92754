//! The health routes. Load balancers check with GET, HEAD or OPTIONS, so all three get the same status.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use actix_web::{
    HttpRequest, HttpResponse,
    http::{
        Method, Version,
        header::{ACCESS_CONTROL_REQUEST_METHOD, USER_AGENT},
    },
};

use super::{ApiState, error::ApiError, operations, pollers::PollerId, proxies::peer_address, respond};

/// Answers `request` if it is a health check.
pub fn route(request: &HttpRequest, state: &ApiState) -> Option<Result<HttpResponse, ApiError>> {
    let is_options = match *request.method() {
        Method::GET | Method::HEAD => false,
        // A CORS preflight has to succeed, or the browser could not read a failing check.
        Method::OPTIONS if !request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD) => true,
        _ => return None,
    };
    let outcome = match request.uri().path() {
        "/ping" => Ok(respond::text("pong")),
        "/ready" => ready(request, state),
        "/invokers" => operations::list(state),
        "/invokers/healthy/count" => operations::count_healthy(state),
        "/invokers/ready" => operations::all_healthy(state),
        _ => return None,
    };
    // A successful OPTIONS has the same body on every path.
    Some(
        outcome
            .map(|response| if is_options && response.status().is_success() { respond::text("OK") } else { response }),
    )
}

/// `/ready`: 200 · 503 drained, stopping or in the wrong cluster. This only advises load balancers: the node may still serve requests.
fn ready(request: &HttpRequest, state: &ApiState) -> Result<HttpResponse, ApiError> {
    let is_displacing = state.groups.displaced_cluster().is_some();
    let is_ready = state.serving.is_ready() && !state.invoker.is_draining() && !is_displacing;
    state.serving.record_poll(poller(request), is_ready);
    if is_ready {
        Ok(respond::text("ready"))
    } else if is_displacing {
        Err(ApiError::unavailable("node is empty, and another cluster expects a member here; see `whisp status`"))
    } else {
        Err(ApiError::unavailable("node is drained or shutting down; send requests to another node"))
    }
}

fn poller(request: &HttpRequest) -> PollerId {
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    PollerId {
        address: peer_address(request),
        method: request.method().clone(),
        user_agent: request.headers().get(USER_AGENT).map(|agent| hasher.hash_one(agent.as_bytes())),
        is_http_10: request.version() == Version::HTTP_10,
    }
}
