//! Actions that require or prefer the tags of nodes.

use cluster_tests::{client::ActionOptions, cluster::Cluster, node::program, wait};
use serde_json::json;

use super::fixture::*;
use crate::upgrade::fixture::Fixture;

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

#[test]
fn labels_wait_for_finalize_and_stored_tags_stay_preferences_until_an_update() {
    let mut cluster = Fixture::of_level(1).start_cluster();
    restart_with(&mut cluster.nodes[0], &[("WHISP_ZONE", "a")]);
    let early = cluster.add_stopped();
    set_variables(early, &[COMPUTE]);
    early.launch();
    assert_eq!(early.ended(TIMEOUT).code(), Some(1));
    assert!(early.log().contains("the role compute needs feature level 5"));

    let (node, api) = (&cluster.nodes[0], cluster.nodes[0].api());
    await_problem(node, "zones", "no effect below feature level 5");
    api.put_action("old", "nodejs:20", "echo", on_gpu(true));
    let summary = node.command(&["cluster", "finalize", "--yes"]);
    assert!(summary.contains("from their next update:\n  tester/old\n"), "{summary}");
    wait::until(TIMEOUT, "the zone", || members(node, "zone") == ["a"]);
    api.invoke("old", &json!({})).expect(200);
    api.put("/actions/old?overwrite=true", &json!({})).expect(200);
    api.invoke("old", &json!({})).expect(500);
}
