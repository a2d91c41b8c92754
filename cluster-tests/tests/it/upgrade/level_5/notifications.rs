//! An incident whose notice has reached a target and a feed.
//!
//! The target's port belongs to no test once the fixture is written. Its namespace is therefore a separate one, in
//! which nothing fails until the target is removed.

use std::net::Ipv4Addr;

use cluster_tests::{
    client::{ActionOptions, Api},
    client_command::ClientCommand,
    feeds::{HANDLER, TestFeed},
    node::TestNode,
    notifications::{NotificationReceiver, label_of},
    wait,
};
use serde_json::{Value, json};

use crate::upgrade::TIMEOUT;

/// Lets the node that writes the fixture reach the receiver.
pub const CONFIG: &str = "dev = true\n";

/// Returns the namespace's key, targets and incidents.
pub fn write(node: &TestNode) -> Value {
    let key = node.create_user("watcher");
    let api = Api::new(node.address(), &key);
    let receiver = NotificationReceiver::start(Ipv4Addr::LOCALHOST);
    api.put("/notifications", &json!({ "url": receiver.url })).expect(200);
    let unused_targets = api.get("/notifications").expect(200);
    let feed = TestFeed::as_user(node, &key, "trouble", "incidents/changes");
    feed.succeeds("CREATE", &json!({}));

    fail(&api, "charge");
    receiver.wait_for("failing work charge");
    wait::until(TIMEOUT, "the delivery to be stored", || api.get("/notifications").expect(200) != unused_targets);
    wait::until(TIMEOUT, "the feed's handler", || api.all_activations().iter().any(|it| it["name"] == HANDLER));
    let [targets, incidents] = ["/notifications", "/incidents"].map(|path| api.get(path).expect(200));
    json!({ "key": key, "targets": targets, "incidents": incidents })
}

fn fail(api: &Api, action: &str) {
    api.put_action(action, "nodejs:20", "main = () => ({ error: 'declined' })", ActionOptions::default());
    api.fire(action, &json!({}));
}

/// The feed fires only if the new notice's number follows the stored position.
pub fn assert_notices_continue(node: &TestNode, expected: &Value) {
    let key = expected["key"].as_str().expect("a key");
    let api = Api::new(node.address(), key);
    assert_eq!(api.get("/notifications").expect(200), expected["targets"]);
    let target = expected["targets"][0]["name"].as_str().expect("a name");
    ClientCommand::with_key(node, key).ok(&["notify", "remove", target]);

    fail(&api, "refund");
    let feed = TestFeed::existing(node, key, "trouble", "incidents/changes");
    let notices: Vec<String> = feed.wait_for_fires(2).iter().map(label_of).collect();
    assert_eq!(notices, ["failing work charge", "failing work refund"]);
}

pub fn assert_incident_is_open(node: &TestNode, expected: &Value) {
    let api = Api::new(node.address(), expected["key"].as_str().expect("a key"));
    let incidents = api.get("/incidents").expect(200);
    assert_eq!(incidents[0]["name"], "charge");
    assert_eq!(incidents, expected["incidents"]);
}
