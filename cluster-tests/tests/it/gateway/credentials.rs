//! A web action gets no key, and no cookie of another namespace.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use super::*;

/// The `Set-Cookie` lines of a response, which a [`Reply`] would merge.
fn set_cookies(node: &TestNode, host: &str, path: &str) -> Vec<String> {
    let (mut stream, mut response) = (TcpStream::connect(node.address()).unwrap(), String::new());
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    response.lines().filter_map(|line| line.strip_prefix("set-cookie: ")).map(str::to_owned).collect()
}

#[test]
fn a_cookie_on_the_shared_origin_reaches_only_its_namespace() {
    let node = start("");
    let (owner, other) = (node.api(), Api::new(node.address(), &node.create_user("other")));
    let given = ["a=1; Path=/; Domain=shop.test", "b=2; Path=/api/other", "__Host-c=3; Secure; Path=/"];
    let forged = "__Host-whisp-other~__Host-c=4; Secure; Path=/";
    let result = json!({ "headers": { "set-cookie": [given.as_slice(), [forged]] } });
    let code = json!({ "run": { "then": { "answer": { "status": 200, "body": result } } } }).to_string();
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    owner.put_action("login", "nodejs:20", &code, ActionOptions { annotations, ..ActionOptions::default() });
    add(&owner, "/a", "GET /login", "login", "http").expect(200);
    add(&owner, "/a", "GET /echo", "echo", "json").expect(200);
    put_web_action(&other, "echo", json!({}));
    node.command(&["domain", "grant", "shop.test", "tester"]);

    let confined =
        ["a=1; Path=/api/v1/web/tester", "a=1; Path=/api/tester", "__Host-whisp-tester~__Host-c=3; Secure; Path=/"];
    for path in ["/api/v1/web/tester/default/login", "/api/tester/a/login"] {
        assert_eq!(set_cookies(&node, "localhost", path), confined, "{path}");
    }
    assert_eq!(set_cookies(&node, "shop.test", "/a/login"), given);

    let browser = anyone(&node).with_header("cookie", "__Host-whisp-tester~__Host-c=3; __Host-whisp-session=5");
    for (path, expected) in [
        ("//api/v1/web/tester/default/echo.json", Some("__Host-c=3")),
        ("//api/tester/a/echo", Some("__Host-c=3")),
        ("//api/v1/web/other/default/echo.json", None),
    ] {
        assert_eq!(browser.get(path).expect(200)["__ow_headers"]["cookie"].as_str(), expected, "{path}");
    }
}

#[test]
fn a_key_is_withheld_under_any_scheme() {
    let node = start("");
    add(&node.api(), "/a", "GET /echo", "echo", "json").expect(200);
    let key = node.create_user("other");
    let foreign = format!("Bearer 00000000-0000-4000-8000-000000000000:{}", "a".repeat(64));
    for path in ["//api/v1/web/tester/default/echo.json", "//api/tester/a/echo"] {
        let seen = |caller: Api| caller.get(path).expect(200)["__ow_headers"]["authorization"].take();
        let sending = |value: &str| anyone(&node).with_header("authorization", value);
        for value in [format!("Bearer {key}"), format!("token  {key}"), key.clone()] {
            assert_eq!(seen(sending(&value)), Value::Null, "{path}");
            assert_eq!(seen(sending("Bearer own").with_header("authorization", &value)), Value::Null, "{path}");
        }
        for own in ["Bearer own", &foreign] {
            assert_eq!(seen(sending(own)), own, "{path}");
        }
    }
}
