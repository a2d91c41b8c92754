//! Plans plain actions, with a build if they have something to install or compile.

use whisp_client::{
    Error,
    build::{self, BUILD_ANNOTATION, BUILT_ANNOTATION, BuildRequest, BuildSupport, NOTHING_TO_BUILD, PLAN_ANNOTATION},
};
use whisp_plan::BuildNeed;

use super::{
    plan::Planner,
    step::{Request, Step},
};
use crate::{
    manifest::with_keys,
    project::{Action, Entity, Spec},
};

impl Planner<'_> {
    pub(super) fn action(&mut self, entity: &Entity) -> Result<Option<Step>, Error> {
        let stored = self.stored_action(entity)?;
        let entity = self.with_image(entity, stored.as_ref().map(|(action, _)| action))?;
        let entity: &Entity = &entity;
        self.check_variable_files(entity, &super::variable_files::of_function(entity), stored.as_ref(), &|_| false);
        let Some(build) = self.build_request(entity) else { return Ok(self.action_step(entity, stored.as_ref())) };
        // Another client may have stored the same source without building it.
        let is_rebuilt = stored.as_ref().is_some_and(|(stored, _)| {
            build.no_cache || build.is_required() && !stored.annotation_map().contains_key(BUILT_ANNOTATION)
        });
        let force = self.force;
        self.force |= is_rebuilt;
        let step = self.action_step(entity, stored.as_ref());
        self.force = force;
        let Some(mut step) = step else { return Ok(None) };
        step.change.details.extend(is_rebuilt.then(|| "build".to_owned()));
        if build.builds() || build.is_required() || !build.programs.is_empty() {
            let support = self.host.client.build_support()?;
            self.check_build(entity, &build, &support);
            self.check_compiler(entity, &support);
        }
        let with_build = |request| match request {
            Request::Put(route, body) => Request::Build(route, body, build.clone()),
            other => other,
        };
        step.requests = step.requests.into_iter().map(with_build).collect();
        Ok(Some(step))
    }

    pub(super) fn check_build(&mut self, entity: &Entity, build: &BuildRequest, support: &BuildSupport) {
        if let Some(reason) = build::refusal(support, build) {
            self.problems.push(entity.at.problem(format!("`{}` needs a build. {reason}", entity.name)));
        }
    }

    fn check_compiler(&mut self, entity: &Entity, support: &BuildSupport) {
        let Spec::Action(action) = &entity.spec else { return };
        let kind = self.runtimes.resolve(&action.kind);
        if let Some(reason) = support.unbuildable.as_ref().and_then(|kinds| kinds.get(kind)) {
            self.problems
                .push(action.kind_at.problem(format!("the host cannot build source code for `{kind}`. {reason}")));
        }
    }

    fn build_request(&mut self, entity: &Entity) -> Option<BuildRequest> {
        let Spec::Action(action) = &entity.spec else { return None };
        let request = match entity.annotations.contains_key(BUILD_ANNOTATION) {
            true => Some(BuildRequest::new(BuildNeed::Compilation)),
            false => request_for(action),
        };
        let builds = request.as_ref().is_some_and(BuildRequest::builds);
        let has_secrets = build::secrets_in(entity.annotations.get(PLAN_ANNOTATION)).next().is_some();
        if has_secrets && !builds {
            self.problems.push(entity.at.problem(with_keys(NOTHING_TO_BUILD)));
        }
        let mut request = request?;
        request.programs.required = build::programs_in(entity.annotations.get(PLAN_ANNOTATION));
        let no_cache = self.no_cache && (builds || !request.programs.is_empty());
        Some(BuildRequest { has_secrets, no_cache, ..request })
    }
}

/// `None` without code.
pub(super) fn request_for(Action { kind, main, code, source, .. }: &Action) -> Option<BuildRequest> {
    Some(BuildRequest::for_action(kind, main.as_deref(), code.as_ref()?, source.as_deref()))
}
