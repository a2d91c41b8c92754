//! A purged namespace whose name has a new user, and a binding to a package of its first user.

use cluster_tests::{client::Api, node::TestNode};
use serde_json::json;

use crate::{
    purge::containers::{call, share},
    upgrade::words,
};

/// Returns the key of the new user.
pub fn write(node: &TestNode) -> String {
    share(&Api::new(node.address(), &node.create_user("team-a")));
    bind(&node.api());
    node.command(&words("user delete team-a"));
    node.command(&words("user purge team-a --yes"));

    let key = node.create_user("team-a");
    let successor = Api::new(node.address(), &key);
    share(&successor);
    call(&successor, "team-a", "remember", "new");
    key
}

fn bind(api: &Api) {
    let binding = json!({ "binding": { "namespace": "team-a", "name": "tools" } });
    api.put("/packages/mine?overwrite=true", &binding).expect(200);
}

pub fn assert_separates_the_generations(node: &TestNode, successor_key: &str) {
    assert_eq!(Api::new(node.address(), successor_key).all_activations().len(), 1);
    let api = node.api();
    api.invoke("mine/remember", &json!({})).expect(403);
    bind(&api);
    api.invoke("mine/remember", &json!({})).expect(200);
}
