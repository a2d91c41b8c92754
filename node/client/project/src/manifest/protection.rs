//! Annotations that ask for protection.

use std::{collections::HashMap, iter::successors};

use protocol::annotations::FINAL;
use serde_json::Value;
use whisp_client::protection;
use whisp_public_api::settings::PROTECT_PARAMETERS;

use crate::{
    problem::Problem,
    project::{Entity, Spec, split_package},
};

/// Whether a manifest may give `require-whisk-auth` this value.
pub(crate) fn is_secret(value: &Value) -> bool {
    value.is_boolean()
        || whisp_client::scalars::number_text(value).is_some()
        || value.as_str().is_some_and(|text| !text.is_empty())
}

/// Gives web actions and webhooks `protect-parameters`, unless the manifest decides otherwise.
pub(super) fn protect_parameters(entities: &mut [Entity]) {
    for entity in entities {
        let annotation = |key: &str| entity.annotations.get(key).cloned();
        let is_wanted = match &entity.spec {
            Spec::Trigger(Some(feed)) => protection::suits_feed(&feed.action.name),
            Spec::Sequence(_) => protection::is_missing_on_action(true, annotation),
            Spec::Action(_) => protection::is_missing_on_action(false, annotation),
            _ => false,
        };
        if is_wanted {
            entity.annotations.entry(PROTECT_PARAMETERS.name).or_insert(Value::Bool(true));
        }
    }
}

/// Warns of each web sequence whose callers can replace inputs of its first step, which happens only under the name
/// `wskdeploy`. The sequence's own `final` covers only the inputs of its package.
pub(super) fn unprotected_inputs(entities: &[Entity]) -> Vec<Problem> {
    let by_name: HashMap<&str, &Entity> = entities.iter().map(|entity| (entity.name.as_str(), entity)).collect();
    let first_step = |entity: &&Entity| {
        let Spec::Sequence(components) = &entity.spec else { return None };
        let first = components.first().filter(|first| first.namespace.is_none())?;
        by_name.get(first.name.as_str()).copied()
    };
    let warning = |sequence: &Entity| {
        // The bound ends a cycle, which is reported elsewhere.
        let step = successors(first_step(&sequence), first_step).take(entities.len()).last()?;
        let package = by_name.get(split_package(&sequence.name).0);
        let is_covered = |key: &String| package.is_some_and(|package| package.parameters.contains_key(key));
        let (input, _) = step.parameters.iter().find(|(key, input)| !input.value.is_null() && !is_covered(key))?;
        let message = format!(
            "callers of the web sequence `{}` can replace the input `{input}` of `{}`; give that action the annotation \
             `final: true`, or `final: false` to confirm",
            sequence.name, step.name
        );
        (!step.annotations.contains_key(FINAL)).then(|| step.at.problem(message))
    };
    let is_undecided = |entity: &&Entity| entity.is_web() && !entity.annotations.contains_key(PROTECT_PARAMETERS.name);
    entities.iter().filter(is_undecided).filter_map(warning).collect()
}
