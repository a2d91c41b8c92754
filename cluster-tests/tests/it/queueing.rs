//! The order in which an action's queue serves callers, accepted work and maps.

use std::{path::Path, time::Duration};

use cluster_tests::{
    client::Api,
    cluster::with_config,
    maps,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(30);

fn options(memory: &'static str, config: &str) -> Options {
    Options { memory, ..with_config(&format!("containers.prewarm = []\n{config}")) }
}

fn gated(gate: &Path) -> Value {
    json!({ "simulate": { "until": gate } })
}

fn open(gate: &Path) {
    std::fs::write(gate, "").unwrap();
}

/// One container of the action takes 256 MB.
fn deploy(api: &Api, name: &str) {
    maps::deploy(api, name, 1);
    api.put(&format!("/actions/{name}?overwrite=true"), &json!({ "limits": { "memory": 256 } })).expect(200);
}

fn set_instances(api: &Api, instances: u64) {
    api.put("/actions/echo?overwrite=true", &json!({ "limits": { "instances": instances } })).expect(200);
}

#[test]
fn callers_and_a_small_map_go_ahead_of_a_large_map() {
    let node = TestNode::start(program(), options("256MB", ""));
    let api = node.api();
    deploy(&api, "echo");
    let inputs = vec![json!({ "simulate": { "after_ms": 100 } }); 400];
    let large = maps::start(&api, &json!({ "action": "echo", "inputs": inputs }));
    maps::wait_for_outcomes(&api, &large, 1);

    for _ in 0..3 {
        api.invoke("echo", &json!({})).expect(200);
    }
    let small = maps::start(&api, &json!({ "action": "echo", "inputs": maps::inputs(3, 3, Path::new("")) }));
    maps::assert_completes(&api, &small, 3, 1);

    let finished = maps::status(&api, &large)["succeeded"].as_u64().unwrap();
    assert!(finished < 100, "{finished} items of the large map went first");
    assert!(maps::results(&api, &large).len() as u64 >= finished, "a map should run its oldest items first");
}

#[test]
fn a_map_adopts_the_current_instances_of_its_action() {
    let node = TestNode::start(program(), options("1GB", ""));
    let api = node.api();
    deploy(&api, "echo");
    set_instances(&api, 1);
    let directory = tempfile::tempdir().unwrap();
    let gate = directory.path().join("gate");
    let id = maps::start(&api, &json!({ "action": "echo", "inputs": maps::inputs(6, 0, &gate), "parallel": 6 }));
    wait::until(TIMEOUT, "one running item", || node.busy("echo") == 1);

    set_instances(&api, 3);
    wait::until(TIMEOUT, "three running items", || node.busy("echo") == 3);
    open(&gate);
    maps::assert_completes(&api, &id, 6, 1);
}

mod cluster {
    use cluster_tests::cluster::{Cluster, RELAXED};
    use rustix::process::Signal;

    use super::*;

    #[test]
    fn a_node_returns_the_items_that_it_cannot_start() {
        let cluster = Cluster::start_like(program(), 2, options("256MB", RELAXED));
        let api = cluster.nodes[0].api();
        deploy(&api, "echo");
        deploy(&api, "hog");
        let directory = tempfile::tempdir().unwrap();
        let (hog, gate) = (directory.path().join("hog"), directory.path().join("gate"));
        api.fire("hog", &gated(&hog));
        let busy = |name: &str| cluster.nodes.iter().map(|node| node.busy(name)).sum::<u64>();
        wait::until(TIMEOUT, "one full node", || busy("hog") == 1);

        let id = maps::start(&api, &json!({ "action": "echo", "inputs": maps::inputs(12, 0, &gate) }));
        wait::until(TIMEOUT, "an item on the other node", || busy("echo") == 1);
        open(&gate);
        maps::assert_completes(&api, &id, 12, 1);
        assert_eq!(busy("hog"), 1, "the map should not have waited for the full node");
    }

    #[test]
    fn a_backlog_holds_no_container_while_it_has_no_leader() {
        let cluster = Cluster::start_like(program(), 3, options("256MB", RELAXED));
        let (node, peers) = cluster.nodes.split_first().unwrap();
        let api = node.api();
        deploy(&api, "echo");
        let directory = tempfile::tempdir().unwrap();
        let gate = directory.path().join("gate");
        let ids: Vec<String> = (0..60).map(|_| api.fire("echo", &gated(&gate))).collect();
        wait::until(TIMEOUT, "three full nodes", || cluster.nodes.iter().all(|node| node.busy("echo") == 1));

        peers.iter().for_each(|peer| peer.signal(Signal::STOP));
        open(&gate);
        wait::until(TIMEOUT, "a free container", || node.busy("echo") == 0);
        peers.iter().for_each(|peer| peer.signal(Signal::CONT));
        for id in ids {
            api.record(&id, TIMEOUT);
        }
    }
}
