//! How a result becomes a response.

use std::{fs, time::Duration};

use serde_json::{Value, json};

use super::{JSON_TYPE, Site, activation_id, has_cors, returns};
use crate::client::Answer;

const HTML: &str = "text/html; charset=UTF-8";
const TEXT: &str = "text/plain; charset=UTF-8";
const JSON: &str = "application/json";
const NO_PROPERTY: &str = "Response does not include requested property.";
const INVALID_HTTP: &str = "Response is not valid 'message/http'.";
const MISMATCH: &str = "Response type in header did not match generated content type.";

#[track_caller]
fn is(answer: &Answer, status: u16, content_type: Option<&str>, body: &str) {
    let found = answer.header("content-type");
    assert_eq!((answer.status, found.as_deref(), answer.body.as_str()), (status, content_type, body), "{answer:?}");
    assert!(has_cors(answer) && activation_id(answer).is_some(), "{answer:?}");
}

/// Asserts the indented error that replaces an action's result.
#[track_caller]
fn fails(answer: &Answer, status: u16, text: &str) {
    let id = answer.header("x-request-id").unwrap();
    is(answer, status, Some(JSON), &format!("{{\n  \"error\": \"{text}\",\n  \"code\": \"{id}\"\n}}"));
}

fn typed(content_type: &str, body: Value) -> Value {
    json!({"headers": {"Content-Type": content_type}, "body": body})
}

#[test]
fn extensions_select_a_part_of_the_result() {
    let site = Site::new("web-extensions");
    let whole = "{\n  \"body\": {\n    \"a\": [1, 2]\n  },\n  \"statusCode\": 404\n}";
    for (extension, result, content_type, body) in [
        (".json", json!({"body": {"a": [1, 2]}, "statusCode": 404}), JSON, whole),
        (".json", json!([1, 2]), JSON, "[1, 2]"),
        (".html", json!({"html": "<b>ä</b>", "statusCode": 404}), HTML, "<b>ä</b>"),
        (".html", json!({"html": "no", "body": "yes"}), HTML, "yes"),
        (".svg", json!({"svg": "<svg/>"}), "image/svg+xml", "<svg/>"),
        (".text", json!({"text": "a\n\"b\""}), TEXT, "a\n\"b\""),
        (".text", json!({"text": "no", "body": null}), TEXT, "null"),
        (".text", json!({"body": {"a": 1.5}}), TEXT, "{\n  \"a\": 1.5\n}"),
    ] {
        is(&site.returning(extension, result), 200, Some(content_type), body);
    }
    for (extension, result, status, text) in [
        (".html", json!({}), 400, "Response is not valid 'text/html'."),
        (".html", json!({"body": 1}), 400, "Response is not valid 'text/html'."),
        (".svg", json!({"html": "x"}), 400, "Response is not valid 'image/svg+xml'."),
        (".text", json!({"html": "x"}), 404, NO_PROPERTY),
    ] {
        fails(&site.returning(extension, result), status, text);
    }
}

#[test]
fn an_application_error_is_transcoded_and_other_failures_are_hidden() {
    let site = Site::new("web-errors");
    is(&site.returning("", json!({"error": {"statusCode": 404, "body": "gone"}})), 404, Some(HTML), "gone");
    is(&site.returning(".http", json!({"error": {"body": "fine"}, "body": "no"})), 200, Some(HTML), "fine");
    is(&site.returning(".text", json!({"error": "why"})), 200, Some(TEXT), "why");
    is(&site.returning(".json", json!({"error": {}})), 200, Some(JSON), "{}");
    fails(&site.returning(".json", json!({"error": "why"})), 400, "Response is not valid 'application/json'.");
    fails(&site.returning("", json!({"error": "why"})), 400, INVALID_HTTP);
    for then in [json!("exit"), json!({"answer": {"status": 502, "body": {"error": {"body": "a stack trace"}}}})] {
        let body = json!({"simulate": {"then": then}}).to_string();
        let answer = site.post("default/echo", JSON, body.as_bytes());
        fails(&answer, 400, "There was an error processing your request.");
    }
}

#[test]
fn the_status_defaults_by_the_body() {
    let site = Site::new("web-status");
    for result in [json!({}), json!({"body": null}), typed("no type", json!(""))] {
        is(&site.returning("", result), 204, None, "");
    }
    for (code, status) in [(json!(200), 200), (json!("201"), 201), (json!(444), 444), (json!(599.0), 599)] {
        is(&site.returning("", json!({"statusCode": code, "headers": {"content-type": JSON}})), status, None, "");
    }
    for code in
        json!([200.5, "x", "", "200.0", true, null, {}, [200], -200, 99, 100, 101, 199, 600, 65736]).as_array().unwrap()
    {
        fails(&site.returning("", json!({"statusCode": code})), 400, INVALID_HTTP);
    }
    fails(&site.returning("", json!([1])), 400, INVALID_HTTP);
}

#[test]
fn the_body_is_encoded_by_its_content_type() {
    let site = Site::new("web-types");
    for (result, content_type, body) in [
        (json!({"body": "<p>"}), HTML, "<p>"),
        (json!({"body": {"a": 1}}), JSON, "{\n  \"a\": 1\n}"),
        (json!({"body": false}), JSON, "false"),
        (typed("text/plain; charset=latin1", json!("ä")), TEXT, "ä"),
        (typed("text/foo; charset=utf-8", json!("aGk=")), "text/foo; charset=UTF-8", "aGk="),
        (typed("text/foo", json!("aGk")), "text/foo", "hi"),
        (typed("image/svg+xml", json!("PHN2Zy8+")), "image/svg+xml", "<svg/>"),
        (typed(JSON, json!("eyJhIjoxfQ==")), JSON, r#"{"a":1}"#),
        (typed(JSON, json!("not JSON")), JSON, "not JSON"),
        (typed(JSON, json!("123")), JSON, "123"),
        (typed("application/hal+json", json!("e30=")), "application/hal+json", "{}"),
        (typed("application/hal+json", json!([1])), "application/hal+json", "[1]"),
        (json!({"headers": {"CONTENT-TYPE": ["text/plain", "image/png"]}, "body": "x"}), TEXT, "x"),
    ] {
        is(&site.returning("", result), 200, Some(content_type), body);
    }
    fails(&site.returning("", typed("image/svg+xml", json!("<svg/>"))), 400, MISMATCH);
    fails(&site.returning("", typed("text/plain", json!({"a": 1}))), 400, MISMATCH);
    fails(&site.returning("", typed("xyz", json!("x"))), 400, "Response did not specify a known content-type.");
}

#[test]
fn headers_are_scalars_or_arrays() {
    let site = Site::new("web-headers");
    let headers = json!({"Location": "/ä", "Set-Cookie": ["a=1", ["b=2"]], "X-N": 1.5, "X-B": true, "X-None": []});
    let answer = site.returning("", json!({"statusCode": 302, "headers": headers}));
    is(&answer, 302, None, "");
    let lines = |name: &str| -> Vec<&str> {
        answer.headers.iter().filter(|(key, _)| key == name).map(|(_, value)| value.as_str()).collect()
    };
    assert_eq!(lines("set-cookie"), ["a=1", "b=2"]);
    assert_eq!([lines("location"), lines("x-n"), lines("x-b"), lines("x-none")].concat(), ["/ä", "1.5", "true"]);

    let forged = json!({"X-Request-ID": "mine", "X-OpenWhisk-Activation-ID": "mine", "X-Whisp-Stale": "mine"});
    let answer = site.returning("", json!({"headers": forged}));
    assert!(answer.status == 204 && answer.headers.iter().all(|(_, value)| !value.contains("mine")), "{answer:?}");

    for headers in [
        json!(null),
        json!("x"),
        json!({"x": null}),
        json!({"x": [{}]}),
        json!({"x": "a\r\nx-injected: 1"}),
        json!({"x": ["a\n\nHTTP/1.1 200 OK"]}),
        json!({"x": "a\0"}),
        json!({"content-type": "text/html\r\nx-injected: 1"}),
        json!({"x: a\r\nx-injected": "1"}),
        json!({"": "1"}),
        json!({"x".repeat(1000): vec![1; 100]}),
    ] {
        let answer = site.returning("", json!({"headers": headers, "body": "x"}));
        fails(&answer, 400, INVALID_HTTP);
        assert_eq!(answer.header("x-injected"), None);
    }
}

#[test]
fn accept_is_judged_after_the_action_ran_once() {
    let site = Site::new("web-accept");
    let folder = tempfile::tempdir().unwrap();
    let runs = folder.path().join("runs");
    let accepting = |accept: &str, body: &str| {
        site.send("POST", "default/echo", &[JSON_TYPE, ("Accept", accept)], Some(body.as_bytes()))
    };
    let refused = accepting(JSON, &json!({"body": "<p>", "simulate": {"noted_in": runs}}).to_string());
    refused.refused(406, &format!("Resource representation is only available with these types:\n{HTML}"));
    assert!(!has_cors(&refused) && activation_id(&refused).is_none() && !refused.body.contains('\n'), "{refused:?}");
    assert_eq!(fs::read_to_string(&runs).unwrap().lines().count(), 1);

    is(&accepting("image/png, text/*;q=0.5", &returns(json!({"body": "<p>"}))), 200, Some(HTML), "<p>");
    is(&accepting(JSON, &returns(json!({"statusCode": 400, "body": "<p>"}))), 400, Some(HTML), "<p>");
    is(&accepting("image/png", &returns(json!({"statusCode": 200}))), 200, None, "");
}

mod slow {
    use std::io::{Read, Write};

    use super::*;

    #[test]
    fn after_a_minute_the_caller_gets_202_and_the_action_continues() {
        let site = Site::new("web-late");
        site.owner.action("echo", &json!({"limits": {"timeout": 300_000}}));
        let folder = tempfile::tempdir().unwrap();
        let gate = folder.path().join("gate");
        let body = json!({"simulate": {"until": gate}}).to_string();
        let head = site.visitor.head("POST", &site.url("default/echo.json"), &[JSON_TYPE]);
        let mut stream = site.visitor.connect();
        stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        write!(stream, "{head}Content-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 202 "), "{response}");
        assert!(response.contains("\r\n\r\n{\n  \"error\": \"Response not yet ready.\",\n"), "{response}");

        let id = response.lines().find_map(|line| line.strip_prefix("x-openwhisk-activation-id: ")).unwrap();
        let code = response.lines().find_map(|line| line.strip_prefix("x-request-id: ")).unwrap();
        let found = site.owner.get(&format!("/api/v1/namespaces/_/lookup?id={code}")).ok();
        assert_eq!((&found["id"], &found["state"]), (&json!(id), &json!("running")));

        fs::write(gate, "").unwrap();
        assert_eq!(site.owner.record(id)["response"]["result"]["__ow_method"], "post");
    }
}
