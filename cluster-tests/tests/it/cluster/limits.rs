//! Limits in a cluster of unequal nodes.

use std::process::Command;

use cluster_tests::{
    client::{ActionOptions, annotation},
    cluster::{Cluster, RELAXED, with_config},
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};

use super::fixture::*;

fn max_memory(node: &TestNode) -> Value {
    node.api().get("/limits").expect(200)["maxActionMemory"].take()
}

#[test]
fn a_larger_node_raises_the_maximum_for_good_and_gets_large_calls() {
    let mut cluster = Cluster::start_like(program(), 1, with_config(&format!("limits.payload_size = '8MB'{RELAXED}")));
    assert_eq!(max_memory(&cluster.nodes[0]), 2048);
    cluster.add_stopped();
    let [small, large] = &mut cluster.nodes[..] else { unreachable!() };
    set_variables(large, &[COMPUTE]);
    large.set_memory("6GB");
    large.start_again();
    wait::until(TIMEOUT, "the larger maximum", || max_memory(small) == 6144);

    let api = small.api();
    let options = || ActionOptions { memory_mb: Some(6144), timeout_ms: Some(3_600_000), ..ActionOptions::default() };
    api.put_action("large", "nodejs:20", "echo", options());
    let payload = json!({ "text": "x".repeat(3 << 20) });
    let reply = api.invoke("large", &payload);
    let id = reply.activation_id();
    assert!(reply.expect(200)["response"]["result"] == payload);
    assert_eq!(annotation(&api.record(&id, TIMEOUT), "resultTruncated"), Some(&json!(true)));
    assert!(has_run(large, "large"));

    // The action stays valid without its node, also in a restored cluster.
    large.stop();
    wait::until(TIMEOUT, "the departure", || members(small, "name").len() == 1);
    api.put_action("large", "nodejs:20", "echo", options());
    let files = tempfile::tempdir().unwrap();
    let backup = files.path().join("backup");
    small.command(&["cluster", "backup", backup.to_str().unwrap()]);
    let restored = Cluster::begin_with(program(), small.key(), |data_dir| {
        let output =
            Command::new(program()).args(["cluster", "restore"]).arg(&backup).arg("--data-dir").arg(data_dir).output();
        assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    });
    assert_eq!(max_memory(&restored.nodes[0]), 6144);
    let refusal = restored.nodes[0].api().invoke("large", &json!({})).text;
    assert!(refusal.contains("at most 2048 MB for a container"), "{refusal}");
}
