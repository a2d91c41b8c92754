//! `…/packages`: packages and bindings.

use actix_web::HttpResponse;
use futures_util::StreamExt;
use protocol::{
    EntityName, FullyQualifiedName,
    entity::{
        Entity, Parameters,
        package::{ContainedAction, PackageBody, PackageDocument, PackageSummary},
    },
    json::Members,
};

use crate::api::request::{
    body::{Body, MAX_BODY},
    collections,
    error::ApiError,
    extract::Call,
    large,
    respond::{self, json_error},
    visible,
};

const COLLECTION: &str = "packages";

/// `GET …/packages`: 200 list or count. Lists only the published packages of another namespace.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    let paging = call.query.paging(&call.state, COLLECTION)?;
    let (entities, caller) = (&call.state.entities, &call.caller.namespace);
    if paging.count {
        let total = entities.count_packages(caller, namespace).await?;
        return Ok(respond::count(COLLECTION, paging.counted(total)));
    }
    // A package may have become private since its name was read.
    let item: large::Item = if namespace == *caller { summary } else { published };
    let names = entities.list_packages(caller, namespace, paging.skip, paging.limit).await?;
    large::in_pieces(call, None, || large::entities(call, &names, item)).await
}

fn published(entity: &Entity) -> serde_json::Result<Option<String>> {
    match entity {
        Entity::Package(package) if package.publish && package.binding.is_none() => summary(entity),
        _ => Ok(None),
    }
}

fn summary(entity: &Entity) -> serde_json::Result<Option<String>> {
    let Entity::Package(package) = entity else { return Ok(None) };
    serde_json::to_string(&PackageSummary::from(package)).map(Some)
}

/// `GET …/packages/{name}?inherited=&digests=`: 200 with what is in it · 403 not to be read · 404 · 409 no package · 422 circular.
pub async fn get(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    let entities = &call.state.entities;
    let mut found = entities.get_package(&call.caller.namespace, name).await?;
    if !call.query.boolean("inherited", true)? {
        call.must_own(&found.package.namespace, found.package.fqn())?;
        found.parameters = found.package.parameters.clone();
    }
    if call.query.boolean("digests", false)? {
        call.must_own(&found.package.namespace, found.package.fqn())?;
        visible::digest_encrypted(entities.keyring(), &mut found.parameters);
    }
    visible::hide_values(call.access.role, &mut found.parameters);
    let role = visible::role_towards(call.access.role, &call.caller.namespace, &found.package.namespace);
    visible::hide_annotations(role, &mut found.package.annotations);
    let document = PackageDocument::from(&found.package).with_parameters(&found.parameters);
    let document = serde_json::to_string(&document).map_err(json_error)?;
    let (open, end) = document.split_at(document.len() - 1);
    large::in_pieces(call, None, || {
        large::piece(format!("{open},\"actions\":"))
            .chain(large::entities(call, &found.actions, |entity| contained(entity, false)))
            .chain(large::piece(",\"feeds\":"))
            .chain(large::entities(call, &found.actions, |entity| contained(entity, true)))
            .chain(large::piece(end.to_owned()))
    })
    .await
}

fn contained(entity: &Entity, as_feed: bool) -> serde_json::Result<Option<String>> {
    let Entity::Action(action) = entity else { return Ok(None) };
    let action = ContainedAction::from(action);
    (action.is_feed() == as_feed).then(|| serde_json::to_string(&action)).transpose()
}

/// `PUT …/packages/{name}?overwrite=&ifMatch=`: 200 the stored package · 400 · 403 · 409 already exists, wrong entity type or
/// concurrent update · 413 · 422 bound to itself.
pub async fn put(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let entities = &call.state.entities;
    entities.up_to_date().await?;
    entities.check_package_owner(&call.caller.namespace, &name)?;
    let body = body.json(&call.caller.namespace, MAX_BODY).await?;
    let decoded = body.decode(|body| {
        let members = Members::parse(body.text()?)?;
        let content = PackageBody::content(&members)?;
        let size = |entries: &Option<Parameters>| entries.as_ref().map_or(0, Parameters::size);
        let sizes = (size(&content.parameters), size(&content.annotations));
        // Defer errors in the settings: the checks below take precedence.
        Ok((sizes, content.with_settings(&members)))
    });
    let (((parameters, annotations), body), _permit) = decoded.await?;
    let limits = entities.limits(&call.caller.namespace).await?;
    let measured = [
        ("parameters", parameters, limits.sizes.parameters),
        ("annotations", annotations, entities.system_limits().parameters),
    ];
    for (what, size, allowed) in measured {
        if size > allowed.bytes() {
            return Err(ApiError::too_large(what, size, allowed));
        }
    }
    let overwrite = call.query.boolean("overwrite", false)?;
    entities.check_package_name(&name)?;
    let package = entities.put_package_if(name, body?, overwrite, collections::if_match(call)?).await?;
    Ok(respond::ok(&PackageDocument::from(&package)))
}

/// `DELETE …/packages/{name}?force=`: 200 what it was · 403 · 404 · 409 not empty, no package, or changed meanwhile.
pub async fn delete(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.state.entities.up_to_date().await?;
    call.state.entities.check_package_owner(&call.caller.namespace, &name)?;
    let force = call.query.boolean("force", false)?;
    let package = call.state.entities.delete_package(name, force).await?;
    Ok(respond::ok(&PackageDocument::from(&package)))
}
