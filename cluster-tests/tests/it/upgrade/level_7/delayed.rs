//! Two delayed calls: one with an idempotency key, and a later one with a large argument.

use cluster_tests::client::{ActionOptions, Api, Reply};
use protocol::ActivationId;
use serde_json::{Value, json};

use crate::upgrade::TIMEOUT;

pub const KEYED_DAYS: i64 = 30;
pub const LARGE_BYTES: u64 = 64 << 10;

/// Returns the IDs of the calls, and their list.
pub fn write(api: &Api) -> Value {
    api.put_action("remind", "nodejs:20", "function main(args) { return args }", ActionOptions::default());
    let keyed = send_keyed(api, KEYED_DAYS).activation_id();
    let large = api.post("/delayed-calls/remind?delay=365d", &large_arguments()).activation_id();
    json!({ "keyed": keyed, "large": large, "list": api.get("/delayed-calls").expect(200) })
}

fn send_keyed(api: &Api, days: i64) -> Reply {
    let keyed = api.with_header("Idempotency-Key", "remind-17");
    keyed.post(&format!("/delayed-calls/remind?delay={days}d"), &keyed_arguments())
}

fn keyed_arguments() -> Value {
    json!({ "order": 17 })
}

fn large_arguments() -> Value {
    json!({ "text": "x".repeat(LARGE_BYTES as usize) })
}

pub fn assert_wait(api: &Api, expected: &Value) {
    assert_keeps_key(api, expected);
    assert_eq!(api.get("/delayed-calls").expect(200), expected["list"]);
}

pub fn assert_only_the_keyed_one_runs(api: &Api, expected: &Value) {
    assert_runs(api, &expected["keyed"], &keyed_arguments());
    assert_keeps_key(api, expected);
    assert_eq!(api.get("/delayed-calls").expect(200), json!([expected["list"][1]]));
}

pub fn assert_both_run(api: &Api, expected: &Value) {
    assert_runs(api, &expected["keyed"], &keyed_arguments());
    assert_runs(api, &expected["large"], &large_arguments());
    assert_eq!(api.get("/delayed-calls").expect(200), json!([]));
}

fn assert_keeps_key(api: &Api, expected: &Value) {
    assert_eq!(send_keyed(api, KEYED_DAYS).activation_id(), expected["keyed"]);
    send_keyed(api, KEYED_DAYS + 1).expect(422);
}

#[track_caller]
fn assert_runs(api: &Api, id: &Value, arguments: &Value) {
    let id = id.as_str().expect("an id");
    let record = api.record(id, TIMEOUT);
    assert_eq!(record["response"]["result"], *arguments);
    let due_ms = id.parse::<ActivationId>().expect("an id").unix_ms();
    assert!(record["start"].as_u64() >= Some(due_ms), "it started at {}, before {due_ms}", record["start"]);
}
