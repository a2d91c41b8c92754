//! Accepted work in every form that a shard stores at level 2, for nodes with 512 MB and the simulated backend.
//!
//! Every action takes all memory of a node and returns its arguments, which name their `form`. Activations wait at the
//! gate: a file in the node's working directory, so that the work of a fixture finds it on any machine.

use std::{fs, path::PathBuf};

use cluster_tests::{
    client::{ActionOptions, Api, annotation, rule_activations},
    node::TestNode,
    wait,
};
use serde_json::{Value, json};

use super::TIMEOUT;

const GATE: &str = "gate";
/// Lists the activations of [`hold`] that have started on a node.
const STARTED: &str = "started";

/// The name of a form, and the ID of its first record.
pub type Accepted = (String, String);

/// A way to have work accepted.
struct Form {
    name: &'static str,
    path: &'static str,
    /// Further arguments.
    arguments: Value,
    /// A JSON pointer into the last record, and the value there.
    expected: (&'static str, Value),
}

fn forms() -> [Form; 10] {
    let form = |name, path, arguments, expected| Form { name, path, arguments, expected };
    let headers = json!({ "__ow_headers": { "cookie": "secret" } });
    let conducted = json!({ "action": "work", "params": arguments("conductor") });
    [
        form("plain", "/actions/work", json!({}), ("/name", json!("work"))),
        form("sealed", "/actions/work", headers, ("/response/result/__ow_headers/cookie", json!("secret"))),
        form("init", "/actions/work", json!({ "TOKEN": "overridden" }), ("/response/result/TOKEN", Value::Null)),
        form("bound", "/actions/bound/inside", json!({}), ("/response/result/binding", json!(2))),
        form("rule", "/triggers/event", json!({}), ("/response/result/trigger", json!(3))),
        form("step", "/actions/twice", json!({}), ("/name", json!("twice"))),
        form("conductor", "/actions/conductor", conducted, ("/name", json!("conductor"))),
        form("retryable", "/actions/flaky", json!({}), ("/name", json!("flaky"))),
        form("pinned", "/actions/versioned?version=0.0.1", json!({}), ("/version", json!("0.0.1"))),
        form("canary", "/actions/versioned", json!({}), ("/version", json!("0.0.2"))),
    ]
}

fn arguments(form: &str) -> Value {
    json!({ "form": form, "simulate": { "until": GATE } })
}

fn pairs(object: Value) -> Value {
    object.as_object().expect("an object").iter().map(|(key, value)| json!({ "key": key, "value": value })).collect()
}

pub fn put(api: &Api, name: &str, annotations: Value, parameters: Value) {
    put_with(api, name, pairs(annotations), pairs(parameters));
}

fn put_with(api: &Api, name: &str, annotations: Value, parameters: Value) {
    let options = ActionOptions {
        memory_mb: Some(512),
        timeout_ms: Some(300_000),
        annotations: Some(annotations),
        parameters: Some(parameters),
        ..ActionOptions::default()
    };
    api.put_action(name, "nodejs:20", "echo", options);
}

/// An action with the parameter `error` fails.
pub fn put_flaky(api: &Api, parameters: Value) {
    put(api, "flaky", json!({ "retry": { "max": 9, "backoff": "5s" } }), parameters);
}

pub fn create_entities(api: &Api) {
    put_with(api, "work", json!([]), json!([{ "key": "TOKEN", "value": "stored", "init": true }]));
    put(api, "conductor", json!({ "conductor": true }), json!({}));
    put_flaky(api, json!({}));
    api.put_sequence("twice", &["work", "work"]);

    api.put("/packages/tools", &json!({ "parameters": pairs(json!({ "package": 1 })) })).expect(200);
    let binding = json!({ "namespace": "tester", "name": "tools" });
    api.put("/packages/bound", &json!({ "binding": binding, "parameters": pairs(json!({ "binding": 2 })) }))
        .expect(200);
    put(api, "tools/inside", json!({}), json!({}));

    api.put("/triggers/event", &json!({ "parameters": pairs(json!({ "trigger": 3 })) })).expect(200);
    api.put_rule("on-event", "event", "work");

    for version in [1, 2] {
        put(api, "versioned", json!({ "keep-versions": 5 }), json!({ "version": version }));
    }
    let candidate = json!({ "exec": { "kind": "nodejs:20", "code": "candidate" } });
    api.put("/actions/versioned?overwrite=true&canary=0", &candidate).expect(200);
}

fn working_file(node: &TestNode, name: &str) -> PathBuf {
    node.data_dir().with_file_name(name)
}

pub fn open_gate(node: &TestNode) {
    fs::write(working_file(node, GATE), "").expect("a file");
}

pub fn close_gate(node: &TestNode) {
    fs::remove_file(working_file(node, GATE)).expect("the gate is open");
}

/// Invokes an activation that never ends, and returns its ID.
pub fn hold(api: &Api) -> String {
    api.fire("work", &json!({ "simulate": { "noted_in": STARTED, "then": "hang" } }))
}

/// Waits until the activation `id` of [`hold`] runs, and returns the index of its node.
#[track_caller]
pub fn wait_for_start(nodes: &[TestNode], id: &str) -> usize {
    let has_started = |node| fs::read_to_string(working_file(node, STARTED)).is_ok_and(|ids| ids.contains(id));
    wait::eventually(TIMEOUT, &format!("{id} to start"), || nodes.iter().position(has_started).ok_or("it has not"))
}

/// Has one activation of each form accepted.
pub fn enqueue(api: &Api) -> Vec<Accepted> {
    let accept = |mut form: Form| {
        for (key, value) in arguments(form.name).as_object().expect("an object") {
            form.arguments[key] = value.clone();
        }
        let reply = api.post(form.path, &form.arguments);
        assert_eq!(reply.status, 202, "{}: {}", form.name, reply.text);
        (form.name.to_owned(), reply.activation_id())
    };
    forms().map(accept).into()
}

/// Invokes `flaky` while it [fails](put_flaky), and waits until the retry is in backoff.
pub fn fail_first_attempt(api: &Api) -> Accepted {
    let id = api.fire("flaky", &arguments("retryable"));
    let record = api.record(&id, TIMEOUT);
    assert!(annotation(&record, "nextAttempt").is_some(), "{record}");
    ("retryable".to_owned(), id)
}

/// Waits until all this work has succeeded with its own arguments. The gate must be open.
#[track_caller]
pub fn assert_succeeds(api: &Api, accepted: &[Accepted]) {
    for (name, id) in accepted {
        let mut record = api.record(id, TIMEOUT);
        if name == "rule" {
            record = api.record(&rule_activations(&record)["work"], TIMEOUT);
        }
        while let Some(next) = annotation(&record, "nextAttempt").and_then(Value::as_str) {
            record = api.record(next, TIMEOUT);
        }
        assert_eq!(record["response"]["status"], "success", "{name}: {record}");
        assert_eq!(record["response"]["result"]["form"], *name, "{record}");
        let (pointer, value) = forms().into_iter().find(|form| form.name == name).expect("a known form").expected;
        assert_eq!(*record.pointer(pointer).unwrap_or(&Value::Null), value, "{name}: {record}");
    }
}

/// Waits for `count` dead letters, and returns them.
#[track_caller]
pub fn wait_for_dead_letters(api: &Api, count: usize) -> Value {
    wait::eventually(TIMEOUT, &format!("{count} dead letters"), || {
        let letters = api.get("/dead-letters").expect(200);
        if letters.as_array().map(Vec::len) == Some(count) { Ok(letters) } else { Err(letters) }
    })
}

/// Leaves dead letters of a call, a rule's activation and a second step, then repairs their action. Returns their list.
pub fn create_dead_letters(api: &Api) -> Value {
    let retry = json!({ "retry": { "max": 0 } });
    put(api, "failing", retry.clone(), json!({ "error": "declined" }));
    api.put_sequence("doomed", &["work", "failing", "work"]);
    api.put("/triggers/alarm", &json!({})).expect(200);
    api.put_rule("on-alarm", "alarm", "failing");
    api.fire("failing", &json!({ "form": "call" }));
    api.fire_trigger("alarm", &json!({ "form": "rule" }));
    api.fire("doomed", &json!({ "form": "step" }));
    let letters = wait_for_dead_letters(api, 3);
    put(api, "failing", retry, json!({}));
    letters
}

/// Redrives `letter`, and returns the record of the new activation, which must succeed.
#[track_caller]
pub fn redrive(api: &Api, letter: &Value) -> Value {
    let path = format!("/dead-letters/{}/redrive", letter["activationId"].as_str().expect("an id"));
    let record = api.record(&api.post(&path, &json!({})).activation_id(), TIMEOUT);
    assert_eq!(record["response"]["status"], "success", "{letter}: {record}");
    record
}

/// Checks that the `letters` of [`create_dead_letters`] are listed unchanged, and that their redrives succeed.
#[track_caller]
pub fn assert_dead_letters_redrive(api: &Api, letters: &Value) {
    // Release 0.7.0 does not show the payload of a step.
    let comparable = |mut letters: Value| {
        for step in letters.as_array_mut().expect("a list").iter_mut().filter(|letter| letter.get("cause").is_some()) {
            step.as_object_mut().expect("an object").retain(|name, _| !name.starts_with("payload"));
        }
        letters
    };
    assert_eq!(comparable(api.get("/dead-letters").expect(200)), comparable(letters.clone()));
    let records = letters.as_array().expect("a list").iter().map(|letter| redrive(api, letter));
    let mut ran: Vec<Value> =
        records.map(|record| json!([record["response"]["result"]["form"], record["name"]])).collect();
    ran.sort_by_key(Value::to_string);
    assert_eq!(json!(ran), json!([["call", "failing"], ["rule", "failing"], ["step", "doomed"]]));
    assert_eq!(api.get("/dead-letters").expect(200), json!([]));
}
