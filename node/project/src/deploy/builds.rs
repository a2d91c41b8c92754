//! Plans plain actions, with a build if they have something to install or compile.

use whisp_client::{
    Error,
    build::{self, BUILD_ANNOTATION, BUILT_ANNOTATION, Need},
};

use super::{
    plan::Planner,
    step::{Request, Step},
};
use crate::project::{Action, Entity, Spec};

impl Planner<'_> {
    pub(super) fn action(&mut self, entity: &Entity) -> Result<Option<Step>, Error> {
        let (stored, need) = (self.stored_action(entity)?, need(entity));
        // Another client may have stored the same source without building it.
        let lacks_build = need == Need::Compilation
            && stored.as_ref().is_some_and(|(stored, _)| !stored.annotation_map().contains_key(BUILT_ANNOTATION));
        let force = self.force;
        self.force |= lacks_build;
        let step = self.action_step(entity, stored.as_ref());
        self.force = force;
        let Some(mut step) = step else { return Ok(None) };
        step.change.details.extend(lacks_build.then(|| "build".to_owned()));
        if need == Need::Compilation
            && let Some(reason) = build::obstacle(&self.host.client)?
        {
            self.problems.push(entity.at.problem(format!("`{}` needs a build. {reason}", entity.name)));
        }
        let with_build = |request| match request {
            Request::Put(route, body) if need != Need::Nothing => Request::Build(route, body, need),
            other => other,
        };
        step.requests = step.requests.into_iter().map(with_build).collect();
        Ok(Some(step))
    }
}

fn need(entity: &Entity) -> Need {
    match &entity.spec {
        Spec::Action(_) if entity.annotations.contains_key(BUILD_ANNOTATION) => Need::Compilation,
        Spec::Action(Action { kind, main, code: Some(code), source, .. }) => {
            Need::of(kind, main.as_deref(), code, source.as_deref())
        }
        _ => Need::Nothing,
    }
}
