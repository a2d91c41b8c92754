//! Plans apps: what differs as for any action, but stored through a rollout and with host names.

use protocol::app::ANNOTATION;
use serde_json::{Map, Value, json};
use whisp_client::{Error, build::BUILD_ANNOTATION};

use super::{
    Operation,
    plan::Planner,
    step::{Request, Step},
};
use crate::{
    EntityKind,
    app::{hosts::Hosts, is_app, release::Release},
    host::{Parameter, Stored},
    project::{App, Entity},
};

impl Planner<'_> {
    pub(super) fn app(&mut self, entity: &Entity, app: &App) -> Result<Option<Step>, Error> {
        let (host, name) = (self.host, &entity.name);
        let hosts = Hosts::read(host)?;
        let mut stored = self.stored_action(entity)?;
        if let Some((action, package)) = &mut stored {
            action.parameters = action.parameters.iter().map(Parameter::as_variable).collect();
            package.parameters = package.parameters.iter().map(Parameter::as_variable).collect();
        }
        let claims = hosts.missing(host, name, app.hosts.as_deref(), stored.is_some())?.unwrap_or_else(|cause| {
            self.problems.push(entity.at.problem(cause));
            Vec::new()
        });
        if let Some(wanted) = app.hosts.as_ref().filter(|wanted| !wanted.is_empty()) {
            for claim in hosts.of(name).filter(|claim| !wanted.iter().any(|name| claim.is(name))) {
                let other = &claim.host;
                self.warnings.push(format!("app {name} is also at {other}; `whisp app host remove {other}` ends that"));
            }
        }

        let mut differences = Vec::new();
        let annotations = stored.iter().flat_map(|(stored, _)| stored.annotation_map()).collect::<Map<_, _>>();
        // `whisp app deploy` may have named a build command.
        let drops_build =
            annotations.contains_key(BUILD_ANNOTATION) && !entity.annotations.contains_key(BUILD_ANNOTATION);
        differences.extend(drops_build.then(|| format!("annotation {BUILD_ANNOTATION}")));
        // An interrupted deployment leaves its version stored, but without requests.
        if stored.is_some() && host.canary(&host.own(name))?.is_some_and(|canary| canary.candidate.weight == 0) {
            differences.push("not in service".to_owned());
        }
        let force = self.force;
        self.force |= !differences.is_empty();
        let step = self.action_step(entity, stored.as_ref());
        self.force = force;
        let mut step = match step {
            None if claims.is_empty() => return Ok(None),
            step => step.unwrap_or_else(|| Step::new(Operation::Update, EntityKind::Action, name, Vec::new())),
        };
        let release = match step.requests.pop() {
            Some(Request::Put(_, mut body)) => {
                if drops_build {
                    let removed = body["delAnnotations"].as_array().into_iter().flatten().cloned();
                    body["delAnnotations"] = removed.chain([json!(BUILD_ANNOTATION)]).collect();
                }
                Some(Release {
                    name: name.clone(),
                    body,
                    build: app.needs_build,
                    is_detected_site: app.is_detected_site,
                    is_update: stored.is_some(),
                    weight: None,
                })
            }
            _ => None,
        };
        let details = &mut step.change.details;
        differences.retain(|difference| !details.contains(difference));
        details.extend(differences);
        let form = |annotations: &Map<String, Value>| annotations.get(ANNOTATION).map(|app| app["form"].clone());
        if form(&annotations) != form(&entity.annotations) {
            details.insert(0, app.detected.clone());
        }
        details.extend(claims.iter().map(|claim| format!("host {claim}")));
        step.requests.push(Request::App { release, claims });
        Ok(Some(step))
    }

    /// Reports an app that would replace a plain action, or the reverse.
    pub(super) fn check_replacement(&mut self, entity: &Entity, stored: &Stored) {
        let (noun, command) =
            match (entity.app().is_some() || entity.annotations.contains_key(ANNOTATION), is_app(stored)) {
                (true, false) => ("a plain action", "action"),
                (false, true) => ("an app", "app"),
                _ => return,
            };
        let name = &entity.name;
        let message =
            format!("`{name}` is {noun} on the host; rename this one, or run `whisp {command} delete {name}`");
        self.problems.push(entity.at.problem(message));
    }
}
