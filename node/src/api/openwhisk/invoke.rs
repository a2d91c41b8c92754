//! `POST …/actions/[{package}/]{name}`: validates an invocation and renders its outcome.

use std::{sync::Arc, time::Duration};

use actix_web::{
    HttpResponse,
    http::{
        StatusCode,
        header::{HeaderName, HeaderValue},
    },
    web::Bytes,
};
use protocol::{
    Activation, ActivationId, ActivationStatus, ErrorCode, FullyQualifiedName, RawJson, activation::ActivationDocument,
    annotations::is_feed, dropped_output, messages,
};
use whisp_containers::kinds::BUILTIN;
use whisp_entities::{
    EntityError,
    arguments::{Arguments, ArgumentsError},
    auth::Role,
    holds::VersionHolds,
    resolved::ResolvedAction,
};
use whisp_invoke::{Invocation, Invoked};
use whisp_public_api::bodies::activations::AcceptedActivation;

use crate::api::request::{
    body::Body, delay::Delay, error::ApiError, extract::Call, idempotency::KeyedRequest, ordered_calls, respond,
};

/// Longest wait for a result.
const MAX_WAIT_MS: u64 = 60_000;

/// `?blocking=&result=&timeout=`: 200 the record, or only its `result` · 202 accepted, or the wait timed out · 502
/// action failure · 500 platform failure. These carry the activation id. 400 · 403 · 404 · 409 · 413 · 422 · 429 · 503: the
/// request failed.
pub fn invoke(
    call: &Call,
    name: FullyQualifiedName,
    body: &mut Body,
) -> impl Future<Output = Result<HttpResponse, ApiError>> {
    invoke_when(call, name, body, None)
}

/// Like [`invoke`]. With a `delay`, the call is accepted now and starts later.
pub(crate) async fn invoke_when(
    call: &Call,
    name: FullyQualifiedName,
    body: &mut Body,
    delay: Option<&Delay>,
) -> Result<HttpResponse, ApiError> {
    if call.state.serving.is_draining() {
        return Err(ApiError::unavailable(messages::NODE_STOPS));
    }
    // Throttling precedes authorization and existence.
    let throttle = call.state.invoker.throttle();
    let admitted = match delay {
        Some(_) => throttle.admit_delayed(call.account()).await.map(|()| None),
        None => throttle.admit_invocation(call.account()).await,
    };
    let permit = match admitted {
        Err(_) if Box::pin(manages_feed(call, &name)).await => None,
        admitted => admitted?,
    };
    let entities = &call.state.entities;
    let pin = crate::api::whisp::versions::pinned_version(call)?;
    let resolved = entities.resolve_version(&call.caller.namespace, &name, pin).await.map(ResolvedAction::routed);
    if let (Some(_), Ok(pinned)) = (pin, &resolved) {
        Box::pin(crate::api::request::roles::check_pinned(call, &name, pinned)).await?;
    }
    // A repeat is answered even if its package is gone, so a request with a key is checked after the key.
    if !KeyedRequest::has_key(call) {
        call.may_read(&name, &resolved).await?;
    }
    // Size and body errors take precedence over a missing action.
    let limits = entities.limits(&call.caller.namespace).await?;
    body.check_declared(limits.sizes.payload).map_err(ApiError::of_payload)?;
    let wanted = Wanted::of(call)?;
    let body = body.json(&call.caller.namespace, limits.sizes.payload).await.map_err(ApiError::of_payload)?;
    let payload = match body.text()? {
        "" => "{}",
        text => text,
    };
    let ordering_key = ordered_calls::key_of(call)?;
    let keyed = KeyedRequest::of(call, "actions", &name, payload)?;
    let keyed = keyed.map(|keyed| Delay::bind(delay, keyed));
    // The paths of keyed requests are boxed to keep them out of every request's future.
    if let Some(keyed) = &keyed
        && let Some(earlier) = Box::pin(keyed.earlier()).await?
    {
        drop(body);
        if let Some(permit) = permit {
            permit.release();
        }
        return Ok(earlier.mark(Box::pin(wanted.await_result(call, earlier.id)).await));
    }
    if keyed.is_some() {
        call.may_read(&name, &resolved).await?;
    }
    let action = match resolved {
        Ok(action) => action,
        Err(error) => {
            protocol::json::Members::parse(payload)?;
            return Err(error.into());
        }
    };
    crate::api::request::roles::check_action(call, &action.action)?;
    let arguments = call.state.keys.admit_text(payload).try_map(|payload| merge(call, &action, &payload))?;
    // Free the body now: the call may wait for a minute.
    drop(body);
    check_runnable(call, &action).await?;
    if pin.is_some() {
        Box::pin(retain_version(call, &action, &wanted)).await?;
    }
    let invoker = &call.state.invoker;
    let lineage = ordered_calls::lineage(
        invoker,
        call.request(),
        ordered_calls::member_source(call),
        &call.transaction,
        call.received_ms,
        wanted.wait,
    )
    .await?;
    let invocation = arguments.map(|arguments| Invocation {
        caller: (&*call.caller).into(),
        action,
        arguments: arguments.run,
        init_env: arguments.init_env,
        blocking: wanted.wait,
        lineage,
        received_ms: call.received_ms,
        extra_logging: call.extra_logging,
    });
    if let Some(delay) = delay {
        let bound = Box::pin(delay.accept(call, invocation, keyed.as_ref())).await?;
        return Ok(bound.mark(accepted(&bound.id)));
    }
    let bound = match (ordering_key, &keyed) {
        (None, None) => {
            let response = wanted.render(call, invoker.invoke_admitted(invocation, permit).await?);
            return call.bodies.results.admit(&call.caller.namespace, response);
        }
        (None, Some(keyed)) => keyed.accepted(Box::pin(invoker.accept_keyed(invocation, keyed.claim())).await)?,
        (Some(key), keyed) => Box::pin(ordered_calls::accept(call, invocation, key, keyed.as_ref())).await?,
    };
    // From now on the work counts as part of its shard's backlog.
    drop(permit);
    Ok(bound.mark(Box::pin(wanted.await_result(call, bound.id)).await))
}

/// Keeps updates from deleting the version that `call` names before it has run.
async fn retain_version(call: &Call, action: &ResolvedAction, wanted: &Wanted) -> Result<(), EntityError> {
    let holds = VersionHolds::new(call.state.entities.clone());
    match holds.take_for_call(&action.action.fqn(), action.revision).await {
        gone @ Err(EntityError::Refused(ErrorCode::NotFound, _)) => gone,
        // A blocking call needs no disk space to run, and its caller sees a failure.
        Err(_) if wanted.wait.is_some() => Ok(()),
        outcome => outcome,
    }
}

/// Whether `call` waits for a built-in feed action. Its limits must not keep a namespace from stopping the feed that uses
/// them up. That includes a creation, because clients replace a feed by deleting it first.
async fn manages_feed(call: &Call, name: &FullyQualifiedName) -> bool {
    let is_direct = !KeyedRequest::has_key(call) && ordered_calls::key_of(call).is_ok_and(|key| key.is_none());
    let is_builtin_feed =
        |resolved: Arc<ResolvedAction>| resolved.action.exec.kind() == BUILTIN && is_feed(&resolved.action.annotations);
    is_direct
        && call.query.boolean("blocking", false).unwrap_or(false)
        && call.state.entities.resolve(&call.caller.namespace, name).await.is_ok_and(is_builtin_feed)
}

fn merge(call: &Call, action: &ResolvedAction, payload: &str) -> Result<Arguments, ArgumentsError> {
    if call.access.role < Role::Deployer {
        return action.arguments(payload);
    }
    action.deployer_arguments(&call.caller.namespace, call.state.entities.keyring(), payload)
}

/// Rejects an action of a deprecated kind, and a sequence whose components the caller may not invoke.
pub(crate) async fn check_runnable(call: &Call, action: &ResolvedAction) -> Result<(), ApiError> {
    let (entities, kind) = (&call.state.entities, action.action.exec.kind());
    if action.app.is_some() {
        return Err(ApiError::bad_request(whisp_invoke::NOT_INVOCABLE));
    }
    if entities.kinds().is_deprecated(kind) {
        return Err(ApiError::bad_request(messages::runtime_deprecated(kind)));
    }
    Ok(entities.check_invocation(&call.caller.namespace, action).await?)
}

struct Wanted {
    /// `None` for a non-blocking call.
    wait: Option<Duration>,
    result_only: bool,
}

impl Wanted {
    fn render(&self, call: &Call, invoked: Invoked) -> HttpResponse {
        match invoked {
            Invoked::Accepted(id) if self.wait.is_some() => {
                accepted_because(&id, call.state.invoker.explain_timeout(&call.caller.namespace, id))
            }
            Invoked::Accepted(id) => accepted(&id),
            Invoked::Done(record) => done(&record, self.result_only),
        }
    }

    /// The response about the accepted activation `id`, for whose result a blocking call waits.
    async fn await_result(&self, call: &Call, id: ActivationId) -> HttpResponse {
        let Some(wait) = self.wait else { return accepted(&id) };
        self.render(call, call.state.invoker.await_result(&call.caller.namespace, id, wait).await)
    }

    fn of(call: &Call) -> Result<Self, ApiError> {
        let blocking = call.query.boolean("blocking", false)?;
        let result_only = call.query.boolean("result", false)?;
        // Validated for non-blocking calls too.
        let timeout_ms = match call.query.get("timeout") {
            None => MAX_WAIT_MS,
            Some(value) => value
                .parse()
                .ok()
                .filter(|ms| (1..=MAX_WAIT_MS).contains(ms))
                .ok_or_else(|| ApiError::query("timeout", messages::TIMEOUT_PARAMETER))?,
        };
        Ok(Self { wait: blocking.then(|| Duration::from_millis(timeout_ms)), result_only })
    }
}

/// The reason is a header, because clients may reject a body with other fields than OpenWhisk's.
fn accepted_because(id: &ActivationId, wait_reason: Option<String>) -> HttpResponse {
    let mut response = accepted(id);
    if let Some(reason) = wait_reason.and_then(|reason| HeaderValue::try_from(reason).ok()) {
        response.headers_mut().insert(HeaderName::from_static("x-whisp-wait-reason"), reason);
    }
    response
}

pub fn accepted(id: &ActivationId) -> HttpResponse {
    let mut response = respond::json(StatusCode::ACCEPTED, &AcceptedActivation { activation_id: *id });
    respond::name_activation(&mut response, id);
    response
}

/// Lets a response share its bytes with the record.
struct SharedResult(RawJson);

impl AsRef<[u8]> for SharedResult {
    fn as_ref(&self) -> &[u8] {
        self.0.as_str().as_bytes()
    }
}

fn done(record: &Activation, result_only: bool) -> HttpResponse {
    let status = match record.response.status {
        // The caller has waited for accepted work, whose record was the only copy of its result. A repeat cannot help.
        ActivationStatus::Success if dropped_output::lacks_result(record) => StatusCode::BAD_GATEWAY,
        ActivationStatus::Success => StatusCode::OK,
        ActivationStatus::ApplicationError | ActivationStatus::DeveloperError => StatusCode::BAD_GATEWAY,
        ActivationStatus::WhiskError => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let result = record.response.result.clone().unwrap_or_else(RawJson::empty_object);
    // Arrays are answered bare, whatever was asked for.
    let mut response = if result_only || result.as_str().trim_start().starts_with('[') {
        respond::json_text(status, Bytes::from_owner(SharedResult(result)))
    } else {
        respond::json(status, &ActivationDocument(record))
    };
    respond::name_activation(&mut response, &record.activation_id);
    response
}

#[cfg(test)]
mod tests {
    use actix_web::body::to_bytes;
    use protocol::{
        EntityName,
        activation::Response,
        entity::{Parameters, SemVer},
    };

    use super::*;

    fn record(status: ActivationStatus, result: &str) -> Activation {
        let name = |text| EntityName::new(text).unwrap();
        Activation {
            namespace: name("guest"),
            name: name("a"),
            version: SemVer::FIRST,
            subject: "guest".into(),
            activation_id: ActivationId::from_bytes([7; 16]),
            cause: None,
            start_ms: 1,
            end_ms: Some(2),
            duration_ms: Some(1),
            response: Response { status, result: Some(RawJson::parse(result).unwrap()), size: None },
            logs: vec![],
            annotations: Parameters::default(),
            publish: false,
            filter_name: "a".into(),
        }
    }

    #[actix_rt::test]
    async fn outcomes_as_answers() {
        use ActivationStatus::*;
        for (outcome, status) in [(Success, 200), (ApplicationError, 502), (DeveloperError, 502), (WhiskError, 500)] {
            let response = done(&record(outcome, r#"{"error":1}"#), true);
            assert_eq!(response.status().as_u16(), status);
            assert_eq!(response.headers().get("x-openwhisk-activation-id").unwrap(), &"07".repeat(16));
            assert_eq!(to_bytes(response.into_body()).await.unwrap(), r#"{"error":1}"#);
        }
        let whole = done(&record(Success, "{}"), false);
        assert!(to_bytes(whole.into_body()).await.unwrap().starts_with(br#"{"namespace":"guest","name":"a","#));
        let bare = done(&record(Success, "[1]"), false);
        assert_eq!(to_bytes(bare.into_body()).await.unwrap(), "[1]");
        let accepted = accepted(&ActivationId::from_bytes([7; 16]));
        assert_eq!(accepted.status(), StatusCode::ACCEPTED);
        assert_eq!(
            to_bytes(accepted.into_body()).await.unwrap(),
            format!(r#"{{"activationId":"{}"}}"#, "07".repeat(16))
        );
    }
}
