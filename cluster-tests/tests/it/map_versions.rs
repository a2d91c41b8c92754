//! The version of a map after its action has been replaced. The model test covers canaries, secrets and deletion.

use std::fs;

use cluster_tests::{
    client::Api,
    cluster::with_config,
    maps,
    node::{TestNode, program},
};
use serde_json::json;

const INPUTS: u64 = 6;

#[test]
fn only_an_actions_own_namespace_retains_its_version() {
    let node = TestNode::start(program(), with_config(""));
    let (owner, other) = (node.api(), Api::new(node.address(), &node.create_user("stranger")));
    let folder = tempfile::tempdir().unwrap();
    let gate = folder.path().join("gate");
    owner.put("/packages/shared", &json!({ "publish": true })).expect(200);
    maps::deploy(&owner, "shared/work", 1);
    let [own, foreign] = [&owner, &other].map(|api| {
        api.put("/packages/bound", &json!({ "binding": { "namespace": "tester", "name": "shared" } })).expect(200);
        let inputs = maps::inputs(INPUTS, 2, &gate);
        let id = maps::start(api, &json!({ "action": "bound/work", "inputs": inputs, "parallel": 1 }));
        assert_eq!(maps::wait_for_outcomes(api, &id, 2)["succeeded"], 2);
        id
    });

    maps::deploy(&owner, "shared/work", 2);
    fs::write(&gate, "").unwrap();
    maps::assert_completes(&owner, &own, INPUTS, 1);
    let status = maps::wait_for_end(&other, &foreign);
    assert!(status["state"] == "failed" && status["error"].is_string(), "{status}");
    let results = maps::results(&other, &foreign);
    assert!(results.iter().all(|entry| entry["result"]["version"] != 2), "{results:#?}");

    other.post(&format!("/maps/{foreign}/rerun"), &json!({})).expect(202);
    assert_eq!(maps::wait_for_end(&other, &foreign)["succeeded"], INPUTS);
    assert_eq!(maps::results(&other, &foreign).last().unwrap()["result"]["version"], 2);
}
