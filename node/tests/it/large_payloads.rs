//! Arguments and results that `limits.payload_size` allows, but that do not fit in a Raft entry.

use protocol::ByteSize;
use serde_json::{Value, json};

use super::{
    TestNode,
    client::{Answer, Client},
    invoke::script,
    sequences::{annotation, components, names, returning, sequence},
};

pub const UNSTORABLE: &str = "The request content is larger than the server is willing or able to process. A fire, and \
    a call that is non-blocking, has a key or outlasts its wait in the queue, is stored first. It can have 2 MB of \
    arguments and parameters, even if limits.payload_size is higher.";

fn start() -> (TestNode, Client) {
    let node = TestNode::start("large", |config| config.limits.payload = ByteSize::mib(32));
    let user = node.user("it-large");
    script(&user, "echo", json!({}));
    sequence(&user, "twice", &["echo", "echo"]);
    (node, user)
}

fn large() -> Value {
    json!({ "text": "é".repeat(1_100_000) })
}

fn call_with_key(user: &Client, name: &str, header: &str, payload: &Value) -> Answer {
    let headers = [("Content-Type", "application/json"), (header, "key")];
    user.send("POST", &format!("actions/{name}?blocking=true"), &headers, Some(payload.to_string().as_bytes()))
}

fn record_of(user: &Client, answer: &Answer) -> Value {
    user.record(&answer.header("x-openwhisk-activation-id").expect("an id"))
}

#[track_caller]
fn assert_truncated(record: &Value, status: &str, member: &str) {
    assert_eq!(record["response"]["status"], status);
    assert_eq!(annotation(record, "resultTruncated"), true);
    let text = record["response"]["result"][member].as_str().expect("a text");
    assert!(text.starts_with("The result is too large to be stored: 2200011 > 1835008 bytes."), "{text}");
}

#[test]
fn a_waiting_caller_gets_the_whole_result_and_its_record_is_marked() {
    let (_node, user) = start();
    for name in ["echo", "twice"] {
        let answer = user.post(&format!("actions/{name}?blocking=true&result=true"), &large());
        assert_truncated(&record_of(&user, &answer), "success", "truncated");
        assert!(answer.ok() == large());
    }
}

#[test]
fn work_that_must_be_stored_is_refused_even_with_a_warm_container() {
    let (_node, user) = start();
    user.put("triggers/t", &json!({})).ok();
    user.put("rules/r", &json!({"trigger": "/_/t", "action": "/_/echo"})).ok();
    record_of(&user, &user.post("actions/echo?blocking=true", &json!({})));
    for path in ["actions/echo", "actions/twice", "triggers/t"] {
        user.post(path, &large()).refused(413, UNSTORABLE);
    }
    for header in ["Idempotency-Key", protocol::ordering::HEADER] {
        call_with_key(&user, "echo", header, &large()).refused(413, UNSTORABLE);
    }
    assert_eq!(user.get("activations?count=true").ok()["activations"], 1);

    let storable = json!({ "text": "x".repeat(1_800_000) });
    assert!(call_with_key(&user, "echo", "Idempotency-Key", &storable).ok()["response"]["result"] == storable);
}

#[test]
fn accepted_work_fails_if_its_result_cannot_be_stored() {
    let (_node, user) = start();
    returning(&user, "large", large());
    let keyed = call_with_key(&user, "large", "Idempotency-Key", &json!({}));
    assert_eq!(keyed.status, 502);
    assert_truncated(&keyed.json(), "application error", "error");

    sequence(&user, "steps", &["large", "echo"]);
    let steps = components(&user, &record_of(&user, &user.post("actions/steps", &json!({}))));
    assert_eq!(names(&steps), ["large"]);
    assert_truncated(&steps[0], "application error", "error");
}

#[test]
fn a_running_call_that_outlasts_its_wait_ends_in_a_record() {
    let (_node, user) = start();
    let folder = tempfile::tempdir().unwrap();
    let gate = folder.path().join("gate");
    script(&user, "gated", json!({"until": gate}));
    std::fs::write(&gate, "").unwrap();
    // The container is warm once this record exists.
    record_of(&user, &user.post("actions/gated?blocking=true", &json!({})));
    std::fs::remove_file(&gate).unwrap();
    let answer = user.post("actions/gated?blocking=true&timeout=1000", &large());
    assert_eq!(answer.status, 202, "{answer:?}");
    std::fs::write(&gate, "").unwrap();
    assert_truncated(&record_of(&user, &answer), "application error", "error");
}
