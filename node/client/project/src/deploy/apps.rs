//! Plans apps: what differs as for any action, but stored through a rollout and with host names.

use std::sync::Arc;

use protocol::{RawJson, app::ANNOTATION};
use serde_json::{Map, Value};
use whisp_client::{
    Error,
    build::{self, BUILT_ANNOTATION, BuildSupport, PLAN_ANNOTATION},
    image::Image,
};

use super::{
    Operation,
    app_variables::KeptVariables,
    plan::Planner,
    step::{Request, Step},
};
use crate::{
    EntityKind,
    app::{
        is_app,
        release::{Release, remove_annotations},
        version_flags,
    },
    bundle::Bundle,
    host::{Parameter, Stored},
    manifest::with_keys,
    project::{App, Entity},
};

impl Planner<'_> {
    pub(super) fn app(&mut self, entity: &Entity, app: &App) -> Result<Option<Step>, Error> {
        let (host, name) = (self.host, &entity.name);
        let mut stored = self.stored_action(entity)?;
        if let Some((action, package)) = &mut stored {
            action.parameters = action.parameters.iter().map(Parameter::as_variable).collect();
            package.parameters = package.parameters.iter().map(Parameter::as_variable).collect();
        }
        let claims = self.host_names(entity, app, stored.is_some())?;

        let support = host.client.build_support()?;
        let previous = stored.as_ref().map(|(action, _)| action);
        let image = self.image(entity, previous)?;
        let Some(bundle) = self.fitted(entity, &support, previous, image) else {
            return Ok(None);
        };
        self.check_complete(entity, &bundle, stored.as_ref())?;
        let mut entity = entity.clone();
        entity.set_bundle(Arc::clone(&bundle));
        let mut kept = KeptVariables::default();
        if let Some((action, _)) = &mut stored {
            adopt_equivalent_settings(action, &entity);
            kept = KeptVariables::reconcile(&mut entity, action);
        }
        self.warnings.extend(kept.warning(name));
        let entity = &entity;
        self.check_variable_files(entity, &bundle.variable_files, stored.as_ref(), &|name| kept.has(name));

        let annotations = stored.iter().flat_map(|(stored, _)| stored.annotation_map()).collect::<Map<_, _>>();
        // `whisp app deploy` may have written them.
        let mut dropped = bundle.absent_annotations();
        dropped.retain(|key| annotations.contains_key(*key));
        let mut differences: Vec<String> = dropped.iter().map(|key| format!("annotation {key}")).collect();
        let build = bundle.build_request(self.no_cache);
        differences.extend((build.no_cache && stored.is_some()).then(|| "build".to_owned()));
        // The stored version may be a canary that gets no requests.
        if stored.is_some() && host.canary(&host.own(name))?.is_some_and(|canary| canary.candidate.weight == 0) {
            differences.push("not in service".to_owned());
        }
        let force = self.force;
        self.force |= !differences.is_empty() || kept.is_any_adopted;
        let step = self.action_step(entity, stored.as_ref());
        self.force = force;
        let mut step = match step {
            None if claims.is_empty() => return Ok(None),
            step => step.unwrap_or_else(|| Step::new(Operation::Update, EntityKind::Action, name, Vec::new())),
        };
        let release = match step.requests.pop() {
            Some(Request::Put(_, mut body)) => {
                self.check_build(entity, &build, &support);
                dropped.push(version_flags::ANNOTATION);
                remove_annotations(&mut body, &dropped);
                kept.add_to(&mut body, host, name)?;
                Some(Release {
                    name: name.clone(),
                    body,
                    bundle: Arc::clone(&bundle),
                    no_cache: self.no_cache,
                    is_update: stored.is_some(),
                    weight: None,
                    commit: None,
                    restriction: app.ingress.access,
                    if_match: stored.as_ref().and_then(|(stored, _)| stored.precondition()),
                })
            }
            _ => None,
        };
        let details = &mut step.change.details;
        differences.retain(|difference| !details.contains(difference));
        details.extend(differences);
        if details.is_empty() && kept.is_any_adopted {
            details.push("env".to_owned());
        }
        let form = |annotations: &Map<String, Value>| annotations.get(ANNOTATION).map(|app| app["form"].clone());
        if form(&annotations) != form(&entity.annotations) {
            details.insert(0, bundle.detected());
        }
        let command = bundle.processes.release.as_ref().filter(|_| release.is_some());
        details.extend(command.map(|command| format!("with the release command `{command}`")));
        details.extend(claims.iter().map(|claim| format!("host {claim}")));
        step.requests.push(Request::App { release, claims });
        Ok(Some(step))
    }

    /// The app's bundle for this host. `None` if a problem has been reported.
    fn fitted(
        &mut self,
        entity: &Entity,
        support: &BuildSupport,
        stored: Option<&Stored>,
        image: Option<Image>,
    ) -> Option<Arc<Bundle>> {
        let declared = entity.app()?.bundle.as_ref()?;
        let checked = stored.map_or(Ok(()), |stored| declared.check_keeps_web(&stored.annotation_map()));
        let fitted = checked.and_then(|()| Arc::clone(declared).fit(support));
        let mut bundle = fitted.map_err(|cause| self.problems.push(entity.at.problem(with_keys(&cause)))).ok()?;
        // An earlier deployment may have compiled the same source here.
        if let Some(stored) = stored.filter(|stored| !stored.annotation_map().contains_key(BUILT_ANNOTATION))
            && !(self.force || self.no_cache)
            && bundle.can_compile_here()
            && let Ok(local) = bundle.compiled_here(support)
            && local.code.as_deref() == stored.exec["code"].as_str()
        {
            bundle = Arc::new(local);
        }
        if let Some(image) = image {
            bundle = Arc::new(bundle.with_image(image));
        }
        let warnings = bundle.warnings_beyond(declared);
        self.warnings.extend(warnings.iter().map(|warning| entity.at.problem(with_keys(warning)).to_string()));
        Some(bundle)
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

/// Keeps the comparison from reporting settings that change nothing. Release 0.3 stored none, and an export adds the
/// kind that the app already has.
fn adopt_equivalent_settings(stored: &mut Stored, entity: &Entity) {
    let Some(declared) = entity.annotations.get(PLAN_ANNOTATION) else { return };
    let mut annotations = stored.annotation_map();
    let is_equivalent = match annotations.remove(PLAN_ANNOTATION) {
        Some(Value::Object(mut settings)) => {
            settings.insert("kind".to_owned(), stored.exec["kind"].clone());
            Some(&settings) == declared.as_object()
        }
        Some(_) => false,
        None => {
            annotations.contains_key(BUILT_ANNOTATION)
                && build::secrets_in(Some(declared)).next().is_none()
                && build::programs_in(Some(declared)).is_empty()
        }
    };
    if is_equivalent {
        let (key, value) = (PLAN_ANNOTATION.to_owned(), RawJson::checked(&declared.to_string()));
        stored.annotations.retain(|annotation| annotation.key != key);
        stored.annotations.push(Parameter { key, value, init: false, encryption: None });
    }
}
