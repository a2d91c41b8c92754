//! Relates the entities of a manifest to each other. References that lead out of it are checked against the host later.

use std::collections::{HashMap, HashSet};

use protocol::annotations::{REQUIRE_WHISK_AUTH, WEB_EXPORT};
use serde_json::Value;

use super::{actions::Web, protection};
use crate::{
    problem::{Problem, suggestion},
    project::{Entity, EntityKind, Project, Spec, arguments, split_package},
};

/// Reports conflicts, completes routes and feeds, and sorts the entities into the order of deployment.
pub(super) fn link(project: &mut Project, problems: &mut Vec<Problem>) {
    project.entities.sort_by_key(Entity::kind);
    check_names(&project.entities, problems);
    link_routes(project, problems);
    link_feeds(&mut project.entities);
    protection::protect_parameters(&mut project.entities);
    project.warnings.extend(protection::unprotected_inputs(&project.entities));
    order_sequences(&mut project.entities, problems);
}

/// Packages, triggers, rules and the actions outside packages share the names of a namespace.
fn check_names(entities: &[Entity], problems: &mut Vec<Problem>) {
    let mut seen: HashMap<&str, &Entity> = HashMap::new();
    for entity in entities {
        if let Some(first) = seen.insert(&entity.name, entity) {
            let (name, kind, at) = (&entity.name, first.kind(), &first.at);
            let is_alarm = matches!(&entity.spec, Spec::Trigger(Some(feed)) if feed.action.name == "alarms/alarm");
            let hint =
                if is_alarm && kind == EntityKind::Action { ", or give the action a `schedule` instead" } else { "" };
            problems
                .push(entity.at.problem(format!("`{name}` is also the name of the {kind} at {at}; change one{hint}")));
        }
    }
    for entity in entities {
        if let Spec::Route(route) = &entity.spec
            && let Some(api) = seen.get(route.base_path.as_str())
        {
            let message = format!("the Swagger file at {} has the same base path; move this route there", api.at);
            problems.push(entity.at.problem(message));
        }
    }
}

/// As in wskdeploy, a route makes its action a web action, and passes that action's secret. An app stays one.
fn link_routes(project: &mut Project, problems: &mut Vec<Problem>) {
    let first_route = project.entities.partition_point(|entity| entity.kind() < EntityKind::Route);
    let (others, routes) = project.entities.split_at_mut(first_route);
    let actions = others.iter_mut().filter(|entity| entity.kind().collection() == "actions");
    let mut actions: HashMap<String, &mut Entity> = actions.map(|action| (action.name.clone(), action)).collect();
    for entity in routes {
        let Spec::Route(route) = &mut entity.spec else { continue };
        let name = &route.action.name;
        let Some(action) = actions.get_mut(name).filter(|_| route.action.namespace.is_none()) else {
            let similar = suggestion(name, actions.keys().map(String::as_str));
            problems.push(entity.at.problem(format!("the manifest has no action `{}`{similar}", route.action)));
            continue;
        };
        let is_app = matches!(&action.spec, Spec::Action(action) if action.app.is_some());
        if route.response.is_empty() {
            route.response = if is_app { "http" } else { "json" }.to_owned();
        }
        if is_app {
            if route.response != "http" {
                let message = format!("`{name}` is an app, which makes its own responses; remove `response`");
                problems.push(entity.at.problem(message));
            }
        } else if !action.annotations.contains_key(WEB_EXPORT) {
            Web::Yes.annotate(&mut action.annotations);
            let message = format!("`{name}` becomes a web action because a route uses it; add `web: true` to confirm");
            project.warnings.push(action.at.problem(message));
        } else if !action.is_web() {
            problems.push(entity.at.problem(format!("a route needs a web action; give `{name}` `web: true`")));
        }
        let secret = action.annotations.get(REQUIRE_WHISK_AUTH).filter(|secret| !secret.is_boolean());
        route.secret = secret.cloned().unwrap_or(Value::Null);
    }
}

fn link_feeds(entities: &mut [Entity]) {
    let package_count = entities.partition_point(|entity| entity.kind() <= EntityKind::Binding);
    let (packages, others) = entities.split_at_mut(package_count);
    for entity in others {
        if let Spec::Trigger(Some(feed)) = &mut entity.spec
            && feed.action.namespace.is_none()
            && let Some(package) = packages.iter().find(|package| package.name == split_package(&feed.action.name).0)
        {
            feed.inherited = arguments(&package.parameters);
        }
    }
}

/// A host accepts a sequence only once its components exist.
fn order_sequences(entities: &mut Vec<Entity>, problems: &mut Vec<Problem>) {
    // A binding to a package of this project is another name for that package's sequences.
    let providers: HashMap<String, String> = (entities.iter())
        .filter_map(|entity| match &entity.spec {
            Spec::Binding(provider) if provider.namespace.is_none() => {
                Some((entity.name.clone(), provider.name.clone()))
            }
            _ => None,
        })
        .collect();
    let uses_any = |entity: &Entity, names: &HashSet<String>| {
        let Spec::Sequence(components) = &entity.spec else { return false };
        components.iter().filter(|component| component.namespace.is_none()).any(|component| {
            let (package, name) = split_package(&component.name);
            let bound = providers.get(package).map(|provider| format!("{provider}/{name}"));
            names.contains(bound.as_ref().unwrap_or(&component.name))
        })
    };
    let (mut waiting, mut ordered): (Vec<_>, Vec<_>) =
        entities.drain(..).partition(|entity| entity.kind() == EntityKind::Sequence);
    while !waiting.is_empty() {
        let names: HashSet<String> = waiting.iter().map(|entity| entity.name.clone()).collect();
        let count = ordered.len();
        ordered.extend(waiting.extract_if(.., |entity| !uses_any(entity, &names)));
        if ordered.len() == count {
            for entity in &waiting {
                problems.push(entity.at.problem(format!("the steps of the sequence `{}` form a cycle", entity.name)));
            }
            ordered.append(&mut waiting);
        }
    }
    ordered.sort_by_key(Entity::kind);
    *entities = ordered;
}
