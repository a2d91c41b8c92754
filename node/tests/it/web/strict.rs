//! The annotation `web-strict`, and what the record says about a result that cannot be sent.

use serde_json::{Value, json};

use super::{JSON_TYPE, Site, activation_id, returns};
use crate::client::Answer;

fn strict_site(namespace: &str) -> Site {
    let site = Site::new(namespace);
    site.export("strict", json!({"web-strict": true}));
    site
}

fn call(site: &Site, action: &str, result: Value) -> Answer {
    site.post(&format!("default/{action}"), JSON_TYPE.1, returns(result).as_bytes())
}

fn typed(content_type: &str, body: Value) -> Value {
    json!({"headers": {"Content-Type": content_type}, "body": body})
}

fn record(site: &Site, answer: &Answer) -> Value {
    site.owner.record(&activation_id(answer).unwrap())
}

fn web_error(record: &Value) -> Option<&Value> {
    let found = record["annotations"].as_array().unwrap().iter().find(|annotation| annotation["key"] == "webError");
    found.map(|annotation| &annotation["value"])
}

#[test]
fn a_repeated_header_keeps_all_its_values() {
    let site = strict_site("web-strict-headers");
    let sent = [("X-Tag", "a"), ("x-tag", "b"), ("Cookie", "a=1"), ("Cookie", "b=2")];
    let all = [&sent[..], &[("Authorization", "Bearer first"), ("Authorization", "Bearer last")]].concat();
    let headers = site.send("GET", "default/strict.json", &all, None).ok()["__ow_headers"].take();
    assert_eq!([&headers["x-tag"], &headers["cookie"], &headers["authorization"]], ["a, b", "a=1; b=2", "Bearer last"]);
}

#[test]
fn every_failure_is_a_500_that_reveals_nothing() {
    let site = strict_site("web-strict-failures");
    let exception = json!({"message": "secret", "stack": "at secret"});
    let from_client = json!({"statusCode": 401, "body": "secret", "stack": "at secret"});
    for extension in ["", ".json", ".text"] {
        let action = format!("strict{extension}");
        let errors = [&exception, &from_client, &json!("secret"), &json!({}), &json!({"body": "secret"})];
        let results = errors.map(|error| json!({ "error": error }));
        // A scalar is a developer error.
        for result in results.into_iter().chain([json!("secret")]) {
            let answer = call(&site, &action, result);
            assert_eq!(answer.status, 500, "{answer:?}");
            assert_eq!(answer.json()["error"], "There was an error processing your request.");
        }
        let meant = call(&site, &action, json!({"error": {"statusCode": 404, "body": {"message": "no tea"}}}));
        assert_eq!((meant.status, meant.json()), (404, json!({"message": "no tea"})));
    }
    let unsuited = call(&site, "strict.text", json!({"other": 1}));
    assert_eq!(unsuited.status, 500);
    let reason = "the result does not suit the extension in the URL";
    assert_eq!(web_error(&record(&site, &unsuited)).unwrap()["reason"], reason);
    assert_eq!(call(&site, "echo", json!({ "error": exception })).status, 500);
}

#[test]
fn text_needs_no_base64() {
    let site = strict_site("web-strict-text");
    for (content_type, body, sent) in [
        ("text/javascript", "console.log(1)", "console.log(1)"),
        ("image/svg+xml", "<svg/>", "<svg/>"),
        ("image/svg+xml", "PHN2Zy8+", "<svg/>"),
        ("application/yaml", "a: 1", "a: 1"),
        ("application/json", "true", "true"),
        ("image/png", "cG5n", "png"),
    ] {
        let answer = call(&site, "strict", typed(content_type, json!(body)));
        assert_eq!((answer.status, answer.body.as_str()), (200, sent), "{content_type}");
        assert_eq!(web_error(&record(&site, &answer)), None);
    }
}

#[test]
fn a_serialized_buffer_is_sent_as_its_bytes() {
    let site = strict_site("web-strict-buffer");
    let answer = call(&site, "strict", json!({"body": {"type": "Buffer", "data": [104, 105]}}));
    assert_eq!(answer.header("content-type").as_deref(), Some("application/octet-stream"));
    assert_eq!(answer.body, "hi");
}

#[test]
fn the_record_says_why_a_result_was_not_sent() {
    let site = strict_site("web-unsendable");
    for (result, reason) in [
        (typed("image/png", json!("<png>")), "a body of the type image/png must be in base64"),
        (typed("image/png", json!({"type": "Buffer", "data": [256]})), "must be a string or a stream"),
        (typed("png", json!("x")), "Content-Type is not of the form"),
        (json!({"statusCode": 99}), "`statusCode` is not"),
        (json!({"headers": {"a b": "c"}}), "a header name is empty or has a character that is not allowed"),
        (json!({"headers": {"x-a": null}}), "the header x-a is not"),
        (json!({"headers": []}), "`headers` is not an object"),
    ] {
        for (action, status, outcome) in [("echo", 400, "success"), ("strict", 500, "application error")] {
            let answer = call(&site, action, result.clone());
            let record = record(&site, &answer);
            assert_eq!((answer.status, &record["response"]["status"]), (status, &json!(outcome)), "{record}");
            let error = web_error(&record).unwrap();
            assert!(error["status"] == status && error["reason"].as_str().unwrap().contains(reason), "{error}");
            let line = record["logs"].as_array().unwrap().last().unwrap().as_str().unwrap();
            assert!(line.contains(&format!("Z stderr: The web request was answered with {status}")), "{line}");
        }
    }
    // Only `.http` needs that form.
    let answer = call(&site, "strict.json", json!({"statusCode": 99}));
    assert_eq!((answer.status, web_error(&record(&site, &answer))), (200, None));
}

#[test]
fn a_result_without_a_body_gets_a_hint_and_stays_a_success() {
    let site = strict_site("web-no-body");
    for (result, has_hint) in [(json!({"hello": "world"}), true), (json!({"statusCode": 204, "id": 1}), false)] {
        for action in ["echo", "strict"] {
            let answer = call(&site, action, result.clone());
            assert_eq!((answer.status, answer.header("x-whisp-hint").is_some()), (204, has_hint), "{answer:?}");
            let record = record(&site, &answer);
            assert_eq!(record["logs"].to_string().contains("the result has no `body`"), has_hint, "{record}");
            assert_eq!((web_error(&record), &record["response"]["status"]), (None, &json!("success")));
        }
    }
}

#[test]
fn a_sequence_has_its_own_rules_and_record() {
    let site = Site::new("web-strict-sequence");
    let annotations = super::entries(json!({"web-export": true, "web-strict": true}));
    let exec = json!({"kind": "sequence", "components": ["/_/echo"]});
    site.owner.action("steps", &json!({"exec": exec, "annotations": annotations}));
    assert_eq!(call(&site, "steps", json!({"error": {"stack": "secret"}})).status, 500);
    let record = record(&site, &call(&site, "steps", json!({"statusCode": 99})));
    assert_eq!(web_error(&record).unwrap()["status"], 500);
    assert_eq!(record["logs"].as_array().unwrap().len(), 1, "{record}");
}
