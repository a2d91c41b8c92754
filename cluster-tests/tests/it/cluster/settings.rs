//! Settings that belong to the cluster.

use std::process::Command;

use cluster_tests::{
    client::ActionOptions,
    cluster::{Cluster, RELAXED, with_config},
    node::{TestNode, program},
    wait,
};
use serde_json::json;

use super::fixture::*;

fn reconfigure(node: &mut TestNode, file: &str) {
    if node.runs() {
        node.stop();
    }
    node.configure(&format!("{file}{RELAXED}"));
    node.start_again();
}

/// A founder with `file`, and a second node without any.
fn pair(file: &str) -> Cluster {
    let mut cluster = Cluster::start_like(program(), 1, with_config(&format!("{file}{RELAXED}")));
    reconfigure(cluster.add_stopped(), "");
    cluster.settle();
    cluster
}

#[test]
fn nodes_adopt_settings_keep_them_during_a_difference_and_follow_a_rolling_change() {
    let old = "limits.memory.max = '1GB'\nactivations.retention = '30d'\nhttp.apps_domain = 'old.test'";
    let new = "limits.memory.max = '3GB'\nactivations.retention = '90d'";
    let mut cluster = pair(old);
    let [first, second] = &mut cluster.nodes[..] else { unreachable!() };
    let allows = |node: &TestNode, memory: u32| {
        let body = json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "limits": { "memory": memory } });
        node.api().put("/actions/large?overwrite=true", &body).status == 200
    };
    let as_visitor = |node: &TestNode| node.api().with_header("host", "shop.old.test").get("//").status;
    assert!(allows(second, 1024) && as_visitor(second) == 404);
    await_problem(first, "settings_differ", "");

    reconfigure(second, new);
    await_problem(first, "settings_differ", "the setting activations.retention differs: 30d on n1; 90d on n2");
    assert_eq!(first.status()["cluster_settings"]["activations.retention"], "90d");
    assert!(allows(second, 1024) && !allows(second, 1025));

    reconfigure(first, "");
    wait::until(TIMEOUT, "the new limit and the default domain", || allows(second, 3072) && as_visitor(second) == 200);
    await_problem(second, "settings_differ", "");
}

#[test]
fn a_node_without_the_parameter_key_neither_stores_clear_values_nor_gets_work_that_needs_it() {
    let file = format!("parameter_storage = {{ current = 'aes-128', keys.aes-128 = '{}==' }}", "A".repeat(22));
    let cluster = pair(&file);
    let (keyless, api) = (&cluster.nodes[1], cluster.nodes[1].api());
    await_problem(keyless, "settings_differ", "on n1; nothing on n2");
    let parameters = json!([{ "key": "password", "value": "hush" }]);
    api.put_action(
        "login",
        "nodejs:20",
        "echo",
        ActionOptions { parameters: Some(parameters.clone()), ..Default::default() },
    );
    assert_eq!(api.get("/actions/login").expect(200)["parameters"][0]["encryption"], "aes-128");
    assert_eq!(api.invoke("login", &json!({})).expect(200)["response"]["result"]["password"], "hush");
    assert!(!has_run(keyless, "login"));

    cluster.nodes[0].command(&["node", "drain"]);
    wait::until(TIMEOUT, "gossip of the drain", || members(keyless, "state")[0] == "draining");
    let refusal = api.put("/packages/clear", &json!({ "parameters": parameters })).expect(503);
    assert!(refusal.to_string().contains("lacks the key 'aes-128'"), "{refusal}");
}

#[test]
fn a_removal_names_the_settings_that_it_ends_and_needs_force() {
    let cluster = pair(&format!("gateway.max_apis = 7\nparameter_storage.keys.aes-128 = '{}=='", "A".repeat(22)));
    let node = &cluster.nodes[1];
    let refusal = node.try_command(&["node", "remove", "n1"]);
    let reason = String::from_utf8_lossy(&refusal.stderr);
    assert!(
        reason.contains("gateway.max_apis and parameter_storage.keys.aes-128") && reason.contains("--force"),
        "{refusal:?}"
    );
    assert_eq!((refusal.status.code(), members(node, "id").len()), (Some(1), 2));

    let said = node.command(&["node", "remove", "n1", "--force"]);
    assert!(said.ends_with("nodes: gateway.max_apis, parameter_storage.keys.aes-128"), "{said}");
}

#[test]
fn a_restored_cluster_has_none_of_the_old_members_settings() {
    let mut cluster = pair("");
    reconfigure(&mut cluster.nodes[1], "gateway.max_apis = 3\nhttp.public_url = 'https://fn.test'");
    let (node, files) = (&cluster.nodes[0], tempfile::tempdir().unwrap());
    await_problem(node, "settings_differ", "http.public_url has changed since the start of n1");
    let backup = files.path().join("backup");
    node.command(&["cluster", "backup", backup.to_str().unwrap()]);
    let restored = Cluster::begin_with(program(), node.key(), |data_dir| {
        let output =
            Command::new(program()).args(["cluster", "restore"]).arg(&backup).arg("--data-dir").arg(data_dir).output();
        assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    });
    assert_eq!(node.status()["cluster_settings"]["gateway.max_apis"], "3");
    assert!(restored.nodes[0].status()["cluster_settings"].is_null());
}
