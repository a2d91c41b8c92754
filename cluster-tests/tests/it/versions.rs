//! Action versions across nodes, through a backup, and with rotated encryption keys.

use std::{fs, process::Command, time::Duration};

use cluster_tests::{
    client::Api,
    client_command::ClientCommand,
    cluster::{Cluster, RELAXED, with_config},
    feeds::TestFeed,
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A web action that returns `{"code": label}`. `padding` bytes make its code a blob.
fn returning(label: &str, padding: usize) -> Value {
    let script = json!({ "run": { "then": { "answer": { "status": 200, "body": { "code": label } } } } });
    json!({
        "exec": { "kind": "nodejs:20", "code": format!("{script}{}", " ".repeat(padding)) },
        "annotations": [{ "key": "web-export", "value": true }],
    })
}

/// The labels that a blocking and a non-blocking invocation of `a` return.
#[track_caller]
fn run(api: &Api, query: &str) -> [Value; 2] {
    let blocking = api.post(&format!("/actions/a?blocking=true{query}"), &json!({})).expect(200);
    let accepted = api.post(&format!("/actions/a?blocking=false{query}"), &json!({})).activation_id();
    [blocking, api.record(&accepted, TIMEOUT)].map(|record| record["response"]["result"]["code"].clone())
}

#[test]
fn the_default_history_shows_weak_keys_nothing_and_is_encrypted_with_the_next_update() {
    let mut node = TestNode::start(program(), with_config(RELAXED));
    let with_password = |password: &str| json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "parameters": [{ "key": "code", "value": password }] });
    let update = |api: &Api, body: &Value| api.put("/actions/a?overwrite=true", body).expect(200);
    for password in ["first", "second"] {
        update(&node.api(), &with_password(password));
    }
    let invoker = Api::new(node.address(), &node.api().create_key("invoker", "invoker"));
    for (version, status) in [("0.0.1", 403), ("0.0.2", 200)] {
        invoker.get(&format!("/actions/a?version={version}")).expect(status);
        invoker.post(&format!("/actions/a?blocking=true&version={version}"), &json!({})).expect(status);
    }

    node.stop();
    node.configure(&format!(
        "parameter_storage = {{ current = 'aes-128', keys.aes-128 = '{}==' }}\n{RELAXED}",
        "A".repeat(22)
    ));
    node.start_again();
    let api = node.api();
    update(&api, &with_password("third"));
    for (version, password) in [("0.0.1", "first"), ("0.0.2", "second")] {
        assert_eq!(
            api.get(&format!("/actions/a?version={version}")).expect(200)["parameters"][0]["encryption"],
            "aes-128"
        );
        assert_eq!(run(&api, &format!("&version={version}")), [password; 2]);
    }
    update(&api, &json!({ "annotations": [{ "key": "keep-versions", "value": 5 }] }));
    invoker.get("/actions/a?version=0.0.1").expect(200);
}

/// Updates `a` to a version that keeps no history.
fn replace_without_history(api: &Api, label: &str) {
    let mut definition = returning(label, 0);
    definition["annotations"] = json!([{ "key": "keep-versions", "value": 0 }]);
    api.put("/actions/a?overwrite=true", &definition).expect(200);
}

/// Returns the ID of the call, and the path that reads its version by revision.
fn delay_version(api: &Api, version: &str, delay: &str) -> (String, String) {
    let versions = api.get("/versions/a").expect(200);
    let revision = &versions.as_array().unwrap().iter().find(|it| it["version"] == version).unwrap()["revision"];
    let id = api.post(&format!("/delayed-calls/a?delay={delay}&version={version}"), &json!({})).activation_id();
    (id, format!("/actions/a?version=r{revision}"))
}

#[test]
fn an_update_leaves_waiting_calls_the_versions_that_they_name() {
    let node = TestNode::start(program(), with_config(RELAXED));
    let api = node.api();
    for label in ["earlier", "current"] {
        api.put("/actions/a?overwrite=true", &returning(label, 0)).expect(200);
    }
    let calls =
        [("0.0.1", "earlier"), ("0.0.2", "current")].map(|(it, label)| (delay_version(&api, it, "2s").0, label));
    let (_, retained) = delay_version(&api, "0.0.1", "30d");
    replace_without_history(&api, "new");
    for (id, label) in calls {
        assert_eq!(api.record(&id, TIMEOUT)["response"]["result"], json!({ "code": label }));
    }

    api.post(&retained, &json!({})).expect(404);
    api.get(&retained).expect(200);
    let user = ClientCommand::new(&node);
    assert!(user.fails(1, &["action", "history", "a", "--clear"]).contains("of a deleted version would fail"));
    user.ok(&["action", "history", "a", "--clear", "--force"]);
    api.get(&retained).expect(404);
}

mod slow {
    use super::*;

    #[test]
    fn a_retained_version_goes_after_its_last_call() {
        let node = TestNode::start(program(), with_config(RELAXED));
        let api = node.api();
        let [waiting, ended] = [("0.0.1", "30d"), ("0.0.2", "0")].map(|(version, delay)| {
            replace_without_history(&api, version);
            delay_version(&api, version, delay).1
        });
        replace_without_history(&api, "new");
        api.get(&ended).expect(200);
        wait::until(2 * TIMEOUT, "the release", || api.get(&ended).status == 404);
        api.get(&waiting).expect(200);
    }
}

#[test]
fn the_setting_turns_the_default_history_off() {
    let node = TestNode::start(program(), with_config(&format!("versions.keep = 0\n{RELAXED}")));
    for label in ["old", "new"] {
        node.api().put("/actions/a?overwrite=true", &returning(label, 0)).expect(200);
    }
    node.api().post("/versions/a", &json!({})).expect(409);
}

#[test]
fn a_backup_holds_history_and_a_rollback_uses_the_current_key() {
    let program = program();
    let config = |current: &str, ids: &[&str]| {
        let keys: Vec<_> = ids.iter().map(|id| format!("\"aes-128/{id}\" = \"{}A==\"", id.repeat(21))).collect();
        let storage = format!("[parameter_storage]\ncurrent = \"aes-128/{current}\"\nkeys = {{ {} }}", keys.join(", "));
        format!("{RELAXED}\n[versions]\nkeep = 3\n{storage}\n")
    };
    let mut old = TestNode::start(program.clone(), with_config(&config("a", &["a"])));
    let api = old.api();
    let code = format!("echo{}", " ".repeat(100 << 10));
    let secret =
        json!({ "exec": { "kind": "nodejs:20", "code": code }, "parameters": [{ "key": "code", "value": "secret" }] });
    let mut stable = returning("stable", 200 << 10);
    stable["parameters"] = json!([]);
    for definition in [returning("expired", 0), secret, returning("inline", 0), stable] {
        api.put("/actions/a?overwrite=true", &definition).expect(200);
    }
    api.put("/actions/a?overwrite=true&canary=0", &returning("candidate", 0)).expect(200);
    let state = |api: &Api| ["/versions/a", "/canaries/a"].map(|path| api.get(path).expect(200));
    let stored = state(&api);
    assert_eq!(stored[0].as_array().map(Vec::len), Some(4), "three earlier versions are kept");

    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("backup");
    let file = file.to_str().expect("UTF-8");
    old.command(&["cluster", "backup", file]);
    old.kill();
    let mut new = TestNode::start_on(program.clone(), with_config(&config("b", &["b"])), |data_dir| {
        let status = Command::new(&program).args(["cluster", "restore", file, "--data-dir"]).arg(data_dir).status();
        assert!(status.expect("the program can be run").success());
    });
    new.use_key(old.key());
    let api = new.api();
    assert_eq!(state(&api), stored);
    assert_eq!(run(&api, ""), ["stable"; 2]);
    let to_secret = json!({ "version": "0.0.2" });
    let refusal = api.post("/versions/a", &to_secret).expect(400);
    assert!(refusal["error"].to_string().contains("'aes-128/a', which is not configured"), "{refusal}");

    new.stop();
    new.configure(&config("b", &["a", "b"]));
    new.start_again();
    let api = new.api();
    assert_eq!(run(&api, "&version=0.0.3"), ["inline"; 2]);
    api.post("/versions/a", &to_secret).expect(200);
    assert_eq!(api.get("/versions/a").expect(200)[0]["encryptionKeys"], json!(["aes-128/b"]));
    assert_eq!(run(&api, ""), ["secret"; 2]);
}

mod cluster {
    use super::*;

    #[test]
    fn every_node_runs_the_chosen_version_and_new_voters_get_its_code() {
        let mut cluster = Cluster::start(program(), 1);
        let api = cluster.nodes[0].api();
        let mut first = returning("blob", 100 << 10);
        first["annotations"].as_array_mut().expect("a list").push(json!({ "key": "keep-versions", "value": 5 }));
        api.put("/actions/a", &first).expect(200);
        api.put("/actions/a?overwrite=true", &returning("stable", 0)).expect(200);
        api.put("/actions/a?overwrite=true&canary=0", &returning("candidate", 0)).expect(200);
        crate::gateway::add(&api, "/shop", "GET /a", "a", "json").expect(200);
        cluster.join();
        cluster.join();
        cluster.settle();
        for node in &cluster.nodes {
            // Only the history references it, and nothing has run it.
            wait::until(TIMEOUT, "the voter to store the blob", || {
                fs::read_dir(node.data_dir().join("blobs")).is_ok_and(|blobs| blobs.count() == 1)
            });
        }

        for (weight, label) in [(100, "candidate"), (0, "stable")] {
            api.put("/canaries/a", &json!({ "weight": weight })).expect(200);
            for node in &cluster.nodes {
                assert_eq!(run(&node.api(), ""), [label; 2]);
                assert_eq!(Api::new(node.address(), "").get("//api/tester/shop/a").expect(200)["code"], label);
            }
        }

        // Feeds resolve their rules once per batch of events, apart from fires over HTTP.
        let token = "0123456789abcdef0123456789abcdef";
        TestFeed::create(&cluster.nodes[0], "hook", "webhook/receive", &json!({ "token": token }));
        api.put("/actions/fed", &returning("stable", 0)).expect(200);
        // A candidate that cannot be invoked must not affect the stable version's share.
        api.put("/packages/gone", &json!({})).expect(200);
        api.put("/actions/gone/step", &returning("step", 0)).expect(200);
        let sequence = json!({ "exec": { "kind": "sequence", "components": ["/_/gone/step"] } });
        api.put("/actions/fed?overwrite=true&canary=0", &sequence).expect(200);
        api.delete("/packages/gone?force=true").expect(200);
        api.put_rule("to-fed", "hook", "fed");
        api.post(&format!("//api/v1/hooks/tester/hook/{token}"), &json!({})).expect(202);
        let version = wait::eventually(TIMEOUT, "the rule's activation", || {
            let records = api.get("/activations?name=fed").expect(200);
            records.get(0).map(|record| record["version"].clone()).ok_or("no record")
        });
        assert_eq!(version, "0.0.1");

        // A drained node forwards its invocations.
        let drained = &cluster.nodes[2];
        cluster.drain(2);
        let ran_on_peers =
            || cluster.nodes[..2].iter().map(|node| node.metric("node_container_starts_total")).sum::<f64>();
        for (query, label) in [("", "stable"), ("&version=0.0.1", "blob"), ("&version=0.0.3", "candidate")] {
            wait::until(TIMEOUT, "both invocations to be forwarded", || {
                let before = ran_on_peers();
                assert_eq!(run(&drained.api(), query), [label; 2]);
                ran_on_peers() >= before + 2.0
            });
        }

        cluster.nodes[1].api().post("/versions/a", &json!({ "version": "0.0.1" })).expect(200);
        for node in &cluster.nodes {
            assert_eq!(run(&node.api(), ""), ["blob"; 2]);
            node.api().get("/canaries/a").expect(404);
        }
        assert_eq!(cluster.nodes[0].different_copies(), [] as [Value; 0]);
    }
}
