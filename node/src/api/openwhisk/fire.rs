//! `POST …/triggers/{name}`: fires a trigger. Each active rule is checked like an invocation by the caller; a rule that
//! fails the checks is logged in the trigger's record and does not fail the request.
//!
//! Source: apache/openwhisk `Triggers.scala`.

use actix_web::HttpResponse;
use protocol::{
    FullyQualifiedName, RawJson,
    call::{Lineage, Sender},
    entity::RuleStatus,
    json::Members,
    messages,
};
use whisp_entities::arguments::rule_payload;
use whisp_invoke::{Firing, RuleOutcome, has_active_rule, parameters_json};

use super::invoke;
use crate::api::request::{
    body::Body,
    error::ApiError,
    extract::{Call, headers_of_fire},
    idempotency::KeyedRequest,
};

/// 202 with the id of the trigger's record · 204 no active rule · 400 · 403 · 404 · 409 · 413 · 422 · 429 · 503.
pub async fn fire(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    if call.state.serving.is_draining() {
        return Err(ApiError::unavailable(messages::NODE_STOPS));
    }
    let (entities, invoker) = (&call.state.entities, &call.state.invoker);
    invoker.throttle().admit_fire(call.account()).await?;
    call.must_own(&name.path.namespace, &name)?;
    let limits = entities.limits(&call.caller.namespace).await?;
    let body = body.json(&call.caller.namespace, limits.sizes.payload).await.map_err(ApiError::of_payload)?;
    let payload = match body.text()?.trim() {
        "" => RawJson::empty_object(),
        text => Members::parse(text)?.to_json(text),
    };
    let keyed = KeyedRequest::of(call, "triggers", &name, payload.as_str())?;
    if let Some(keyed) = &keyed
        && let Some(earlier) = keyed.earlier().await?
    {
        return Ok(earlier.mark(invoke::accepted(&earlier.id)));
    }
    let trigger = entities.trigger(&name).await?;
    if !has_active_rule(&trigger) {
        return Ok(HttpResponse::NoContent().finish());
    }

    let payload = call.state.keys.admit_json(payload);
    let (parameters, headers) = (parameters_json(&trigger), headers_of_fire(call.headers()));
    let input = rule_payload(&parameters, &headers, &payload)?;
    let mut permits = Vec::new();
    let mut rules = Vec::new();
    for link in trigger.links() {
        let permit = match link.status {
            RuleStatus::Active => invoker.throttle().admit_invocation(call.account()).await,
            RuleStatus::Inactive => Ok(None),
        };
        let outcome = match &permit {
            Ok(_) => invoker.resolve_rule(&call.caller.namespace, link).await.routed().for_input(
                &input,
                &parameters,
                &payload,
            ),
            Err(throttled) => RuleOutcome::Rejected(throttled.to_string()),
        };
        permits.extend(permit.ok().flatten().filter(|_| matches!(outcome, RuleOutcome::Invoke(_))));
        rules.push((link.clone(), outcome));
    }
    let firing = Firing {
        caller: (&*call.caller).into(),
        trigger: name,
        version: trigger.version,
        parameters,
        headers,
        payload,
        sender: Sender::Member,
        source_keys: None,
        rules,
        lineage: Lineage::new(call.transaction.clone()),
        received_ms: call.received_ms,
        extra_logging: call.extra_logging,
    };
    let fired = invoker.fire(firing, input, keyed.as_ref().map(KeyedRequest::claim)).await;
    let Some(keyed) = keyed else { return Ok(invoke::accepted(&fired?)) };
    let bound = keyed.accepted(fired)?;
    Ok(bound.mark(invoke::accepted(&bound.id)))
}
