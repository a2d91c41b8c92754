//! Incidents of the kinds `calls` and `rule`, a dead letter with its cause, and a target of the format `teams`.
//!
//! The target's port belongs to no test once the fixture is written. Its namespace is therefore a separate one, in
//! which nothing fails.

use std::net::Ipv4Addr;

use cluster_tests::{
    client::{ActionOptions, Api},
    node::TestNode,
    notifications::NotificationReceiver,
    wait,
};
use serde_json::{Value, json};

use crate::upgrade::{TIMEOUT, work};

/// Lets the node that writes the fixture accept the receiver's address.
pub const CONFIG: &str = "dev = true\n";
const THROWS: &str = "function main() { throw new RangeError('no credit') }";
/// The default threshold of a `calls` incident.
const FAILING_CALLS: usize = 5;

/// Returns the open incidents, and the key and the targets of the other namespace.
pub fn write(node: &TestNode) -> Value {
    let api = node.api();
    let annotations = Some(json!([{ "key": "retry", "value": { "max": 0 } }]));
    api.put_action("charge", "nodejs:20", THROWS, ActionOptions { annotations, ..ActionOptions::default() });
    api.fire("charge", &json!({}));
    let letters = work::wait_for_dead_letters(&api, 1);
    assert!(letters.to_string().contains("no credit"), "{letters}");

    api.put_action("checkout", "nodejs:20", THROWS, ActionOptions::default());
    for _ in 0..FAILING_CALLS {
        api.invoke("checkout", &json!({})).expect(502);
    }

    api.put_action("deleted", "nodejs:20", THROWS, ActionOptions::default());
    api.put("/triggers/event", &json!({})).expect(200);
    api.put_rule("orphan", "event", "deleted");
    api.delete("/actions/deleted").expect(200);

    let open = wait::eventually(TIMEOUT, "an incident of each kind", || {
        let open = open(&api);
        if ["work", "calls", "rule"].iter().all(|kind| open.get(kind).is_some()) { Ok(open) } else { Err(open) }
    });

    let key = node.create_user("watcher");
    let watcher = Api::new(node.address(), &key);
    let receiver = NotificationReceiver::start(Ipv4Addr::LOCALHOST);
    watcher.put("/notifications", &json!({ "url": receiver.url, "format": "teams" })).expect(200);
    json!({ "open": open, "key": key, "targets": watcher.get("/notifications").expect(200) })
}

/// The subject, the start and the message of each open incident, by its kind.
pub fn open(api: &Api) -> Value {
    let incidents = api.get("/incidents").expect(200);
    let entry = |incident: &Value| {
        let kind = incident["kind"].as_str().expect("a kind").to_owned();
        (kind, json!([incident["name"], incident["since"], incident["message"]]))
    };
    incidents.as_array().expect("a list").iter().map(entry).collect()
}

pub fn assert_keeps_target(node: &TestNode, expected: &Value) {
    let watcher = Api::new(node.address(), expected["key"].as_str().expect("a key"));
    let targets = watcher.get("/notifications").expect(200);
    assert_eq!(targets[0]["format"], "teams");
    assert_eq!(targets, expected["targets"]);
}
