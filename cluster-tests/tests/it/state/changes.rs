//! Triggers on changes. `feeds::chaos` checks that they fire exactly once across a crash.

use cluster_tests::feeds::{TestFeed, dev_options};
use protocol::kv::watch::{MAX_DEPTH, MAX_EVENT_VALUE, MAX_LOG_BYTES};

use super::*;

const FEED: &str = "state/changes";

/// `action` writes the key `loop`.
pub(super) fn assert_loop_is_stopped(node: &TestNode, action: &str) {
    let (api, feed) = (node.api(), TestFeed::create(node, "looping", FEED, &json!({ "prefix": "loop" })));
    api.put_rule("loop", "looping", action);
    api.put(&at("loop"), &json!(0)).expect(200);
    let refusal = wait::eventually(TIMEOUT, "a refused write", || {
        let records = api.get(&format!("/activations?name={action}&docs=true")).expect(200);
        let failed = records.as_array().expect("a list").iter().find(|record| record["response"]["success"] == false);
        failed.map(|record| record["response"].to_string()).ok_or(records.to_string())
    });
    assert!(refusal.contains("triggering itself"), "{refusal}");
    let mut depths: Vec<Value> = feed.wait_for_fires(MAX_DEPTH.into()).iter().map(|it| it["depth"].clone()).collect();
    depths.sort_by_key(Value::as_u64);
    assert_eq!(depths, (1..=MAX_DEPTH).collect::<Vec<_>>());
    // A new chain begins at depth 1.
    api.delete("/rules/loop").expect(200);
    api.put(&at("loop"), &json!(0)).expect(200);
    feed.wait_for("a new chain", |payloads| payloads.iter().filter(|it| it["depth"] == 1).count() == 2);
}

#[test]
fn a_sequence_that_writes_its_own_prefix_is_stopped() {
    let node = start("");
    let api = node.api();
    let code = "from whisp_state import state\ndef main(_):\n    return {'n': state.increment('loop')}";
    api.put_action("add", "python:default", code, ActionOptions::default());
    api.put_action("skip", "nodejs:default", "function main() { return {} }", ActionOptions::default());
    api.put_sequence("again", &["skip", "add"]);
    assert_loop_is_stopped(&node, "again");
}

#[test]
fn watched_writes_fire_until_the_log_is_full() {
    let node = TestNode::start(program(), dev_options());
    let (api, user) = (node.api(), ClientCommand::new(&node));
    api.put(&at("order.old"), &json!(0)).expect(200);
    let inputs = json!({ "prefix": "order.", "includeValue": true });
    let feed = TestFeed::new(&node, "t", FEED);
    assert!(feed.fails("CREATE", &json!({})).contains("prefix parameter is missing"));
    crate::feeds::deploy::declare(&user, FEED, &inputs);
    user.ok(&["deploy"]);
    user.ok(&["export", "exported", "--omit", "state"]);
    assert!(std::fs::read_to_string(user.home().join("exported/manifest.yaml")).unwrap().contains("prefix: order."));

    let etag = api.put(&at("order.1?ttl=1"), &json!(7)).expect(200)["etag"].take();
    api.put(&at("other"), &json!(1)).expect(200);
    Api::new(node.address(), &node.create_user("tester2")).put(&at("order.2"), &json!(1)).expect(200);
    api.with_header("If-None-Match", "*").put(&at("order.old"), &json!(1)).expect(412);
    api.delete(&at("order.old")).expect(204);
    let payloads = feed.wait_for_fires(3);
    let mut changes: Vec<String> = payloads.iter().map(|it| format!("{} {}", it["operation"], it["key"])).collect();
    changes.sort();
    assert_eq!(changes, [r#""delete" "order.old""#, r#""expire" "order.1""#, r#""put" "order.1""#]);
    let put = payloads.iter().find(|it| it["operation"] == "put").unwrap();
    assert_eq!((&put["value"], &put["etag"]), (&json!("7"), &etag));

    node.command(&["limits", "set", "tester", "--firesPerMinute", "0"]);
    let value = json!("x".repeat(MAX_EVENT_VALUE - 2));
    let write = || api.put(&at("order.large"), &value);
    let accepted = (0..=MAX_LOG_BYTES as usize / MAX_EVENT_VALUE).take_while(|_| write().status == 200).count();
    assert!(write().expect(429)["error"].as_str().unwrap().contains("'order.large'"));
    api.put(&at("other"), &json!(2)).expect(200);
    node.command(&["limits", "set", "tester", "--firesPerMinute", "1000"]);
    feed.wait_for_status("the backlog to fire", |status| status["events"] == 3 + accepted);
    write().expect(200);
    feed.delete();
}
