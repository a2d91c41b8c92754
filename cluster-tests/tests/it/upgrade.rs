//! Upgrades. `level_1` to `level_7` open data that those releases wrote, and `slow` runs the previous release's binary.

mod closed;
mod deployments;
pub(crate) mod fixture;
mod flow_control;
mod level_1;
mod level_2;
mod level_3;
mod level_4;
mod level_5;
mod level_6;
mod level_7;
mod load;
mod maps;
mod migration;
mod schedules;
mod shop;
mod slow;
mod state;
mod tasks;
mod team;
mod three_nodes;
mod tunnels;
mod work;

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, Api, Reply},
    cluster::{Cluster, USUAL, with_config},
    node::{TestNode, program},
    wait,
};
use protocol::level::FeatureLevel;
use raft_store::{Store, backup::Reader};
use serde_json::{Value, json};

use self::fixture::Fixture;
use crate::cluster::timers::{restart_with, wait_for_timers};

const TIMEOUT: Duration = Duration::from_secs(60);
const NEWEST: u32 = FeatureLevel::NEWEST.0;
/// The level to which a starting node migrates older data.
const MIGRATED: u32 = FeatureLevel::OLDEST_SERVED.0;
/// The URL of the web action `page`.
const WEB_PATH: &str = "//api/v1/web/tester/default/page.json";

fn current() -> PathBuf {
    program()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[track_caller]
fn assert_refused(output: &Output, reason: &str) {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(stderr(output).contains(reason), "expected {reason:?}: {output:?}");
}

fn restore(program: &Path, backup: &Path, data_dir: &Path) -> Output {
    let mut command = Command::new(program);
    command.args(["cluster", "restore", text(backup), "--data-dir", text(data_dir)]).output().expect("whisp runs")
}

/// Starts a single node of `program` from `backup`.
fn start_restored(program: &Path, backup: &Path, key: &str) -> TestNode {
    let mut node = TestNode::start_on(program.to_owned(), fixture::options(), |data_dir| {
        let output = restore(program, backup, data_dir);
        assert!(output.status.success(), "{output:?}");
    });
    node.use_key(key);
    node
}

fn backup_version(backup: &Path) -> u32 {
    Reader::open(File::open(backup).expect("a backup")).expect("a valid header").1.level().0
}

/// Opens the store of a stopped node.
fn with_store<T>(node: &TestNode, read: impl FnOnce(&Store) -> T) -> T {
    let store = Store::open(&node.data_dir().join("store"), Default::default()).expect("the node is stopped");
    let value = read(&store);
    store.close(TIMEOUT).expect("no other handle");
    value
}

/// Waits until `whisp status` on `node` shows this level and next step, and returns its `upgrade` member.
#[track_caller]
fn wait_for_stage(node: &TestNode, level: u32, next_step: &str) -> Value {
    wait::eventually(TIMEOUT, &format!("level {level} with next step {next_step}"), || {
        let upgrade = node.status()["upgrade"].take();
        if upgrade["level"] == level && upgrade["next_step"] == next_step { Ok(upgrade) } else { Err(upgrade) }
    })
}

fn put_annotated(api: &Api, name: &str, key: &str, value: Value) {
    let annotations = Some(json!([{ "key": key, "value": value }]));
    api.put_action(name, "nodejs:20", "echo", ActionOptions { annotations, ..Default::default() });
}

/// One entity for each feature of level 2, in an order in which they can be created.
fn new_entities() -> [(&'static str, Value); 5] {
    let retry = json!([{ "key": "retry", "value": { "max": 1 } }]);
    let conductor = json!([{ "key": "conductor", "value": true }]);
    [
        ("/actions/twice", json!({ "exec": { "kind": "sequence", "components": ["/tester/page", "/tester/page"] } })),
        ("/actions/conductor", json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": conductor })),
        ("/actions/retried", json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": retry })),
        ("/triggers/event", json!({})),
        ("/rules/on-event", json!({ "trigger": "/tester/event", "action": "/tester/twice" })),
    ]
}

fn create_new_entities(node: &TestNode) {
    for (path, body) in new_entities() {
        node.api().put(path, &body).expect(200);
    }
    crate::gateway::add(&node.api(), "/site", "GET /page", "page", "json").expect(200);
}

/// Calls the web action, and runs a sequence directly and through a trigger.
#[track_caller]
fn assert_new_features_work(node: &TestNode) {
    let (api, arguments) = (node.api(), json!({ "n": 7 }));
    assert_eq!(Api::new(node.address(), "").get(&format!("{WEB_PATH}?q=public")).expect(200)["q"], "public");
    assert_eq!(Api::new(node.address(), "").get("//api/tester/site/page?q=routed").expect(200)["q"], "routed");
    let sequence = api.invoke("twice", &arguments).expect(200);
    assert_eq!((&sequence["response"]["result"], sequence["logs"].as_array().map(Vec::len)), (&arguments, Some(2)));
    let fire = api.record(&api.post("/triggers/event", &arguments).activation_id(), TIMEOUT);
    let rule: Value = serde_json::from_str(fire["logs"][0].as_str().expect("a line per rule")).expect("JSON");
    let activated = api.record(rule["activationId"].as_str().expect("the rule activated its action"), TIMEOUT);
    assert_eq!(activated["response"]["result"]["n"], 7);
}

fn finalize(node: &TestNode) -> Value {
    serde_json::from_str(&node.command(&["cluster", "finalize", "--yes", "--json"])).expect("one JSON document")
}

mod cluster {
    use super::*;

    #[test]
    fn a_new_cluster_and_its_joiners_start_at_the_newest_level() {
        let mut cluster = Cluster::start_like(current(), 1, with_config(USUAL));
        cluster.join();
        wait_for_timers(&cluster.nodes[1], "default", true);
        wait::eventually(TIMEOUT, "both data versions", || {
            let upgrade = wait_for_stage(&cluster.nodes[1], NEWEST, "none");
            let is_raised = [0, 1].iter().all(|member| upgrade["members"][member]["data_version"] == NEWEST);
            if is_raised { Ok(()) } else { Err(upgrade) }
        });
        put_annotated(&cluster.nodes[1].api(), "page", "web-export", json!(true));
        create_new_entities(&cluster.nodes[1]);
        assert_new_features_work(&cluster.nodes[1]);
    }
}
