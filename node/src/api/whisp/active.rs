//! `…/active-activations` and `…/activations/{id}/cancel|retry`: the queued and running activations of the caller's own
//! namespace.

use std::sync::Arc;

use actix_web::{HttpResponse, http::StatusCode};
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use protocol::{
    ActivationId, EntityName, ErrorCode,
    cancel::{Active, ActiveQuery, ActiveState},
    command::{ShardOp, ShardReply},
    map::has_accepted,
    ordering::status::Predecessor,
    retry::{RetryOp, RetryReply},
};
use whisp_base::metrics;
use whisp_invoke::{Cancellation, DelayedCalls};
use whisp_public_api::bodies::activations::{ActiveActivation, CancelledActivation, CurrentActivation};

use crate::api::{
    openwhisk::activations::activation_query,
    request::{error::ApiError, extract::Call, respond},
};

/// The end of the last page, which bounds the replies of nodes and shards.
const MAX_LISTED: usize = 10_000;
const ALREADY_ENDED: &str = "The activation has already ended.";
const NOT_IN_BACKOFF: &str = "The activation is queued or running, so it does not wait for a retry.";
const RATE_LIMITED: &str = "It waits until the action's key-rate lets its ordering key start again.";
const IS_DELAYED: &str =
    "The call is delayed, and has not failed. To start it sooner, cancel it and invoke the action again.";
pub(super) const UNREACHABLE: &str =
    "The activation was not found, but may be on a node that did not answer. Try again later.";

/// Counts requests to cancel.
pub(crate) struct CancellationMetrics(Family<[(&'static str, &'static str); 1], Counter>);

impl CancellationMetrics {
    pub fn register(registry: &mut Registry) -> Self {
        let this = Self(Family::default());
        for outcome in ["cancelled", "requested", "too_late", "not_found"] {
            this.counter(outcome);
        }
        metrics::list::CANCELLATIONS.register(registry, this.0.clone());
        this
    }

    fn counter(&self, outcome: &'static str) -> Counter {
        self.0.get_or_create(&[("outcome", outcome)]).clone()
    }
}

pub(super) fn describe(namespace: &EntityName, active: &Active, waits_for: Option<&Predecessor>) -> ActiveActivation {
    let Active { root, current, state } = active;
    let (state, start, due) = match *state {
        ActiveState::Queued | ActiveState::RateLimited => ("queued", None, None),
        ActiveState::Backoff { due_ms } => ("backoff", None, Some(due_ms)),
        ActiveState::Running { start_ms, .. } => ("running", start_ms, None),
    };
    let step = || CurrentActivation { activation_id: current.id.to_string(), name: current.name.to_string() };
    ActiveActivation {
        activation_id: root.id.to_string(),
        namespace: namespace.to_string(),
        name: root.name.to_string(),
        state: state.to_owned(),
        created: root.id.unix_ms(),
        start,
        due,
        current: (current.id != root.id).then(step),
        waits_for: waits_for.cloned(),
        wait_reason: (active.state == ActiveState::RateLimited).then(|| RATE_LIMITED.to_owned()),
        map: None,
    }
}

/// `GET …/active-activations?name=&limit=&skip=&count=`: 200 list or count, oldest first · 400 · 403 · 503.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let paging = call.query.long_paging(&call.state, MAX_LISTED as u32, "activations")?;
    let name = activation_query(&call.query)?.name;
    if paging.skip >= MAX_LISTED {
        return Err(ApiError::query("skip", format!("only the oldest {MAX_LISTED} active activations can be listed")));
    }
    let limit = if paging.count { MAX_LISTED } else { MAX_LISTED.min(paging.skip + paging.limit) };
    let query = ActiveQuery { namespace: namespace.clone(), id: None, name, limit: limit as u32 };
    let active = call.state.invoker.active(query).await?;
    if paging.count {
        return Ok(respond::count("activations", paging.counted(active.len() as u64)));
    }
    let page: &[Active] = active.get(paging.skip..).unwrap_or_default();
    Ok(respond::ok(&explain(call, &namespace, page).await?))
}

/// Describes `page` with what each activation waits for.
pub(super) async fn explain(
    call: &Call,
    namespace: &EntityName,
    page: &[Active],
) -> Result<Vec<ActiveActivation>, ApiError> {
    let ids: Vec<ActivationId> = page.iter().map(|active| active.current.id).collect();
    let predecessors = call.state.activations.predecessors(namespace, ids).await?;
    let reasons = call.state.invoker.wait_reasons(namespace).await;
    let maps = call.state.groups.running_maps(namespace).await?;
    let documents = page.iter().zip(&predecessors).map(|(active, ahead)| {
        let awaits_admission = active.state == ActiveState::Queued && ahead.is_none();
        let wait_reason = reasons.of_activation(&active.current.name).filter(|_| awaits_admission);
        let map = maps.iter().copied().find(|map| has_accepted(*map, active.root.id));
        let mut document = describe(namespace, active, ahead.as_ref());
        document.wait_reason = document.wait_reason.or(wait_reason.map(str::to_owned));
        ActiveActivation { map: map.map(|id| id.to_string()), ..document }
    });
    Ok(documents.collect())
}

/// `POST …/activations/{id}/retry`: 202 its backoff has ended · 400 no id · 403 · 404 · 409 it is not in backoff · 503.
pub async fn retry(call: &Call, namespace: EntityName, id: &str) -> Result<HttpResponse, ApiError> {
    let id: ActivationId = id.parse().map_err(|error| ApiError::bad_request(format!("{error}")))?;
    call.must_own(&namespace, format_args!("{namespace}/{id}"))?;
    let groups = &call.state.groups;
    if DelayedCalls(&call.state.invoker).get(&namespace, id).await?.is_some() {
        return Err(ApiError::new(ErrorCode::Conflict, IS_DELAYED));
    }
    let attempt = match call.state.invoker.find_active(&namespace, id).await? {
        Ok(active) => active.current.id,
        Err(Cancellation::NotFound) => return Err(ApiError::missing()),
        Err(Cancellation::Unreachable) => return Err(ApiError::unavailable(UNREACHABLE)),
        Err(_) => return Err(ApiError::new(ErrorCode::Conflict, ALREADY_ENDED)),
    };
    let shard = groups.shard_of(&namespace);
    match groups.propose_shard(shard, ShardOp::Retry(Arc::new(RetryOp::WakeEarly { namespace, id: attempt }))).await? {
        ShardReply::Retry(RetryReply::Woken { count: 0 }) => Err(ApiError::new(ErrorCode::Conflict, NOT_IN_BACKOFF)),
        ShardReply::Retry(RetryReply::Woken { .. }) => Ok(crate::api::openwhisk::invoke::accepted(&attempt)),
        _ => Err(ApiError::unavailable("The cluster's upgrade has not reached this namespace yet. Try again.")),
    }
}

/// `POST …/activations/{id}/cancel`: 200 its record says that it was cancelled · 202 it was told to stop · 400 no id ·
/// 403 · 404 · 409 it has ended by itself · 503.
pub async fn cancel(call: &Call, namespace: EntityName, id: &str) -> Result<HttpResponse, ApiError> {
    let id: ActivationId = id.parse().map_err(|error| ApiError::bad_request(format!("{error}")))?;
    call.must_own(&namespace, format_args!("{namespace}/{id}"))?;
    let answer = |status, id: ActivationId, confirmed| {
        Ok(respond::json(status, &CancelledActivation { activation_id: id.to_string(), confirmed }))
    };
    // A delayed call that becomes due meanwhile is found among the active work.
    let cancellation = match DelayedCalls(&call.state.invoker).cancel(&namespace, id).await? {
        true => Cancellation::Confirmed(id),
        false => call.state.invoker.cancel(&namespace, id).await?,
    };
    let (outcome, response) = match cancellation {
        Cancellation::Confirmed(id) => ("cancelled", answer(StatusCode::OK, id, true)),
        Cancellation::Requested(id) => ("requested", answer(StatusCode::ACCEPTED, id, false)),
        Cancellation::TooLate => ("too_late", Err(ApiError::new(ErrorCode::Conflict, ALREADY_ENDED))),
        Cancellation::NotFound => ("not_found", Err(ApiError::missing())),
        Cancellation::Unreachable => ("not_found", Err(ApiError::unavailable(UNREACHABLE))),
    };
    call.state.services.cancellations.counter(outcome).inc();
    response
}
