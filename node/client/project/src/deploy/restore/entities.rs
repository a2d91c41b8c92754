//! Reads an entity so that it can be written back, and restores those that need no more than that.

use serde_json::{Value, json};
use whisp_client::{Error, LargeCode, Route};

use super::Undone;
use crate::{
    deploy::step::Step,
    host::{self, Host, Parameter, Stored},
};

/// With its code, and without the parameters that it inherits.
pub(super) fn read(host: &Host, collection: &str, name: &str) -> Result<Stored, Error> {
    let name = host.own(name);
    let route = host::route(collection, &name).query("inherited", false);
    let read = LargeCode(&host.client).get(&route).and_then(|reply| reply.json());
    let mut stored: Stored = read.map_err(|error| error.context("it could not be read before the change"))?;
    host::check_not_purged(&stored.purged_namespaces)?;
    let parent = name.package.map(|package| host.own(&package)).or_else(|| stored.provider());
    if let Some(parent) = parent.filter(|_| !host.shows_own_parameters) {
        let inherited = host.get_brief("packages", &parent)?.found().unwrap_or_default().parameters;
        stored.parameters.retain(|parameter| !inherited.contains(parameter));
    }
    Ok(stored)
}

/// The entity of `step` as it is now, without its code.
///
/// # Errors
/// If it is no longer what the step wrote. A restoration must not undo a colleague's deployment.
pub(super) fn current(host: &Host, step: &Step) -> Result<Option<Stored>, Error> {
    let current = host.get_brief(step.change.entity.collection(), &host.own(&step.change.name))?.found();
    if step.written.as_ref().is_some_and(|written| current.as_ref().is_none_or(|current| !written.is(current))) {
        return Err(Error::Failed("someone else has changed it since".to_owned()));
    }
    Ok(current)
}

/// The members that the bodies of all entities have.
pub(super) fn body(stored: &Stored) -> Value {
    let parameters: Value = stored.parameters.iter().map(Parameter::to_request).collect();
    let annotations: Value = stored.annotations.iter().map(|it| json!({ "key": it.key, "value": it.json() })).collect();
    json!({ "version": stored.version, "publish": stored.publish, "parameters": parameters, "annotations": annotations })
}

pub(super) fn overwriting(host: &Host, collection: &str, stored: &Stored) -> Route {
    host::route(collection, &host.own(&stored.relative_name())).query("overwrite", true)
}

pub(super) fn restore_package(host: &Host, before: &Stored, step: &Step) -> Result<Undone, Error> {
    current(host, step)?;
    let mut body = body(before);
    if before.provider().is_some() {
        body["binding"] = before.binding.clone();
    }
    host.client.put(&overwriting(host, "packages", before), &body).map(|_| Undone::Restored)
}

pub(super) fn restore_rule(host: &Host, before: &Stored) -> Result<Undone, Error> {
    let mut body = body(before);
    for (member, target) in [("trigger", &before.trigger), ("action", &before.action)] {
        body[member] = json!(host::rule_target(target).map(|name| name.to_string()));
    }
    host.client.put(&overwriting(host, "rules", before), &body)?;
    host.client.post(&host::route("rules", &host.own(&before.name)), &json!({ "status": before.status }))?;
    Ok(Undone::Restored)
}

/// Deletes the entity that `step` has created.
pub(super) fn remove(host: &Host, step: &Step) -> Result<Undone, Error> {
    delete(host, &host::route(step.change.entity.collection(), &host.own(&step.change.name)))
}

pub(super) fn delete(host: &Host, route: &Route) -> Result<Undone, Error> {
    match host.client.delete(route) {
        Err(error) if error.is_not_found() => Ok(Undone::Nothing),
        deleted => deleted.map(|_| Undone::Removed),
    }
}
