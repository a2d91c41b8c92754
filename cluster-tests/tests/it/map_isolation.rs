//! One bad input of a map costs one input, whatever it does to its container.

use cluster_tests::{
    client::Api,
    maps,
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};

/// An input can end the process, block it, or exhaust its memory. It can also leave it broken for later calls, and
/// succeed or throw.
const ROW: &str = "const pause = () => new Promise(done => setTimeout(done, 30));
let isBroken = false, isInTransaction = false;
async function main({does}) {
    if (isBroken) process.exit(2);
    isInTransaction ||= does === 'throw';
    if (isInTransaction) throw new Error('aborted');
    await pause();
    if (does === 'exit') process.exit(1);
    while (does === 'spin');
    for (const kept = []; does === 'grow';) kept.push(Buffer.alloc(8 << 20, 1));
    await pause();
    isBroken = does === 'break';
    return {};
}";

fn node_with_row(limits: &Value) -> (TestNode, Api) {
    let node =
        TestNode::start(program(), Options { config: "containers.prewarm = []\n".to_owned(), ..Options::default() });
    let api = node.api();
    api.put("/actions/row", &json!({ "exec": { "kind": "nodejs:20", "code": ROW }, "limits": limits })).expect(200);
    (node, api)
}

/// Maps `action` over 20 inputs, of which number 5 `does` something. Returns the indexes that have failed.
fn failures(api: &Api, action: &str, does: &str, parallel: u32) -> Vec<u64> {
    let inputs: Vec<Value> = (0..20).map(|index| json!({ "does": (index == 5).then_some(does) })).collect();
    let id = maps::start(api, &json!({ "action": action, "inputs": inputs, "parallel": parallel }));
    maps::wait_for_end(api, &id);
    let results = maps::results(api, &id);
    assert_eq!(results.len(), 20);
    results.iter().filter(|entry| entry["success"] != true).filter_map(|entry| entry["index"].as_u64()).collect()
}

#[test]
fn a_crash_in_a_shared_container_fails_only_its_input() {
    let (_node, api) = node_with_row(&json!({ "concurrency": 20, "memory": 128 }));
    assert_eq!(failures(&api, "row", "exit", 20), [5]);
}

#[test]
fn an_exception_that_breaks_its_container_fails_only_its_input() {
    let (node, api) = node_with_row(&json!({ "memory": 128 }));
    assert_eq!(failures(&api, "row", "throw", 1), [5]);
    // The broken container is replaced, and inputs 5 and 6 each run alone.
    assert_eq!(node.metric(r#"node_container_starts_total{start="cold"}"#), 4.0);
}

mod slow {
    use super::*;

    #[test]
    fn a_timeout_or_a_memory_kill_fails_only_its_input_also_under_a_cap() {
        let (_node, api) = node_with_row(&json!({ "concurrency": 20, "memory": 128, "timeout": 4000, "instances": 1 }));
        for does in ["spin", "grow"] {
            assert_eq!(failures(&api, "row", does, 20), [5], "{does}");
        }
    }

    #[test]
    fn a_container_that_an_earlier_input_left_broken_fails_no_input() {
        for (concurrency, parallel) in [(1, 1), (4, 4)] {
            let (_node, api) = node_with_row(&json!({ "concurrency": concurrency, "memory": 128 }));
            assert_eq!(failures(&api, "row", "break", parallel), [0; 0]);
        }
    }

    #[test]
    fn a_crash_in_a_step_fails_only_its_input() {
        let (_node, api) = node_with_row(&json!({ "concurrency": 20, "memory": 128 }));
        let sequence = json!({ "exec": { "kind": "sequence", "components": ["/_/row", "/_/row"] } });
        api.put("/actions/sequence", &sequence).expect(200);
        let code = "const main = args => args.error ? {error: args.error}
            : args.isDone ? {params: args} : {action: 'row', params: args, state: {isDone: true}};";
        let annotations = json!([{ "key": "conductor", "value": true }]);
        let conductor = json!({ "exec": { "kind": "nodejs:20", "code": code }, "annotations": annotations });
        api.put("/actions/conductor", &conductor).expect(200);
        for action in ["sequence", "conductor"] {
            assert_eq!(failures(&api, action, "exit", 20), [5], "{action}");
        }
    }
}
