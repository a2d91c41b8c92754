//! The HTTP layer of OpenWhisk's API v1.
//!
//! [`answer`] is the entry point: it assigns a transaction id, authenticates the caller and dispatches through
//! [`route`] to one file per collection. Routing bypasses actix-web to match OpenWhisk exactly: authentication precedes
//! 404, an unsupported method is 404, and trailing slashes are significant. `node/openapi.json` describes every route.
//!
//! Source: apache/openwhisk `RestAPIs.scala`, `Controller.scala`.

mod actions;
mod activation_search;
mod activation_stats;
mod activations;
mod active;
mod app_list;
mod app_trials;
mod apps;
mod audit;
mod body;
pub(crate) mod builds;
mod checks;
mod client;
mod collections;
mod compression;
mod connection;
mod container_tokens;
mod dashboard;
mod dead_letters;
mod encoding;
mod error;
mod error_page;
mod exposition;
mod extract;
mod feeds;
mod fire;
pub mod framing;
mod gateway;
mod gzip;
mod headers;
mod health;
mod hooks;
mod hosts;
mod http2;
mod idempotency;
mod incidents;
mod info;
mod invoke;
mod keys;
mod kv;
mod large;
mod large_code;
mod large_results;
mod listeners;
mod logs;
mod maps;
mod metrics;
mod namespaces;
mod operations;
mod ordered_calls;
mod ordering_keys;
mod packages;
mod pollers;
mod proxies;
mod relay;
mod remote_admin;
mod request_log;
mod respond;
mod restarts;
mod roles;
mod rules;
mod scales;
mod schedules;
mod secrets;
mod server;
mod serving;
mod sso;
mod state;
mod tasks;
mod tls;
mod traces;
mod triggers;
mod uploads;
mod usage;
mod versions;
mod visible;
mod web;

use std::time::Instant;

use actix_web::{
    HttpRequest, HttpResponse,
    http::{ConnectionType, Method},
    web::{Data, Payload},
};
use protocol::{EntityName, FullyQualifiedName, TransactionId, messages};
use whisp_base::clock;
use whisp_cluster::{
    audit::acting,
    raft::{Freshness, PROPOSE_TIMEOUT},
};
use whisp_invoke::{
    lineage::Lineage,
    telemetry::{Transaction, in_transaction},
};

pub(crate) use self::tls::{Handshakes, TlsListener};
pub(crate) use self::web::responder_for_peer;
pub(crate) use self::{
    activation_stats::ActivationStats,
    active::CancellationMetrics,
    apps::AppService,
    dashboard::{Dashboard, DashboardListener},
    exposition::{metrics_response, serve_metrics},
    hosts::url::probe_origins,
    idempotency::Idempotency,
    listeners::Listeners,
    server::{descriptors, start_server},
    state::{ApiState, Services},
};
use self::{
    body::{Body, BodyBudget},
    client::ClientConnection,
    connection::Answer,
    error::ApiError,
    extract::{Call, segments, transaction_id},
};
pub use self::{metrics::HttpMetrics, serving::Serving};
#[allow(deprecated)]
pub use crate::compat::api::{AppState, serve};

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
    let id = match &span {
        Some(span) => TransactionId(Lineage::decode(&transaction.0).with_trace(span.context).encode().into()),
        None => transaction,
    };
    let mut response = in_transaction(Transaction { id, extra_logging }, answered).await;
    if let Some(span) = span {
        span.end(response.status().as_u16());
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
    } else if let Some(token) = tls::challenge_token(&request) {
        Box::pin(tls::answer_challenge(token, &state)).await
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
    } else if let Some(path) = request.uri().path().strip_prefix(hooks::PATH) {
        return Box::pin(hooks::answer(&request, path, body, &state, &transaction, received_ms)).await;
    } else if let Some(path) = under_api.and_then(|path| path.strip_prefix(WEB)) {
        // Web actions have their own rules for authentication, OPTIONS and CORS.
        return Box::pin(web::answer(&request, path, body, &state, &transaction, received_ms)).await;
    } else if let Some(outcome) = under_api.is_none().then(|| health::route(&request, &state)).flatten() {
        outcome
    } else if request.method() == Method::OPTIONS {
        Ok(respond::text("OK"))
    } else if let Some(path) = request.uri().path().strip_prefix(sso::PATH) {
        Box::pin(sso::route(&request, path, body, &state, received_ms)).await
    } else {
        match under_api {
            Some("" | "/") if request.method() == Method::GET => Ok(info::api()),
            Some(path) if request.method() == Method::GET && is_api_docs(path) => Ok(info::api_docs()),
            Some(path) => authenticated(&request, path, body, state, bodies, &transaction, received_ms).await,
            None => outside(&request, &state),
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
    respond::with_freshness(route(&call, &path, body).await, freshness)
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

fn is_api_docs(path: &str) -> bool {
    path.strip_suffix('/').unwrap_or(path) == info::API_DOCS
}

/// Paths outside the API, except for the [`health`] routes. They need no credentials.
fn outside(request: &HttpRequest, state: &ApiState) -> Result<HttpResponse, ApiError> {
    match (request.method(), request.uri().path()) {
        (&Method::GET, "/") => Ok(info::root(state)),
        (&Method::GET, path) if is_api_docs(path) => Ok(info::api_docs()),
        (&Method::GET, "/metrics") if state.services.as_ref().is_none_or(|services| services.serves_metrics) => {
            exposition::get(request, &state.registry)
        }
        _ => Err(ApiError::no_route()),
    }
}

/// Finds the namespace, then invokes an action or continues in [`resource`]. An empty last segment is a trailing slash.
async fn route(call: &Call, path: &[&str], body: &mut Body) -> Result<HttpResponse, ApiError> {
    // Names are never empty, so only the last segment may be.
    if path.split_last().is_some_and(|(_, before)| before.contains(&"")) {
        return Err(ApiError::no_route());
    }
    let (namespace, path) = match *path {
        ["namespaces"] | ["namespaces", ""] if call.method() == Method::GET => return Ok(namespaces::list(call)),
        ["namespaces", namespace, ref rest @ ..] if !rest.is_empty() => (call.namespace(namespace)?, rest),
        _ => return Err(ApiError::no_route()),
    };
    if let Err(refusal) = roles::require(&call.access, roles::needed(call.method(), path)) {
        return Err(Box::pin(roles::feed_action_refusal(call, namespace, path)).await.unwrap_or(refusal));
    }
    let (package, name) = match (call.method(), path) {
        (&Method::POST, &["actions", name]) if !name.is_empty() => (None, name),
        (&Method::POST, &["actions", package, name]) if !name.is_empty() => (Some(package), name),
        _ => return Box::pin(acting(audit::actor(call, path), resource(call, namespace, path, body))).await,
    };
    invoke::invoke(call, call.entity(namespace, package, name)?, body).await
}

/// The route table below a namespace, except for invocations.
async fn resource(
    call: &Call,
    namespace: EntityName,
    path: &[&str],
    body: &mut Body,
) -> Result<HttpResponse, ApiError> {
    ordered_calls::refuse_elsewhere(call, path)?;
    if let Some(peers) = relay::targets(call, path) {
        return relay::forward(call, &peers, body).await;
    }
    match (call.method(), path) {
        (&Method::GET, ["actions"] | ["actions", ""]) => actions::list(call, namespace).await,
        (_, ["actions", name]) if !name.is_empty() => {
            let name = call.entity(namespace, None, name)?;
            action(call, name, body).await
        }
        (&Method::GET, ["actions", package, ""]) => {
            let package = call.entity(namespace, None, package)?;
            actions::list_package(call, package).await
        }
        (_, ["actions", package, name]) if !name.is_empty() => {
            let name = call.entity(namespace, Some(package), name)?;
            action(call, name, body).await
        }

        (&Method::PUT, ["checks", rest @ ..]) => Box::pin(checks::put(call, namespace, rest, body)).await,
        (&Method::GET, ["builds"]) => builds::get(call, &namespace),
        (&Method::GET, ["buildlogs"]) => builds::history::get(call, namespace).await,

        (&Method::GET, ["packages"] | ["packages", ""]) => packages::list(call, namespace).await,
        (method, ["packages", name]) if !name.is_empty() => {
            let name = call.entity(namespace, None, name)?;
            match *method {
                Method::GET => packages::get(call, name).await,
                Method::PUT => packages::put(call, name, body).await,
                Method::DELETE => packages::delete(call, name).await,
                _ => Err(ApiError::no_route()),
            }
        }

        (&Method::GET, ["triggers"] | ["triggers", ""]) => triggers::list(call, namespace).await,
        (_, ["triggers", name]) if !name.is_empty() => trigger(call, call.entity(namespace, None, name)?, body).await,
        (&Method::GET, ["feeds"] | ["feeds", ""]) => feeds::list(call, namespace).await,
        (&Method::GET, ["rules"] | ["rules", ""]) => rules::list(call, namespace).await,
        (_, ["rules", name]) if !name.is_empty() => rule(call, call.entity(namespace, None, name)?, body).await,
        (&Method::GET, ["activations"] | ["activations", ""]) => activations::list(call, namespace).await,
        (&Method::GET, ["activations", id] | ["activations", id, ""]) => {
            activations::get(call, namespace, id, activations::Part::Record).await
        }
        (&Method::GET, ["activations", id, "logs"]) => {
            activations::get(call, namespace, id, activations::Part::Logs).await
        }
        (&Method::GET, ["activations", id, "result"]) => {
            activations::get(call, namespace, id, activations::Part::Result).await
        }
        (&Method::GET, ["activationsearch"]) => activation_search::get(call, namespace).await,
        (&Method::GET, ["livelogs"]) => logs::follow(call, namespace).await,
        (&Method::GET, ["logsearch"]) => logs::search::get(call, namespace).await,
        (_, ["versions" | "canaries", ..]) => versions::route(call, namespace, path, body).await,
        (&Method::POST, ["restarts", rest @ ..]) => Box::pin(restarts::post(call, namespace, rest)).await,
        (&Method::GET, ["active-activations"]) => active::list(call, namespace).await,
        (&Method::GET, ["ordering-keys"]) => ordering_keys::list(call, namespace).await,
        (&Method::POST, ["activations", id, "cancel"]) => active::cancel(call, namespace, id).await,
        (&Method::POST, ["activations", id, "retry"]) => active::retry(call, namespace, id).await,
        (_, ["maps", rest @ ..]) => Box::pin(maps::route(call, namespace, rest, body)).await,
        (_, ["dead-letters", rest @ ..]) => dead_letters::route(call, namespace, rest).await,
        (&Method::GET, ["activationstats"]) => Box::pin(activation_stats::get(call, namespace)).await,
        (&Method::GET, ["metrics"]) => Box::pin(activation_stats::scrape(call, namespace)).await,

        (&Method::GET, ["apps", rest @ ..]) => app_list::get(call, namespace, rest).await,
        (&Method::GET, ["appstats", rest @ ..]) => apps::stats(call, namespace, rest).await,
        (_, ["rollouts", rest @ ..]) => apps::rollout::route(call, namespace, rest, body).await,
        (_, ["ingress", rest @ ..]) => apps::ingress::route(call, namespace, rest, body).await,
        (_, ["schedules", rest @ ..]) => schedules::route(call, namespace, rest, body).await,
        (_, ["scales", rest @ ..]) => scales::route(call, namespace, rest, body).await,
        (_, ["tasks", rest @ ..]) => tasks::route(call, namespace, rest, body).await,
        (&Method::POST, ["app-trials"]) => app_trials::post(call, namespace, body).await,
        (&Method::GET | &Method::DELETE, ["incidents"]) => Box::pin(incidents::incidents(call, namespace)).await,
        (_, ["notifications"]) => Box::pin(incidents::notifications(call, namespace, body)).await,
        (_, ["secrets", rest @ ..]) => secrets::route(call, namespace, rest, body).await,
        (_, ["uploads", rest @ ..]) => Box::pin(uploads::route(call, namespace, rest, body)).await,
        (_, ["hosts", rest @ ..]) => hosts::route(call, namespace, rest, body).await,

        (&Method::GET, ["apis"]) => gateway::reports::apis(call, namespace),
        (&Method::GET, ["apiusage"]) => gateway::reports::usage(call, namespace).await,
        (&Method::GET, ["apilogs"]) => gateway::reports::logs(call, namespace).await,
        (_, ["apikeys" | "apisharing" | "sharedapis", ..]) => gateway::keys::route(call, namespace, path, body).await,
        (_, ["keys", rest @ ..]) => keys::route(call, namespace, rest, body).await,
        (&Method::GET, ["audit"]) => audit::get(call, namespace).await,
        (&Method::GET, ["usage"] | ["usage", ""]) => usage::get(call, namespace).await,
        (&Method::GET, ["limits"] | ["limits", ""]) => namespaces::limits(call, namespace).await,
        (&Method::GET, ["limits", _]) => Err(ApiError::bad_request(messages::NO_INNER_LIMITS)),

        _ => Err(ApiError::no_route()),
    }
}

async fn action(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    match *call.method() {
        Method::GET => actions::get(call, name).await,
        Method::PUT => actions::put(call, name, body).await,
        Method::DELETE => actions::delete(call, name).await,
        _ => Err(ApiError::no_route()),
    }
}

async fn trigger(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    match *call.method() {
        Method::GET => triggers::get(call, name).await,
        Method::PUT => triggers::put(call, name, body).await,
        Method::POST => fire::fire(call, name, body).await,
        Method::DELETE => triggers::delete(call, name).await,
        _ => Err(ApiError::no_route()),
    }
}

async fn rule(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    match *call.method() {
        Method::GET => rules::get(call, name).await,
        Method::PUT => rules::put(call, name, body).await,
        Method::POST => rules::set_status(call, name, body).await,
        Method::DELETE => rules::delete(call, name).await,
        _ => Err(ApiError::no_route()),
    }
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
