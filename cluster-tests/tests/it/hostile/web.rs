//! Generated web requests, and results that try to corrupt the response.

use std::{cell::RefCell, collections::BTreeSet};

use cluster_tests::client::Api;
use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
    sample::select,
};
use serde_json::{Value, json};

use super::{aimed::Aimed, answers, calm, for_all, node, put_actions, requests::json_value, send};

/// A header that no result sets, except by breaking out of another header or the body.
const INJECTED: &str = "x-injected";

/// A request to `echo` that dictates its result.
fn dictating(namespace: String) -> impl Strategy<Value = Aimed> {
    let extension = select(vec!["", "", "", "", ".http", ".json", ".html", ".svg", ".text"]);
    (extension, result()).prop_map(move |(extension, result)| Aimed {
        method: "POST",
        path: format!("/api/v1/web/{namespace}/default/echo{extension}"),
        content_type: "application/json",
        body: json!({ "simulate": { "then": { "answer": { "status": 200, "body": result } } } })
            .to_string()
            .into_bytes(),
    })
}

/// Any web request, to actions that behave and actions that do not.
pub fn request(namespace: String) -> impl Strategy<Value = Aimed> {
    let action =
        select(vec!["default/echo", "p/echo", "default/fails", "default/list", "default/garbage", "default/t"]);
    let rest = r"(\.json|\.text|\.x)?(/[a-z%/.]{0,10})?(\?((__ow_user|statusCode|body|%|a)(=[0-9a-z%+]{0,4})?&){0,3})?";
    let content_type = select(vec![
        "application/json",
        "application/x-www-form-urlencoded",
        "application/hal+json",
        "text/plain; charset=\"",
        "image/png",
        "/",
    ]);
    let body = prop_oneof![vec(any::<u8>(), 0..100), json_value().prop_map(|value| value.to_string().into_bytes())];
    let method = select(vec!["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE"]);
    let dictating = dictating(namespace.clone());
    let any = (method, action, rest, content_type, body).prop_map(move |(method, action, rest, content_type, body)| {
        Aimed { method, path: format!("/api/v1/web/{namespace}/{action}{rest}"), content_type, body }
    });
    prop_oneof![1 => any, 2 => dictating]
}

fn result() -> impl Strategy<Value = Value> {
    let status = prop_oneof![
        6 => select(vec![100, 101, 200, 204, 205, 304, 400, 408, 431, 500]).prop_map(Value::from),
        3 => (0..700).prop_map(Value::from),
        1 => json_value(),
    ];
    let name = prop_oneof![
        8 => select(vec!["Content-Type", "Content-Length", "Transfer-Encoding", "Connection", "Upgrade", "X-Request-ID"])
            .prop_map(str::to_owned),
        4 => "x-[a-z]{1,5}",
        1 => text(),
    ];
    let value = prop_oneof![
        8 => select(vec!["application/json", "image/png", "text/plain", "chunked", "close", "0", "7"]).prop_map(Value::from),
        2 => text().prop_map(Value::from),
        1 => vec(text(), 0..3).prop_map(Value::from),
        1 => json_value(),
    ];
    let headers = prop_oneof![9 => btree_map(name, value, 0..3).prop_map(|headers| json!(headers)), 1 => json_value()];
    let body = prop_oneof![text().prop_map(Value::from), json_value()];
    let members = (option::of(status), option::of(headers), option::of(body));
    (members, prop::bool::weighted(0.1)).prop_map(|((status, headers, body), is_error)| {
        let members = [("statusCode", status), ("headers", headers), ("body", body)];
        let response: Value = members.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        if is_error { json!({ "error": response }) } else { response }
    })
}

fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        Just(format!("a\r\n{INJECTED}: 1")),
        Just(format!("a\r\n\r\nHTTP/1.1 200 OK\r\n{INJECTED}: 1\r\ncontent-length: 0\r\n\r\n")),
        Just("HTTP/1.1 500 Internal Server Error\r\ncontent-length: 0\r\n\r\n".to_owned()),
        "[A-Za-z0-9+/=]{0,12}",
        r"[\x00-\x7f]{0,8}",
        any::<String>(),
    ]
}

#[test]
fn a_web_request_gets_exactly_one_response_whatever_the_action_returns() {
    send_web_requests(500);
}

mod slow {
    #[test]
    fn thousands_of_web_requests_get_one_response_each() {
        super::send_web_requests(5_000);
    }
}

fn send_web_requests(count: usize) {
    let node = node("");
    put_actions(&Api::new(node.address(), &node.create_user("website")));
    let statuses = RefCell::new(BTreeSet::new());
    for_all(count, whisp_testkit::seed(), request("website".to_owned()), |request| {
        let ping = b"GET /ping HTTP/1.1\r\nHost: whisp\r\nConnection: close\r\n\r\n";
        let answers = answers::parse(&send(node.address(), &[&request.bytes(None)[..], ping].concat())?)?;
        let [answer, pong] = &answers[..] else { return Err(format!("not two responses: {answers:?}")) };
        answer.check()?;
        if pong.body != "pong" || answer.header(INJECTED).is_some() {
            return Err(format!("the response was split: {answers:?}"));
        }
        statuses.borrow_mut().insert(answer.status);
        Ok(())
    });
    let statuses = statuses.into_inner();
    for status in [200, 204, 400, 404, 405] {
        assert!(statuses.contains(&status), "the requests never produced {status}: {statuses:?}");
    }
    assert!(statuses.len() >= 10, "few results chose their status: {statuses:?}");
    calm(&node);
}
