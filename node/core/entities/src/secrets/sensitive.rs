//! Decides which of an action's values a notice must not show.

use serde_json::Value;

use crate::{actions::COMPONENTS_PARAMETER, encryption::Keyring, resolved::ResolvedAction};

/// A shorter parameter is more likely a word of the message than a password.
const MIN_PARAMETER_BYTES: usize = 8;

/// The action's secrets, and the strings in its parameters. Code never gets a parameter that `keyring` cannot decrypt.
pub fn sensitive_values(action: &ResolvedAction, keyring: &Keyring) -> Vec<String> {
    let secrets = action.secrets.iter().flat_map(|secrets| secrets.variables.iter().flatten());
    let mut values: Vec<String> = secrets.map(|(_, value)| value.clone()).collect();
    let parameters = action.parameters.0.iter().filter(|parameter| parameter.key != COMPONENTS_PARAMETER);
    for value in parameters.flat_map(|parameter| keyring.unlock(parameter)) {
        add_strings(value.read().unwrap_or_default(), &mut values);
    }
    values
}

/// The strings in a run's `arguments`, which include the parameters of its trigger and those that were bound when it was
/// queued. The member `error` is left out, because it is a message that code passes on.
pub fn sensitive_arguments(arguments: &str) -> Vec<String> {
    let mut arguments: Value = serde_json::from_str(arguments).unwrap_or_default();
    if let Value::Object(members) = &mut arguments {
        members.remove("error");
    }
    let mut values = Vec::new();
    add_strings(arguments, &mut values);
    values
}

fn add_strings(value: Value, strings: &mut Vec<String>) {
    match value {
        Value::String(text) if text.len() >= MIN_PARAMETER_BYTES => strings.push(text),
        Value::Array(items) => items.into_iter().for_each(|item| add_strings(item, strings)),
        Value::Object(members) => members.into_values().for_each(|member| add_strings(member, strings)),
        _ => {}
    }
}
