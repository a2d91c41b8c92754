//! A running map with an input that runs again alone, and a map that only its creator's key may start.

use cluster_tests::{
    client::{ActionOptions, Api},
    maps,
    node::TestNode,
    wait,
};
use serde_json::{Value, json};

use crate::{state, upgrade::TIMEOUT};

/// Returns the number of calls that its container has run. The input 2 throws in a used container. In a new one, it
/// does not end while the package has the parameter `hang`. It notes both events in the state.
const COUNT: &str = "let calls = 0;
const note = (key) => fetch(`${process.env.__OW_STATE_URL}/data/${key}?increment=1`, {
    method: 'POST',
    headers: { authorization: `Bearer ${process.env.__OW_STATE_TOKEN}` },
});
async function main({ value, hang }) {
    calls += 1;
    if (value === 2 && calls > 1) {
        await note('thrown');
        throw new Error('the container is used');
    }
    if (value === 2 && hang) {
        await note('alone');
        await new Promise((resolve) => setTimeout(resolve, 600000));
    }
    return { calls };
}";

/// Returns the map's ID.
pub fn write_running(api: &Api) -> String {
    set_hang(api, true);
    let options = ActionOptions { timeout_ms: Some(600_000), ..ActionOptions::default() };
    api.put_action("batch/count", "nodejs:20", COUNT, options);
    let id = maps::start(api, &json!({ "action": "batch/count", "inputs": [1, 2, 3], "parallel": 1, "retries": 0 }));
    wait::until(TIMEOUT, "the input to run alone", || api.get(&state::at("alone")).status == 200);
    assert_eq!(api.get(&state::at("thrown")).expect(200), 1);
    set_hang(api, false);
    id
}

fn set_hang(api: &Api, hang: bool) {
    api.put("/packages/batch?overwrite=true", &json!({ "parameters": [{ "key": "hang", "value": hang }] })).expect(200);
}

/// If the second input had lost its isolation, the third would be the second call of the same container.
pub fn assert_continues_alone(api: &Api, id: &str) {
    let status = maps::wait_for_end(api, id);
    let calls: Value = maps::results(api, id).iter().map(|entry| entry["result"]["calls"].clone()).collect();
    assert_eq!(calls, json!([1, 1, 1]), "{status}");
}

/// Returns the map's ID, and the keys of its creator and of another invoker.
pub fn write_unstarted(node: &TestNode) -> Value {
    let api = node.api();
    api.put_action("double", "nodejs:20", "const main = ({ value }) => ({ n: 2 * value })", ActionOptions::default());
    let [creator, other] = ["creator", "other"].map(|name| api.create_key(name, "invoker"));
    let as_creator = Api::new(node.address(), &creator);
    let id = maps::start(&as_creator, &json!({ "action": "double" }));
    as_creator.post(&format!("/maps/{id}/inputs"), &json!({ "from": 0, "inputs": [21] })).expect(200);
    json!({ "id": id, "creator": creator, "other": other })
}

pub fn assert_only_its_creator_starts(node: &TestNode, upload: &Value) {
    let [id, creator, other] = ["id", "creator", "other"].map(|name| upload[name].as_str().expect("a string"));
    let start = |key| Api::new(node.address(), key).post(&format!("/maps/{id}/start"), &json!({ "total": 1 }));
    start(other).expect(403);
    start(creator).expect(202);
    let status = maps::wait_for_end(&node.api(), id);
    assert_eq!(status["succeeded"], 1, "{status}");
}
