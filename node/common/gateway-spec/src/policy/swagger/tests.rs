//! What documents mean, and which are refused.

use serde_json::json;

use super::*;
use crate::policy::Field;

/// A document with `fields` at its root, `GET /plain`, and `GET /own` with `operation`.
fn document(mut fields: Value, operation: Value) -> Value {
    fields["paths"] = json!({ "/plain": { "get": {}, "parameters": [] }, "/own": { "get": operation } });
    fields
}

fn parsed(fields: Value, operation: Value) -> ApiPolicy {
    ApiPolicy::parse(&document(fields, operation)).unwrap()
}

/// The alternatives of `GET path`, such as `id+secret` or `token[read]`.
fn alternatives(policy: &ApiPolicy, path: &str) -> Vec<String> {
    let name = |(Field::Header { name, .. } | Field::Query(name)): &Field| name.clone();
    let describe = |requirement: &Requirement| {
        let keys = requirement.key.iter().flat_map(|key| key.client_id.iter().chain([&key.secret])).map(name);
        let token = requirement.token.iter().map(|(_, scopes)| format!("token[{}]", scopes.join(" ")));
        keys.chain(token).collect::<Vec<_>>().join("+")
    };
    policy.operation(path, "GET").requirements.iter().map(describe).collect()
}

/// Rate, window in seconds, and whether it counts per key.
fn rates(policy: &ApiPolicy, path: &str) -> Vec<(u32, u64, bool)> {
    policy
        .operation(path, "GET")
        .limits
        .iter()
        .map(|limit| (limit.rate, limit.window.as_secs(), limit.per_key))
        .collect()
}

fn key() -> Value {
    json!({ "type": "apiKey" })
}

fn token() -> Value {
    json!({ "type": "oauth2", "flow": "application", "x-issuer": "https://issuer.test", "x-audience": "api" })
}

#[test]
fn a_document_without_policies_is_open() {
    let nulls = json!({ "securityDefinitions": null, "security": null, "x-ibm-rate-limit": null });
    let empty = json!({ "securityDefinitions": {}, "security": [], "x-ibm-rate-limit": [] });
    for fields in [json!({}), nulls, empty] {
        let policy = parsed(fields, json!({}));
        assert!(alternatives(&policy, "/own").is_empty() && rates(&policy, "/own").is_empty() && !policy.uses_keys());
    }
}

#[test]
fn the_serverless_frameworks_policies_mean_what_they_do_in_openwhisk() {
    let id = json!({ "in": "header", "name": "Id", "type": "apiKey", "x-key-type": "clientId" });
    let secret = json!({ "in": "header", "name": "Secret", "type": "apiKey", "x-key-type": "clientSecret" });
    let rate = json!([{ "rate": "100", "unit": "minute", "units": 1 }]);
    let fields = json!({
        "security": [{ "client_id": [] }],
        "securityDefinitions": { "client_id": id },
        "x-ibm-rate-limit": rate,
    });
    let alone = parsed(fields, json!({}));
    assert_eq!(
        (alternatives(&alone, "/plain"), rates(&alone, "/plain")),
        (vec!["Id".to_owned()], vec![(100, 60, true)])
    );
    assert!(alone.is_key_header("id"));

    let both = parsed(json!({ "securityDefinitions": { "client_id": id, "client_secret": secret } }), json!({}));
    assert_eq!(alternatives(&both, "/plain"), ["Id+Secret"]);
    assert!(both.is_key_header("secret") && !both.is_key_header("accept"));
    assert_eq!(rates(&parsed(json!({ "x-gateway-rate-limit": rate }), json!({})), "/plain"), [(100, 60, false)]);
}

#[test]
fn an_operations_security_replaces_the_apis_and_its_limits_add_to_the_apis() {
    let query = json!({ "type": "apiKey", "in": "query", "name": "key" });
    let fields = json!({
        "securityDefinitions": { "key": query, "jwt": token() },
        "x-ibm-rate-limit": [
            { "rate": 9, "unit": "day", "scope": "api" },
            { "rate": 9, "unit": "hour", "units": 24, "scope": "api" },
        ],
    });
    let own = json!({
        "security": [{}, { "jwt": ["read"] }, { "key": [] }],
        "x-ibm-rate-limit": [{ "rate": 9, "unit": "day", "scope": "api" }, { "rate": 2, "unit": "second", "units": 5 }],
    });
    let policy = parsed(fields.clone(), own);
    assert_eq!(alternatives(&policy, "/plain"), ["key+token[]"]);
    assert_eq!(alternatives(&policy, "/own"), ["token[read]", "key", ""]);
    assert_eq!(rates(&policy, "/plain"), [(9, 86_400, false)]);
    assert_eq!(rates(&policy, "/own"), [(2, 5, true), (9, 86_400, false), (9, 86_400, false)]);
    let ids = |path| policy.operation(path, "get").limits.iter().map(|limit| limit.id).collect::<Vec<_>>();
    assert!(ids("/own")[1] != ids("/plain")[0] && ids("/own")[2] == ids("/plain")[0]);
    assert!(policy.is_key_parameter("key") && !policy.is_key_header("key"));
    assert!(alternatives(&parsed(fields, json!({ "security": [] })), "/own").is_empty());
}

#[test]
fn what_cannot_be_enforced_is_refused_with_its_cause() {
    let define = |mut definition: Value, name: &str, value: Value| {
        definition[name] = value;
        json!({ "securityDefinitions": { "it": definition } })
    };
    let secure =
        |security: Value| json!({ "securityDefinitions": { "key": key(), "jwt": token() }, "security": security });
    let rate = |name: &str, value: Value| {
        let mut limit = json!({ "rate": 1, "unit": "day" });
        limit[name] = value;
        json!({ "x-ibm-rate-limit": [limit] })
    };
    let google = json!({ "type": "oauth2", "flow": "application", "tokenUrl": "", "x-provider": { "name": "google" } });
    for (fields, cause) in [
        (json!({ "securityDefinitions": [] }), "'securityDefinitions' must be an object"),
        (json!({ "components": { "securitySchemes": {} } }), "is OpenAPI 3"),
        (json!({ "securityDefinitions": { "google": google } }), "'google': oauth2 needs 'x-issuer'"),
        (json!({ "securityDefinitions": { "a": key(), "b": key() } }), "only one key"),
        (json!({ "securityDefinitions": { "a": token(), "b": token() } }), "only one token"),
        (define(key(), "type", json!("basic")), "'type' must be apiKey or oauth2"),
        (define(key(), "in", json!("cookie")), "'in' must be header or query"),
        (define(key(), "name", json!("a b")), "'name' must consist of"),
        (define(key(), "name", json!("X-OIDC-Sub")), "sets the header"),
        (define(key(), "x-allowed-ips", json!([])), "'x-allowed-ips' is not supported"),
        (define(token(), "x-tokenintrospect", json!({})), "'x-tokenintrospect' is not supported"),
        (define(token(), "x-issuer", json!("http://issuer.test")), "'x-issuer' must be an https URL"),
        (define(token(), "x-jwks-uri", json!("file:///keys")), "'x-jwks-uri' must be an https URL"),
        (define(token(), "x-audience", json!([])), "'x-audience' is required"),
        (define(token(), "x-audience", json!(1)), "'x-audience' must be a string or"),
        (secure(json!([])), "No operation requires any"),
        (secure(json!([{ "other": [] }])), "'other' is not in 'securityDefinitions'"),
        (secure(json!([{ "key": ["read"] }])), "keys have no scopes"),
        (secure(json!({ "key": [] })), "Invalid 'security': it must be an array"),
        (rate("rate", json!(0)), "'rate' must be a whole number"),
        (rate("rate", json!(1.5)), "'rate' must be a whole number"),
        (rate("unit", json!("week")), "'unit' must be"),
        (rate("units", json!(0)), "'units' must be"),
        (rate("units", json!(u64::MAX)), "must not exceed 31 days"),
        (rate("scope", json!("key")), "needs an apiKey"),
        (rate("burst", json!(5)), "'burst' is not supported"),
        (json!({ "x-ibm-rate-limit": vec![json!({ "rate": 1, "unit": "day" }); 5] }), "more than 4 entries"),
    ] {
        let error = ApiPolicy::parse(&document(fields, json!({}))).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
    let error = |document: Value| ApiPolicy::parse(&document).unwrap_err().to_string();
    assert!(error(document(json!({}), rate("rate", json!(-1)))).ends_with("(operation 'get' of path '/own')."));
    assert!(error(json!({ "paths": { "/a": { "security": [] } } })).contains("not supported on path '/a'"));
}
