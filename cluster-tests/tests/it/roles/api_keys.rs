//! `__OW_API_KEY` follows changes of users and keys.

use cluster_tests::{
    apps::{self, Visitor},
    gate,
};

use super::*;
use crate::feeds::owners::add_user;

#[test]
fn an_app_serves_every_request_with_the_current_key() {
    let node = TestNode::start(program(), Options::default());
    let mut keyed = apps::server(&[]);
    let annotations = keyed["annotations"].as_array_mut().unwrap();
    annotations.extend([json!({ "key": "provide-api-key", "value": true }), json!({ "key": "min-warm", "value": 1 })]);
    apps::deploy(&node.api(), "keyed", &keyed);
    apps::deploy(&node.api(), "plain", &apps::server(&[]));
    let [keyed, plain] = ["keyed", "plain"].map(|label| Visitor::new(node.address(), label));
    let key = || keyed.json("/")["env"]["__OW_API_KEY"].as_str().unwrap().to_owned();
    let instance = plain.json("/")["instance"].take();
    assert_eq!(key(), node.key());

    let rotated = node.command(&["user", "rotate", "tester"]);
    assert_eq!(key(), rotated);
    let colleague = add_user(&node, "ursula");
    for (verb, expected) in [("block", &colleague), ("unblock", &rotated), ("delete", &colleague)] {
        node.command(&["user", verb, "tester"]);
        assert_eq!(key(), *expected, "after {verb}");
    }
    Api::new(node.address(), &colleague).create_key("ada", "viewer");
    let as_app = Api::new(node.address(), &key());
    assert_eq!(["/actions", "/keys"].map(|path| as_app.get(path).status), [200, 403]);
    assert_eq!(plain.json("/")["instance"], instance, "an app without a key keeps its container");
}

#[test]
fn work_that_outlives_a_key_gets_a_colleagues_only_if_it_belongs_to_the_namespace() {
    let node = TestNode::start(program(), Options::default());
    let (leaver, colleague_key) = (node.api(), add_user(&node, "ursula"));
    let colleague = Api::new(node.address(), &colleague_key);
    let annotations = Some(pairs(&json!({ "provide-api-key": true })));
    leaver.put_action("spy", "nodejs:default", SPY, ActionOptions { annotations, ..ActionOptions::default() });
    let hold = format!("{}async function main() {{ await gate(); return {{}} }}", gate::NODEJS);
    leaver.put_action("hold", "nodejs:default", &hold, ActionOptions::default());
    leaver.put_sequence("late", &["hold", "spy"]);
    TestFeed::create(&node, "hook", "webhook/receive", &json!({ "token": PASSWORD }));
    leaver.put_rule("hook-rule", "hook", "late");
    let key_of = |id: &str| colleague.record(id, TIMEOUT)["response"]["result"]["key"].take();

    let event = leaver.post(&format!("//api/v1/hooks/tester/hook/{PASSWORD}"), &json!({})).activation_id();
    let of_feed = rule_activations(&leaver.record(&event, TIMEOUT)).into_values().next().unwrap();
    gate::wait_for(&node, 1);
    node.command(&["user", "delete", "tester"]);
    gate::open(&node);
    assert_eq!(key_of(&of_feed), colleague_key);

    // The warm container has just had an owner's key.
    let of_invoker = Api::new(node.address(), &colleague.create_key("ci", "invoker")).fire("late", &json!({}));
    gate::wait_for(&node, 1);
    colleague.delete("/keys/ci").expect(200);
    gate::open(&node);
    assert_eq!(key_of(&of_invoker), "");
}
