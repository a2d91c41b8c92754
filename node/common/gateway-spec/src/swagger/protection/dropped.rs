//! Refuses a document that weakens an operation's policy without saying so. It may be an outdated file, or the output of
//! `wsk api get`, which drops the `security` of operations.

use serde_json::{Map, Value, json};

use super::{DELETED, list, members, operation_name, operations};

/// Refuses `after` if it admits more callers than `before` to an operation for which it states no `security`.
///
/// # Errors
/// The text for the document's author.
pub(super) fn check_dropped_security(before: &Value, after: &Value) -> Result<(), String> {
    let Some(names) = list(&weakened(before, after)) else { return Ok(()) };
    Err(if is_silent(after) {
        format!(
            "The API requires a key or token, but the new document would let anyone call {names}. Keep its \
             'securityDefinitions' and 'security', or end the policy with \"security\": [] at the top of the document."
        )
    } else {
        format!(
            "The new document lacks the 'security' of {names}, so more callers would pass. `wsk api get` drops that \
             member; export with `whisp api get`. To change the policy on purpose, state the operation's 'security', which \
             is [] for a public one."
        )
    })
}

/// Lets `after` pass [`check_dropped_security`] with its meaning unchanged.
pub(super) fn state_security(before: &Value, after: &mut Value) {
    let (names, inherited) = (weakened(before, after), inherited(after));
    if !names.is_empty() && is_silent(after) {
        after["security"] = json!([]);
        return;
    }
    for (path, item) in after.get_mut("paths").and_then(Value::as_object_mut).into_iter().flatten() {
        for (verb, operation) in item.as_object_mut().into_iter().flatten() {
            if names.contains(&operation_name(path, verb)) {
                operation["security"] = inherited.clone().into();
            }
        }
    }
}

/// The operations without `security` that lose all of the API's definitions, or their own requirement of one that remains.
fn weakened(before: &Value, after: &Value) -> Vec<String> {
    let ends_all = is_silent(after) && has_definitions(before);
    let (earlier, inherited) = (operations(before), inherited(after));
    let is_weakened = |own: &Vec<Value>| {
        let is_defined = own.iter().flat_map(members).any(|(name, _)| !after["securityDefinitions"][name].is_null());
        is_defined && !implies(&inherited, own)
    };
    let has_dropped = |(name, operation): &(String, &Value)| {
        let own = earlier.get(name).copied().unwrap_or(&before[DELETED][name])["security"].as_array();
        operation["security"].is_null() && (ends_all && !own.is_some_and(Vec::is_empty) || own.is_some_and(is_weakened))
    };
    operations(after).into_iter().filter(has_dropped).map(|(name, _)| name).collect()
}

/// The `security` of an operation that states none.
pub(super) fn inherited(swagger: &Value) -> Vec<Value> {
    let all: Map<_, _> = members(&swagger["securityDefinitions"]).map(|(name, _)| (name.clone(), json!([]))).collect();
    swagger["security"].as_array().cloned().unwrap_or_else(|| vec![all.into()])
}

fn is_silent(swagger: &Value) -> bool {
    swagger["security"].is_null() && !has_definitions(swagger)
}

fn has_definitions(swagger: &Value) -> bool {
    members(&swagger["securityDefinitions"]).next().is_some()
}

/// Whether every caller whom the `security` list `given` admits is also admitted by `required`.
pub(super) fn implies(given: &[Value], required: &[Value]) -> bool {
    let is_admitted = |given: &Value| required.is_empty() || required.iter().any(|required| satisfies(given, required));
    if given.is_empty() { is_admitted(&Value::Null) } else { given.iter().all(is_admitted) }
}

/// Whether a caller who meets the entry `given` of a `security` list also meets `required`.
fn satisfies(given: &Value, required: &Value) -> bool {
    members(required).all(|(name, scopes)| {
        given.get(name).is_some_and(|granted| {
            let is_granted = |scope| granted.as_array().is_some_and(|granted| granted.contains(scope));
            scopes.as_array().into_iter().flatten().all(is_granted)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unstated_weakening_is_refused() {
        let document = |root: &Value, own: &Value| json!({ "securityDefinitions": { "a": {}, "b": {} }, "security": root, "paths": { "/x": { "get": { "security": own } } } });
        let (a, b, admin) = (json!([{ "a": [] }]), json!([{ "b": [] }]), json!([{ "a": ["admin"] }]));
        for (root, own, is_refused) in [
            (&json!([]), &a, true),
            (&b, &a, true),
            (&a, &admin, true),
            (&Value::Null, &admin, true),
            (&json!([{ "a": [] }, {}]), &a, true),
            (&a, &a, false),
            (&admin, &a, false),
            (&Value::Null, &a, false),
            (&a, &json!([]), false),
            (&json!([]), &json!([{ "a": [] }, {}]), false),
        ] {
            let (before, mut after) = (document(root, own), document(root, &Value::Null));
            assert_eq!(check_dropped_security(&before, &after).is_err(), is_refused, "{root} {own}");
            assert_eq!(check_dropped_security(&before, &document(root, &json!([]))), Ok(()));
            state_security(&before, &mut after);
            assert_eq!(check_dropped_security(&before, &after), Ok(()));

            let mut silent = json!({ "paths": { "/x": { "get": {} } } });
            assert_eq!(check_dropped_security(&before, &silent).is_err(), *own != json!([]));
            state_security(&before, &mut silent);
            assert_eq!(check_dropped_security(&before, &silent), Ok(()));
        }
    }
}
