//! Plans deletions. It works from listings, which also show bindings whose package is gone.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use protocol::annotations::EXEC;
use serde_json::Value;
use whisp_api_spec::swagger::protection::has_api_policies;
use whisp_client::{Error, Route};

use super::{
    Operation, Plan, closing, dependents,
    step::{Request, Step},
};
use crate::{
    EntityKind, Project,
    app::{
        hosts::{Hosts, stays_reserved},
        is_app,
    },
    host::{self, Host, Stored},
    marker::{self, SWAGGER_MARKER},
    project::{Entity, Id, Spec, split_package},
    swagger,
};

/// Which entities to delete.
#[derive(Clone, Copy)]
pub(super) enum Selection<'a> {
    /// Those that the project declares.
    Declared,
    /// Those that belong to the project of this name, which no longer declares them.
    Abandoned(&'a str),
    Listed(&'a BTreeSet<Id>),
}

struct Remover<'a> {
    host: &'a Host,
    project: &'a Project,
    declared: HashMap<Id, &'a Entity>,
    selection: Selection<'a>,
    /// The actions that the stored APIs close, as [`closing::closed_names`] has them.
    closed: BTreeSet<String>,
    plan: Plan,
}

/// The steps are in the reverse order of deployment, so the APIs go last if they close an action that is deleted.
pub(super) fn plan(host: &Host, project: &Project, selection: Selection<'_>) -> Result<Plan, Error> {
    let declared = project.entities.iter().map(|entity| (entity.id(), entity)).collect();
    let mut remover = Remover { host, project, declared, selection, closed: BTreeSet::new(), plan: Plan::default() };
    let mut actions = host.list("actions")?;
    remover.gateway(&actions)?;
    for (name, stored) in host.list("rules")? {
        remover.entity(EntityKind::Rule, &name, &stored);
    }
    for (name, stored) in host.list("triggers")? {
        remover.entity(EntityKind::Trigger, &name, &stored);
    }
    let apps: Vec<String> = actions.iter().filter(|(_, stored)| is_app(stored)).map(|(name, _)| name.clone()).collect();
    actions.retain(|name, stored| {
        let is_sequence = stored.annotation_map().get(EXEC).is_some_and(|kind| kind == "sequence");
        !remover.entity(if is_sequence { EntityKind::Sequence } else { EntityKind::Action }, name, stored)
    });
    for app in apps.iter().filter(|app| !actions.contains_key(*app)) {
        remover.plan.warnings.extend(Hosts::read(host)?.of(app).map(|claim| stays_reserved(&claim.host)));
    }
    for (name, stored) in host.list("packages")? {
        let kind = if stored.provider().is_some() { EntityKind::Binding } else { EntityKind::Package };
        let remaining = actions.keys().find(|action| split_package(action).0 == name);
        if let (true, Some(action)) = (remover.entity(kind, &name, &stored), remaining) {
            remover.plan.steps.pop();
            remover.plan.warnings.push(format!("the package {name} is kept, because it still has the action {action}"));
        }
    }
    remover.plan.steps.sort_by_key(|step| std::cmp::Reverse(step.change.entity));
    if remover.plan.steps.iter().any(|step| closing::is_for_any(step, &remover.closed)) {
        remover.plan.steps.sort_by_key(|step| matches!(step.change.entity, EntityKind::Route | EntityKind::Api));
    }
    Ok(remover.plan)
}

impl Remover<'_> {
    /// Adds a step if the entity is selected, and returns whether it did.
    fn entity(&mut self, kind: EntityKind, name: &str, stored: &Stored) -> bool {
        let annotations = stored.annotation_map();
        let owner = marker::owner(&annotations);
        if !self.is_selected(kind, name, owner) {
            return false;
        }
        let feed = stored.feed(&self.host.namespace).filter(|_| kind == EntityKind::Trigger);
        let delete = Request::Delete(host::route(kind.collection(), &self.host.own(name)));
        let requests = feed.map(Request::StopFeed).into_iter().chain([delete]).collect();
        self.add(kind, name, owner, requests).is_app = kind == EntityKind::Action && is_app(stored);
        true
    }

    fn is_selected(&mut self, kind: EntityKind, name: &str, owner: Option<&str>) -> bool {
        let id = (kind.collection(), name.to_owned());
        match self.selection {
            Selection::Listed(ids) => ids.contains(&id),
            Selection::Abandoned(project) => owner == Some(project) && !self.declared.contains_key(&id),
            Selection::Declared if !self.declared.contains_key(&id) => false,
            Selection::Declared => {
                let other =
                    owner.filter(|owner| self.project.declared_name.as_deref().is_some_and(|own| own != *owner));
                let warning =
                    |other| format!("the {kind} {name} is kept, because the project {other} deployed it last");
                self.plan.warnings.extend(other.map(warning));
                other.is_none()
            }
        }
    }

    /// A route has no annotations, so it belongs to the project of its Swagger document or of its action.
    fn gateway(&mut self, actions: &BTreeMap<String, Stored>) -> Result<(), Error> {
        let is_gateway = |id: &Id| matches!(id.0, "routes" | "apis");
        let is_undeploy = matches!(self.selection, Selection::Declared);
        match self.selection {
            Selection::Declared if !self.declared.keys().any(is_gateway) => return Ok(()),
            Selection::Listed(ids) if !ids.iter().any(is_gateway) => return Ok(()),
            _ => {}
        }
        for (base_path, api) in self.host.apis()? {
            let delete = self.host.gateway("deleteApi.http").query("basepath", &base_path);
            self.closed.extend(closing::closed_names(&api.document, &self.host.namespace));
            let api_owner = api.document[SWAGGER_MARKER]["name"].as_str();
            let has_routes = (self.project.entities.iter())
                .any(|entity| matches!(&entity.spec, Spec::Route(route) if route.base_path == base_path));
            if !has_routes && self.is_selected(EntityKind::Api, &base_path, api_owner) {
                self.add(EntityKind::Api, &base_path, api_owner, vec![Request::Delete(delete)]);
                continue;
            }
            if self.declared.contains_key(&("apis", base_path.clone())) {
                continue;
            }
            let first_step = self.plan.steps.len();
            for operation in swagger::operations_to_delete(&api.document) {
                let action = operation.action_in(&self.host.namespace);
                let annotations = action.as_ref().and_then(|name| actions.get(name)).map(Stored::annotation_map);
                let owner = api_owner.or_else(|| marker::owner(annotations.as_ref()?));
                if !self.is_selected(EntityKind::Route, &operation.name, owner) {
                    continue;
                }
                let declared = self.declared.get(&("routes", operation.name.clone())).map(|entity| &entity.spec);
                if is_undeploy
                    && !matches!(declared, Some(Spec::Route(route)) if Some(&route.action.name) == action.as_ref())
                {
                    self.plan
                        .warnings
                        .push(format!("the route {} is kept, because it has another action", operation.name));
                    continue;
                }
                let delete = delete.clone().query("relpath", operation.path).query("operation", operation.method);
                self.add(EntityKind::Route, &operation.name, owner, vec![Request::Delete(delete)]);
            }
            let takes_all_routes = self.plan.steps.len() - first_step == swagger::operations(&api.document).count();
            let is_own =
                api_owner.is_none_or(|owner| self.project.declared_name.as_deref().is_none_or(|own| own == owner));
            if is_undeploy && has_routes && takes_all_routes && is_own {
                self.whole_api(&base_path, &api.document, first_step, delete);
            }
        }
        Ok(())
    }

    /// Lets the steps from `first_step`, which delete all routes of an API, `delete` it as a whole instead. Otherwise the
    /// gateway would keep its keys and policies.
    fn whole_api(&mut self, base_path: &str, document: &Value, first_step: usize, delete: Route) {
        let Some((first, others)) = self.plan.steps[first_step..].split_first_mut() else {
            self.add(
                EntityKind::Api,
                base_path,
                document[SWAGGER_MARKER]["name"].as_str(),
                vec![Request::Delete(delete)],
            );
            return;
        };
        first.requests = vec![Request::Delete(delete)];
        others.iter_mut().for_each(|step| step.requests.clear());
        if has_api_policies(document) {
            self.plan
                .warnings
                .push(format!("the API {base_path} ends with its routes, and so do its keys and policies"));
        }
    }

    fn add(&mut self, kind: EntityKind, name: &str, owner: Option<&str>, requests: Vec<Request>) -> &mut Step {
        let mut step = Step::new(Operation::Delete, kind, name, requests);
        step.losses.extend(self.project.other_than_itself(owner).map(|owner| dependents::takeover(kind, name, owner)));
        let index = self.plan.steps.len();
        self.plan.steps.push(step);
        &mut self.plan.steps[index]
    }
}
