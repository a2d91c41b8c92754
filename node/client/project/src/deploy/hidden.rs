//! What a key below the role `deployer` cannot compare.

use serde_json::Value;

use crate::{
    host::{HIDDEN, Parameter, Stored},
    project::Entity,
};

/// Gives the hidden values of `stored` those of `entity`, so that they count as unchanged. Returns the warning.
pub(super) fn assume_unchanged(entity: &Entity, stored: &mut Stored) -> Option<String> {
    let inputs = replace(&mut stored.parameters, |key| entity.parameters.get(key).map(|input| &input.value));
    let annotations = replace(&mut stored.annotations, |key| entity.annotations.get(key));
    let names: Vec<String> = inputs
        .iter()
        .map(|key| format!("input {key}"))
        .chain(annotations.iter().map(|key| format!("annotation {key}")))
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "{} {}: comparing hidden values needs the role 'deployer' ({})",
            entity.kind(),
            entity.name,
            names.join(", ")
        )
    })
}

/// Returns the keys.
fn replace<'a>(stored: &mut [Parameter], declared: impl Fn(&str) -> Option<&'a Value>) -> Vec<String> {
    let mut keys = Vec::new();
    for parameter in stored.iter_mut().filter(|parameter| parameter.json() == HIDDEN) {
        if let Some(value) = declared(&parameter.key) {
            parameter.value = protocol::RawJson::checked(&whisp_client::scalars::to_string(value));
            keys.push(parameter.key.clone());
        }
    }
    keys
}
