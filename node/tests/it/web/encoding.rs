//! Content codings, and the headers that the node and an action both have a say in.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::json;

use super::{JSON_TYPE, Site, returns};

#[test]
fn an_actions_own_cors_headers_win() {
    let site = Site::new("web-own-cors");
    let answer =
        site.returning("", json!({"headers": {"Access-Control-Allow-Origin": "https://a.example"}, "body": {}}));
    assert_eq!(answer.header("access-control-allow-origin").unwrap(), "https://a.example");
    assert!(answer.header("access-control-allow-methods").unwrap().contains("PATCH"));
}

#[test]
fn a_body_with_a_content_coding_is_binary() {
    let site = Site::new("web-encoded");
    site.export("strict", json!({"web-strict": true}));
    let call = |action: &str, content_type: &str, coding: &str, body: &str| {
        let result = json!({"headers": {"Content-Type": content_type, "Content-Encoding": coding}, "body": body});
        site.post(&format!("default/{action}"), JSON_TYPE.1, returns(result).as_bytes())
    };
    for (action, content_type) in [("strict", "application/json"), ("strict", "text/css"), ("echo", "text/html")] {
        assert_eq!(call(action, content_type, "br", &STANDARD.encode("coded")).ok_text(), "coded");
        assert_eq!(call(action, content_type, "UTF-8", "[1, 2]").ok_text(), "[1, 2]");
    }
    assert_eq!(call("strict", "text/html", "gzip", "<p>plain</p>").status, 500);
}

#[test]
fn an_action_learns_its_clients_address_from_the_node_only() {
    let site = Site::new("web-address");
    let claims = ["X-Forwarded-For", "X_Forwarded_For", "X-Real-IP", "Forwarded"].map(|name| (name, "203.0.113.9"));
    let tag = ("If-None-Match", "\"v1-whisp-gzip\"");
    let headers = [&claims[..], &[tag, ("Accept-Encoding", "gzip")]].concat();
    let seen = site.send("GET", "default/echo.json", &headers, None).ok()["__ow_headers"].take();
    assert_eq!(seen["x-forwarded-for"], "127.0.0.1");
    assert_eq!(seen["if-none-match"], "\"v1\"");
    assert!(!seen.to_string().contains("203.0.113.9"), "{seen}");
}
