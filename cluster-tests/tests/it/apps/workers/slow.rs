//! Workers on one node: signals, restarts, memory, quotas and users.

mod cluster;

use cluster_tests::{apps::Visitor, client::ActionOptions};

use super::*;

/// Says that it lives ten times a second, and takes a moment to stop.
const TICKER: &str = r#"
const secret = process.env.TOKEN.length;
process.on("SIGTERM", () => setTimeout(() => { console.log(`finished ${secret}`); process.exit(0); }, 300));
console.log(`started ${secret}`);
setInterval(() => console.log("tick"), 100);
"#;

fn with_memory(memory_mb: u32) -> Value {
    let mut body = with_worker(IDLE);
    body["limits"] = json!({ "memory": memory_mb });
    body
}

#[test]
fn a_real_worker_is_never_paused_and_finishes_after_a_rotation_and_a_shutdown() {
    let config = "[containers]\nprewarm = []\npause_grace = \"100ms\"\n".to_owned();
    let mut node = TestNode::start(program(), Options { config, ..Options::default() });
    let api = node.api();
    api.put("/secrets/TOKEN", &json!({ "value": "12345678" })).expect(200);
    let mut body = with_worker(r#"node -e "$SCRIPT""#);
    body["parameters"] = json!([{ "key": "SCRIPT", "value": TICKER }]);
    body["annotations"].as_array_mut().unwrap().push(json!({ "key": "whisp-secrets", "value": ["TOKEN"] }));
    deploy(&api, &body);
    scale(&api, 1).expect(200);
    assert_eq!(wait_for_lines(&api, "tick", 20)[0]["process"], "worker.1");

    api.put("/secrets/TOKEN?force=true", &json!({ "value": "123456789" })).expect(200);
    wait_for_lines(&api, "finished 8", 1);
    wait_for_lines(&api, "started 9", 1);

    node.stop();
    node.start_again();
    let api = node.api();
    wait_for_lines(&api, "started 9", 2);
    assert_eq!(lines(&api, "finished 9").len(), 1);
    let usage = api.get("/usage").expect(200);
    assert!(usage["total"]["gbSeconds"].as_f64().unwrap() >= 0.4, "256 MB for about 2 s: {usage}");
}

#[test]
fn a_worker_that_exits_is_restarted_with_backoff_and_reported() {
    let node = TestNode::start(program(), simulated("2GB"));
    let api = node.api();
    deploy(&api, &with_worker("echo started; exit 0"));
    let began = std::time::Instant::now();
    scale(&api, 1).expect(200);
    wait_for_lines(&api, "started", 3);
    assert!(began.elapsed().as_secs() >= 3, "delays of 1 s and 2 s");
    wait_for_workers(&node, 0, 1);
    let shown = ClientCommand::new(&node).ok(&["app", "get", "shop"]);
    assert!(shown.contains("worker.1 exited with code 0"), "{shown}");
}

#[test]
fn wrong_requests_change_nothing() {
    let node = TestNode::start(program(), simulated("2GB"));
    let (api, whisp) = (node.api(), ClientCommand::new(&node));
    begin_rollout(&api, &definition(&json!({ "release": "sleep infinity", "workers": { "worker": IDLE } })))
        .expect(200);
    assert_refused(scale(&api, 1), 409, "first deployment");
    api.delete("/rollouts/shop").expect(202);
    wait_for_rollout(&api, "failed");
    deploy(&api, &with_worker(IDLE));
    api.put_action("plain", "nodejs:20", "echo", ActionOptions::default());
    for (arguments, cause) in [
        ("shop worker=1 wroker=1", "It has: worker."),
        ("shop web=2", "--min-warm"),
        ("shop release=1", "Only workers"),
        ("shop worker=101", "at most 100"),
        ("shop worker=1 worker=2", "more than once"),
        ("shop worker=-1", "worker=2"),
        ("shop worker=+1", "worker=2"),
        ("shop 2", "worker=2"),
        ("plain worker=1", "not an app"),
        ("none worker=1", "does not exist"),
    ] {
        let failed = whisp.run(&["app", "scale"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>());
        assert!(failed.code != 0 && failed.stderr.contains(cause), "{arguments}: {}", failed.stderr);
    }
    for body in [json!({}), json!({ "worker": 1 }), json!({ "workers": { "worker": 1.5 } })] {
        assert_refused(api.put("/scales/shop", &body), 400, "whole numbers");
    }
    let other = Api::new(node.address(), &node.create_user("other"));
    other.put("//api/v1/namespaces/tester/scales/shop", &json!({ "workers": { "worker": 1 } })).expect(403);
    assert_eq!(api.get("/scales/shop").expect(200)["workers"]["worker"]["count"], 0);
}

#[test]
fn workers_leave_memory_to_requests_and_other_namespaces() {
    // The two prewarmed containers make room for the workers.
    let node = TestNode::start(program(), Options { memory: "1GB", ..with_config("") });
    let (api, other) = (node.api(), Api::new(node.address(), &node.create_user("other")));
    deploy(&api, &with_worker(IDLE));
    let scaled = ClientCommand::new(&node).run(&["app", "scale", "shop", "worker=3"]);
    assert!(scaled.code == 0 && scaled.stderr.contains("worker.3 yet: none has memory"), "{}", scaled.stderr);
    wait_for_workers(&node, 2, 1);
    deploy(&other, &with_worker(IDLE));
    scale(&other, 2).expect(200);
    wait_for_workers(&node, 3, 2);

    // These take turns in the last quarter.
    api.put("/hosts/shop", &json!({ "action": "shop" })).expect(200);
    assert_eq!(Visitor::new(node.address(), "shop").get("/").status(), 200);
    other.put_action("plain", "nodejs:20", "echo", ActionOptions { memory_mb: Some(128), ..ActionOptions::default() });
    other.invoke("plain", &json!({})).expect(200);
    assert_eq!(wait_for_lines(&api, "started", 2).len(), 2, "no worker was evicted");

    scale(&api, 1).expect(200);
    wait_for_workers(&node, 3, 0);

    // A version that no longer fits displaces nobody else's workers.
    api.put("/actions/shop?overwrite=true", &with_memory(384)).expect(200);
    wait_for_workers(&node, 2, 1);
    assert_eq!(wait_for_lines(&other, "started", 2).len(), 2);
}

#[test]
fn quotas_limit_the_number_and_the_memory_of_workers() {
    let node = TestNode::start(program(), simulated("4GB"));
    let api = node.api();
    let quota = |flags: &[&str]| node.command(&[&["limits", "quota", "tester"], flags].concat());
    deploy(&api, &with_memory(512));
    deploy(&api, &with_memory(256));
    quota(&["--worker-memory", "512 MB"]);
    scale(&api, 2).expect(200);
    assert!(quota(&[]).ends_with("worker memory in MB: 512 of 512"));
    assert_refused(scale(&api, 3), 403, "use 512 MB of their quota of 512 MB");
    assert_refused(begin_rollout(&api, &with_memory(384)), 403, "would add 256 MB");
    assert_refused(api.put("/rollouts/shop", &json!({ "operation": "rollback" })), 403, "would add 512 MB");
    assert_refused(api.put("/canaries/shop", &json!({ "weight": 50 })), 403, "would add 512 MB");

    // Over the quota, whatever adds nothing still works.
    quota(&["--worker-memory", "128 MB"]);
    deploy(&api, &with_memory(256));
    scale(&api, 1).expect(200);
    quota(&["--delete"]);
    node.command(&["limits", "set", "tester", "--concurrentInvocations", "3"]);
    assert_refused(scale(&api, 4), 403, "concurrentInvocations is 3");
    scale(&api, 3).expect(200);
    wait_for_workers(&node, 3, 0);
}

#[test]
fn workers_end_with_their_user_whatever_their_grace_period() {
    let node = TestNode::start(program(), simulated("2GB"));
    let alice = Api::new(node.address(), &node.create_user("alice"));
    node.command(&["limits", "quota", "alice", "--worker-memory", "1 GB"]);
    deploy(&alice, &definition(&json!({ "workers": { "worker": STUBBORN }, "stopGraceMs": 3_600_000 })));
    scale(&alice, 1).expect(200);
    wait_for_lines(&alice, "started", 1);
    wait_for_workers(&node, 1, 0);

    node.command(&["user", "block", "alice"]);
    wait_for_workers(&node, 0, 0);
    node.command(&["user", "unblock", "alice"]);
    wait_for_lines(&alice, "started", 2);

    node.command(&["user", "delete", "alice"]);
    node.command(&["user", "purge", "alice", "--yes"]);
    assert_eq!(node.command(&["user", "purge", "alice"]), "The namespace alice has nothing to purge");
    assert!(!node.command(&["limits", "quota", "alice"]).contains("worker"));
    wait_for_workers(&node, 0, 0);
}
