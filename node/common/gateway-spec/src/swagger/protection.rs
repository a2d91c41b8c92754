//! Decides which policies outlast a change of an API, and words the warnings about those that end.
//!
//! The policies at the top of a document belong to the API, and outlast its operations. An operation's own policies come
//! back with it if it is deleted and created again.

mod deleted;
mod dropped;
mod dropped_limits;
mod replacement;
mod rerouting;

use std::collections::BTreeMap;

use protocol::EntityName;
use serde_json::{Map, Value};

use self::deleted::DELETED;
pub use self::{deleted::keep_deleted, replacement::replacement_warnings, rerouting::check_rerouted};
use super::{
    edit::{self, Endpoint},
    is_extension, is_operation, operation_method,
};
use crate::policy::{ApiPolicy, LIMIT_FIELDS};

/// A warning names at most this many operations.
const MAX_NAMED: usize = 5;

/// Whether the document defines credentials, limits the rate of the API as a whole, or keeps a deleted operation's policies.
pub fn has_api_policies(swagger: &Value) -> bool {
    ["securityDefinitions", DELETED].iter().any(|name| members(&swagger[name]).next().is_some()) || has_limits(swagger)
}

/// Refuses the document `after` if it only omits a policy of `before`, as an outdated file does.
///
/// # Errors
/// The text for the document's author.
pub fn check_dropped_policies(before: &Value, after: &Value) -> Result<(), String> {
    dropped::check_dropped_security(before, after)?;
    dropped_limits::check(before, after)
}

/// Lets `after` pass [`check_dropped_policies`] with its meaning unchanged, as the undoing of a deployment needs.
pub fn state_policies(before: &Value, after: &mut Value) {
    dropped::state_security(before, after);
    dropped_limits::state(before, after);
}

/// Adds `endpoint` with the policies that it had when it was deleted. Returns the notice about those.
///
/// # Errors
/// The text for the caller, if requests would be less protected than they were.
pub fn add_operation(
    swagger: &mut Value,
    endpoint: &Endpoint,
    namespace: &EntityName,
) -> Result<Option<String>, String> {
    let (before, name) = (swagger.clone(), operation_name(&endpoint.path, endpoint.method));
    let policies = deleted::take_policies(swagger, endpoint)?;
    let is_restored = !policies.is_empty();
    edit::add(swagger, endpoint, policies);
    if is_restored && let Err(cause) = ApiPolicy::parse(swagger) {
        return Err(format!(
            "The policies that {name} had before its deletion no longer fit the API: {cause} Correct or remove \
             '{DELETED}' in the API's document."
        ));
    }
    check_rerouted(&before, swagger, namespace)?;
    Ok(is_restored.then(|| format!("{name} has the policies that it had before its deletion.")))
}

/// Sorts the least protected operations first. If several are deleted in that order, none takes over another's requests.
pub fn deletion_order(operation: &Value) -> impl Ord + use<> {
    let security = &operation["security"];
    (security.is_null() || requires_credentials(security), security.is_array(), has_limits(operation))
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
        super::{ANY, Definition, OWN_URL, PROTECT_PARAMETERS, ResponseType},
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
            assert_eq!(keep_deleted(&before, &mut emptied), None);
        }
    }

    #[test]
    fn only_credentials_and_shared_limits_are_policies_of_the_api() {
        let has = |policies| has_api_policies(&document(policies, json!({ "get": { "x-ibm-rate-limit": limits() } })));
        assert!(has(json!({ "x-ibm-rate-limit": limits() })) && has(json!({ "x-gateway-rate-limit": limits() })));
        assert!(!has(json!({ "securityDefinitions": {}, "security": [], "x-ibm-rate-limit": [] })));
    }

    /// An API that requires a token, and whose `paths` all lead to the action `a`.
    fn with_login(mut paths: Value) -> Value {
        let items = paths.as_object_mut().unwrap().values_mut();
        for operation in items.flat_map(|item| item.as_object_mut().unwrap().values_mut()) {
            operation["x-openwhisk"] = json!({ "url": "/api/v1/web/me/default/a.http" });
        }
        let login = json!({ "type": "oauth2", "x-issuer": "https://id.example", "x-audience": "a" });
        let mut swagger = document(json!({ "securityDefinitions": { "l": login } }), json!({}));
        swagger["paths"] = paths;
        swagger
    }

    fn scoped(scope: &str) -> Value {
        json!({ "security": [{ "l": [scope] }] })
    }

    fn delete(swagger: &mut Value, path: &str, verb: Option<&str>) -> Result<Option<String>, String> {
        let before = swagger.clone();
        edit::remove(swagger, path, verb)?;
        check_rerouted(&before, swagger, &EntityName::new("me").unwrap())?;
        Ok(keep_deleted(&before, swagger))
    }

    /// Returns the operation.
    fn create(swagger: &mut Value, method: &'static str, path: &str, action: &str) -> Result<Value, String> {
        let endpoint = Endpoint {
            path: path.to_owned(),
            method,
            parameters: Value::Null,
            action: protocol::FullyQualifiedName::parse(&format!("/me/{action}")).unwrap(),
            response_type: ResponseType::Http,
            secret: Value::Null,
            origin: String::new(),
            own_url: None,
            credentials: Value::Null,
            protects_parameters: None,
        };
        add_operation(swagger, &endpoint, &EntityName::new("me").unwrap())?;
        compile(swagger);
        Ok(operations(swagger)[&operation_name(path, method)].clone())
    }

    #[test]
    fn an_operation_comes_back_with_its_own_policies() {
        let own = json!({
            "security": [{ "l": ["admin"] }], "x-ibm-rate-limit": limits(), OWN_URL: "closed", PROTECT_PARAMETERS: true,
        });
        let mut deleted =
            with_login(json!({ "/a/{id+}": { "get": own, "put": { "security": [] } }, "/b": { "get": {} } }));
        (deleted[OWN_URL], deleted[PROTECT_PARAMETERS]) = (json!("open"), json!(false));
        let has_all = |operation: Value| members(&own).all(|(name, value)| operation[name] == *value);
        assert!(has_all(create(&mut deleted, "GET", "/a/{id+}", "a").unwrap()), "an operation that is replaced");
        assert!(delete(&mut deleted, "/a/{id+}", None).unwrap().unwrap().contains("of GET /a/{id+} apply again"));

        for (method, path) in [("GET", "/a/{id+}"), ("GET", "a/{key+}/"), (ANY, "/a/{id+}")] {
            let mut swagger = deleted.clone();
            assert!(has_all(create(&mut swagger, method, path, "b").unwrap()), "{method} {path}");
            assert_eq!(swagger[DELETED].is_null(), method != ANY);
        }
        for (method, path) in [("PUT", "/a/{id+}"), ("GET", "/c")] {
            assert!(create(&mut deleted.clone(), method, path, "b").unwrap()["security"].is_null(), "{method} {path}");
        }

        let imported = with_login(json!({ "/a/{id+}": { "get": {} } }));
        assert!(check_dropped_policies(&deleted, &imported).unwrap_err().contains("GET /a/{id+}"));
    }

    #[test]
    fn policies_that_cannot_come_back_refuse_the_operation() {
        let mut swagger =
            with_login(json!({ "/a": { "get": scoped("read"), "put": scoped("write") }, "/b": { "get": {} } }));
        delete(&mut swagger, "/a", None).unwrap();
        assert!(create(&mut swagger.clone(), ANY, "/a", "a").unwrap_err().contains("had different policies"));
        swagger["securityDefinitions"] = json!({ "k": key("x-k") });
        assert!(create(&mut swagger.clone(), "GET", "/a", "a").unwrap_err().contains("no longer fit"));
        swagger[DELETED] = json!("");
        assert!(create(&mut swagger, "GET", "/a", "a").unwrap()["security"].is_null());
    }

    #[test]
    fn no_edit_leads_requests_around_their_policy() {
        let (limited, public) = (json!({ "x-ibm-rate-limit": limits() }), json!({ "security": [] }));
        for (inner, outer) in
            [(scoped("admin"), json!({})), (scoped("admin"), scoped("read")), (limited, json!({})), (json!({}), public)]
        {
            let mut swagger =
                with_login(json!({ "/a": { "get": outer }, "/a/b": { "get": inner }, "/c": { "get": {} } }));
            assert!(delete(&mut swagger.clone(), "/a/b", None).unwrap_err().contains("Delete GET /a first"), "{inner}");
            assert!(outer["security"] == scoped("read")["security"] || deletion_order(&outer) < deletion_order(&inner));
            create(&mut swagger, "GET", "/a", "other").unwrap();
            delete(&mut swagger, "/a/b", None).unwrap();
        }
        let swagger = with_login(json!({ "/a": { "x-whisp-any-method": scoped("admin") } }));
        for (method, path) in [("GET", "/a"), ("POST", "/a/b")] {
            assert!(create(&mut swagger.clone(), method, path, "a").unwrap_err().contains("Requests for ANY /a would"));
            create(&mut swagger.clone(), method, path, "other").unwrap();
        }
        create(&mut swagger.clone(), "GET", "/b", "a").unwrap();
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
