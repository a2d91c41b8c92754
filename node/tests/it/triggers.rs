//! Triggers, rules and fires.

use serde_json::{Value, json};

use super::{
    TestNode,
    client::Client,
    golden,
    invoke::script,
    sequences::{adding, components, names, sequence},
    user,
};

const MISSING: &str = "The requested resource does not exist.";
const WRONG_COLLECTION: &str = "Resource by this name exists but is not in this collection.";

fn rule(user: &Client, name: &str, trigger: &str, action: &str) -> Value {
    let body = json!({"trigger": format!("/_/{trigger}"), "action": format!("/_/{action}")});
    user.put(&format!("rules/{name}?overwrite=true"), &body).ok()
}

fn set_status(user: &Client, name: &str, status: &str) {
    let answer = user.post(&format!("rules/{name}"), &json!({"status": status, "trigger": null, "action": null}));
    assert_eq!((answer.status, answer.body.as_str()), (200, "OK"));
}

/// Fires `trigger` and returns its record, with the log lines parsed.
fn fire(user: &Client, trigger: &str, payload: &Value) -> Value {
    let answer = user.post(&format!("triggers/{trigger}"), payload);
    let id = answer.header("x-openwhisk-activation-id").unwrap_or_else(|| panic!("{answer:?}"));
    assert_eq!((answer.status, answer.json()), (202, json!({"activationId": id})));
    let mut record = user.record(&id);
    for line in record["logs"].as_array_mut().unwrap() {
        *line = serde_json::from_str(line.as_str().unwrap()).unwrap();
    }
    record
}

/// The record of the activation in a trigger's log `line`.
fn activated(user: &Client, line: &Value) -> Value {
    user.record(line["activationId"].as_str().unwrap_or_else(|| panic!("{line}")))
}

#[test]
fn triggers_are_created_updated_listed_and_deleted() {
    let user = user("it-triggers");
    let body = json!({"parameters": [{"key": "p", "value": 1}], "annotations": [{"key": "feed", "value": "/a/b/c"}]});
    let created = user.put("triggers/t", &body).ok();
    golden("trigger", &created);
    assert_eq!(user.get("triggers/t").ok(), created);
    user.put("triggers/t", &body).refused(409, "resource already exists");
    let updated = user.put("triggers/t?overwrite=true", &json!({"annotations": []})).ok();
    assert_eq!((&updated["version"], &updated["annotations"]), (&json!("0.0.2"), &json!([])));
    assert_eq!(updated["parameters"], created["parameters"]);
    golden("triggers", &user.get("triggers").ok());
    user.put("triggers/u", &json!({})).ok();
    assert_eq!(user.get("triggers/?count=true").ok(), json!({"triggers": 2}));
    assert_eq!(user.get("triggers?limit=1&skip=1").ok().as_array().unwrap().len(), 1);
    assert_eq!(user.delete("triggers/t").ok(), updated);
    user.get("triggers/t").refused(404, MISSING);
    user.delete("triggers/t").refused(404, MISSING);
}

#[test]
fn invalid_requests_store_nothing() {
    let user = user("it-triggers-invalid");
    adding(&user, "a", "a");
    user.put("triggers/t", &json!({})).ok();
    for feed in [json!(7), json!(""), json!("a?")] {
        let body = json!({"annotations": [{"key": "feed", "value": feed}]});
        user.put("triggers/new", &body).refused(400, "Feed name is not valid");
    }
    let large = json!([{"key": "k", "value": "x".repeat(1 << 20)}]);
    user.put("triggers/new", &json!({"parameters": large}))
        .refused(413, &crate::bounds::too_large("parameters", 1048579, 1048576));
    let foreign = "The supplied authentication is not authorized to access 'other/t'.";
    for (body, status, text) in [
        (json!({"trigger": "/_/t"}), 400, "rule requires a valid trigger and a valid action"),
        (json!({"trigger": "/_/x", "action": "/_/a"}), 400, "trigger /it-triggers-invalid/x does not exist"),
        (json!({"trigger": "/_/a", "action": "/_/a"}), 400, "trigger /it-triggers-invalid/a does not exist"),
        (json!({"trigger": "/_/t", "action": "/_/t"}), 400, "action /it-triggers-invalid/t does not exist"),
        (json!({"trigger": "/_/t", "action": "/_/p/a"}), 404, MISSING),
        (json!({"trigger": "/other/t", "action": "/_/a"}), 403, foreign),
        (json!({"trigger": 7}), 400, "The request content was malformed:\nfully qualified name malformed"),
    ] {
        user.put("rules/r", &body).refused(status, text);
    }
    for method in ["GET", "PUT", "POST", "DELETE"] {
        let json = [("Content-Type", "application/json")];
        for collection in ["triggers", "rules"] {
            let body = Some(br#"{"status":"active"}"#.as_slice());
            user.send(method, &format!("{collection}/a"), &json, body).refused(409, WRONG_COLLECTION);
            user.send(method, &format!("/api/v1/namespaces/other/{collection}/t"), &json, body).refused(403, foreign);
        }
    }
    user.get("actions/t").refused(409, WRONG_COLLECTION);
    assert_eq!(user.get("triggers?count=true").ok(), json!({"triggers": 1}));
    assert_eq!(user.get("rules").ok(), json!([]));
    assert_eq!(user.get("triggers/t").ok().get("rules"), None);
}

#[test]
fn the_status_of_a_rule_lives_on_its_trigger() {
    let user = user("it-rules");
    adding(&user, "a", "a");
    let trigger = user.put("triggers/t", &json!({})).ok();
    user.put("triggers/u", &json!({})).ok();
    let created = rule(&user, "r", "t", "a");
    golden("rule", &created);
    golden("rules", &user.get("rules").ok());
    let link = |status| json!({"it-rules/r": {"action": {"path": "it-rules", "name": "a"}, "status": status}});
    assert_eq!(user.get("triggers/t").ok()["rules"], link("active"));

    set_status(&user, "r", "inactive");
    set_status(&user, "r", "inactive");
    let (mut expected_rule, mut expected_trigger) = (created, trigger);
    (expected_rule["status"], expected_trigger["rules"]) = ("inactive".into(), link("inactive"));
    assert_eq!((user.get("rules/r").ok(), user.get("triggers/t").ok()), (expected_rule, expected_trigger));
    user.post("rules/r", &json!({"status": "on"}))
        .refused(400, "The request content was malformed:\nrequirement failed: on is not a recognized rule state");

    let moved = user.put("rules/r?overwrite=true", &json!({"trigger": "/_/u"})).ok();
    assert_eq!((&moved["status"], &moved["version"]), (&json!("inactive"), &json!("0.0.2")));
    assert_eq!(user.get("triggers/t").ok()["rules"], json!({}));
    set_status(&user, "r", "active");
    assert_eq!(user.put("triggers/u?overwrite=true", &json!({})).ok()["rules"], link("active"));

    user.delete("triggers/u").ok();
    assert_eq!(user.get("rules/r").ok()["status"], "inactive");
    user.post("rules/r", &json!({"status": "active"}))
        .refused(404, "Only rules with existing triggers can be activated");
    set_status(&user, "r", "inactive");
    user.put("triggers/u", &json!({})).ok();
    set_status(&user, "r", "active");
    assert_eq!(user.delete("rules/r").ok()["status"], "inactive");
    assert_eq!(user.get("triggers/u").ok()["rules"], json!({}));
}

#[test]
fn rules_created_concurrently_all_run_up_to_the_limit() {
    let user = user("it-rules-many");
    adding(&user, "a", "a");
    user.put("triggers/t", &json!({})).ok();
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let user = &user;
            scope.spawn(move || (0..50).for_each(|n| drop(rule(user, &format!("r{thread}-{n}"), "t", "a"))));
        }
    });
    user.put("rules/more", &json!({"trigger": "/_/t", "action": "/_/a"}))
        .refused(400, "trigger /it-rules-many/t already has the maximum of 200 rules");
    rule(&user, "r0-0", "t", "a");
    // Two hundred copies of this payload would not fit into one log entry.
    let text = "x".repeat(20 << 10);
    let record = fire(&user, "t", &json!({"text": text}));
    assert_eq!(record["logs"].as_array().unwrap().len(), 200);
    for line in record["logs"].as_array().unwrap() {
        assert!(activated(&user, line)["response"]["result"]["text"] == text);
    }
}

#[test]
fn a_fire_invokes_the_active_rules() {
    let user = user("it-fire");
    let parameters = json!([{"key": "trigger", "value": "trigger"}, {"key": "payload", "value": "trigger"}]);
    user.put("triggers/t", &json!({"parameters": parameters})).ok();
    let no_content = || {
        let answer = user.post("triggers/t", &json!({}));
        assert_eq!((answer.status, answer.body.as_str(), answer.header("x-openwhisk-activation-id")), (204, "", None));
    };
    no_content();
    let parameters = json!([{"key": "trigger", "value": "action"}, {"key": "action", "value": "action"}]);
    let exec = json!({"kind": "nodejs:20", "code": "echo it"});
    user.action("a", &json!({"exec": exec, "parameters": parameters}));
    user.action(
        "final",
        &json!({"exec": exec, "parameters": parameters, "annotations": [{"key": "final", "value": true}]}),
    );
    adding(&user, "gone", "a");
    sequence(&user, "s", &["a", "a"]);
    rule(&user, "off", "t", "a");
    set_status(&user, "off", "inactive");
    no_content();
    assert_eq!(user.get("activations").ok(), json!([]));
    for action in ["a", "s", "final", "gone"] {
        rule(&user, &format!("to-{action}"), "t", action);
    }
    user.delete("actions/gone").ok();

    // The first fire queues its activations; later ones find warm containers.
    for _ in 0..3 {
        let record = fire(&user, "t", &json!({"payload": "payload"}));
        golden("trigger_activation", &record);
        let (direct, flow) = (activated(&user, &record["logs"][1]), activated(&user, &record["logs"][2]));
        assert_eq!(names(&components(&user, &flow)), ["a", "a"]);
        for record in [direct, flow] {
            assert_eq!(record.get("cause"), None);
            let mut arguments = record["response"]["result"].clone();
            let headers = arguments.as_object_mut().unwrap().remove("__ow_headers").unwrap();
            assert_eq!(arguments, json!({"action": "action", "trigger": "trigger", "payload": "payload"}));
            assert!(headers["host"].is_string() && headers["authorization"].is_null(), "{headers}");
        }
    }
    let summary = &user.get("activations?name=t").ok()[0];
    assert_eq!([summary.get("end"), summary.get("statusCode")], [None, None], "{summary}");
}

#[test]
fn invalid_fires_record_nothing() {
    let user = user("it-fire-invalid");
    adding(&user, "a", "a");
    let parameters = json!([{"key": "k", "value": "p".repeat((1 << 20) - 10)}]);
    user.put("triggers/t", &json!({"parameters": parameters})).ok();
    (0..150).for_each(|n| drop(rule(&user, &format!("r{n}"), "t", "a")));
    user.post("triggers/missing", &json!({})).refused(404, MISSING);
    user.post("triggers/t", &json!([1])).refused(400, "The request content was malformed:\nJSON object expected");
    user.post("triggers/t", &json!({"a": "x".repeat(1 << 20)}))
        .refused(413, &crate::bounds::too_large("Request", 1048584, 1048576));
    // Parameters, payload and activations together exceed one log entry.
    user.post("triggers/t", &json!({"a": "x".repeat((1 << 20) - 10)})).refused(413, crate::large_payloads::UNSTORABLE);
    assert_eq!(user.get("activations").ok(), json!([]));
}

#[test]
fn a_full_backlog_refuses_the_whole_fire() {
    let node = TestNode::start("backlog", |config| config.activations.backlog = 2);
    let user = node.user("it-fire-backlog");
    let folder = tempfile::tempdir().unwrap();
    let gate = folder.path().join("gate");
    script(&user, "gated", json!({"until": gate}));
    user.put("triggers/t", &json!({})).ok();
    rule(&user, "one", "t", "gated");
    rule(&user, "two", "t", "gated");
    let record = fire(&user, "t", &json!({}));
    user.post("triggers/t", &json!({}))
        .refused(429, "Too many accepted activations wait in the namespace (count: 2, allowed: 2).");
    std::fs::write(&gate, "").unwrap();
    for line in record["logs"].as_array().unwrap() {
        assert_eq!(activated(&user, line)["response"]["success"], true);
    }
    assert_eq!(user.get("activations?count=true").ok(), json!({"activations": 3}));
}
