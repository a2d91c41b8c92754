//! `GET …/apps`: a namespace's apps with their URLs. Not in OpenWhisk.

use std::{collections::VecDeque, sync::Arc};

use actix_web::HttpResponse;
use protocol::{
    EntityName, ErrorCode, FullyQualifiedName,
    app::App,
    entity::{Action, Collection, Entity},
};
use serde_json::{Value, json};
use whisp_gateway::Gateway;

use super::{
    collections,
    error::ApiError,
    extract::Call,
    hosts::{short_name, url},
    respond,
};

/// `path` follows `apps`. 200 · 403 not the caller's · 404 no such app · 503.
pub async fn get(call: &Call, namespace: EntityName, path: &[&str]) -> Result<HttpResponse, ApiError> {
    let name = match *path {
        [] => return list(call, namespace).await,
        [name] if !name.is_empty() => call.entity(namespace, None, name)?,
        [package, name] if !name.is_empty() => call.entity(namespace, Some(package), name)?,
        _ => return Err(ApiError::no_route()),
    };
    call.must_own(&name.path.namespace, &name)?;
    let (found, _) = call.state.entities.first_of([name.clone()].into()).await?;
    let Some(Entity::Action(action)) = found.first() else { return Err(ApiError::missing()) };
    let app = Hosts::of(call)?.describe(action).ok_or_else(|| {
        ApiError::new(ErrorCode::NotFound, format!("'{}' is an action, not an app.", short_name(&name)))
    })?;
    Ok(respond::ok(&app))
}

/// All apps, newest first.
async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let (entities, hosts) = (&call.state.entities, Hosts::of(call)?);
    let mut names = VecDeque::from(entities.list(namespace, Collection::Actions, 0, usize::MAX).await?);
    let mut apps = Vec::new();
    while !names.is_empty() {
        let (found, rest) = entities.first_of(names).await?;
        names = rest;
        apps.extend(found.iter().filter_map(|entity| match entity {
            Entity::Action(action) => hosts.describe(action),
            _ => None,
        }));
    }
    collections::document(call, &apps).await
}

/// The host names of the caller's namespace.
struct Hosts<'a> {
    call: &'a Call,
    gateway: &'a Gateway,
    bound: Vec<(String, Arc<FullyQualifiedName>)>,
}

impl<'a> Hosts<'a> {
    fn of(call: &'a Call) -> Result<Self, ApiError> {
        let gateway = &call.state.services()?.gateway;
        let mut bound = gateway.hosts(&call.caller.namespace);
        // Domains come first: an app that has one is known by it.
        bound.sort_by_key(|(host, _)| !host.contains('.'));
        Ok(Self { call, gateway, bound })
    }

    /// `None` unless `action` is an app.
    fn describe(&self, action: &Action) -> Option<Value> {
        let (app, name) = (App::of(action).ok()??, action.fqn());
        let own = self.bound.iter().filter(|(_, bound)| **bound == name);
        let host = |host| json!({ "host": host, "url": url::of(self.call.request(), self.gateway, host) });
        let hosts: Vec<_> = own.map(|(name, _)| host(name.as_str())).collect();
        Some(json!({
            "name": short_name(&name),
            "namespace": name.path.namespace,
            "form": app.form,
            "kind": action.exec.kind(),
            "version": action.version.to_string(),
            "updated": action.updated_ms,
            "url": hosts.first().map(|host| &host["url"]),
            "hosts": hosts,
        }))
    }
}
