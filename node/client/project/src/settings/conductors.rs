//! Finds the conductors that would refuse every request or event which a project sends them.

use std::collections::HashSet;

use whisp_public_api::settings::{PROTECT_PARAMETERS, RAW_HTTP, conductor};

use super::annotations_of;
use crate::{
    problem::Problem,
    project::{Entity, Reference, Spec},
};

/// The problem of a web sequence, or a rule of a webhook, that leads to a conductor without `conductor-inputs`. A node
/// checks only the web action itself, because the others can change later.
pub(crate) fn unlisted_conductor(entity: &Entity, entities: &[Entity]) -> Option<Problem> {
    let find = |reference: &Reference| {
        entities.iter().find(|other| reference.namespace.is_none() && other.name == reference.name)
    };
    let is_protected = |entity: &Entity| {
        let annotations = annotations_of(entity);
        PROTECT_PARAMETERS.is_on(&annotations) && !RAW_HTTP.is_on(&annotations)
    };
    let first = match &entity.spec {
        Spec::Sequence(_) if entity.is_web() && is_protected(entity) => entity,
        Spec::Rule { trigger, action, .. } if find(trigger).is_some_and(is_protected) => find(action)?,
        _ => return None,
    };
    let (mut pending, mut seen) = (vec![first], HashSet::new());
    while let Some(step) = pending.pop() {
        match &step.spec {
            Spec::Sequence(components) if seen.insert(&step.name) => pending.extend(components.iter().filter_map(find)),
            Spec::Action(_) if conductor::lacks_list(&annotations_of(step)) => {
                return Some(step.at.problem(format!(
                    "`{}` passes input from outside to the conductor `{}`, which could take it for its state; list the \
                     names that it accepts in its annotation `conductor-inputs`",
                    entity.name, step.name
                )));
            }
            _ => {}
        }
    }
    None
}
