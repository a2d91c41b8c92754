//! A running map with stored parameters. It has a failure with its cause, a running half of a batch and waiting inputs.

use cluster_tests::{
    client::{ActionOptions, Api},
    maps, wait,
};
use serde_json::{Value, json};

use crate::{state, upgrade::TIMEOUT};

/// The input 1 fails its whole batch. While the package has the parameter `hang`, the half that begins with 3 notes
/// its start in the state and does not end.
const SCALE: &str = "async function main({ items, factor, hang }) {
    if (items[0].value === 1) throw new RangeError('too small');
    if (hang && items[0].value === 3) {
        const headers = { authorization: `Bearer ${process.env.__OW_STATE_TOKEN}` };
        await fetch(`${process.env.__OW_STATE_URL}/data/started?increment=1`, { method: 'POST', headers });
        await new Promise((resolve) => setTimeout(resolve, 600000));
    }
    return items.map(({ value }) => ({ product: value * factor }));
}";

/// Returns the map's ID.
pub fn write(api: &Api) -> String {
    set_hang(api, true);
    let options = ActionOptions { timeout_ms: Some(600_000), ..ActionOptions::default() };
    api.put_action("math/scale", "nodejs:20", SCALE, options);
    let request = json!({
        "action": "math/scale",
        "inputs": [1, 2, 3, 4, 5, 6],
        "parameters": { "factor": 10 },
        "batch": 4,
        "parallel": 1,
        "retries": 0,
    });
    let id = maps::start(api, &request);
    wait::until(TIMEOUT, "the second half", || api.get(&state::at("started")).status == 200);
    set_hang(api, false);
    let status = maps::status(api, &id);
    assert_eq!([&status["failed"], &status["succeeded"], &status["pending"]], [1, 1, 4], "{status}");
    id
}

fn set_hang(api: &Api, hang: bool) {
    api.put("/packages/math?overwrite=true", &json!({ "parameters": [{ "key": "hang", "value": hang }] })).expect(200);
}

pub fn assert_continues(api: &Api, id: &str) {
    let status = maps::wait_for_end(api, id);
    let results = maps::results(api, id);
    let products: Value = results.iter().map(|entry| entry["result"]["product"].clone()).collect();
    assert_eq!(products, json!([null, 20, 30, 40, 50, 60]), "{status}");
    assert!(results[0].to_string().contains("RangeError: too small"), "{}", results[0]);
}
