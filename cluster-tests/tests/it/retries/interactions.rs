//! Retries together with limits, store levels and users. The model test covers their other combinations.

use std::fs;

use cluster_tests::{
    client::{annotation, logs},
    wait,
};
use serde_json::{Value, json};

use super::fixture::{TIMEOUT, attempts, dead_letter, put, put_failing, redrive, result, start};

fn sequence(components: &[&str], retry: Value) -> Value {
    let components: Vec<String> = components.iter().map(|name| format!("/_/{name}")).collect();
    json!({
        "exec": { "kind": "sequence", "components": components },
        "annotations": [{ "key": "retry", "value": retry }],
    })
}

#[test]
fn a_sequence_whose_next_action_is_missing_leaves_a_dead_letter_that_continues_it() {
    let node = start("");
    let api = node.api();
    for name in ["first", "second", "inner"] {
        put(&api, name, json!(null), json!({ name: true }));
    }
    api.put("/actions/both", &sequence(&["first", "second"], json!({ "max": 1, "backoff": "1ms" }))).expect(200);
    api.delete("/actions/second").expect(200);

    let flow = api.record(&api.fire("both", &json!({})), TIMEOUT);
    let error = "Sequence component does not exist. There is no action '/tester/second'.";
    assert_eq!(result(&flow), json!({ "error": error }));
    let last = api.record(logs(&flow)[1], TIMEOUT);
    let letter = annotation(&last, "deadLetter").and_then(Value::as_str).unwrap();
    assert_eq!(attempts(&api, letter).len(), 2);
    assert_eq!(dead_letter(&api, letter)["action"], "tester/second");
    api.post(&format!("/dead-letters/{letter}/redrive"), &json!({})).expect(409);

    // The name may come back as a sequence. The first step is not repeated.
    api.put_sequence("second", &["inner"]);
    let redriven = api.record(&redrive(&api, letter), TIMEOUT);
    assert_eq!(result(&redriven), json!({ "first": true, "inner": true }));
    assert_eq!((logs(&redriven).len(), logs(&redriven)[0]), (2, logs(&flow)[0]));
}

#[test]
fn a_sequence_that_exceeds_a_limit_between_its_steps_leaves_a_dead_letter() {
    let node = start("");
    let api = node.api();
    put(&api, "step", json!(null), json!({}));
    api.put_sequence("inner", &["step"]);
    api.put("/actions/outer", &sequence(&["inner", "step"], json!({ "max": 0 }))).expect(200);
    api.put("/actions/inner?overwrite=true", &sequence(&["step"; 50], json!({ "max": 0 }))).expect(200);

    let error = result(&api.record(&api.fire("outer", &json!({})), TIMEOUT))["error"].take();
    assert!(error.to_string().contains("Too many actions"), "{error}");
    assert_eq!(api.get("/dead-letters").expect(200)[0]["error"], error);
}

#[test]
fn a_full_backlog_keeps_blocking_calls_and_flows_from_waiting_in_backoff() {
    let (node, folder) = (start("[activations]\nbacklog = 1\n"), tempfile::tempdir().unwrap());
    let api = node.api();
    put(&api, "first", json!(null), json!({}));
    put_failing(&api, "charge", json!({ "max": 1, "backoff": "1h" }));
    api.put_sequence("flow", &["first", "charge"]);
    api.record(&api.fire("charge", &json!({})), TIMEOUT);

    for (name, first_action, status) in [("charge", "charge", 503), ("flow", "first", 503), ("first", "first", 202)] {
        // With a warm container, the call is running when its wait ends.
        api.invoke_to_record(first_action, &json!({}));
        let gate = folder.path().join(name);
        let reply =
            api.post(&format!("/actions/{name}?blocking=true&timeout=500"), &json!({ "simulate": { "until": gate } }));
        assert_eq!(reply.status, status, "{name}: {}", reply.text);
        fs::write(gate, "").unwrap();
        let record = api.record(&reply.headers["x-openwhisk-activation-id"], TIMEOUT);
        assert_eq!(annotation(&record, "nextAttempt"), None, "{record}");
    }
    wait::until(TIMEOUT, "only the first retry", || {
        api.get("/active-activations").expect(200).as_array().unwrap().len() == 1
    });
}

#[test]
fn an_earlier_attempt_cancels_its_retries_even_without_a_record() {
    let node = start("[activations]\nstore_non_blocking_result_level = \"STORE_FAILURES_NOT_APPLICATION_ERRORS\"\n");
    let (api, folder) = (node.api(), tempfile::tempdir().unwrap());
    let notes = folder.path().join("notes");
    put_failing(&api, "charge", json!({ "max": 100, "backoff": "10ms" }));
    api.fire("charge", &json!({ "simulate": { "noted_in": notes } }));
    let started = || fs::read_to_string(&notes).unwrap_or_default();
    wait::until(TIMEOUT, "the third attempt", || started().lines().count() >= 3);

    let second = started().lines().nth(1).unwrap().to_owned();
    api.post(&format!("/activations/{second}/cancel"), &json!({})).expect(200);
    assert_eq!(api.get("/active-activations").expect(200), json!([]));
}

/// A simulated conductor returns its input, so the payload names the component.
fn conductor() -> Value {
    json!({
        "exec": { "kind": "nodejs:20", "code": "echo" },
        "annotations": [{ "key": "conductor", "value": true }, { "key": "retry", "value": { "max": 0 } }],
    })
}

#[test]
fn a_redrive_draws_its_conductor_again() {
    let node = start("");
    let api = node.api();
    api.put("/actions/lead", &conductor()).expect(200);
    let first_run = api.record(&api.fire("lead", &json!({ "error": "no" })), TIMEOUT)["logs"][0].take();

    api.put("/actions/lead?overwrite=true&canary=100", &conductor()).expect(200);
    let redriven = api.record(&redrive(&api, first_run.as_str().unwrap()), TIMEOUT);
    let run = api.record(logs(&redriven).last().unwrap(), TIMEOUT);
    assert_eq!([&redriven["version"], &run["version"]], ["0.0.2"; 2]);
}

#[test]
fn a_sequence_that_has_begun_gets_its_record_after_its_user_is_blocked() {
    let (node, folder) = (start(""), tempfile::tempdir().unwrap());
    let (api, gate, notes) = (node.api(), folder.path().join("gate"), folder.path().join("notes"));
    put(&api, "step", json!(null), json!({}));
    api.put_sequence("once", &["step"]);
    api.put_sequence("twice", &["step", "step"]);
    let ids =
        ["once", "twice"].map(|name| api.fire(name, &json!({ "simulate": { "until": gate, "noted_in": notes } })));
    let starts = || fs::read_to_string(&notes).unwrap_or_default().lines().count();
    wait::until(TIMEOUT, "both first steps", || starts() == 2);

    node.command(&["user", "block", "tester"]);
    fs::write(&gate, "").unwrap();
    // The two steps that ran, the one that is refused, and both sequences.
    wait::until(TIMEOUT, "both sequences to end", || node.metric("openwhisk_action_activations_total") >= 5.0);
    node.command(&["user", "unblock", "tester"]);
    assert_eq!(ids.map(|id| api.record(&id, TIMEOUT)["response"]["success"] == true), [true, false]);
    assert_eq!(starts(), 2);
}
