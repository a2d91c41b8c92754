//! Workers: the long-running processes of apps.

mod slow;
mod trials;

use cluster_tests::{
    apps::{self, TIMEOUT},
    client::{Api, Reply},
    client_command::ClientCommand,
    cluster::{RELAXED, with_config},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

/// Commands of the simulated backend. The second ignores SIGTERM.
const IDLE: &str = "echo started $__OW_ACTION_VERSION; sleep infinity";
const STUBBORN: &str = "trap; echo started; sleep infinity";

fn simulated(memory: &'static str) -> Options {
    let environment = vec![("WHISP_TEST_WORKER_TRIAL_MS", "100".to_owned())];
    Options { memory, environment, ..with_config(&format!("{RELAXED}[containers]\nprewarm = []\n")) }
}

/// An app with the annotation `whisp-processes`.
fn definition(processes: &Value) -> Value {
    let mut body = apps::server(&[]);
    body["annotations"].as_array_mut().unwrap().push(json!({ "key": "whisp-processes", "value": processes }));
    body
}

fn with_worker(command: &str) -> Value {
    definition(&json!({ "workers": { "worker": command } }))
}

fn begin_rollout(api: &Api, definition: &Value) -> Reply {
    api.put("/actions/shop?overwrite=true&rollout=true", definition)
}

#[track_caller]
fn wait_for_rollout(api: &Api, state: &str) {
    wait::eventually(TIMEOUT, state, || {
        let rollout = api.get("/rollouts/shop").json();
        if rollout["state"] == state { Ok(()) } else { Err(rollout) }
    });
}

#[track_caller]
fn deploy(api: &Api, definition: &Value) {
    begin_rollout(api, definition).expect(200);
    wait_for_rollout(api, "succeeded");
}

fn scale(api: &Api, count: usize) -> Reply {
    api.put("/scales/shop", &json!({ "workers": { "worker": count } }))
}

fn running(node: &TestNode) -> usize {
    node.metric("whisp_app_workers") as usize
}

#[track_caller]
fn wait_for_workers(node: &TestNode, count: usize, missing: usize) {
    wait::eventually(TIMEOUT, &format!("{count} workers and {missing} missing"), || {
        let found = (running(node), node.metric("whisp_app_workers_missing") as usize);
        if found == (count, missing) { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// The workers' log lines that contain `text`, without those of trials.
fn lines(api: &Api, text: &str) -> Vec<Value> {
    let page = api.get("/livelogs?source=apps&name=shop&process=worker&tail=1000").expect(200);
    let lines = page["lines"].as_array().unwrap().iter().filter(|line| line["process"] != "worker.0");
    lines.filter(|line| line["text"].as_str().unwrap().contains(text)).cloned().collect()
}

#[track_caller]
fn wait_for_lines(api: &Api, text: &str, count: usize) -> Vec<Value> {
    wait::eventually(TIMEOUT, &format!("{count} lines with {text:?}"), || {
        let found = lines(api, text);
        if found.len() >= count { Ok(found) } else { Err(json!(lines(api, ""))) }
    })
}

#[track_caller]
fn assert_refused(reply: Reply, status: u16, cause: &str) {
    let body = reply.expect(status);
    assert!(body["error"].as_str().unwrap().contains(cause), "{body}");
}

#[test]
fn workers_follow_their_count_and_the_serving_version() {
    let node = TestNode::start(program(), simulated("4GB"));
    let (api, whisp) = (node.api(), ClientCommand::new(&node));
    deploy(&api, &with_worker(IDLE));
    let shown = |arguments: &[&str]| whisp.json(&[&["app", "scale", "shop"], arguments].concat())["workers"].take();
    assert_eq!(shown(&[]), json!({ "worker": { "count": 0, "command": IDLE, "nodes": [] } }));
    assert_eq!(shown(&["worker=2"])["worker"]["count"], 2);
    wait_for_lines(&api, "started 0.0.1", 2);
    assert_eq!(api.get("/audit").expect(200)[0]["changes"], json!(["set workers of tester/shop"]));

    // The release outlasts a round of the reconciler, which must ignore the candidate.
    begin_rollout(&api, &definition(&json!({ "release": "sleep 1; exit 1", "workers": { "worker": IDLE } })))
        .expect(200);
    wait_for_rollout(&api, "failed");
    deploy(&api, &with_worker(IDLE));
    wait_for_lines(&api, "started 0.0.3", 2);
    assert_eq!(lines(&api, "started").len(), 4, "the failed rollout restarted nothing");

    deploy(&api, &definition(&json!({})));
    wait_for_workers(&node, 0, 0);
    assert!(whisp.ok(&["app", "scale", "shop"]).contains("(not in this version)"));
    whisp.ok(&["app", "rollback", "shop"]);
    wait_for_workers(&node, 2, 0);
    scale(&api, 1).expect(200);
    wait_for_workers(&node, 1, 0);

    api.delete("/actions/shop").expect(200);
    deploy(&api, &with_worker(IDLE));
    assert_eq!(shown(&[])["worker"]["count"], 0);
    wait_for_workers(&node, 0, 0);
}
