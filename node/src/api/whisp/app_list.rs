//! `GET …/apps`: a namespace's apps with their URLs and versions, and on request their status. Not in OpenWhisk.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use actix_web::HttpResponse;
use futures_util::future::join;
use protocol::{
    EntityName, ErrorCode, FullyQualifiedName,
    app::App,
    entity::{Action, Entity},
};
use whisp_cluster::raft::PROPOSE_TIMEOUT;
use whisp_entities::{EntityError, resolved::ResolvedAction};
use whisp_gateway::Gateway;
use whisp_public_api::bodies::apps::{AppStatus, AppSummary, HostUrl};

use super::hosts::{short_name, url};
use crate::api::request::{body::blocking, collections, error::ApiError, extract::Call, respond};

/// The status is shown without tasks if their shard takes longer to answer.
const TASKS_TIMEOUT: Duration = Duration::from_secs(2);
/// The most unfinished tasks of a namespace that are counted.
const MAX_TASKS: usize = 1000;

/// `?status=`: 200 · 400 · 403 not the caller's · 404 no such app · 503.
pub async fn get(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.must_own(&name.path.namespace, &name)?;
    let (found, _) = call.state.entities.first_of([name.clone()].into()).await?;
    let Some(Entity::Action(action)) = found.first() else { return Err(ApiError::missing()) };
    let app = Hosts::of(call)?.describe(action).ok_or_else(|| {
        ApiError::new(ErrorCode::NotFound, format!("'{}' is an action, not an app.", short_name(&name)))
    })?;
    let namespace = name.path.namespace.clone();
    let apps = complete(call, &namespace, vec![(name, app)]).await?;
    Ok(respond::ok(&apps[0]))
}

/// All apps, newest first.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let (entities, hosts) = (&call.state.entities, Hosts::of(call)?);
    call.state.groups.up_to_date(PROPOSE_TIMEOUT).await?;
    let (meta, owner) = (call.state.groups.store().meta(), namespace.clone());
    let candidates = blocking(move || meta.app_candidates(&owner)).await?;
    let mut names = VecDeque::from(candidates.map_err(EntityError::from)?);
    let mut apps = Vec::new();
    while !names.is_empty() {
        let (found, rest) = entities.first_of(names).await?;
        names = rest;
        apps.extend(found.iter().filter_map(|entity| match entity {
            Entity::Action(action) => Some((action.fqn(), hosts.describe(action)?)),
            _ => None,
        }));
    }
    collections::document(call, &complete(call, &namespace, apps).await?).await
}

/// `GET …/appstats/[{package}/]{name}`: 200 · 400 not an app · 403 not the caller's · 404 no such action.
pub async fn stats(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    current_app(call, &name).await?;
    Ok(respond::ok(&call.state.services.apps.apps.stats(&name).await))
}

pub(crate) async fn current_app(call: &Call, name: &FullyQualifiedName) -> Result<Arc<ResolvedAction>, ApiError> {
    let current = call.state.entities.resolve(&call.caller.namespace, name).await?;
    if current.app.is_none() {
        return Err(ApiError::bad_request(format!("The action '{name}' is not an app.")));
    }
    Ok(current)
}

/// Adds what is not stored in the apps' actions.
async fn complete(
    call: &Call,
    namespace: &EntityName,
    apps: Vec<(FullyQualifiedName, AppSummary)>,
) -> Result<Vec<AppSummary>, ApiError> {
    let (names, mut apps): (Vec<_>, Vec<_>) = apps.into_iter().unzip();
    for (name, app) in names.iter().zip(&mut apps) {
        let summary = call.state.entities.rollout_summary(name).await?;
        app.serving = Some(summary.serving.map(|version| version.to_string()));
        app.candidate = summary.candidate.map(|version| version.to_string());
        app.weight = summary.weight;
        match call.state.entities.ingress(name.clone()).await {
            Ok(ingress) => {
                (app.access, app.https_redirect) = (Some(ingress.access.to_string()), Some(ingress.https_redirect))
            }
            // The app was deleted just now.
            Err(error) if error.code() == ErrorCode::NotFound => {}
            Err(error) => return Err(error.into()),
        }
        app.rollout = Some(summary.rollout);
    }
    if !call.query.boolean("status", false)? {
        return Ok(apps);
    }
    let statuses = call.state.services.apps.apps.statuses(namespace, &names);
    let tasks =
        tokio::time::timeout(TASKS_TIMEOUT, call.state.services.apps.tasks.tasks(namespace, None, None, MAX_TASKS));
    // Boxed to keep them out of every request's future.
    let (statuses, tasks) = Box::pin(join(statuses, tasks)).await;
    let tasks = tasks.ok().and_then(Result::ok);
    for (app, status) in apps.iter_mut().zip(statuses?) {
        let unfinished = tasks.as_ref().map(|tasks| tasks.iter().filter(|task| app.name == task.app).count());
        app.status = Some(AppStatus { unfinished_tasks: unfinished, ..status });
    }
    Ok(apps)
}

/// The host names of the caller's namespace.
struct Hosts<'a> {
    call: &'a Call,
    gateway: &'a Gateway,
    bound: Vec<(String, Arc<FullyQualifiedName>)>,
}

impl<'a> Hosts<'a> {
    fn of(call: &'a Call) -> Result<Self, ApiError> {
        let gateway = &call.state.services.gateway;
        let mut bound = gateway.hosts(&call.caller.namespace);
        // Domains come first: an app that has one is known by it.
        bound.sort_by_key(|(host, _)| !host.contains('.'));
        Ok(Self { call, gateway, bound })
    }

    /// `None` unless `action` is an app.
    fn describe(&self, action: &Action) -> Option<AppSummary> {
        let (app, name) = (App::of(action).ok()??, action.fqn());
        let own = self.bound.iter().filter(|(_, bound)| **bound == name);
        let host =
            |host: &str| HostUrl { host: host.to_owned(), url: url::of(self.call.request(), self.gateway, host) };
        let hosts: Vec<_> = own.map(|(name, _)| host(name)).collect();
        let closed_by = self.gateway.closing_api(&name, &name).map(|api| api.to_string());
        Some(AppSummary {
            name: short_name(&name),
            namespace: name.path.namespace.to_string(),
            form: app.form.as_str().to_owned(),
            kind: action.exec.kind().to_owned(),
            version: action.version.to_string(),
            updated: action.updated_ms,
            url: hosts.first().filter(|_| closed_by.is_none()).map(|host| host.url.clone()),
            hosts,
            closed_by,
            ..AppSummary::default()
        })
    }
}
