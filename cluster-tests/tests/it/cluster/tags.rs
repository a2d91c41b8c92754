//! Actions that require or prefer the tags of nodes.

use cluster_tests::{client::ActionOptions, cluster::Cluster, node::program, wait};
use serde_json::json;

use super::fixture::*;

fn on_gpu(is_strict: bool) -> ActionOptions {
    let policy = json!({ "key": "invoker-resources-strict-policy", "value": is_strict });
    let annotations = json!([{ "key": "invoker-resources", "value": ["gpu", "ssd"] }, policy]);
    ActionOptions { annotations: Some(annotations), ..Default::default() }
}

#[test]
fn work_waits_with_a_reason_for_a_node_with_its_tag() {
    const REASON: &str = "No live node has the tag 'gpu' and the tag 'ssd', which /tester/strict needs.";
    let mut cluster = Cluster::start(program(), 1);
    let api = cluster.nodes[0].api();
    api.put_action("strict", "nodejs:20", "echo", on_gpu(true));
    api.put_action("lenient", "nodejs:20", "echo", on_gpu(false));
    api.invoke("lenient", &json!({})).expect(200);
    assert_eq!(api.invoke("strict", &json!({})).expect(500)["response"]["result"]["error"], REASON);
    let queued = api.fire("strict", &json!({}));
    wait::until(TIMEOUT, "the reason", || api.get("/active-activations").text.contains(REASON));

    join_with(&mut cluster, &[COMPUTE, ("WHISP_TAGS", "ssd,gpu")]);
    assert_eq!(api.record(&queued, TIMEOUT)["response"]["success"], true);
    api.invoke("lenient", &json!({})).expect(200);
    assert!(!has_run(&cluster.nodes[0], "strict") && has_run(&cluster.nodes[1], "lenient"));
    await_problem(&cluster.nodes[0], "unplaceable", "");

    cluster.nodes[1].command(&["node", "drain"]);
    api.invoke("strict", &json!({})).expect(200);
}
