//! The record of a web call has the status that its visitor got, and can be found by it.

mod exceptions;
mod strict_default;

use cluster_tests::{
    client::{ActionOptions, Api, annotation},
    client_command::ClientCommand,
    cluster::{Cluster, RELAXED},
    feeds::TIMEOUT,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

fn options(config: &str) -> Options {
    Options { backend: "simulated", config: config.to_owned(), ..Options::default() }
}

/// Stores the web actions `plain` and `strict`, and the web sequence `flow`.
fn deploy(api: &Api) {
    let flags = ["web-export", "web-strict"].map(|key| json!({ "key": key, "value": true }));
    for (name, annotations) in [("plain", json!([flags[0]])), ("strict", json!(flags))] {
        api.put_action(
            name,
            "nodejs:20",
            "echo",
            ActionOptions { annotations: Some(annotations), ..Default::default() },
        );
    }
    let exec = json!({ "kind": "sequence", "components": ["/_/plain"] });
    api.put("/actions/flow", &json!({ "exec": exec, "annotations": [flags[0]] })).expect(200);
}

/// The status that a visitor of `target` gets if the action returns `result`.
fn visit(api: &Api, target: &str, result: &Value) -> u16 {
    let script = json!({ "simulate": { "after_ms": 2, "then": { "answer": { "status": 200, "body": result } } } });
    api.post(&format!("//api/v1/web/tester/default/{target}"), &script).status
}

/// Each target with the action's result and the visitor's status.
fn cases() -> [(&'static str, Value, u16); 12] {
    [
        ("plain", json!({ "statusCode": 503 }), 503),
        ("plain", json!({ "data": 1 }), 204),
        ("plain", json!({ "statusCode": 99 }), 400),
        ("plain", json!({ "error": { "statusCode": 404 } }), 404),
        ("plain", json!({ "error": { "statusCode": 404, "stack": "at" } }), 500),
        ("plain", json!({ "body": "<p>" }), 406),
        ("plain.json", json!({ "statusCode": 503 }), 200),
        ("plain.text", json!({}), 404),
        ("plain.svg", json!({ "svg": "<svg/>" }), 406),
        ("strict", json!({ "statusCode": 99 }), 500),
        ("strict.json", json!({ "error": "no" }), 500),
        ("strict.html", json!({}), 500),
    ]
}

/// Asserts that a visitor who accepts only JSON gets `status`, and that the record says so. Returns its summary.
#[track_caller]
fn assert_recorded(api: &Api, target: &str, result: &Value, status: u16) -> Value {
    let before = api.all_activations();
    assert_eq!(visit(&api.with_header("accept", "application/json"), target, result), status, "{target} {result}");
    // A 406 does not name its activation.
    let is_new = |record: &Value| record["cause"].is_null() && !before.contains(record);
    let record =
        wait::eventually(TIMEOUT, "the record", || api.all_activations().into_iter().find(is_new).ok_or(target));
    assert_eq!(annotation(&record, "httpStatus"), Some(&json!(status)), "{target} {result}");
    record
}

#[test]
fn a_web_call_is_recorded_with_its_status_and_found_by_it() {
    let node = TestNode::start(program(), options(""));
    let (api, whisp) = (node.api(), ClientCommand::new(&node));
    deploy(&api);
    for (target, result, status) in cases() {
        assert_recorded(&api, target, &result, status);
    }
    let flow = assert_recorded(&api, "flow", &json!({ "statusCode": 502 }), 502);
    api.invoke_to_record("plain", &json!({ "statusCode": 503 }));
    wait::until(TIMEOUT, "the step's record", || api.all_activations().len() == cases().len() + 3);

    let found = |flags: &str| -> Value {
        let line: Vec<_> = ["activation", "list"].into_iter().chain(flags.split(' ')).collect();
        let records = whisp.json(&line);
        records.as_array().unwrap().iter().map(|record| annotation(record, "httpStatus").cloned()).collect()
    };
    assert_eq!(found("--http-status 503"), json!([503]));
    assert_eq!(found("--http-status 5XX --status success"), json!([502, 503]));
    assert_eq!(found("plain --errors --since 1h --full"), json!([500, 400, 503]));
    let piped = whisp.ok(&["activation", "list", "--http-status", "503"]);
    assert!(piped.contains(" HTTP ") && piped.contains(" 503 "), "{piped}");
    assert_eq!(found("--name-contains STRI --min-duration 1ms"), json!([500, 500, 500]));
    assert_eq!(found("--min-duration 1h"), json!([]));
    assert_eq!([found("--http-status 503 --cold"), found("--http-status 503 --warm")], [json!([503]), json!([])]);
    assert_eq!(found(&format!("--cause {}", flow["activationId"].as_str().unwrap())), json!([null]));
    assert_eq!(api.get("/activationsearch?errors=false&name=strict").expect(200)["activations"], json!([]));
    for query in ["httpStatus=600", "httpStatus=50x", "httpStatus=5", "httpStatus=5x0", "errors=maybe"] {
        api.get(&format!("/activationsearch?{query}")).expect(400);
    }
}

#[test]
fn a_node_that_stores_only_failures_keeps_a_returned_5xx() {
    let node = TestNode::start(program(), options("[activations]\nstore_blocking_result_level = 'STORE_FAILURES'"));
    let api = node.api();
    deploy(&api);
    assert_eq!(visit(&api, "plain", &json!({ "statusCode": 404 })), 404);
    assert_recorded(&api, "plain", &json!({ "statusCode": 503 }), 503);
    assert_eq!(api.all_activations().len(), 1);
}

mod cluster {
    use super::*;

    #[test]
    fn a_peer_records_the_status_of_a_forwarded_call() {
        let cluster = Cluster::start_like(program(), 2, options(RELAXED));
        let (api, peer) = (cluster.nodes[1].api(), cluster.nodes[0].status()["node_name"].take());
        deploy(&api);
        cluster.drain(1);
        // Only the mark tells this exception from a returned error.
        let thrown = ("plain.text", json!({ "__whisp_exception": "KeyError: 'card'", "error": "'card'" }), 500);
        for (target, result, status) in cases().into_iter().chain([thrown]) {
            // A drained node runs calls itself while it knows of no peer that would.
            wait::until(TIMEOUT, "a call to be forwarded", || {
                annotation(&assert_recorded(&api, target, &result, status), "node") == Some(&peer)
            });
        }
    }
}
