//! Checks the annotations of a project's entities against the declared settings.

mod conductors;

use protocol::{
    RawJson,
    app::Form,
    entity::{Parameter, Parameters},
};
use whisp_client::{platform, scalars};
use whisp_public_api::settings::{self, Annotated, Subject};

pub(crate) use self::conductors::unlisted_conductor;
use crate::{
    problem::Problem,
    project::{Entity, Spec},
};

/// Finds the annotations that the manifest gives `entity`, and that have no effect. Evident mistakes are `problems`.
pub(crate) fn check(entity: &Entity, warnings: &mut Vec<Problem>, problems: &mut Vec<Problem>) {
    let annotations = annotations_of(entity);
    let Some(subject) = subject(entity, &annotations) else { return };
    for (key, at) in &entity.annotation_lines {
        let Some(message) = settings::warning(key, &subject) else { continue };
        if settings::is_mistake(key, &subject) && !platform::is_wsk() {
            problems.push(at.problem(message));
        } else {
            warnings.push(at.problem(message));
        }
    }
}

/// The annotations for which a node would refuse `entity`.
pub(crate) fn refusals(entity: &Entity) -> Vec<Problem> {
    let annotations = annotations_of(entity);
    let Some(subject) = subject(entity, &annotations) else { return Vec::new() };
    let locate = |(key, text): (&str, String)| entity.annotation_lines.get(key).unwrap_or(&entity.at).problem(text);
    settings::refusals(&subject).map(locate).collect()
}

fn annotations_of(entity: &Entity) -> Parameters {
    let raw = |value| RawJson::checked(&scalars::to_string(value));
    entity.annotations.iter().map(|(key, value)| Parameter::new(key.clone(), raw(value))).collect()
}

fn subject<'a>(entity: &'a Entity, annotations: &'a Parameters) -> Option<Subject<'a>> {
    let annotated = match &entity.spec {
        Spec::Action(_) if entity.app().is_some() => Annotated::App,
        Spec::Action(_) => Annotated::Function,
        Spec::Sequence(_) => Annotated::Sequence,
        Spec::Package { .. } => Annotated::Package,
        Spec::Binding(_) => Annotated::Binding,
        Spec::Trigger(_) => Annotated::Trigger,
        Spec::Rule { .. } => Annotated::Rule,
        Spec::Route(_) | Spec::Api(_) => return None,
    };
    let mut subject = Subject { is_complete: true, ..Subject::new(annotated, annotations) };
    if let Spec::Action(action) = &entity.spec {
        let instances = action.limits.iter().find(|limit| limit.kind.member == "instances");
        let bundle = action.app.as_ref().and_then(|app| app.bundle.as_ref());
        subject.kind = Some(action.kind.as_str()).filter(|kind| !kind.is_empty());
        subject.instances = instances.and_then(|limit| limit.value.try_into().ok());
        subject.is_static_site = bundle.is_some_and(|bundle| bundle.app.form == Form::Static);
    }
    Some(subject)
}
