//! The HTTP layer of OpenWhisk's API v1.
//!
//! [`answer`] is the entry point: it assigns a transaction id, authenticates the caller and dispatches through
//! `dispatch`. Routing bypasses actix-web to match OpenWhisk exactly: authentication precedes
//! 404, an unsupported method is 404, and trailing slashes are significant. `node/openapi.json` describes every route.
//!
//! | Folder | Contents |
//! | --- | --- |
//! | `transport` | How requests arrive |
//! | `request` | What the handlers share |
//! | `openwhisk`, `whisp` | OpenWhisk's routes and Whisp's own, with one file for each collection |
//! | `ingress` | The requests of visitors |
//!
//! Source: apache/openwhisk `RestAPIs.scala`, `Controller.scala`.

mod dispatch;
mod ingress;
mod openwhisk;
mod request;
mod state;
mod transport;
mod whisp;

use std::time::Instant;

use actix_web::{
    HttpRequest, HttpResponse,
    http::{ConnectionType, Method, header::ACCESS_CONTROL_REQUEST_METHOD},
    web::{Data, Payload},
};
use protocol::{TransactionId, messages};
use whisp_base::clock;
use whisp_cluster::raft::{Freshness, PROPOSE_TIMEOUT};
use whisp_logging::{Transaction, in_transaction};
use whisp_public_api::routes::{ApiRoute, NodeRoute, RouteTable};

pub use self::transport::{framing, metrics::HttpMetrics, serving::Serving};
use self::{
    ingress::{apps, dashboard, error_page, gateway, hooks, identity, plain_http, request_log, web},
    openwhisk::{info, operations},
    request::{
        body::{Body, BodyBudget},
        error::ApiError,
        extract::{self, Call, segments, transaction_id},
        idempotency, respond, traces,
    },
    transport::{client::ClientConnection, connection::Answer, tls},
    whisp::{exposition, health, kv, remote_admin, sso},
};
pub(crate) use self::{
    ingress::{
        apps::AppService,
        dashboard::{Dashboard, DashboardListener},
        plain_http::PlainHttp,
        web::responder_for_peer,
    },
    request::{idempotency::Idempotency, monitors::Monitors},
    state::{ApiState, Services},
    transport::{
        listeners::Listeners,
        server::{descriptors, start_server},
        tls::{Handshakes, TlsListener},
    },
    whisp::{
        activation_stats::ActivationStats,
        active::CancellationMetrics,
        builds::Builds,
        exposition::{metrics_response, serve_metrics},
        hosts::url::probe_origins,
    },
};

/// Maximum URI length in bytes.
const MAX_URI: usize = 8 << 10;
/// The prefix of all authenticated routes.
const BASE: &str = "/api/v1";
/// The prefix of web actions, after [`BASE`].
const WEB: &str = "/web/";

/// Handles a request. Every error becomes a response.
///
/// actix-web allocates and copies this future for every request, and it is as large as its largest inline branch. So
/// every route except the invocation of an action is boxed.
async fn answer(
    request: HttpRequest,
    payload: Payload,
    state: Data<ApiState>,
    bodies: Data<BodyBudget>,
) -> HttpResponse<Answer> {
    let began = Instant::now();
    let (method, counting) = (request.method().clone(), state.clone());
    let abilities = respond::ConnectionAbilities::of(&request);
    let open = ClientConnection::of(&request).begin_request();
    let mut request_body = Body::new(&request, payload.into_inner(), bodies.clone());
    let (transaction, extra_logging) = (transaction_id(&request), extract::extra_logging(&request));
    let span = counting.invoker.tracer().and_then(|tracer| traces::begin(tracer, &request, &transaction));
    let visit = request_log::Visit::of(&request, &state);
    let answered = answer_as(transaction.clone(), request, &mut request_body, state, bodies);
    let (trace, origin) = span.as_ref().map(|span| span.context()).unzip();
    let transaction = Transaction { id: transaction, trace, origin: origin.unwrap_or_default(), extra_logging };
    let mut response = in_transaction(transaction, answered).await;
    if let Some(mut span) = span {
        span.set_status(response.status().as_u16());
    }
    abilities.apply(&mut response, open.as_ref());
    respond::name_status(&mut response);
    if counting.serving.is_stopping() {
        // A client that is told to close cannot send a request just as the node closes the idle connection.
        response.head_mut().set_connection_type(ConnectionType::Close);
    }
    if let Some(visit) = visit {
        visit.log(response.status(), began.elapsed());
    }
    counting.metrics.answered(&method, response.status(), began.elapsed());
    if request_body.has_more() {
        // Let actix-http deliver buffered data: responding to a partly read request closes the connection.
        tokio::task::yield_now().await;
        request_body.has_more();
    }
    response.map_body(|_, body| Answer { body, request_body, request: open })
}

async fn answer_as(
    transaction: TransactionId,
    request: HttpRequest,
    body: &mut Body,
    state: Data<ApiState>,
    bodies: Data<BodyBudget>,
) -> HttpResponse {
    let received_ms = clock::unix_ms();
    if Dashboard::of(&request).is_some() {
        return Box::pin(dashboard::answer(&request, body, state, bodies, &transaction, received_ms)).await;
    }
    let under_api = request.uri().path().strip_prefix(BASE).filter(|rest| rest.is_empty() || rest.starts_with('/'));
    let outcome = if is_uri_too_long(&request) {
        Err(ApiError::uri_too_long())
    } else if let Err(error) = identity::check(&request, &state) {
        Err(error)
    } else if let Some(token) = tls::challenge_token(&request) {
        Box::pin(tls::answer_challenge(token, &state)).await
    } else if plain_http::exposes_header(&request, &state) {
        Err(plain_http::refusal())
    } else if let Some(url) = apps::sign_in::claims(&request, &state) {
        return apps::sign_in::callback(&request, url, &state, &transaction, received_ms);
    } else if let Some(claim) = apps::claims(&request, &state)
        && let Some(response) = Box::pin(apps::answer(&request, claim, body, &state, &transaction)).await
    {
        return error_page::negotiate(request.headers(), response, &transaction);
    } else if let Some((route, admin)) = remote_admin::route(&request, &state) {
        return Box::pin(remote_admin::answer(&request, route, admin, None, body, &transaction)).await;
    } else if let Some(claim) = gateway::claims(&request, &state)
        && let Some(response) =
            Box::pin(gateway::answer(&request, claim, body, &state, &transaction, received_ms)).await
    {
        return response;
    } else if let Some(response) = apps::unclaimed::answer(&request, &state, &transaction) {
        return error_page::negotiate(request.headers(), response, &transaction);
    } else if let Some(path) = apps::internal::path(&request) {
        return Box::pin(apps::internal::answer(&request, path, body, &state, &transaction)).await;
    } else if plain_http::exposes_route(&request, &state) {
        Err(plain_http::refusal())
    } else if let Some(path) = request.uri().path().strip_prefix(hooks::PATH) {
        return Box::pin(hooks::answer(&request, path, body, &state, &transaction, received_ms)).await;
    } else if let Some(path) = under_api.and_then(|path| path.strip_prefix(WEB)) {
        // Web actions have their own rules for authentication, OPTIONS and CORS.
        return Box::pin(web::answer(&request, path, body, &state, &transaction, received_ms)).await;
    } else if let Some(route) = under_api.is_none().then(|| node_route(&request)).flatten() {
        describe_node(route, &request, &state)
    } else if request.method() == Method::OPTIONS {
        Ok(respond::text("OK"))
    } else if let Some(path) = request.uri().path().strip_prefix(sso::PATH) {
        Box::pin(sso::route(&request, path, body, &state, received_ms)).await
    } else {
        // Invocations skip the lookup, which allocates.
        let described = under_api.filter(|_| request.method() == Method::GET).and_then(|path| route_at(&request, path));
        match (described, under_api) {
            (Some(ApiRoute::GetApiInfo), _) => Ok(info::api()),
            (Some(ApiRoute::GetApiDocs), _) => Ok(info::api_docs()),
            (Some(ApiRoute::ListNamespaces) | None, Some(path)) => {
                authenticated(&request, path, body, state, bodies, &transaction, received_ms).await
            }
            (_, None) => Err(ApiError::no_route()),
        }
    };
    let mut response = outcome.unwrap_or_else(|error| error.respond(&transaction));
    respond::finish(&mut response, &transaction, under_api.is_some());
    if request.method() == Method::OPTIONS {
        idempotency::allow_in_preflight(&request, &mut response);
    }
    response
}

fn is_uri_too_long(request: &HttpRequest) -> bool {
    request.uri().path_and_query().is_some_and(|uri| uri.as_str().len() > MAX_URI)
}

/// Serves a route that needs a key. `path` follows [`BASE`].
async fn authenticated(
    request: &HttpRequest,
    path: &str,
    body: &mut Body,
    state: Data<ApiState>,
    bodies: Data<BodyBudget>,
    transaction: &TransactionId,
    received_ms: u64,
) -> Result<HttpResponse, ApiError> {
    if let Some(path) = path.strip_prefix(kv::PATH).filter(|rest| rest.starts_with('/')) {
        return Box::pin(kv::answer(request, path, body, state, bodies, transaction, received_ms)).await;
    }
    let freshness = up_to_date(request, &state).await?;
    let (call, path) = (Call::new(request, state, bodies, transaction.clone(), received_ms)?, segments(path)?);
    let path: Vec<&str> = path.iter().map(AsRef::as_ref).collect();
    respond::with_freshness(dispatch::route(&call, &path, body).await, freshness)
}

/// The read barrier before any cluster state is read, including credentials. Invocations can proceed without a leader.
async fn up_to_date(request: &HttpRequest, state: &ApiState) -> Result<Freshness, ApiError> {
    match *request.method() {
        Method::POST => return Ok(state.groups.fresh(state.isolated_serving).await?),
        // Writes are conditional on the entities they read, and catch up with the leader before rejecting a request
        // because of those entities.
        Method::PUT | Method::DELETE if state.groups.has_lease() => return Ok(Freshness::UpToDate),
        _ => {}
    }
    caught_up(state).await.map(|()| Freshness::UpToDate)
}

async fn caught_up(state: &ApiState) -> Result<(), ApiError> {
    match state.groups.up_to_date(PROPOSE_TIMEOUT).await {
        Ok(()) => Ok(()),
        // With a full disk this node accepts no replication and lags behind the leader.
        Err(_) if state.groups.store().space().is_full() => Err(ApiError::unavailable(messages::DISK_FULL)),
        Err(error) => Err(error.into()),
    }
}

/// Paths outside the API. They need no credentials.
fn describe_node(route: NodeRoute, request: &HttpRequest, state: &ApiState) -> Result<HttpResponse, ApiError> {
    let admit_monitor = || state.services.monitors.admit(request);
    let health = match route {
        NodeRoute::GetRoot => return Ok(info::root(state)),
        NodeRoute::GetApiDocs => return Ok(info::api_docs()),
        NodeRoute::ScrapeMetrics if state.services.serves_metrics => {
            return admit_monitor().and_then(|()| exposition::get(request, &state.registry));
        }
        NodeRoute::ScrapeMetrics => return Err(ApiError::no_route()),
        NodeRoute::Ping => respond::text("pong"),
        NodeRoute::CheckReadiness => health::ready(request, state)?,
        NodeRoute::ListInvokers => admit_monitor().and_then(|()| operations::list(state))?,
        NodeRoute::CountHealthyInvokers => admit_monitor().and_then(|()| operations::count_healthy(state))?,
        NodeRoute::CheckInvokers => admit_monitor().and_then(|()| operations::all_healthy(state))?,
    };
    // A successful OPTIONS has the same body on every path.
    let is_options = request.method() == Method::OPTIONS && health.status().is_success();
    Ok(if is_options { respond::text("OK") } else { health })
}

fn node_route(request: &HttpRequest) -> Option<NodeRoute> {
    // A CORS preflight has to succeed, or the browser could not read a failing check.
    let is_preflight =
        request.method() == Method::OPTIONS && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    route_at(request, request.uri().path()).filter(|_| !is_preflight)
}

/// The route without parameters at `path`, which follows the prefix of `T`.
fn route_at<T: RouteTable>(request: &HttpRequest, path: &str) -> Option<T> {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    T::find(request.method().as_str(), &segments).map(|(route, _)| route)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn future_size<A, B, C, D, F: Future>(_handler: impl Fn(A, B, C, D) -> F) -> usize {
        size_of::<F>()
    }

    #[test]
    fn the_future_of_a_request_stays_small() {
        let size = future_size(answer);
        assert!(size <= 8 << 10, "{size} bytes: box the route that grew");
    }
}
