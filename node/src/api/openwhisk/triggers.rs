//! `…/triggers`: management. Firing is in `fire.rs`.

use actix_web::HttpResponse;
use protocol::{
    EntityName, FullyQualifiedName,
    entity::{
        Collection, Entity,
        trigger::{TriggerBody, TriggerDocument, TriggerSummary},
    },
    json::Members,
};

use crate::api::request::{
    body::{Body, MAX_BODY},
    collections,
    error::ApiError,
    extract::Call,
    visible,
};

/// `GET …/triggers`: 200 list or count · 403 not the caller's.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    collections::list(call, namespace, Collection::Triggers, |entity| {
        let Entity::Trigger(trigger) = entity else { return Ok(None) };
        serde_json::to_string(&TriggerSummary::from(trigger)).map(Some)
    })
    .await
}

/// `GET …/triggers/{name}`: 200 · 403 · 404 · 409 another kind of entity.
pub async fn get(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.must_own(&name.path.namespace, &name)?;
    let mut trigger = call.state.entities.trigger(&name).await?;
    visible::hide_values(call.access.role, &mut trigger.parameters);
    visible::hide_annotations(call.access.role, &mut trigger.annotations);
    collections::document(call, &TriggerDocument::from(&trigger)).await
}

/// `PUT …/triggers/{name}?overwrite=&ifMatch=`: 200 the stored trigger · 400 · 403 · 409 already exists or another kind of
/// entity · 413.
pub async fn put(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.must_own(&name.path.namespace, &name)?;
    let body = body.json(&call.caller.namespace, MAX_BODY).await?;
    let (body, permit) = body.decode(|body| Ok(TriggerBody::from_json(&Members::parse(body.text()?)?)?)).await?;
    collections::check_sizes(call, body.parameters.as_ref(), body.annotations.as_ref()).await?;
    let overwrite = call.query.boolean("overwrite", false)?;
    let trigger = call.state.entities.put_trigger(name, body, overwrite, collections::if_match(call)?).await?;
    collections::written(&TriggerDocument::from(&trigger), permit)
}

/// `DELETE …/triggers/{name}`: 200 the deleted trigger · 403 · 404 · 409 another kind of entity.
pub async fn delete(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.must_own(&name.path.namespace, &name)?;
    let trigger = call.state.entities.delete_trigger(name).await?;
    collections::written(&TriggerDocument::from(&trigger), None)
}
