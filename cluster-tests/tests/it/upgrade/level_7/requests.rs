//! A failed web request with a long log, which its ID finds, and the counts of refused requests.

use cluster_tests::{
    client::{ActionOptions, Api},
    node::TestNode,
    wait,
};
use serde_json::{Value, json};

use crate::upgrade::{TIMEOUT, words};

pub const LOG_BYTES: u64 = 8 << 10;
const URL: &str = "//api/v1/web/tester/default/pay.json/cart/7";

/// Returns the path that looks the request up.
pub fn write(node: &TestNode) -> String {
    let api = node.api();
    let code = format!("function main() {{ console.log('x'.repeat({LOG_BYTES})); throw new Error('no card') }}");
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    api.put_action("pay", "nodejs:20", &code, ActionOptions { annotations, ..ActionOptions::default() });
    let lookup = format!("/lookup?id={}", api.get(URL).headers["x-request-id"]);
    wait::until(TIMEOUT, "the request's record", || api.get(&lookup).json()["state"] == "ended");

    api.post(URL, &json!({ "photo": "x".repeat(1_100_000) })).expect(413);
    node.command(&words("limits set tester --invocationsPerMinute 0"));
    for _ in 0..2 {
        api.get(URL).expect(429);
    }
    node.command(&words("limits set tester --invocationsPerMinute 1000"));
    wait::until(TIMEOUT, "the refusals to be counted", || refusals(&api) == expected_refusals());
    lookup
}

fn refusals(api: &Api) -> Value {
    api.get("/activationstats").expect(200)["refusals"].take()
}

fn expected_refusals() -> Value {
    json!([{ "name": "pay", "statuses": { "413": 1, "429": 2 } }])
}

pub fn assert_refusals_are_counted(api: &Api) {
    assert_eq!(refusals(api), expected_refusals());
}
