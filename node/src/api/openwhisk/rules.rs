//! `…/rules`.

use actix_web::HttpResponse;
use protocol::{
    EntityName, FullyQualifiedName,
    entity::{
        Collection, Entity, RuleStatus,
        rule::{RuleBody, RuleDocument},
    },
    json::Members,
};
use whisp_entities::resolve::purged::PurgedNamespaces;

use crate::api::request::{
    body::{Body, MAX_BODY},
    collections,
    error::ApiError,
    extract::Call,
    respond::{self, WithPurged},
};

/// `GET …/rules`: 200 list, without statuses, or count · 403 not the caller's.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    collections::list(call, namespace, Collection::Rules, |entity| {
        let Entity::Rule(rule) = entity else { return Ok(None) };
        serde_json::to_string(&RuleDocument::new(rule, None)).map(Some)
    })
    .await
}

/// `GET …/rules/{name}`: 200 · 403 · 404 · 409 another kind of entity.
pub async fn get(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.must_own(&name.path.namespace, &name)?;
    let (rule, status) = call.state.entities.rule(name).await?;
    let purged = PurgedNamespaces { entities: &call.state.entities, user: &call.caller.namespace };
    let purged_namespaces = purged.of_rule(rule.fqn()).await?;
    collections::document(call, &WithPurged { document: RuleDocument::new(&rule, Some(status)), purged_namespaces })
        .await
}

/// `PUT …/rules/{name}?overwrite=&ifMatch=`: 200 the stored rule · 400 missing trigger or action · 403 · 404 missing package ·
/// 409 already exists, another kind of entity, or changed · 413.
pub async fn put(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.must_own(&name.path.namespace, &name)?;
    let body = body.json(&call.caller.namespace, MAX_BODY).await?;
    let (body, permit) = body.decode(|body| Ok(RuleBody::from_json(&Members::parse(body.text()?)?)?)).await?;
    collections::check_sizes(call, None, body.annotations.as_ref()).await?;
    let overwrite = call.query.boolean("overwrite", false)?;
    let (rule, status) = call.state.entities.put_rule(name, body, overwrite, collections::if_match(call)?).await?;
    collections::written(&RuleDocument::new(&rule, Some(status)), permit)
}

/// `POST …/rules/{name}` enables or disables it: 200 the text `OK` · 400 · 403 · 404 missing rule or trigger · 409 · 413.
pub async fn set_status(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.must_own(&name.path.namespace, &name)?;
    let limits = call.state.entities.limits(&call.caller.namespace).await?;
    let body = body.json(&call.caller.namespace, limits.sizes.payload).await?;
    let status = RuleStatus::from_json(&Members::parse(body.text()?)?)?;
    call.state.entities.set_rule_status(name, status).await?;
    Ok(respond::text("OK"))
}

/// `DELETE …/rules/{name}`: 200 the deleted rule · 403 · 404 · 409 another kind of entity.
pub async fn delete(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.must_own(&name.path.namespace, &name)?;
    let rule = call.state.entities.delete_rule(name).await?;
    collections::written(&RuleDocument::new(&rule, Some(RuleStatus::Inactive)), None)
}
