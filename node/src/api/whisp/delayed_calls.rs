//! `…/delayed-calls`: calls that start later. They have a route of their own, because a host that lacks them would ignore a
//! parameter of an invocation, and run the call at once.

use actix_web::HttpResponse;
use protocol::{
    ActivationId, EntityName, FullyQualifiedName,
    delay::{DelayedCall, DelayedQuery, DelayedSelection},
};
use whisp_invoke::DelayedCalls;
use whisp_public_api::bodies::activations::{CancelledBatch, CancelledByKey, WaitingCall};

use crate::api::{
    openwhisk::{activations::activation_query, invoke},
    request::{
        body::Body,
        delay::{self, Delay},
        error::ApiError,
        extract::Call,
        respond,
    },
};

/// `POST …/delayed-calls/[{package}/]{name}?delay=|at=&key=&version=`: 202 · the errors of an invocation.
pub async fn post(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let delay = Delay::of(call, &name)?;
    invoke::invoke_when(call, name, body, Some(&delay)).await
}

/// `DELETE …/delayed-calls/[{package}/]{name}?key=`: 200 no earlier call waits with the key any more · 400 · 403 · 503.
pub async fn cancel_by_key(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    let namespace = &call.caller.namespace;
    // A call belongs to its caller's namespace, and outlives its action.
    if name.path.namespace != *namespace {
        let resolved = call.state.entities.resolve(namespace, &name).await;
        call.may_read(&name, &resolved).await?;
    }
    let key = delay::key_of(call, &name)?.ok_or_else(|| ApiError::query("key", "it must be the key of a call"))?;
    let cancelled = DelayedCalls(&call.state.invoker).cancel_key(namespace, key).await?;
    Ok(respond::ok(&CancelledByKey { cancelled }))
}

/// `GET …/delayed-calls?name=&limit=&skip=&count=`: 200 list or count, the earliest first · 400 · 403 · 503.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let paging = call.query.paging(&call.state, "activations")?;
    let name: Option<String> = activation_query(&call.query)?.name;
    let (calls, shard) = (DelayedCalls(&call.state.invoker), Some(call.state.groups.shard_of(&namespace)));
    if paging.count {
        let count: u64 = call.limit_read(shard, calls.count(&namespace, name)).await?;
        return Ok(respond::count("activations", paging.counted(count)));
    }
    let selection = name.map_or(DelayedSelection::All, |name| DelayedSelection::Name { name, after: None });
    let query = DelayedQuery { namespace, selection, skip: paging.skip as u32, limit: paging.limit as u32 };
    let page = call.limit_read(shard, calls.page(query)).await?;
    Ok(respond::ok(&Vec::from_iter(page.calls.into_iter().map(describe))))
}

/// `DELETE …/delayed-calls?name=&cursor=`: 200 one batch of that action's calls is cancelled · 400 · 403 · 503.
pub async fn cancel_batch(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let name = activation_query(&call.query)?.name.ok_or_else(|| ApiError::query("name", "it must name an action"))?;
    let after: Option<ActivationId> = call.query.parsed("cursor", "the `next` of an earlier response")?;
    let (cancelled, next) = DelayedCalls(&call.state.invoker).cancel_batch(&namespace, &name, after).await?;
    Ok(respond::ok(&CancelledBatch { cancelled, next: next.map(|id| id.to_string()) }))
}

fn describe((id, call): (ActivationId, DelayedCall)) -> WaitingCall {
    WaitingCall {
        activation_id: id.to_string(),
        name: call.name.to_string(),
        created: call.accepted_ms,
        due: id.unix_ms(),
        bytes: call.bytes,
    }
}
