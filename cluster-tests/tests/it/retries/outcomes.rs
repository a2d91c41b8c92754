//! What an error says about its retries, and the conductor version that a composition holds.

use std::fs;

use cluster_tests::{
    client::{ActionOptions, annotation, logs},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

use super::fixture::{TIMEOUT, attempts, dead_letter, put, start};

#[test]
fn an_error_is_final_or_says_when_to_try_again() {
    let options = Options { config: "containers.prewarm = []\n".to_owned(), ..Options::default() };
    let node = TestNode::start(program(), options);
    let api = node.api();
    let javascript = "const main = ({ says }) => { throw Object.assign(new Error('declined'), says); };";
    let python = "def main(args):\n    return {'error': {'message': 'declined', **args['says']}}\n";
    for (name, kind, code) in [("javascript", "nodejs:default", javascript), ("python", "python:default", python)] {
        let annotations = Some(json!([{ "key": "retry", "value": { "max": 1, "backoff": "1h" } }]));
        api.put_action(name, kind, code, ActionOptions { annotations, ..ActionOptions::default() });
        let refused = attempts(&api, &api.fire(name, &json!({ "says": { "retry": false } })));
        assert_eq!((refused.len(), annotation(&refused[0], "deadLetter")), (1, None), "{refused:?}");

        let postponed = api.fire(name, &json!({ "says": { "retryAfter": 0.3 } }));
        let [first, second]: [Value; 2] = attempts(&api, &postponed).try_into().unwrap();
        assert!(second["start"].as_u64().unwrap() >= first["end"].as_u64().unwrap() + 300, "{first} {second}");
        dead_letter(&api, &postponed);
    }
}

#[test]
fn a_composition_holds_its_conductor_through_updates_without_a_history() {
    let (node, folder) = (start(""), tempfile::tempdir().unwrap());
    let (api, gate, runs) = (node.api(), folder.path().join("gate"), folder.path().join("runs"));
    // A simulated conductor returns its input, so the payload names the component.
    let deploy = |release: u32| {
        let annotations = json!([{ "key": "conductor", "value": true }, { "key": "keep-versions", "value": 0 }]);
        let parameters = json!([{ "key": "release", "value": release }]);
        let options =
            ActionOptions { annotations: Some(annotations), parameters: Some(parameters), ..Default::default() };
        api.put_action("order", "nodejs:20", "echo", options);
    };
    put(&api, "charge", json!(null), json!({}));
    deploy(1);
    let running = api
        .fire("order", &json!({ "action": "charge", "params": { "simulate": { "until": gate, "noted_in": runs } } }));
    wait::until(TIMEOUT, "the component to run", || runs.exists());
    (2..=3).for_each(deploy);
    assert_eq!(api.invoke("order", &json!({})).expect(200)["response"]["result"]["release"], 3);
    fs::write(&gate, "").unwrap();

    let record = api.record(&running, TIMEOUT);
    assert_eq!([&record["response"]["result"]["release"], &record["version"]], [&json!(1), &json!("0.0.1")]);
    assert_eq!(api.record(logs(&record)[2], TIMEOUT)["version"], "0.0.1");
}
