//! A caller who may not read a function's credentials neither reads nor redirects them.

use cluster_tests::{
    apps::TIMEOUT,
    client::{ActionOptions, Api, rule_activations},
    maps,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

use crate::flows::fixture;

const CODE: &str = "function main({ host, table, password }) {
    console.log('connecting with ' + password);
    return { host, table, length: password.length };
}";
const PASSWORD: &str = "private-password";
const QUERY: &str = "/tester/db/query";
const REFUSAL: &str = "cannot set its parameter 'host'";

fn pairs(object: &Value) -> Value {
    object.as_object().unwrap().iter().map(|(key, value)| json!({ "key": key, "value": value })).collect()
}

fn result_of(api: &Api, id: &str) -> Value {
    api.record(id, TIMEOUT)["response"]["result"].take()
}

fn call(api: &Api, input: &Value) -> Value {
    api.post("//api/v1/namespaces/tester/actions/db/query?blocking=true", input).json()["response"]["result"].take()
}

fn fire(api: &Api, trigger: &str, payload: &Value) -> Value {
    let record = api.record(&api.fire_trigger(trigger, payload), TIMEOUT);
    result_of(api, rule_activations(&record).values().next().unwrap())
}

fn put_rule(api: &Api, trigger: &str, parameters: &Value, action: &str) {
    api.put(&format!("/triggers/{trigger}"), &json!({ "parameters": pairs(parameters) })).expect(200);
    api.put(&format!("/rules/on-{trigger}"), &json!({ "trigger": format!("/_/{trigger}"), "action": action }))
        .expect(200);
}

fn put_flow(api: &Api, name: &str, components: &[&str]) {
    let annotations = pairs(&json!({ "web-export": true }));
    let body = json!({ "exec": { "kind": "sequence", "components": components }, "annotations": annotations });
    api.put(&format!("/actions/{name}"), &body).expect(200);
}

/// The results for `input` as a call, a queued call, a step of each, a fire and an item of a map. The container is warm.
fn results(api: &Api, input: &Value) -> [Value; 6] {
    call(api, &json!({}));
    let results = [
        call(api, input),
        result_of(api, &api.post("//api/v1/namespaces/tester/actions/db/query", input).activation_id()),
        api.invoke("flow", input).json()["response"]["result"].take(),
        result_of(api, &api.fire("flow", input)),
        fire(api, "plain", input),
    ];
    let map = maps::start(api, &json!({ "action": QUERY, "inputs": [input] }));
    maps::wait_for_end(api, &map);
    let [a, b, c, d, e] = results;
    [a, b, c, d, e, maps::results(api, &map)[0]["result"].take()]
}

#[track_caller]
fn assert_refused(result: &Value) {
    assert!(result["error"].as_str().is_some_and(|error| error.contains(REFUSAL)), "{result}");
}

#[test]
fn a_caller_who_may_not_read_a_credential_cannot_redirect_it() {
    let node = TestNode::start(program(), Options::default());
    let (owner, other) = (node.api(), Api::new(node.address(), &node.create_user("other")));
    let invoker = Api::new(node.address(), &owner.create_key("caller", "invoker"));
    let parameters = pairs(&json!({ "host": "ours", "table": null, "password": PASSWORD }));
    owner.put("/packages/db", &json!({ "publish": true, "parameters": parameters })).expect(200);
    let options =
        ActionOptions { annotations: Some(pairs(&json!({ "web-export": true }))), ..ActionOptions::default() };
    owner.put_action("db/query", "nodejs:default", CODE, options);
    for api in [&owner, &other] {
        api.put_action("pass", "nodejs:default", "const main = (input) => input", ActionOptions::default());
        put_flow(api, "flow", &["/_/pass", QUERY]);
        put_rule(api, "plain", &json!({}), QUERY);
    }
    check_reads(&owner, &other);

    let answer =
        |host: &str, table: Value, password: &str| json!({ "host": host, "table": table, "length": password.len() });
    let (redirect, with_own) = (json!({ "host": "mine" }), json!({ "host": "mine", "password": "own" }));
    for api in [&other, &invoker] {
        results(api, &redirect).iter().for_each(assert_refused);
        for result in results(api, &json!({ "host": "ours", "table": "t" })) {
            assert_eq!(result, answer("ours", json!("t"), PASSWORD));
        }
        for result in results(api, &with_own) {
            assert_eq!(result, answer("mine", Value::Null, "own"));
        }
    }
    for result in results(&owner, &redirect) {
        assert_eq!(result, answer("mine", Value::Null, PASSWORD));
    }

    bind(&other, &redirect);
    assert_refused(&other.invoke("mine/query", &json!({})).json()["response"]["result"]);
    assert!(!other.get("//api/v1/web/other/mine/query.json").text.contains("length"));
    bind(&other, &with_own);
    assert_eq!(
        other.invoke("mine/query", &json!({ "host": "third" })).expect(200)["response"]["result"]["host"],
        "third"
    );

    let visitor = Api::new(node.address(), "");
    for action in ["db/query", "default/flow"] {
        let url = format!("//api/v1/web/tester/{action}.json");
        visitor.post(&url, &redirect).expect(400);
        assert_eq!(visitor.post(&url, &json!({ "table": "t" })).expect(200), answer("ours", json!("t"), PASSWORD));
    }
    check_stored_input(&owner, &invoker);
    check_secret(&owner, &invoker);
}

#[test]
fn queued_work_sends_no_new_credential_to_an_address_of_its_own() {
    let node = TestNode::start(program(), fixture::small_node());
    let (owner, steps) = (node.api(), fixture::Steps::new());
    let invoker = Api::new(node.address(), &owner.create_key("caller", "invoker"));
    let put = |host: &str| {
        let parameters = Some(pairs(&json!({ "host": host, "password": format!("of {host}") })));
        let options = ActionOptions { parameters, memory_mb: Some(fixture::LARGE), ..ActionOptions::default() };
        owner.put_action("query", "nodejs:20", "echo", options);
    };
    put("old");
    let put_later = |parameters: Value| {
        let parameters = Some(pairs(&parameters));
        let options = ActionOptions { parameters, memory_mb: Some(fixture::LARGE), ..ActionOptions::default() };
        owner.put_action("later", "nodejs:20", "echo", options);
    };
    put_later(json!({}));
    steps.put_held(&owner, "blocker", fixture::LARGE);
    owner.fire("blocker", &json!({}));
    wait::until(TIMEOUT, "the node to be full", || node.busy("blocker") == 1);
    let [repeat, redirect] = ["old", "mine"].map(|host| invoker.fire("query", &json!({ "host": host })));
    let early = invoker.fire("later", &json!({ "host": "mine" }));
    put("new");
    put_later(json!({ "host": "db", "password": "p" }));
    steps.release("blocker");
    assert_refused(&result_of(&owner, &repeat));
    assert_refused(&result_of(&owner, &redirect));
    assert_refused(&result_of(&owner, &early));
}

fn bind(api: &Api, parameters: &Value) {
    let binding = json!({ "binding": { "namespace": "tester", "name": "db" }, "parameters": pairs(parameters) });
    api.put("/packages/mine?overwrite=true", &binding).expect(200);
}

fn check_reads(owner: &Api, other: &Api) {
    let parameters = Some(pairs(&json!({ "database": "postgres://ada:private-word@db/shop" })));
    owner.put_action("db/report", "nodejs:default", CODE, ActionOptions { parameters, ..ActionOptions::default() });
    bind(other, &json!({}));
    let shared = |path: &str| format!("//api/v1/namespaces/tester/{path}");
    let documents = ["packages/db", "actions/db/query", "actions/db/report?code=false"].map(shared);
    for path in &documents {
        assert!(owner.get(path).text.contains(PASSWORD), "{path}");
    }
    for path in documents.iter().map(String::as_str).chain(["/packages/mine", "/actions/mine/report"]) {
        let expected = pairs(&json!({ "host": "ours", "table": null }));
        assert_eq!(other.get(path).expect(200)["parameters"], expected, "{path}");
    }
    let rest = ["packages", "actions/db/", "packages/db?inherited=false", "actions/db/report?version=0.0.1"];
    for path in rest.map(shared).iter().map(String::as_str).chain(["/packages", "/actions/mine/"]) {
        assert!(!other.get(path).text.contains("private-"), "{path}");
    }
    let record = other.record(&other.fire("mine/query", &json!({})), TIMEOUT).to_string();
    assert!(record.contains("connecting with ***") && !record.contains(PASSWORD), "{record}");
}

/// A deployer has chosen the parameters of triggers and maps, which an invoker cannot read either.
fn check_stored_input(owner: &Api, invoker: &Api) {
    let parameters = Some(pairs(&json!({ "host": "ours" })));
    owner.put_action("open", "nodejs:default", CODE, ActionOptions { parameters, ..ActionOptions::default() });
    put_flow(owner, "opens", &["/_/open"]);
    put_flow(owner, "queries", &[QUERY]);
    let (redirect, credential) = (json!({ "host": "mine" }), json!({ "password": PASSWORD }));
    for (trigger, parameters, action, host) in [
        ("staging", &json!({ "host": "staging" }), QUERY, "staging"),
        ("staging-flow", &json!({ "host": "staging" }), "/_/queries", "staging"),
        ("keyed", &credential, "/_/open", "ours"),
        ("keyed-flow", &credential, "/_/opens", "ours"),
    ] {
        put_rule(owner, trigger, parameters, action);
        assert_eq!(fire(invoker, trigger, &json!({}))["host"], host, "{trigger}");
        assert_refused(&fire(invoker, trigger, &redirect));
        assert_eq!(fire(owner, trigger, &redirect)["host"], "mine", "{trigger}");
    }

    // The input fails, so the map can be rerun.
    let map =
        maps::start(owner, &json!({ "action": "open", "inputs": [{ "password": null }], "parameters": credential }));
    maps::wait_for_end(owner, &map);
    let refusal = invoker.post(&format!("/maps/{map}/rerun"), &json!({ "parameters": redirect })).expect(403);
    assert_refused(&refusal);
}

/// No caller can replace a secret.
fn check_secret(owner: &Api, invoker: &Api) {
    owner.put("/secrets/TOKEN", &json!({ "value": "private-token" })).expect(200);
    let options = ActionOptions {
        parameters: Some(pairs(&json!({ "host": "ours" }))),
        annotations: Some(pairs(&json!({ "whisp-secrets": ["TOKEN"] }))),
        ..ActionOptions::default()
    };
    owner.put_action("named", "nodejs:default", CODE, options);
    let input = json!({ "host": "mine", "password": "own", "TOKEN": "own" });
    assert_refused(&invoker.invoke("named", &input).json()["response"]["result"]);
    owner.invoke("named", &input).expect(200);
}
