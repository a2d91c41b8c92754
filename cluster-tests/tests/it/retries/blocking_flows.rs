//! Blocking sequences that outlast their wait, while their share of the dead letters is or becomes full.

use std::fs;

use cluster_tests::{
    client::{ActionOptions, annotation, logs},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::json;

use super::fixture::{TIMEOUT, options, put, result};

#[test]
fn a_blocking_sequence_gets_202_only_if_its_steps_will_be_retried() {
    let options = Options { memory: "512MB", ..options("[dead_letters]\nmax_count = 1\n[containers]\nprewarm = []\n") };
    let (node, folder) = (TestNode::start(program(), options), tempfile::tempdir().unwrap());
    let (api, file) = (node.api(), |name: &str| folder.path().join(name));
    let open = |gate: &str| fs::write(file(gate), "").unwrap();
    put(&api, "first", json!({ "max": 0 }), json!({}));
    // It needs all the memory, so it is queued while any other action runs.
    let options = ActionOptions {
        memory_mb: Some(512),
        parameters: Some(json!([{ "key": "error", "value": "declined" }])),
        annotations: Some(json!([{ "key": "retry", "value": { "max": 1, "backoff": "1ms" } }])),
        ..ActionOptions::default()
    };
    api.put_action("charge", "nodejs:20", "echo", options);
    api.put_sequence("flow", &["first", "charge"]);
    api.put_sequence("only-charge", &["charge"]);
    api.record(&api.fire("only-charge", &json!({})), TIMEOUT);
    let call = |arguments, status| {
        // With a warm container, the first step is never queued.
        api.invoke_to_record("first", &json!({}));
        let reply = api.post("/actions/flow?blocking=true&timeout=500", &arguments);
        assert_eq!(reply.status, status, "{}", reply.text);
        reply.headers["x-openwhisk-activation-id"].clone()
    };
    // The flow's annotation `unconfirmed`, and the annotation `attempt` of its last step.
    let outcome = |id: &str| {
        let flow = api.record(id, TIMEOUT);
        assert_eq!(result(&flow), json!({ "error": "declined" }));
        let last = api.record(logs(&flow)[1], TIMEOUT);
        json!([annotation(&flow, "unconfirmed"), annotation(&last, "attempt")])
    };

    // The share fills up after the 202.
    let accepted = call(json!({ "simulate": { "until": file("accepted") } }), 202);
    api.record(&api.fire("flow", &json!({ "error": "no" })), TIMEOUT);
    open("accepted");
    assert_eq!(outcome(&accepted), json!([null, 2]));

    // The wait ends while a step runs.
    let running = call(json!({ "simulate": { "until": file("running") } }), 503);
    open("running");
    assert_eq!(outcome(&running), json!([true, null]));

    // The wait ends while the second step is queued.
    put(&api, "hog", json!(null), json!({}));
    api.fire("hog", &json!({ "simulate": { "until": file("queued"), "noted_in": file("hog") } }));
    wait::until(TIMEOUT, "the memory to be taken", || file("hog").exists());
    let queued = call(json!({}), 503);
    api.post("/actions/only-charge?blocking=true&timeout=1", &json!({})).expect(429);
    open("queued");
    assert_eq!(outcome(&queued), json!([true, null]));
    assert_eq!(api.get("/dead-letters?count=true").expect(200)["count"], 3);
}
