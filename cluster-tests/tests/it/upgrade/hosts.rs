//! What the gateway may store only from feature level 3.

use super::*;

#[test]
fn host_names_and_any_are_refused_before_finalize() {
    let node = Fixture::of_level(2).start_on_data_dir();
    let requests = || {
        let api = node.api();
        [
            api.put("/hosts/shop", &json!({ "action": "a" })),
            crate::gateway::add(&api, "/site", "ANY /all", "page", "json"),
        ]
    };
    for refusal in requests() {
        assert!(refusal.status >= 400 && refusal.text.contains("need feature level 3"), "{refusal:?}");
    }
    // None of these may touch the table of host names yet.
    let other = cluster_tests::client::Api::new(node.address(), &node.create_user("other"));
    other.put("/triggers/event", &json!({})).expect(200);
    node.command(&["domain", "grant", "shop.localhost", "other"]);
    node.command(&["domain", "revoke", "shop.localhost"]);
    node.command(&["user", "delete", "other"]);
    assert_eq!(node.command(&["user", "purge", "other", "--yes"]), "Purged other: 1 trigger");
    let quota = node.try_command(&["limits", "quota", "other", "--entities", "1"]);
    assert!(String::from_utf8_lossy(&quota.stderr).contains("need feature level 3"), "{quota:?}");

    wait_for_stage(&node, 2, "finalize");
    finalize(&node);
    assert_eq!(requests().map(|reply| reply.status), [200; 2]);
}
