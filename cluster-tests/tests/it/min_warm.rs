//! The `min-warm` annotation: containers are initialized without a call, and shared fairly by namespaces and nodes.

use std::time::Duration;

use cluster_tests::{
    client::{Api, annotation},
    cluster::{Cluster, RELAXED, with_config},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
const NO_PREWARM: &str = "[containers]\nprewarm = []\n";

fn body(code: &str, min_warm: Value) -> Value {
    json!({
        "exec": { "kind": "nodejs:20", "code": code },
        "annotations": [{ "key": "min-warm", "value": min_warm }],
        "parameters": [{ "key": "GREETING", "value": "hello", "init": true }],
    })
}

fn put(api: &Api, name: &str, code: &str, min_warm: u64) {
    api.put(&format!("/actions/{name}?overwrite=true"), &body(code, min_warm.into())).expect(200);
}

/// The idle and paused containers of each revision of `action`, oldest revision first.
fn idle(node: &TestNode, action: &str) -> Vec<u64> {
    let status = node.status();
    let pools = status["containers"]["actions"].as_array().into_iter().flatten();
    let mut pools: Vec<_> = pools.filter(|pool| pool["action"] == action).collect();
    pools.sort_by_key(|pool| pool["revision"].as_u64());
    pools.iter().map(|pool| ["idle", "paused"].iter().filter_map(|state| pool[state].as_u64()).sum()).collect()
}

fn gauge(node: &TestNode, state: &str) -> u64 {
    let (text, name) = (node.api().get("//metrics").text, format!("node_min_warm_containers{{state=\"{state}\"}} "));
    text.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).expect("the gauge is exposed")
}

/// Waits until calls of the namespace `other` occupy all of a node with 1 GB.
fn fill_memory(node: &TestNode, other: &Api) {
    put(other, "busy", "echo", 0);
    (0..4).for_each(|_| drop(other.fire("busy", &json!({ "simulate": { "then": "hang" } }))));
    wait::until(TIMEOUT, "four running activations", || {
        let status = node.status();
        let mut pools = status["containers"]["actions"].as_array().into_iter().flatten();
        pools.any(|pool| pool["action"] == "other/busy" && pool["busy"] == 4)
    });
}

/// Waits until `revisions` of `tester/greet` have their two containers, and expects a call to find one initialized.
fn expect_warm(node: &TestNode, revisions: usize, version: u64) {
    // Look twice, because a container is also idle for a moment before its initialization.
    wait::until(TIMEOUT, "two initialized containers", || {
        let is_idle = || idle(node, "tester/greet") == vec![2; revisions];
        is_idle() && gauge(node, "warm") == 2 && is_idle()
    });
    let record = node.api().invoke("greet", &json!({})).expect(200);
    assert_eq!(record["response"]["result"], json!({ "greeting": "hello", "version": version }));
    assert_eq!(annotation(&record, "initTime"), None, "{record}");
}

#[test]
fn containers_are_warm_before_the_first_call_and_after_an_update_or_a_restart() {
    let options = Options { memory: "2GB", config: NO_PREWARM.to_owned(), ..Options::default() };
    let mut node = TestNode::start(program(), options);
    let code = |version| {
        format!(
            "const greeting = process.env.GREETING; function main() {{ return {{ greeting, version: {version} }} }}"
        )
    };
    put(&node.api(), "greet", &code(1), 2);
    expect_warm(&node, 1, 1);
    put(&node.api(), "greet", &code(2), 2);
    expect_warm(&node, 2, 2);
    node.stop();
    node.start_again();
    expect_warm(&node, 1, 2);

    put(&node.api(), "broken", "throw new Error('no database')", 1);
    wait::until(TIMEOUT, "the cause in the log", || node.log().contains("no database"));
    for name in ["greet", "broken"] {
        node.api().delete(&format!("/actions/{name}")).expect(200);
    }
    wait::until(TIMEOUT, "the minimums to end", || gauge(&node, "assigned") + gauge(&node, "warm") == 0);
}

#[test]
fn invalid_minimums_are_refused_and_valid_ones_starve_no_other_namespace() {
    let options = Options { memory: "1GB", ..with_config(NO_PREWARM) };
    let node = TestNode::start(program(), options);
    let api = node.api();
    let refusal = |body: &Value| api.put("/actions/invalid", body).expect(400)["error"].clone();
    for value in [json!(101), json!(-1), json!(1.5), json!("2"), json!(true), Value::Null] {
        assert_eq!(refusal(&body("echo", value)), "The annotation 'min-warm' must be an integer from 0 to 100.");
    }
    let mut limited = body("echo", json!(3));
    limited["limits"] = json!({ "instances": 2 });
    assert_eq!(refusal(&limited), "The annotation 'min-warm' must not exceed the action's limit of 2 instances.");
    put(&api, "greedy", "echo", 100);
    let mut sequence = body("", json!(1));
    sequence["exec"] = json!({ "kind": "sequence", "components": ["/tester/greedy"] });
    assert_eq!(refusal(&sequence), "The annotation 'min-warm' does not apply to a sequence; set it on the components.");
    api.get("/actions/invalid").expect(404);

    wait::until(TIMEOUT, "half of the memory", || idle(&node, "tester/greedy") == [2] && gauge(&node, "warm") == 2);
    assert_eq!((gauge(&node, "assigned"), gauge(&node, "granted")), (100, 2));
    let other = Api::new(node.address(), &node.create_user("other"));
    put(&other, "modest", "echo", 1);
    wait::until(TIMEOUT, "the other namespace's share", || idle(&node, "other/modest") == [1]);

    // Calls can have all of the memory.
    fill_memory(&node, &other);
}

#[test]
fn calls_evict_minimums_that_are_still_initializing() {
    let node = TestNode::start(program(), Options { memory: "1GB", ..with_config(NO_PREWARM) });
    let mut slow = body(r#"{"init":{"then":"hang"}}"#, json!(2));
    slow["limits"] = json!({ "timeout": 300_000 });
    node.api().put("/actions/slow", &slow).expect(200);
    wait::until(TIMEOUT, "two containers", || gauge(&node, "warm") == 2);
    fill_memory(&node, &Api::new(node.address(), &node.create_user("other")));
    assert!(!node.log().contains("failed to warm up"), "an eviction is not a failure:\n{}", node.log());
}

#[test]
fn a_deleted_user_gives_up_its_share() {
    let node = TestNode::start(program(), Options { memory: "1GB", ..with_config(NO_PREWARM) });
    put(&node.api(), "greet", "echo", 2);
    put(&Api::new(node.address(), &node.create_user("other")), "greet", "echo", 2);
    wait::until(TIMEOUT, "a container for each namespace", || {
        gauge(&node, "assigned") == 4 && gauge(&node, "warm") == 2
    });

    node.command(&["user", "delete", "other"]);
    wait::until(TIMEOUT, "both containers for the remaining namespace", || {
        gauge(&node, "assigned") == 2 && gauge(&node, "warm") == 2
    });
}

mod cluster {
    use super::*;

    #[test]
    fn the_nodes_share_a_minimum_and_take_over_from_a_drained_one() {
        let like = Options { memory: "2GB", ..with_config(&format!("{RELAXED}{NO_PREWARM}")) };
        let cluster = Cluster::start_like(program(), 3, like);
        put(&cluster.nodes[0].api(), "shared", "echo", 4);
        let warm = || cluster.nodes.iter().map(|node| gauge(node, "warm")).collect::<Vec<_>>();
        wait::eventually(TIMEOUT, "four containers on three nodes", || {
            let mut warm = warm();
            warm.sort_unstable();
            if warm == [1, 1, 2] { Ok(()) } else { Err(format!("{warm:?}")) }
        });
        cluster.nodes[0].command(&["node", "drain"]);
        wait::until(TIMEOUT, "the others to take over", || warm() == [0, 2, 2]);
    }
}
