//! What an action receives of a web request.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::{JSON_TYPE, Site, activation_id, entries, has_cors};
use crate::client::Answer;

const NOT_ALLOWED: &str = "Request defines parameters that are not allowed (e.g., reserved properties).";
const FORM: &str = "application/x-www-form-urlencoded";

/// The echoed arguments without the three that every request has.
#[track_caller]
fn given(answer: Answer) -> Value {
    let mut arguments = answer.ok();
    for context in ["__ow_method", "__ow_headers", "__ow_path"] {
        assert!(arguments.as_object_mut().unwrap().remove(context).is_some(), "no {context} in {arguments}");
    }
    arguments
}

#[test]
fn the_action_sees_the_method_the_headers_and_the_rest_of_the_path() {
    let site = Site::new("web-context");
    for method in ["GET", "DELETE", "POST", "PUT", "PATCH"] {
        let headers = [("X-Twice", "first"), ("x-twice", "last"), ("Cookie", "a=\"b\"")];
        let expected = json!({
            "__ow_method": method.to_lowercase(),
            "__ow_headers": {"host": "it", "connection": "close", "x-twice": "last", "cookie": "a=\"b\"",
                "x-forwarded-for": "127.0.0.1"},
            "__ow_path": "",
        });
        assert_eq!(site.send(method, "default/echo.json", &headers, None).ok(), expected);
    }
    let head = site.send("HEAD", "default/echo.json", &[], None);
    assert_eq!((head.status, head.body.as_str()), (200, ""));
    assert_eq!(site.owner.record(&activation_id(&head).unwrap())["response"]["result"]["__ow_method"], "head");

    for rest in ["/", "/__ow_method", "/a%20b//c.html"] {
        assert_eq!(site.get(&format!("default/echo.json{rest}?x=/y")).ok()["__ow_path"], rest);
    }
    for (sent, seen) in [
        ("application/json; charset=utf-8", "application/json"),
        ("Text/Plain;charset=utf-8", "text/plain; charset=UTF-8"),
        ("multipart/form-data; boundary=AbC", "multipart/form-data; boundary=AbC"),
        ("not a type", "not a type"),
    ] {
        assert_eq!(site.post("default/echo.json", sent, b"{}").ok()["__ow_headers"]["content-type"], seen);
    }
}

#[test]
fn names_may_contain_dots_spaces_and_extensions() {
    let site = Site::new("web-names");
    site.owner.put("packages/defaults", &json!({})).ok();
    for (name, path) in
        [("t.wxyz", "default/t.wxyz"), ("a.json", "default/a.json.http"), ("defaults/a%20b", "defaults/a%20b.text")]
    {
        site.export_with(name, json!({}), json!({"body": name}));
        assert_eq!(site.get(path).ok_text(), name);
    }
}

#[test]
fn bodies_are_decoded_by_content_type() {
    let site = Site::new("web-bodies");
    site.export("raw", json!({"raw-http": true}));
    let body = |value: Value| json!({"__ow_body": value});
    let base64 = |bytes: &[u8]| json!(STANDARD.encode(bytes));
    let object = br#"{"a": [1]}"#;
    let cases: [(&str, &[u8], Value, Value); _] = [
        ("application/json", object, json!({"a": [1]}), base64(object)),
        ("application/json", b" [1] ", body(json!([1])), base64(b" [1] ")),
        ("application/json", b"\"s\"", body(json!("s")), base64(b"\"s\"")),
        ("application/json", b"null", body(json!(null)), base64(b"null")),
        ("application/json", b"", json!({}), json!("")),
        ("application/json-patch+json", object, json!({"a": [1]}), json!(r#"{"a": [1]}"#)),
        ("application/hal+json", object, json!({"a": [1]}), base64(object)),
        (FORM, b"a=1&b=x+%C3%A4&a=2", json!({"a": "2", "b": "x ä"}), json!("a=1&b=x+%C3%A4&a=2")),
        ("text/plain", "\"ä\"\n\0".as_bytes(), body(json!("\"ä\"\n\0")), json!("\"ä\"\n\0")),
        ("text/plain", b"\xff", body(json!("\u{fffd}")), json!("\u{fffd}")),
        ("text/plain", b"", body(json!("")), json!("")),
        ("text/foo; charset=utf-8", b"hi", body(json!("hi")), json!("hi")),
        ("text/foo", b"hi", body(base64(b"hi")), base64(b"hi")),
        ("image/png", b"\x89PNG\xff", body(base64(b"\x89PNG\xff")), base64(b"\x89PNG\xff")),
        ("multipart/form-data; boundary=x", b"--x--", body(base64(b"--x--")), base64(b"--x--")),
    ];
    for (content_type, bytes, cooked, raw) in cases {
        assert_eq!(given(site.post("default/echo.json", content_type, bytes)), cooked, "{content_type}");
        let expected = json!({"__ow_query": "", "__ow_body": raw});
        assert_eq!(given(site.post("default/raw.json", content_type, bytes)), expected, "raw {content_type}");
    }
    assert_eq!(given(site.send("POST", "default/echo.json", &[], Some(b"{}"))), body(base64(b"{}")));
    assert_eq!(given(site.send("POST", "default/echo.json", &[], Some(b""))), json!({}));
    assert_eq!(given(site.get("default/raw.json?a=b%20c&d")), json!({"__ow_query": "a=b+c&d", "__ow_body": ""}));

    let head = site.visitor.head("PUT", &site.url("default/echo.json"), &[JSON_TYPE, ("Transfer-Encoding", "chunked")]);
    let chunked = format!("{head}\r\n4\r\n{{\"a\"\r\n3\r\n:1}}\r\n0\r\n\r\n");
    assert_eq!(given(site.visitor.exchange(chunked.as_bytes())), json!({"a": 1}));
}

#[test]
fn malformed_json_is_refused_unless_the_action_is_raw() {
    let site = Site::new("web-malformed");
    site.export("raw", json!({"raw-http": true}));
    let deep = "[".repeat(600) + &"]".repeat(600);
    for body in [&b"{"[..], b" ", b"1, \"__ow_user\": \"root\"", b"{} {}", b"\"\xff\"", deep.as_bytes()] {
        let answer = site.post("default/echo.json", JSON_TYPE.1, body);
        assert!(answer.body.starts_with(r#"{"error":"The request content was malformed:\n"#), "{answer:?}");
        assert!(answer.status == 400 && has_cors(&answer) && activation_id(&answer).is_none(), "{answer:?}");
        assert_eq!(site.post("default/raw.json", JSON_TYPE.1, body).ok()["__ow_body"], STANDARD.encode(body));
    }
}

#[test]
fn the_body_overrides_the_query_which_overrides_stored_parameters() {
    let site = Site::new("web-merge");
    let all = |value: &str, keys: &str| -> Value { keys.chars().map(|key| (key.to_string(), json!(value))).collect() };
    site.owner.put("packages/p", &json!({"parameters": entries(all("package", "abcde"))})).ok();
    let binding = json!({"binding": {"namespace": "_", "name": "p"}, "parameters": entries(all("binding", "bcde"))});
    site.owner.put("packages/b", &binding).ok();
    site.export_with("p/a", json!({}), all("action", "cde"));
    let path = "b/a.json?d=first&d=query&e=query&blocking=false";
    let expected =
        json!({"a": "package", "b": "binding", "c": "action", "d": "query", "e": "body", "blocking": "false"});
    for (content_type, body) in [(JSON_TYPE.1, r#"{"e":"body"}"#), (FORM, "e=body")] {
        let answer = site.post(path, content_type, body.as_bytes());
        assert_eq!(answer.body.matches("\"e\":").count(), 1, "a name is passed once: {answer:?}");
        assert_eq!(given(answer), expected);
    }
}

#[test]
fn reserved_and_final_names_cannot_be_set() {
    let site = Site::new("web-final");
    site.owner.put("packages/p", &json!({"parameters": entries(json!({"inherited": 1}))})).ok();
    let parameters = json!({"own": 1, "open": null, "__ow_method": "stored"});
    site.export_with("p/a", json!({"final": true}), parameters.clone());
    site.export_with("p/raw", json!({"final": true, "raw-http": true}), parameters);
    let reserved = ["__ow_method", "__ow_headers", "__ow_path", "__ow_user", "__ow_query", "__ow_body"];
    for name in reserved.into_iter().chain(["own", "inherited"]) {
        let (object, form) = (json!({name: "x"}).to_string(), format!("{name}=x"));
        let refused = site.get(&format!("p/a.json?{form}"));
        refused.refused(400, NOT_ALLOWED);
        assert!(has_cors(&refused) && activation_id(&refused).is_none(), "{refused:?}");
        site.post("p/a.json", JSON_TYPE.1, object.as_bytes()).refused(400, NOT_ALLOWED);
        site.post("p/a.json", FORM, form.as_bytes()).refused(400, NOT_ALLOWED);
        let raw = given(site.post(&format!("p/raw.json?{form}"), FORM, form.as_bytes()));
        assert_eq!(raw, json!({"own": 1, "inherited": 1, "open": null, "__ow_query": form, "__ow_body": form}));
    }
    site.get("default/echo.json?%5F_ow_user=x").refused(400, NOT_ALLOWED);
    site.post("default/echo.json", JSON_TYPE.1, br#"{"\u005f_ow_user":"x"}"#).refused(400, NOT_ALLOWED);
    let allowed = site.get("p/a.json?open=x").ok();
    assert_eq!((&allowed["open"], &allowed["__ow_method"]), (&json!("x"), &json!("get")));
}
