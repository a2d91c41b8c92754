//! Unfinished jobs, which level 7 indexes: a sequence with a queued step, and a call that waits for its retry.

use cluster_tests::{
    client::{ActionOptions, Api, annotation},
    wait,
};
use serde_json::{Value, json};

use crate::upgrade::TIMEOUT;

/// Returns the positions of the jobs.
pub fn write(api: &Api) -> Value {
    let put = |name: &str, key: &str, value: Value| {
        let options =
            ActionOptions { annotations: Some(json!([{ "key": key, "value": value }])), ..Default::default() };
        api.put_action(name, "nodejs:20", "function main() { return { error: 'declined' } }", options);
    };
    put("ship", "invoker-resources", json!(["absent"]));
    api.put_sequence("checkout", &["ship"]);
    put("charge", "retry", json!({ "max": 1, "backoff": "1h" }));
    json!([("checkout", "queued"), ("charge", "backoff")].map(|(action, state)| {
        let id = api.fire(action, &json!({}));
        wait_for_position(api, &id, |position| position["state"] == state && position["current"].is_object())
    }))
}

/// Returns the state of the job `id`, and the step or attempt that it has reached.
#[track_caller]
fn wait_for_position(api: &Api, id: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    wait::eventually(TIMEOUT, &format!("the position of {id}"), || {
        let found = api.get(&format!("/lookup?id={id}")).json();
        let position: Value =
            ["id", "state", "attempt", "current"].into_iter().map(|key| (key, found[key].clone())).collect();
        if is_wanted(&position) { Ok(position) } else { Err(found) }
    })
}

pub fn assert_can_be_found_and_cancelled(api: &Api, positions: &Value) {
    for expected in positions.as_array().expect("a list") {
        let id = expected["id"].as_str().expect("an id");
        wait_for_position(api, id, |position| position == expected);
        let reply = api.post(&format!("/activations/{id}/cancel"), &json!({}));
        assert!(matches!(reply.status, 200 | 202), "{}", reply.text);
        let record = api.record(expected["current"]["activationId"].as_str().expect("an id"), TIMEOUT);
        assert_eq!(annotation(&record, "cancelled"), Some(&json!(true)), "{record}");
    }
}
