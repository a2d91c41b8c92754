//! `node/openapi.json`: it describes what is served, and nothing else.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use whisp_public_api::routes::{NamespaceRoute, RouteTable};

use super::{anonymous, user};

const WEB_ACTION: &str = "/api/v1/web/{webNamespace}/{webPackage}/{webAction}";
const NO_ROUTE: &str = "The requested resource could not be found.";
const METHODS: [&str; 6] = ["get", "put", "post", "delete", "patch", "head"];

fn document() -> Value {
    anonymous().get("/api/v1/api-docs").ok()
}

/// Method and path of every operation.
fn operations(document: &Value) -> BTreeSet<(String, String)> {
    let paths = document["paths"].as_object().unwrap();
    let operations = paths.iter().flat_map(|(path, item)| {
        let methods = item.as_object().unwrap().keys().filter(|key| METHODS.contains(&key.as_str()));
        methods.map(move |method| (method.clone(), path.clone()))
    });
    operations.collect()
}

/// The documented path of a request below the namespace.
fn template(method: &str, path: &str) -> String {
    let (route, arguments) =
        NamespaceRoute::find(&method.to_uppercase(), &path.split('/').collect::<Vec<_>>()).unwrap();
    let paths = route.spec().documented_paths();
    format!("{}{}", NamespaceRoute::PREFIX, paths[usize::from(arguments.package.is_some())])
}

#[test]
fn it_is_where_clients_look_for_it() {
    let document = document();
    assert_eq!(
        (&document["openapi"], &document["info"]["version"]),
        (&json!("3.1.0"), &json!(env!("CARGO_PKG_VERSION")))
    );
    for path in ["/api/v1/api-docs/", "/api-docs", "/api-docs/"] {
        let answer = anonymous().get(path);
        assert_eq!(answer.header("content-type").as_deref(), Some("application/json"));
        assert_eq!(answer.ok(), document, "{path}");
    }
    user("it-docs").get("/api/v1/docs/x").refused(404, NO_ROUTE);
}

#[test]
fn it_has_every_route_and_no_other() {
    let document = document();
    let documented = operations(&document);

    // What is answered decides: each path with each method, and with something more or less behind it.
    let user = user("it-openapi");
    let id = "0123456789abcdef0123456789abcdef";
    // Without a key, `HEAD` of the state answers 404.
    user.send("PUT", "/api/v1/state/containers/_/data/kept", &[], Some(b"1")).ok();
    let exported = json!([{"key": "web-export", "value": true}]);
    user.action("w", &json!({"exec": {"kind": "nodejs:20", "code": "echo"}, "annotations": exported}));
    let concrete = |path: &str| {
        let path = path.replace("{webNamespace}", "it-openapi").replace("{webPackage}", "default");
        let path = path.replace("{webAction}", "w").replace("{webPath}", "x").replace("{host}", "h");
        let path = path.replace("{hookNamespace}", "it-openapi").replace("{hookToken}", id).replace("{mapId}", id);
        let path = path.replace("{triggerName}", "t").replace("{ruleName}", "r").replace("{keyId}", "k");
        let path = path.replace("{namespace}", "_").replace("{activationId}", id).replace("{entityName}", "x");
        path.replace("{keyName}", "k").replace("{packageName}", "p").replace("{actionName}", "a")
    };
    let slash_allowed = |path: &str| {
        let last = path.rsplit('/').next().unwrap_or_default();
        let collections = ["actions", "packages", "triggers", "rules", "feeds", "activations", "namespaces"];
        collections.contains(&last)
            || ["limits", "usage", "v1", "api-docs"].contains(&last)
            || path.ends_with("/activations/{activationId}")
    };
    // The gateway's management calls have the URLs of web actions, which stand for them here.
    let paths: BTreeSet<&String> =
        documented.iter().map(|(_, path)| path).filter(|path| !path.contains("/apimgmt/")).collect();
    // In a path a name is a name, whatever the document calls it.
    let unnamed = |path: &str| -> String {
        path.split('/')
            .map(|segment| if segment.starts_with('{') { "/{}".to_owned() } else { format!("/{segment}") })
            .collect()
    };
    let unnamed_operations: BTreeSet<(&str, String)> =
        documented.iter().map(|(method, path)| (method.as_str(), unnamed(path))).collect();
    let mut tried = 0;
    for path in paths {
        let parent = path.trim_end_matches('/').rsplit_once('/').map_or("/", |(parent, _)| parent);
        for variant in [path.clone(), format!("{path}/"), format!("{path}/nothing/more/there"), parent.to_owned()] {
            for method in METHODS {
                let is = |path: &str| unnamed_operations.contains(&(method, unnamed(path)));
                let slashless = variant.strip_suffix('/').filter(|path| slash_allowed(path)).unwrap_or(&variant);
                // `{webPath}` stands for any number of segments.
                let expected = is(&variant) || is(slashless) || variant.starts_with(WEB_ACTION) && is(WEB_ACTION);
                // Adobe's client would take 404 for a successful write of the keys `.` and `..`.
                let expected =
                    expected || ["containers/{namespace}/", "/data/"].iter().any(|end| variant.ends_with(end));
                // An empty name is none, whatever stands before it.
                let path = concrete(&variant);
                if path.contains("//") || path.is_empty() {
                    continue;
                }
                let answer =
                    user.send(&method.to_uppercase(), &path, &[("Content-Type", "application/json")], Some(b"{}"));
                let routed = answer.status != 404 || (method != "head" && answer.json()["error"] != NO_ROUTE);
                assert_eq!(routed, expected, "{method} {path} gives {answer:?}");
                tried += 1;
            }
        }
    }
    assert!(tried > 300, "{tried}");
}

#[test]
fn its_references_and_names_are_sound() {
    let document = document();
    let mut references = Vec::new();
    visit(&document, &mut |value| references.extend(value["$ref"].as_str().map(str::to_owned)));
    for reference in references.iter().collect::<BTreeSet<_>>() {
        assert!(document.pointer(reference.trim_start_matches('#')).is_some(), "{reference}");
    }
    for (kind, entries) in document["components"].as_object().unwrap() {
        for name in entries.as_object().unwrap().keys().filter(|_| kind != "securitySchemes") {
            let reference = format!("#/components/{kind}/{name}");
            assert!(references.contains(&reference), "{reference} is not used");
        }
    }
    let mut ids = BTreeSet::new();
    for (method, path) in operations(&document) {
        let item = &document["paths"][&path];
        assert!(ids.insert(item[&method]["operationId"].as_str().unwrap()), "{method} {path}");
        let named: Vec<&str> = path.split('{').skip(1).filter_map(|rest| rest.split('}').next()).collect();
        let declared = item["parameters"].as_array().map_or(&[][..], Vec::as_slice);
        let declared = declared.iter().map(|parameter| resolved(&document, parameter));
        let in_path = declared.filter(|parameter| parameter["in"] == "path");
        let declared: Vec<&str> = in_path.map(|parameter| parameter["name"].as_str().unwrap()).collect();
        assert_eq!(named, declared, "{path}");
    }
}

/// The target of `value` if it is a reference, otherwise itself.
fn resolved<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    value["$ref"].as_str().map_or(value, |reference| document.pointer(reference.trim_start_matches('#')).unwrap())
}

fn visit(value: &Value, seen: &mut impl FnMut(&Value)) {
    seen(value);
    match value {
        Value::Array(items) => items.iter().for_each(|item| visit(item, seen)),
        Value::Object(members) => members.values().for_each(|member| visit(member, seen)),
        _ => {}
    }
}

/// The golden bodies are what is answered; each must be of the form that is documented for it.
#[test]
fn answers_are_of_its_forms() {
    let document = document();
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/golden");
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let (schema, is_list) = match name {
            "action" | "action_updated" | "action_through_binding" | "sequence" => ("Action", false),
            "actions" => ("ActionSummary", true),
            "activation" | "activation_blocking" | "sequence_activation" => ("Activation", false),
            "activations" => ("ActivationSummary", true),
            "api" => ("ApiInfo", false),
            "binding" | "package" => ("Package", false),
            "binding_contents" | "package_contents" => ("PackageContents", false),
            "bindings" | "packages" => ("PackageSummary", true),
            "limits" | "limits_own" => ("NamespaceLimits", false),
            "root" => ("Root", false),
            "rule" => ("Rule", false),
            "rules" => ("RuleSummary", true),
            "trigger" => ("Trigger", false),
            "triggers" => ("TriggerSummary", true),
            // No whole answer.
            "activation_beyond_limits" => continue,
            // Its log lines are stored decoded. The next test checks a trigger's record as it is sent.
            "trigger_activation" => continue,
            other => panic!("which form has {other}.json?"),
        };
        let body: Value = serde_json::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap();
        let schema = json!({"$ref": format!("#/components/schemas/{schema}")});
        let schema = if is_list { json!({"type": "array", "items": schema}) } else { schema };
        if let Err(fault) = fits(&document, &schema, &body) {
            panic!("{name}.json: {fault}");
        }
        // The check finds what should not be there.
        let mut other = if is_list { body[0].clone() } else { body };
        other["undocumented"] = json!(1);
        let other = if is_list { json!([other]) } else { other };
        assert!(fits(&document, &schema, &other).is_err(), "{name}");
    }
    let refusal = user("it-refusal").get("actions/none").json();
    fits(&document, &json!({"$ref": "#/components/schemas/Error"}), &refusal).unwrap();
}

#[test]
fn triggers_rules_sequences_and_invokers_answer_as_documented() {
    let (document, user) = (document(), user("it-documented"));
    // Sends a request, and checks the request body, the status and the response body against the operation.
    let call = |method: &str, path: &str, body: Option<Value>, status: u16| {
        let text = body.as_ref().map(Value::to_string);
        let headers = [("Content-Type", "application/json")];
        let answer = user.send(&method.to_uppercase(), path, &headers, text.as_ref().map(String::as_bytes));
        assert_eq!(answer.status, status, "{method} {path}: {answer:?}");
        let path = path.split('?').next().unwrap();
        let operation =
            &document["paths"][if path.starts_with('/') { path.to_owned() } else { template(method, path) }][method];
        let check = |described: &Value, value: &Value| {
            let schema = &described["content"]["application/json"]["schema"];
            assert!(schema.is_object(), "{method} {path} has no schema for {value}");
            fits(&document, schema, value).unwrap_or_else(|fault| panic!("{method} {path}: {fault}"));
        };
        body.inspect(|body| check(&operation["requestBody"], body));
        let response = resolved(&document, &operation["responses"][status.to_string()]);
        assert!(response.is_object(), "{method} {path} does not document {status}");
        if answer.header("content-type").as_deref() == Some("application/json") {
            check(response, &answer.json());
        }
        answer
    };

    user.action("step", &json!({"exec": {"kind": "nodejs:20", "code": "echo"}}));
    call("put", "actions/a", Some(json!({"exec": {"kind": "sequence", "components": ["/_/step"]}})), 200);
    call("get", "actions/a", None, 200);
    call("put", "triggers/t", Some(json!({"parameters": [{"key": "k", "value": 1}]})), 200);
    call("post", "triggers/t", Some(json!({})), 204);
    call("put", "rules/r", Some(json!({"trigger": "/_/t", "action": "/_/a"})), 200);
    let ran = call("post", "actions/a?blocking=true", Some(json!({})), 200).json();
    let fired = call("post", "triggers/t", Some(json!({"x": 1})), 202).json();
    for id in [&ran["activationId"], &ran["logs"][0], &fired["activationId"]] {
        let id = id.as_str().unwrap();
        user.record(id);
        call("get", &format!("activations/{id}"), None, 200);
    }
    call("post", "rules/r", Some(json!({"status": "inactive"})), 200);
    for list in ["actions", "triggers", "rules", "activations"] {
        assert_ne!(call("get", list, None, 200).json(), json!([]), "{list}");
        call("get", &format!("{list}?count=true"), None, 200);
    }
    assert_ne!(call("get", "activationsearch?limit=1", None, 200).json()["next"], Value::Null);
    assert_eq!(call("get", "livelogs", None, 200).json()["more"], false);
    call("get", "buildlogs", None, 200);
    assert_eq!(call("get", "logsearch?q=x", None, 200).json()["next"], Value::Null);
    assert_ne!(call("get", "activationstats", None, 200).json()["total"]["activations"], 0);
    assert_eq!(call("get", "activationstats?name=a", None, 200).json()["versions"][0]["version"], "0.0.1");
    let with_history = json!({"annotations": [{"key": "keep-versions", "value": 5}]});
    call("put", "actions/a?overwrite=true&canary=10", Some(with_history), 200);
    call("put", "canaries/a", Some(json!({"weight": 50, "stable": "0.0.1"})), 200);
    call("get", "canaries/a", None, 200);
    call("put", "checks/a", Some(json!({"exec": {"kind": "nodejs:20", "code": "echo"}})), 200);
    call("post", "restarts/a", None, 400);
    call("post", "restarts/step", None, 200);
    call("get", "versions/a", None, 200);
    call("post", "canaries/a", Some(json!({"decision": "promote"})), 200);
    call("post", "versions/a", Some(json!({"version": "0.0.1", "force": true})), 200);
    call("delete", "versions/a", None, 200);
    let retry = json!([{"key": "retry", "value": {"max": 0}}]);
    user.action("fails", &json!({"exec": {"kind": "nodejs:20", "code": "echo"}, "annotations": retry}));
    let failed = user.send("POST", "actions/fails", &[("Content-Type", "application/json")], Some(br#"{"error":1}"#));
    let id = failed.json()["activationId"].as_str().unwrap().to_owned();
    user.record(&id);
    for path in ["dead-letters".to_owned(), "dead-letters?count=true".to_owned(), format!("dead-letters/{id}")] {
        call("get", &path, None, 200);
    }
    call("post", &format!("dead-letters/{id}/redrive"), None, 202);
    call("delete", "dead-letters", None, 200);
    let retry = json!([{"key": "retry", "value": {"max": 1, "backoff": "1h"}}]);
    user.action("stuck", &json!({"exec": {"kind": "nodejs:20", "code": "echo"}, "annotations": retry}));
    let keyed = [("Content-Type", "application/json"), ("x-whisp-ordering-key", "k")];
    for _ in 0..2 {
        user.send("POST", "actions/stuck", &keyed, Some(br#"{"error":1}"#));
    }
    assert_eq!(call("get", "ordering-keys", None, 200).json()[0]["count"], 2);
    assert_eq!(call("get", "ordering-keys?count=true", None, 200).json()["keys"], 1);
    assert!(call("get", "active-activations", None, 200).json().to_string().contains("waitsFor"));
    for entity in ["rules/r", "triggers/t"] {
        call("get", entity, None, 200);
        call("delete", entity, None, 200);
        call("get", entity, None, 404);
    }
    for path in ["/invokers", "/invokers/healthy/count", "/invokers/ready"] {
        call("get", path, None, 200);
    }
}

/// Does `value` have the form `schema`? As much of JSON Schema as the document uses, but for patterns.
fn fits(document: &Value, schema: &Value, value: &Value) -> Result<(), String> {
    if let Some(reference) = schema["$ref"].as_str() {
        let schema = document.pointer(reference.trim_start_matches('#')).expect("it is there");
        fits(document, schema, value).map_err(|fault| format!("{reference}: {fault}"))?;
    }
    for schema in schema["allOf"].as_array().into_iter().flatten() {
        fits(document, schema, value)?;
    }
    if let Some(any) = schema["anyOf"].as_array()
        && !any.iter().any(|schema| fits(document, schema, value).is_ok())
    {
        return Err(format!("{value} is none of {any:?}"));
    }
    let allowed = schema["enum"].as_array();
    if allowed.is_some_and(|allowed| !allowed.contains(value)) || schema.get("const").is_some_and(|only| only != value)
    {
        return Err(format!("{value} is not {schema}"));
    }
    let is = |kind: &str| match kind {
        "object" => value.is_object(),
        "string" => value.is_string(),
        "boolean" => value.is_boolean(),
        // As golden files write what differs.
        "array" => value.is_array() || value == "<ids>",
        "integer" => value.is_u64() || value == "<number>",
        "number" => value.is_number(),
        "null" => value.is_null(),
        other => panic!("no type {other}"),
    };
    if schema["type"].as_str().is_some_and(|kind| !is(kind)) {
        return Err(format!("{value} is no {}", schema["type"]));
    }
    for (at, item) in value.as_array().into_iter().flatten().enumerate().filter(|_| schema.get("items").is_some()) {
        fits(document, &schema["items"], item).map_err(|fault| format!("[{at}]: {fault}"))?;
    }
    let Some(members) = value.as_object() else { return Ok(()) };
    for required in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        if !members.contains_key(required) {
            return Err(format!("{required} is missing"));
        }
    }
    for (key, member) in members {
        let schema = match (schema["properties"].get(key), &schema["additionalProperties"]) {
            (Some(schema), _) => schema,
            (None, Value::Bool(false)) => return Err(format!("{key} is not documented")),
            (None, others) => others,
        };
        fits(document, schema, member).map_err(|fault| format!("{key}: {fault}"))?;
    }
    Ok(())
}
