//! A running map that holds a replaced version. It has a success, a failure, a running item and a waiting input.

use cluster_tests::{
    client::{ActionOptions, Api},
    maps, wait,
};
use serde_json::{Value, json};

use crate::{state, upgrade::TIMEOUT};

/// While its package has the parameter `hang`, the third input notes its start in the state and does not end.
const SCALE: &str = "async function main({ value, factor, hang }) {
    if (hang && value === 3) {
        const headers = { authorization: `Bearer ${process.env.__OW_STATE_TOKEN}` };
        await fetch(`${process.env.__OW_STATE_URL}/data/started?increment=1`, { method: 'POST', headers });
        await new Promise((resolve) => setTimeout(resolve, 600000));
    }
    return value === 2 ? { error: 'declined' } : { product: value * factor };
}";
const ECHO: &str = "function main(args) { return args }";

/// Returns the map's ID.
pub fn write(api: &Api) -> String {
    let options = || ActionOptions {
        annotations: Some(json!([{ "key": "keep-versions", "value": 0 }])),
        timeout_ms: Some(600_000),
        ..ActionOptions::default()
    };
    set_hang(api, true);
    api.put_action("math/scale", "nodejs:20", SCALE, options());
    api.put_action("summary", "nodejs:20", ECHO, options());
    let request = json!({
        "action": "math/scale",
        "inputs": [1, 2, 3, 4],
        "parameters": { "factor": 10 },
        "parallel": 1,
        "maxFailures": 1,
        "then": "summary",
    });
    let id = maps::start(api, &request);
    wait::until(TIMEOUT, "the third item", || api.get(&state::at("started")).status == 200);
    set_hang(api, false);
    api.put_action("math/scale", "nodejs:20", ECHO, options());
    assert_eq!(maps::status(api, &id)["pending"], 2);
    id
}

fn set_hang(api: &Api, hang: bool) {
    api.put("/packages/math?overwrite=true", &json!({ "parameters": [{ "key": "hang", "value": hang }] })).expect(200);
}

pub fn assert_continues(api: &Api, id: &str) {
    let status = maps::wait_for_end(api, id);
    let results: Value = maps::results(api, id).iter().map(|entry| entry["result"].clone()).collect();
    let expected = json!([{ "product": 10 }, { "error": "declined" }, { "product": 30 }, { "product": 40 }]);
    assert_eq!(results, expected, "{status}");

    let summary = wait::eventually(TIMEOUT, "the action that follows", || {
        let records = api.get("/activations?name=summary&docs=true").expect(200);
        records.get(0).map(|record| record["response"]["result"].clone()).ok_or("there is no record")
    });
    assert_eq!(summary, json!({ "factor": 10, "map": { "id": id, "total": 4, "succeeded": 3, "failed": 1 } }));
}
