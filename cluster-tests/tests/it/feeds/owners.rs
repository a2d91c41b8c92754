//! Feeds belong to their namespace. The model test covers their queued work, and `upgrade::level_3` the earlier rule.

use cluster_tests::{
    client::Api,
    feeds::{TIMEOUT, TestFeed, dev_options},
    node::{TestNode, program},
    wait,
};
use serde_json::json;

use crate::state;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// Adds a user to the namespace `tester`, and returns the key.
pub fn add_user(node: &TestNode, name: &str) -> String {
    node.command(&["user", "create", name, "--namespace", "tester"])
}

/// Runs `whisp user VERB SUBJECT`, and returns its warnings.
#[track_caller]
pub fn warnings(node: &TestNode, verb: &str, subject: &str) -> String {
    let output = node.try_command(&["user", verb, subject]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).trim().to_owned()
}

/// Waits until the namespace's audit trail names the deletion of the feed of `trigger` for this `cause`.
#[track_caller]
pub fn wait_for_deletion(api: &Api, trigger: &str, cause: &str) {
    let change = format!("delete feed tester/{trigger}");
    wait::until(TIMEOUT, &change, || {
        let trail = api.get("/audit").expect(200);
        trail.as_array().unwrap().iter().any(|entry| entry["request"] == cause && entry["changes"][0] == change)
    });
}

/// Creates one feed for each way in which events arrive.
fn create_feeds(node: &TestNode) {
    TestFeed::create(node, "hook", "webhook/receive", &json!({ "token": TOKEN }));
    TestFeed::create(node, "tick", "alarms/alarm", &json!({ "cron": "* * * * * *" }));
    TestFeed::create(node, "watch", "state/changes", &json!({ "prefix": "n" }));
}

fn post_event(node: &TestNode) -> u16 {
    Api::new(node.address(), "").post(&format!("//api/v1/hooks/tester/hook/{TOKEN}"), &json!({})).status
}

#[track_caller]
fn assert_feeds_fire_as(node: &TestNode, subject: &str, key: &str) {
    let api = Api::new(node.address(), key);
    assert_eq!(post_event(node), 202);
    api.put(&state::at("n"), &json!(subject)).expect(200);
    for name in ["hook", "tick", "watch", "feed-handler"] {
        wait::until(TIMEOUT, &format!("{name} to run as {subject}"), || {
            api.get(&format!("/activations?name={name}&docs=true&limit=1")).expect(200)[0]["subject"] == subject
        });
    }
    for feed in api.get("/feeds").expect(200).as_array().unwrap() {
        assert!(feed["status"]["subject"] == subject && feed["status"]["active"] == true, "{feed}");
    }
}

#[test]
fn feeds_continue_while_their_namespace_has_an_unblocked_user() {
    let node = TestNode::start(program(), dev_options());
    create_feeds(&node);
    let [second, third] = ["second", "third"].map(|name| add_user(&node, name));
    assert_eq!(node.api().get("/feeds").expect(200)[0]["status"]["subject"], "tester");

    assert_eq!(warnings(&node, "block", "tester"), "");
    assert_feeds_fire_as(&node, "second", &second);
    assert_eq!(warnings(&node, "delete", "tester"), "");
    assert_eq!(warnings(&node, "block", "third"), "");

    // A user of the creator's name in another namespace keeps nothing running.
    node.command(&["user", "create", "tester", "--namespace", "elsewhere"]);
    Api::new(node.address(), &second).create_key("ci", "deployer");
    let all = "tester/hook, tester/tick, tester/watch";
    let warned = warnings(&node, "delete", "second");
    assert!(warned.contains(&format!("suspended, because their namespace has no unblocked user: {all}")), "{warned}");
    assert!(warned.contains("belong to second: tester/ci"), "{warned}");
    assert_eq!(post_event(&node), 404);
    wait::until(TIMEOUT, "the alarm to be suspended", || {
        node.api().get("//metrics").text.contains(r#"whisp_feeds{source="alarms",state="suspended"} 1"#)
    });
    assert_eq!(warnings(&node, "unblock", "third"), "");
    assert_feeds_fire_as(&node, "third", &third);

    let warned = warnings(&node, "delete", "third");
    assert!(warned.contains(&format!("deleted, because their namespace has no user left: {all}")), "{warned}");
    let inherits = ["user", "create", "third", "--namespace", "tester", "--inherit"];
    let stranger = Api::new(node.address(), &node.command(&inherits));
    assert_eq!(post_event(&node), 404);
    for trigger in ["hook", "tick", "watch"] {
        wait_for_deletion(&stranger, trigger, "the namespace's last user was deleted");
    }
    assert_eq!(stranger.get("/feeds").expect(200), json!([]));
}

mod slow {
    use std::process::Command;

    use cluster_tests::cluster::Cluster;

    use super::*;

    #[test]
    fn the_feeds_of_a_reused_namespace_outlive_their_creator_in_a_restored_cluster() {
        let mut old = TestNode::start(program(), dev_options());
        old.command(&["user", "delete", "tester"]);
        let key = old.command(&["user", "create", "tester", "--inherit"]);
        old.use_key(&key);
        create_feeds(&old);
        let second = add_user(&old, "second");
        let folder = tempfile::tempdir().unwrap();
        let backup = folder.path().join("backup");
        old.command(&["cluster", "backup", backup.to_str().unwrap()]);
        old.stop();

        let mut cluster = Cluster::begin_like(program(), dev_options(), &key, |data_dir| {
            let status = Command::new(program())
                .args(["cluster", "restore"])
                .arg(&backup)
                .arg("--data-dir")
                .arg(data_dir)
                .status();
            assert!(status.unwrap().success());
        });
        cluster.join();
        cluster.join();
        cluster.settle();
        TestFeed::create(&cluster.nodes[0], "later", "webhook/receive", &json!({}));
        assert_eq!(warnings(&cluster.nodes[1], "delete", "tester"), "");
        assert_feeds_fire_as(&cluster.nodes[2], "second", &second);
        assert_eq!(
            Api::new(cluster.nodes[0].address(), &second).get("/feeds").expect(200).as_array().unwrap().len(),
            4
        );
    }
}
