//! `POST …/triggers/{name}`: fires a trigger. Each active rule is checked like an invocation by the caller; a rule that
//! fails the checks is logged in the trigger's record and does not fail the request.
//!
//! Source: apache/openwhisk `Triggers.scala`.

use std::sync::Arc;

use actix_web::HttpResponse;
use protocol::{
    FullyQualifiedName, RawJson,
    entity::{RuleLink, RuleStatus},
    json::{Members, ObjectWriter},
    messages,
};

use super::{
    body::Body,
    error::ApiError,
    extract::{Call, headers_json},
    invoke,
};
use crate::{
    entities::{arguments::rule_payload, resolved::ResolvedAction},
    invoke::accepted::{Firing, RuleOutcome},
    throttle::Permit,
};

/// 202 with the id of the trigger's record · 204 no active rule · 400 · 403 · 404 · 409 · 413 · 429 · 503.
pub async fn fire(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    if call.state.serving.is_draining() {
        return Err(ApiError::unavailable(messages::NODE_STOPS));
    }
    let (entities, invoker) = (&call.state.entities, &call.state.invoker);
    invoker.throttle().admit_fire(&call.caller).await?;
    call.must_own(&name.path.namespace, &name)?;
    let limits = entities.limits(&call.caller.namespace).await?;
    let body = body.json(&call.caller.namespace, limits.sizes.payload).await?;
    let payload = match body.text()?.trim() {
        "" => RawJson::empty_object(),
        text => Members::parse(text)?.to_json(text),
    };
    let trigger = entities.trigger(&name).await?;
    if !trigger.links().iter().any(|link| link.status == RuleStatus::Active) {
        return Ok(HttpResponse::NoContent().finish());
    }

    let mut parameters = ObjectWriter::new(String::new());
    trigger.parameters.0.iter().for_each(|parameter| parameters.raw(&parameter.key, parameter.value.as_str()));
    let (parameters, headers) = (parameters.into_json(), headers_json(call.headers()));
    let input = rule_payload(&parameters, &headers, &payload)?;
    let mut permits = Vec::new();
    let mut rules = Vec::new();
    for link in trigger.links() {
        let outcome = match link.status {
            RuleStatus::Inactive => RuleOutcome::Rejected(messages::rule_inactive(&link.rule, &link.action)),
            RuleStatus::Active => match admit(call, link, &input, &mut permits).await {
                Ok(action) => RuleOutcome::Invoke(action),
                Err(error) if error.is_clients_fault() => RuleOutcome::Rejected(error.into_text()),
                Err(error) => RuleOutcome::Failed(error.into_text()),
            },
        };
        rules.push((link.clone(), outcome));
    }
    let firing = Firing {
        identity: Arc::clone(&call.caller),
        trigger: name,
        version: trigger.version,
        parameters,
        headers,
        payload,
        input,
        rules,
        transaction_id: call.transaction.clone(),
        received_ms: call.received_ms,
        extra_logging: call.extra_logging,
    };
    Ok(invoke::accepted(&invoker.fire(firing).await?))
}

/// Checks the invocation of one rule's action. Its throttle permit is added to `permits`.
async fn admit(
    call: &Call,
    link: &RuleLink,
    input: &RawJson,
    permits: &mut Vec<Permit>,
) -> Result<Arc<ResolvedAction>, ApiError> {
    let permit = call.state.invoker.throttle().admit_invocation(&call.caller).await?;
    let action = call.state.entities.resolve(&call.caller.namespace, &link.action).await?;
    if action.is_final {
        action.arguments(input.as_str())?;
    }
    invoke::check_runnable(call, &action).await?;
    permits.extend(permit);
    Ok(action)
}
