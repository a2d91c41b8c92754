//! Reads every route that the API describes, as each role, and searches the responses for canaries.

use cluster_tests::client::Api;
use serde_json::Value;

use super::{
    function::{INPUT, PARAMETER, SECRET, VARIABLE, WORK},
    tenant::{Role, Tenant},
    ways::{FLOW, RULE, TRIGGER},
};

const NAMESPACE: &str = "/api/v1/namespaces/{namespace}";
/// These show more than their routes without a query.
const QUERIES: [&str; 3] =
    ["/activations?docs=true&limit=200", "/activationsearch?errors=true", "/logsearch?limit=1000"];
/// Viewers may read these members unfiltered.
const LOG_MEMBERS: [&str; 2] = ["logs", "lines"];
/// Invokers and visitors may read these too. The results of a map repeat its failed inputs.
const RESULT_MEMBERS: [&str; 2] = ["result", "input"];

/// A response that a role has got.
pub struct Reading {
    role: Role,
    source: String,
    body: Value,
}

/// All that a visitor, a viewer and an invoker can read of `tenant` now, and the responses to their inputs.
pub fn read_all(tenant: &Tenant<'_>) -> Vec<Reading> {
    let paths = paths(&tenant.owner());
    let mut readings = Vec::new();
    for role in [Role::Viewer, Role::Invoker] {
        let api = tenant.api(role);
        readings.extend(paths.iter().map(|path| Reading { role, source: path.clone(), body: api.get(path).json() }));
    }
    let metrics = tenant.api(Role::Visitor).get("//metrics").json();
    readings.push(Reading { role: Role::Visitor, source: "/metrics".to_owned(), body: metrics });
    for (role, reply) in tenant.responses.lock().unwrap().iter().filter(|(role, _)| *role < Role::Deployer) {
        // The body of a visitor's response is the function's result.
        let body = if *role == Role::Visitor { serde_json::json!({ "result": reply.text }) } else { reply.json() };
        readings.push(Reading { role: *role, source: "the response to an input".to_owned(), body });
    }
    readings
}

/// The routes of a namespace, for each of its actions, records and maps.
pub fn paths(owner: &Api) -> Vec<String> {
    let listed = |path: &str, member: &str| -> Vec<String> {
        let list = owner.get(path).expect(200);
        list.as_array().unwrap().iter().map(|entry| entry[member].as_str().unwrap().to_owned()).collect()
    };
    let placeholders = [
        ("{actionName}", vec![WORK.to_owned(), FLOW.to_owned()]),
        ("{triggerName}", vec![TRIGGER.to_owned()]),
        ("{ruleName}", vec![RULE.to_owned()]),
        ("{activationId}", listed("/activations?limit=200", "activationId")),
        ("{mapId}", listed("/maps", "id")),
    ];
    let description = owner.get("//api/v1/api-docs").expect(200);
    let routes = description["paths"].as_object().unwrap().iter().filter(|(_, methods)| methods["get"].is_object());
    let mut paths = Vec::from(QUERIES.map(str::to_owned));
    for template in routes.filter_map(|(path, _)| path.strip_prefix(NAMESPACE)) {
        match placeholders.iter().find(|(name, _)| template.contains(name)) {
            // These routes are not for functions, or only for deployers.
            _ if template.starts_with("/tasks/") || template.starts_with("/dead-letters/") => {}
            Some((name, values)) => paths.extend(values.iter().map(|value| template.replace(name, value))),
            None => paths.push(template.to_owned()),
        }
    }
    paths.retain(|path| !path.contains('{'));
    paths
}

pub fn viewer_has_read(readings: &[Reading], text: &str) -> bool {
    readings.iter().any(|reading| reading.role == Role::Viewer && reading.body.to_string().contains(text))
}

/// Secrets and keys must be nowhere. Parameters, variables and inputs may be only in logs and results.
#[track_caller]
pub fn assert_no_leak(tenant: &Tenant<'_>, readings: &[Reading]) {
    let received = tenant.received();
    let of_functions = received.iter().flat_map(|received| [&received.api_key, &received.auth_key]);
    let keys = tenant.caller_keys().chain(of_functions).map(|key| key.split_once(':').unwrap().1);
    let credentials: Vec<(&str, &str)> = keys.map(|key| ("a key", key)).chain([("the secret", SECRET)]).collect();
    let data = [("the parameter", PARAMETER), ("the variable", VARIABLE), ("the input", INPUT)];

    let mut leaks = Vec::new();
    for Reading { role, source, body } in readings {
        let mut allowed = Vec::from(LOG_MEMBERS);
        allowed.extend(RESULT_MEMBERS.into_iter().filter(|_| *role != Role::Viewer));
        for (text, canaries) in [(body.to_string(), &credentials[..]), (without(body, &allowed).to_string(), &data)] {
            let found = canaries.iter().find(|(_, canary)| text.contains(canary));
            leaks.extend(found.map(|(what, _)| format!("the {role:?} reads {what} in {source}")));
        }
    }
    assert!(leaks.is_empty(), "{}", leaks.join("; "));
}

/// `value` without the `members` of all objects in it.
fn without(value: &Value, members: &[&str]) -> Value {
    match value {
        Value::Array(items) => items.iter().map(|item| without(item, members)).collect(),
        Value::Object(object) => {
            let kept = object.iter().filter(|(name, _)| !members.contains(&name.as_str()));
            Value::Object(kept.map(|(name, value)| (name.clone(), without(value, members))).collect())
        }
        scalar => scalar.clone(),
    }
}
