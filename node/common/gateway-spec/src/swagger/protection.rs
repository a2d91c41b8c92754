//! Decides which policies outlast a change of an API, and words the warnings about those that end.
//!
//! The policies at the top of a document belong to the API, and outlast its operations. An operation's own policies are
//! deleted with it.

mod dropped;
mod replacement;

use std::collections::BTreeMap;

use serde_json::{Map, Value};

pub use self::{
    dropped::{check_dropped_security, state_security},
    replacement::replacement_warnings,
};
use super::{is_extension, is_operation, operation_method};
use crate::policy::{ApiPolicy, LIMIT_FIELDS};

/// A warning names at most this many operations.
const MAX_NAMED: usize = 5;

/// Whether the document defines credentials, or limits the rate of the API as a whole.
pub fn has_api_policies(swagger: &Value) -> bool {
    swagger["securityDefinitions"].as_object().is_some_and(|definitions| !definitions.is_empty()) || has_limits(swagger)
}

pub fn has_operations(swagger: &Value) -> bool {
    !operations(swagger).is_empty()
}

/// Refuses a deletion that leaves `after` with operations, none of which requires its credentials. No release reads such a
/// document, and dropping the definitions would end the API's keys unasked.
pub fn check_remaining(before: &Value, after: &Value) -> Result<(), String> {
    let has_definitions = members(&after["securityDefinitions"]).next().is_some();
    if !has_definitions || ApiPolicy::parse(after).is_ok() || ApiPolicy::parse(before).is_err() {
        return Ok(());
    }
    Err("No other operation requires the API's keys or tokens, so this deletion would end them. Protect another operation \
         first, or import a document without these operations and without 'securityDefinitions'."
        .to_owned())
}

/// Makes `emptied`, which is `before` without its operations, a valid document.
///
/// Every release refuses `securityDefinitions` that nothing requires. If only the deleted operations required them, their
/// `security` becomes the API's, so that the next operation is not public.
pub fn keep_credentials(before: &Value, emptied: &mut Value) {
    let mut candidates: Vec<&Value> =
        operations(before).into_values().map(|operation| &operation["security"]).collect();
    candidates.sort_by_key(|security| !requires_credentials(security));
    for security in candidates.into_iter().filter(|security| security.is_array()) {
        let inherited = ApiPolicy::parse(emptied).map(|policy| policy.inherited().requires_credentials());
        if inherited.as_ref().is_ok_and(|is_required| *is_required || !requires_credentials(security)) {
            return;
        }
        let mut changed = emptied.clone();
        changed["security"] = security.clone();
        if inherited.is_err() || ApiPolicy::parse(&changed).is_ok() {
            *emptied = changed;
        }
    }
}

/// The warning about the policies of the operations that are in `before` and not in `after`.
pub fn deletion_warning(before: &Value, after: &Value) -> Option<String> {
    let remaining = operations(after);
    let had_own_policy = |operation: &Value| {
        let security = &operation["security"];
        has_limits(operation) || (requires_credentials(security) && *security != after["security"])
    };
    let deleted = operations(before).into_iter().filter(|(name, _)| !remaining.contains_key(name));
    let names: Vec<String> = deleted.filter(|(_, operation)| had_own_policy(operation)).map(|(name, _)| name).collect();
    Some(format!(
        "The own policies of {} were deleted too. A new operation gets only the API's policies.",
        list(&names)?
    ))
}

/// The document's operations by names such as `GET /books`.
fn operations(swagger: &Value) -> BTreeMap<String, &Value> {
    let mut operations = BTreeMap::new();
    for (path, item) in members(&swagger["paths"]).filter(|(path, _)| !is_extension(path)) {
        for (verb, operation) in members(item).filter(|(verb, _)| is_operation(verb)) {
            operations.insert(operation_name(path, verb), operation);
        }
    }
    operations
}

fn operation_name(path: &str, verb: &str) -> String {
    // An edit adds the slash that a path of an earlier release may lack.
    format!("{} /{}", operation_method(verb).unwrap_or(verb), path.strip_prefix('/').unwrap_or(path))
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn has_limits(holder: &Value) -> bool {
    LIMIT_FIELDS.iter().any(|field| holder[field].as_array().is_some_and(|limits| !limits.is_empty()))
}

/// Whether a `security` list has no alternative for anonymous callers.
fn requires_credentials(security: &Value) -> bool {
    let is_anonymous = |entry: &Value| entry.as_object().is_none_or(Map::is_empty);
    security.as_array().is_some_and(|entries| !entries.is_empty() && !entries.iter().any(is_anonymous))
}

/// `None` if there are no `names`.
fn list(names: &[String]) -> Option<String> {
    let (named, others) = names.split_at(names.len().min(MAX_NAMED));
    match others.len() {
        _ if named.is_empty() => None,
        0 => Some(named.join(", ")),
        count => Some(format!("{} and {count} more", named.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use protocol::EntityName;
    use serde_json::json;

    use super::{
        super::{Definition, edit},
        *,
    };

    fn document(mut policies: Value, item: Value) -> Value {
        (policies["basePath"], policies["info"], policies["paths"]) =
            (json!("/shop"), json!({}), json!({ "/a": item }));
        policies
    }

    fn compile(swagger: &Value) -> Definition {
        Definition::compile(swagger, &EntityName::new("me").unwrap()).unwrap()
    }

    fn key(header: &str) -> Value {
        json!({ "type": "apiKey", "name": header })
    }

    fn limits() -> Value {
        json!([{ "rate": 1, "unit": "minute" }])
    }

    #[test]
    fn an_emptied_api_is_valid_and_requires_credentials_of_its_next_operation() {
        let (one, two) = (json!({ "a": key("x-a") }), json!({ "a": key("x-a"), "b": key("x-b") }));
        let (required, optional) = (json!({ "security": [{ "a": [] }] }), json!({ "security": [{ "a": [] }, {}] }));
        for (policies, item) in [
            (json!({ "securityDefinitions": one }), json!({ "get": {} })),
            (json!({ "securityDefinitions": one, "security": [{ "a": [] }] }), json!({ "get": optional })),
            (
                json!({ "securityDefinitions": one, "security": [] }),
                json!({ "get": optional, "post": required, "put": {} }),
            ),
            (json!({ "securityDefinitions": one, "security": [{ "a": [] }, {}] }), json!({ "get": required })),
            (json!({ "securityDefinitions": two }), json!({ "get": { "security": [] }, "post": required })),
        ] {
            let before = document(policies, item);
            compile(&before);
            let mut emptied = before.clone();
            edit::remove(&mut emptied, "/a", None).unwrap();
            assert!(has_api_policies(&emptied) && !has_operations(&emptied));
            keep_credentials(&before, &mut emptied);
            assert!(compile(&emptied).policy.inherited().requires_credentials(), "{emptied}");
            assert_eq!(deletion_warning(&before, &emptied), None);
        }
    }

    #[test]
    fn only_credentials_and_shared_limits_are_policies_of_the_api() {
        let has = |policies| has_api_policies(&document(policies, json!({ "get": { "x-ibm-rate-limit": limits() } })));
        assert!(has(json!({ "x-ibm-rate-limit": limits() })) && has(json!({ "x-gateway-rate-limit": limits() })));
        assert!(!has(json!({ "securityDefinitions": {}, "security": [], "x-ibm-rate-limit": [] })));
    }

    #[test]
    fn a_deletion_names_the_operations_whose_own_policies_end() {
        let item = json!({
            "get": { "security": [] },
            "post": { "security": [{ "a": [] }] },
            "put": { "x-ibm-rate-limit": limits() },
        });
        let before = document(json!({ "securityDefinitions": { "a": key("x-a") } }), item);
        let warning = |verb| {
            let mut after = before.clone();
            edit::remove(&mut after, "/a", verb).unwrap();
            deletion_warning(&before, &after)
        };
        assert_eq!(warning(Some("get")), None);
        assert!(warning(Some("put")).unwrap().contains("of PUT /a were"));
        assert!(warning(None).unwrap().contains("of POST /a, PUT /a were"));
    }

    #[test]
    fn a_replacement_warns_of_an_operation_that_opens_under_another_name() {
        let required = json!({ "get": { "security": [{ "a": [] }] } });
        let keyed = |paths: Value| {
            let mut swagger =
                document(json!({ "securityDefinitions": { "a": key("x-a") }, "security": [] }), json!({}));
            swagger["paths"] = paths;
            compile(&swagger)
        };
        let before = keyed(json!({ "/a/{id+}": required, "/b": required }));
        let renamed = keyed(json!({ "/a/{key+}": { "get": {} }, "/b": required, "/c": { "get": {} } }));
        assert!(replacement_warnings(&before, &renamed)[0].contains("call GET /a/{key+} without"));
        for (paths, opened) in [
            (json!({ "/{proxy+}": { "get": {} }, "/b": required }), "call GET /{proxy+} without"),
            (json!({ "/a/{id+}": required, "/b": required, "/b/new": { "get": {} } }), "call GET /b/new without"),
        ] {
            assert!(replacement_warnings(&before, &keyed(paths))[0].contains(opened));
        }
        let beside = keyed(json!({ "/a/{id+}": required, "/b": required, "/c/d": { "post": {} } }));
        assert_eq!(replacement_warnings(&before, &beside), [""; 0]);
    }

    #[test]
    fn a_replacement_warns_of_a_scope_or_one_of_two_limits_that_ends() {
        let api = |operation: Value| {
            let login = json!({ "type": "oauth2", "x-issuer": "https://id.example", "x-audience": "a" });
            let policies = json!({ "securityDefinitions": { "l": login }, "x-ibm-rate-limit": limits() });
            compile(&document(policies, json!({ "get": operation })))
        };
        let own_limit = json!([{ "rate": 1, "unit": "hour" }]);
        let before = api(json!({ "security": [{ "l": ["admin"] }], "x-ibm-rate-limit": own_limit }));
        assert_eq!(
            replacement_warnings(&before, &api(json!({ "security": [{ "l": [] }] }))),
            [
                "The new document of /shop requires no scope any more for GET /a.",
                "The new document of /shop ends the rate limits of GET /a."
            ]
        );
    }

    #[test]
    fn the_only_protected_operation_stays_beside_a_public_one() {
        let item = json!({ "get": {}, "post": { "security": [{ "a": [] }] } });
        let before = document(json!({ "securityDefinitions": { "a": key("x-a") }, "security": [] }), item);
        let delete = |verb| {
            let mut after = before.clone();
            edit::remove(&mut after, "/a", Some(verb)).unwrap();
            check_remaining(&before, &after)
        };
        assert!(delete("post").unwrap_err().contains("Protect another operation"));
        assert_eq!(delete("get"), Ok(()));
    }

    #[test]
    fn a_replacement_names_the_operations_that_lose_a_policy() {
        let keyed = json!({ "securityDefinitions": { "a": key("x-a") }, "x-ibm-rate-limit": limits() });
        let before = compile(&document(keyed.clone(), json!({ "get": {} })));
        let warnings = |policies, item| replacement_warnings(&before, &compile(&document(policies, item)));
        assert_eq!(warnings(keyed.clone(), json!({ "get": {}, "post": { "security": [] } })), [""; 0]);
        assert_eq!(
            warnings(keyed, json!({ "get": { "security": [] }, "post": {} })),
            ["The new document of /shop lets anyone call GET /a without a key or token."]
        );
        let many = json!({ "delete": {}, "get": {}, "head": {}, "patch": {}, "post": {}, "put": {} });
        let names = "DELETE /a, GET /a, HEAD /a, PATCH /a, POST /a and 1 more";
        assert_eq!(
            warnings(json!({}), many),
            [
                format!("The new document of /shop lets anyone call {names} without a key or token."),
                format!("The new document of /shop ends the rate limits of {names}.")
            ]
        );
    }
}
