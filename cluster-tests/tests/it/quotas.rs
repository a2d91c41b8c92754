//! `whisp limits quota`.

use std::{fs, path::Path, thread};

use cluster_tests::{
    apps,
    archive::Zip,
    client::{Api, Reply},
    feeds::dev_options,
    node::{TestNode, program},
    rollouts,
};
use serde_json::{Value, json};

/// Too large to be stored inline.
const LARGE: usize = 100_000;

fn put(api: &Api, name: &str, letter: &str, size: usize, kept_versions: u8) -> Reply {
    // Letters alone would be decoded as base64.
    let exec = json!({ "kind": "nodejs:20", "code": format!("#{}", letter.repeat(size - 1)) });
    let body = json!({ "exec": exec, "annotations": [{ "key": "keep-versions", "value": kept_versions }] });
    api.put(&format!("/actions/{name}?overwrite=true"), &body)
}

#[track_caller]
fn assert_refused(reply: Reply, cause: &str) {
    let body = reply.expect(403);
    assert!(body["error"].as_str().is_some_and(|error| error.contains(cause)), "{body}");
}

fn count_files(directory: &Path) -> usize {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| if path.is_dir() { count_files(&path) } else { 1 }).sum()
}

#[test]
fn a_quota_refuses_only_the_growth_of_its_namespace() {
    let node = TestNode::start(program(), dev_options());
    let [alice, neighbour] = ["alice", "alice2"].map(|name| Api::new(node.address(), &node.create_user(name)));
    let quota = |flags: &[&str]| node.command(&[&["limits", "quota", "alice"], flags].concat());
    let used = || serde_json::from_str::<Value>(&quota(&["--json"])).unwrap()["used"]["bytes"].as_u64().unwrap();
    for letter in ["y", "z"] {
        put(&neighbour, "large", letter, 4 * LARGE, 1).expect(200);
    }
    assert_eq!(quota(&[]), "entities: 0 (no quota)\nbytes: 0 (no quota)");
    for wrong in [&["--storage", "much"][..], &["--entities", "-1"], &["--entities", "1", "--delete"]] {
        let output = node.try_command(&[&["limits", "quota", "alice"], wrong].concat());
        assert_eq!(output.status.code(), Some(2), "{wrong:?}");
    }

    quota(&["--entities", "5"]);
    assert_eq!(quota(&["--storage", "250 KB"]), "entities: 0 of 5\nbytes: 0 of 256000");
    put(&alice, "large", "a", LARGE, 5).expect(200);
    alice.put("/triggers/event", &json!({})).expect(200);
    alice.put_rule("rule", "event", "large");
    let create = |number: usize| alice.put(&format!("/packages/p{number}"), &json!({})).status;
    let mut statuses = thread::scope(|scope| {
        [0, 1, 2, 3, 4, 5].map(|number| scope.spawn(move || create(number))).map(|thread| thread.join().unwrap())
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 200, 403, 403, 403, 403]);
    assert_refused(alice.put("/triggers/more", &json!({})), "uses 5 of its quota of 5 entities");
    neighbour.put("/triggers/more", &json!({})).expect(200);

    // The earlier version counts, and refused code is not stored.
    put(&alice, "large", "b", LARGE, 5).expect(200);
    assert!((200_000..205_000).contains(&used()), "{}", used());
    let blobs = || count_files(&node.data_dir().join("blobs"));
    let blobs_before = blobs();
    assert_refused(put(&alice, "large", "c", LARGE, 5), "quota of 256000 bytes");
    assert_eq!(blobs(), blobs_before);
    put(&alice, "large", "c", LARGE, 1).expect(200);

    // Over the quota, everything but growth still works.
    assert!(quota(&["--entities", "0", "--storage", "1 KB"]).starts_with("entities: 5 of 0 (over the quota)"));
    alice.invoke("large", &json!({})).expect(200);
    alice.post("/rules/rule", &json!({ "status": "inactive" })).expect(200);
    put(&alice, "large", "d", 2000, 0).expect(200);
    assert_refused(put(&alice, "large", "d", 2001, 0), "would add 1.");
    alice.delete("/rules/rule").expect(200);

    quota(&["--delete"]);
    put(&alice, "another", "e", 4 * LARGE, 0).expect(200);

    quota(&["--entities", "1"]);
    node.command(&["user", "delete", "alice"]);
    assert!(node.command(&["user", "purge", "alice", "--yes"]).contains("1 quota setting"));
    assert_eq!(quota(&[]), "entities: 0 (no quota)\nbytes: 0 (no quota)");
}

#[test]
fn copies_of_an_apps_version_push_out_no_other() {
    let node = TestNode::start(program(), dev_options());
    let api = node.api();
    for _ in 0..2 {
        let incompressible: String = (0..4000).map(|_| format!("{:x}", rand::random::<u128>())).collect();
        let files = Zip::default().file("app.js", 0o644, &incompressible);
        let app = apps::definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js" }));
        rollouts::begin(&api, "shop", &app);
        rollouts::wait_for_state(&api, "shop", "succeeded");
    }
    let quota: Value = serde_json::from_str(&node.command(&["limits", "quota", "tester", "--json"])).unwrap();
    let leave_free = |bytes: u64| {
        let limit = quota["used"]["bytes"].as_u64().unwrap() + bytes;
        node.command(&["limits", "quota", "tester", "--storage", &format!("{limit} B")]);
    };
    let restart = json!({ "operation": "restart" });
    leave_free(0);
    assert_refused(api.put("/rollouts/shop", &restart), "quota");

    leave_free(10_000);
    let rollback = json!({ "operation": "rollback", "version": "0.0.1" });
    for change in [restart, json!({ "operation": "env", "set": { "A": "1" } }), rollback] {
        api.put("/rollouts/shop", &change).expect(202);
        rollouts::wait_for_state(&api, "shop", "succeeded");
    }
    assert_eq!(api.get("/versions/shop").expect(200).as_array().unwrap().len(), 4);
}
