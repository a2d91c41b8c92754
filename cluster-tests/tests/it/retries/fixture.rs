//! Simulated actions return their arguments, so one with the parameter `error` fails until that is removed.

use std::time::Duration;

use cluster_tests::{
    client::{ActionOptions, Api, annotation},
    feeds::dev_options,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

pub const TIMEOUT: Duration = Duration::from_secs(90);

/// `config` holds further tables.
pub fn options(config: &str) -> Options {
    let options = dev_options();
    Options { config: format!("{}{config}", options.config), ..options }
}

pub fn start(config: &str) -> TestNode {
    TestNode::start(program(), options(config))
}

/// Stores an action with the annotation `retry`, unless that is null, and with the object `parameters`.
#[track_caller]
pub fn put(api: &Api, name: &str, retry: Value, parameters: Value) {
    let pair = |key: &str, value: &Value| json!({ "key": key, "value": value });
    let options = ActionOptions {
        annotations: (!retry.is_null()).then(|| json!([pair("retry", &retry)])),
        parameters: Some(parameters.as_object().unwrap().iter().map(|(key, value)| pair(key, value)).collect()),
        timeout_ms: Some(300_000),
        ..ActionOptions::default()
    };
    api.put_action(name, "nodejs:20", "echo", options);
}

#[track_caller]
pub fn put_failing(api: &Api, name: &str, retry: Value) {
    put(api, name, retry, json!({ "error": "declined" }));
}

/// Waits for the records of all attempts that begin with `first`.
#[track_caller]
pub fn attempts(api: &Api, first: &str) -> Vec<Value> {
    let mut records = vec![api.record(first, TIMEOUT)];
    while let Some(next) = annotation(&records[records.len() - 1], "nextAttempt") {
        let record = api.record(next.as_str().unwrap(), TIMEOUT);
        assert_eq!(annotation(&record, "attempt"), Some(&json!(records.len() + 1)), "{record}");
        records.push(record);
    }
    records
}

/// Waits for the dead letter `id`.
#[track_caller]
pub fn dead_letter(api: &Api, id: &str) -> Value {
    wait::eventually(TIMEOUT, &format!("the dead letter {id}"), || {
        let reply = api.get(&format!("/dead-letters/{id}"));
        if reply.status == 200 { Ok(reply.json()) } else { Err(reply.text) }
    })
}

/// Returns the id of the new activation.
#[track_caller]
pub fn redrive(api: &Api, id: &str) -> String {
    api.post(&format!("/dead-letters/{id}/redrive"), &json!({})).expect(202)["activationId"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// The result of `record`, without the headers that a fire adds.
pub fn result(record: &Value) -> Value {
    let mut members = record["response"]["result"].as_object().cloned().unwrap_or_default();
    members.remove("__ow_headers");
    members.into()
}
