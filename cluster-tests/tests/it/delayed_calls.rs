//! Calls that start later. The matrix, the model test and the chaos run have them too.

use std::process::Command;

use cluster_tests::{
    client::{Api, annotation},
    client_command::ClientCommand,
    node::TestNode,
    wait,
};
use serde_json::{Value, json};

use crate::retries::fixture::{TIMEOUT, attempts, options, put, put_failing, result, start};

#[track_caller]
fn delay(api: &Api, action: &str, query: &str) -> String {
    let accepted = api.post(&format!("/delayed-calls/{action}?{query}"), &json!({ "n": 1 })).expect(202);
    accepted["activationId"].as_str().unwrap().to_owned()
}

fn due_ms(id: &str) -> u64 {
    id.parse::<protocol::ActivationId>().unwrap().unix_ms()
}

fn waiting(api: &Api) -> Vec<Value> {
    api.get("/delayed-calls").expect(200).as_array().unwrap().iter().map(|call| call["activationId"].clone()).collect()
}

#[test]
fn a_call_outlasts_a_full_backlog_and_a_crash_and_runs_the_version_of_its_start() {
    let (mut node, folder) = (start("[activations]\nbacklog = 1\n"), tempfile::tempdir().unwrap());
    let (api, user) = (node.api(), ClientCommand::new(&node));
    put(&api, "remind", json!(null), json!({ "text": "old" }));
    put_failing(&api, "holder", json!({ "max": 1, "backoff": "1h" }));
    let holder = api.fire("holder", &json!({}));
    api.record(&holder, TIMEOUT);
    api.post("/actions/remind", &json!({})).expect(429);

    let asked_ms = jiff::Timestamp::now().as_millisecond() as u64;
    let soon = delay(&api, "remind", "delay=300ms");
    assert!(due_ms(&soon) >= asked_ms + 300);
    let later = user.json(&["action", "invoke", "remind", "--delay", "300d", "--json"])["activationId"].take();
    let reason = || api.get(&format!("/lookup?id={soon}")).expect(200)["waitReason"].to_string();
    wait::until(TIMEOUT, "the call to be overdue", || reason().contains("backlog"));
    put(&api, "remind", json!(null), json!({ "text": "new" }));
    node.kill();
    node.start_again();
    assert_eq!(waiting(&api), [json!(soon), later.clone()]);

    user.ok(&["activation", "cancel", &holder]);
    let record = api.record(&soon, TIMEOUT);
    assert_eq!((result(&record), &record["version"]), (json!({ "n": 1, "text": "new" }), &json!("0.0.2")));
    put_failing(&api, "retried", json!({ "max": 1, "backoff": "1ms" }));
    let retried = delay(&api, "retried", "delay=700ms");
    let records = attempts(&api, &retried);
    assert!(records.len() == 2 && records[0]["start"].as_u64() >= Some(due_ms(&retried)), "{records:?}");

    let file = folder.path().join("backup");
    node.command(&["cluster", "backup", file.to_str().unwrap()]);
    node.kill();
    let mut restored = TestNode::start_on(node.program().to_owned(), options(""), |data_dir| {
        let mut restore = Command::new(node.program());
        restore.args(["cluster", "restore"]).arg(&file).arg("--data-dir").arg(data_dir);
        assert!(restore.status().unwrap().success());
    });
    restored.use_key(node.key());
    let (api, user, later) = (restored.api(), ClientCommand::new(&restored), later.as_str().unwrap());
    assert!(user.ok(&["activation", "delayed"]).contains(later));
    assert!(user.ok(&["lookup", later]).contains("remind is delayed until"));
    user.ok(&["activation", "cancel", later]);
    assert_eq!(annotation(&api.record(later, TIMEOUT), "cancelled"), Some(&json!(true)));
    assert_eq!(waiting(&api), Vec::<Value>::new());

    let keyed = ["action", "invoke", "remind", "--delay", "1h", "--idempotency-key", "once"];
    user.ok(&keyed);
    user.ok(&["activation", "cancel", "--all", "remind", "--delayed"]);
    assert!(user.ok(&keyed).contains("was cancelled"));
}

#[test]
fn a_call_starts_when_running_work_leaves_the_full_backlog() {
    let node = start("[activations]\nbacklog = 1\n");
    let api = node.api();
    put(&api, "remind", json!(null), json!({}));
    for (run_ms, query) in [(1000, "delay=1ms"), (500, "delay=1500ms")] {
        let holder = api.fire("remind", &json!({ "simulate": { "after_ms": run_ms } }));
        let record = api.record(&delay(&api, "remind", query), TIMEOUT);
        assert!(record["start"].as_u64() >= api.record(&holder, TIMEOUT)["end"].as_u64(), "{record}");
    }
}

#[test]
fn the_concurrency_limit_applies_when_a_call_is_due() {
    let node = start("");
    let api = node.api();
    put(&api, "remind", json!(null), json!({ "simulate": { "after_ms": 300 } }));
    node.command(&["limits", "set", "tester", "--concurrentInvocations", "0"]);
    let ids = [(); 3].map(|()| delay(&api, "remind", "delay=1ms"));
    node.command(&["limits", "set", "tester", "--concurrentInvocations", "1"]);
    let mut records = ids.map(|id| api.record(&id, TIMEOUT));
    records.sort_by_key(|record| record["start"].as_u64());
    assert!(records.windows(2).all(|pair| pair[0]["end"].as_u64() <= pair[1]["start"].as_u64()), "{records:?}");
}

#[test]
fn a_burst_of_due_calls_leaves_room_for_callers_and_for_the_calls_of_other_functions() {
    let node = start("");
    let api = node.api();
    // Each call holds its place for an hour of backoff.
    put_failing(&api, "remind", json!({ "max": 1, "backoff": "1h" }));
    put(&api, "expire", json!(null), json!({}));
    node.command(&["limits", "set", "tester", "--concurrentInvocations", "8"]);
    for _ in 0..12 {
        delay(&api, "remind", "delay=1ms");
    }
    wait::until(TIMEOUT, "half of the limit to be in use", || waiting(&api).len() == 8);

    api.invoke("expire", &json!({})).expect(200);
    for id in [api.fire("expire", &json!({})), delay(&api, "expire", "delay=1ms")] {
        assert_eq!(api.record(&id, TIMEOUT)["response"]["success"], true);
    }
    assert_eq!(waiting(&api).len(), 8);
}

#[test]
fn a_key_replaces_or_cancels_the_call_that_waits() {
    let node = start("");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    for name in ["index", "remind"] {
        put(&api, name, json!({ "max": 1 }), json!({}));
    }
    let reminder = delay(&api, "remind", "delay=1h&key=doc");
    for _ in 0..39 {
        delay(&api, "index", "delay=1h&key=doc");
    }
    let last = user.json(&["action", "invoke", "index", "--delay", "1ms", "--delay-key", "doc", "--param", "n", "40"]);
    assert_eq!(result(&api.record(last["activationId"].as_str().unwrap(), TIMEOUT)), json!({ "n": 40 }));
    assert_eq!(waiting(&api), [json!(reminder)]);
    assert_eq!(api.get("/activations?name=index").expect(200).as_array().unwrap().len(), 1);

    for query in ["key=".to_owned(), format!("key={}", "k".repeat(257))] {
        api.post(&format!("/delayed-calls/index?delay=1h&{query}"), &json!({})).expect(400);
    }
    api.delete("/delayed-calls/index").expect(400);
    let once = api.with_header("Idempotency-Key", "once");
    delay(&once, "index", "delay=1h&key=a");
    once.post("/delayed-calls/index?delay=1h&key=b", &json!({ "n": 1 })).expect(422);
    user.ok(&["activation", "cancel", "--all", "index", "--delay-key", "a"]);

    let cancel = |api: &Api| api.delete("/delayed-calls/remind?key=doc").expect(200);
    assert_eq!(cancel(&Api::new(node.address(), &node.create_user("stranger"))), json!({ "cancelled": 0 }));
    api.delete("/actions/remind").expect(200);
    assert_eq!([cancel(&api), cancel(&api)], [json!({ "cancelled": 1 }), json!({ "cancelled": 0 })]);
    assert_eq!(annotation(&api.record(&reminder, TIMEOUT), "cancelled"), Some(&json!(true)));
    assert_eq!(waiting(&api), Vec::<Value>::new());
}

#[test]
fn routes_that_start_work_at_once_refuse_a_delay() {
    let node = start("");
    let api = node.api();
    put(&api, "remind", json!(null), json!({}));
    api.put("/triggers/t", &json!({})).expect(200);
    for path in ["/actions/remind", "/triggers/t", "/maps", "/tasks"] {
        for query in ["delay=30d", "at=2030-01-01T00:00:00Z", "delay="] {
            let refusal = api.post(&format!("{path}?{query}"), &json!({})).expect(400);
            assert!(refusal["error"].to_string().contains("delayed-calls"), "{path}?{query}: {refusal}");
        }
    }
}

#[test]
fn keys_quotas_and_owners_are_checked() {
    let node = start("[delayed_calls]\nmax_count = 2\n");
    let api = Api::new(node.address(), &node.create_user("alice"));
    put(&api, "remind", json!(null), json!({}));
    let post = |api: &Api, path: &str| api.post(path, &json!({ "n": 1 }));
    let keyed = api.with_header("Idempotency-Key", "once");
    let id = delay(&keyed, "remind", "delay=1h");
    assert_eq!(delay(&keyed, "remind", "delay=60m"), id);
    post(&keyed, "/delayed-calls/remind?delay=2h").expect(422);
    post(&keyed, "/actions/remind").expect(422);
    post(&api.with_header("x-whisp-ordering-key", "a"), "/delayed-calls/remind?delay=1h").expect(400);
    post(&api, "/delayed-calls/remind?delay=1h&blocking=true").expect(400);
    post(&api, "/delayed-calls/absent?delay=1h").expect(404);

    delay(&api, "remind", "delay=1d");
    let refusal = post(&api, "/delayed-calls/remind?delay=1h").expect(429);
    assert!(refusal["error"].to_string().contains("delayed_calls.max_count"), "{refusal}");
    assert_eq!(delay(&keyed, "remind", "delay=1h"), id, "a repeat needs no room");

    let stranger = node.api();
    assert_eq!(waiting(&stranger), Vec::<Value>::new());
    stranger.get(&format!("/lookup?id={id}")).expect(404);
    stranger.post(&format!("/activations/{id}/cancel"), &json!({})).expect(404);
    assert_eq!(api.delete("/delayed-calls?name=remind").expect(200)["cancelled"], 2);

    delay(&api, "remind", "delay=1h");
    node.command(&["user", "delete", "alice", "--force"]);
    let purged: Value = serde_json::from_str(&node.command(&["user", "purge", "alice", "--yes", "--json"])).unwrap();
    assert_eq!(purged["removed"]["delayed_calls"], 1, "{purged}");
    assert_eq!(waiting(&Api::new(node.address(), &node.create_user("alice"))), Vec::<Value>::new());
}

#[test]
fn a_call_does_not_run_for_a_later_user_with_its_callers_name() {
    let node = start("[activations]\nbacklog = 1\n");
    let api = node.api();
    put(&api, "remind", json!(null), json!({}));
    put_failing(&api, "holder", json!({ "max": 1, "backoff": "1h" }));
    let holder = api.fire("holder", &json!({}));
    let create_leaver = || Api::new(node.address(), &node.command(&["user", "create", "leaver", "-n", "tester"]));
    let revoked = delay(&create_leaver(), "remind", "delay=1ms");
    node.command(&["user", "delete", "leaver", "--force"]);
    let allowed = delay(&create_leaver(), "remind", "delay=1ms");
    api.post(&format!("/activations/{holder}/cancel"), &json!({})).expect(200);

    // The backlog has room for one call at a time, so the earlier one has ended.
    assert_eq!(api.record(&allowed, TIMEOUT)["response"]["success"], true);
    assert_ne!(api.get(&format!("/activations/{revoked}")).json()["response"]["success"], true);
}
