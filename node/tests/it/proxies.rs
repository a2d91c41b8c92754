//! The API behind a load balancer: failed logins, `X-Forwarded-For` and health checks.

use std::process::Command;

use serde_json::json;

use super::{TestNode, client::Client};

const LIMIT: u32 = 2;
const NAMESPACES: &str = "/api/v1/namespaces";
const FORWARDED_FOR: &str = "X-Forwarded-For";

fn node(trusted_proxies: &[&str]) -> TestNode {
    TestNode::start("proxied", |config| {
        config.auth.failed_logins_per_minute = LIMIT;
        config.proxy.trusted_proxies = trusted_proxies.iter().map(|network| network.parse().unwrap()).collect();
    })
}

/// A client with a wrong key for `uuid`.
fn guesser(node: &TestNode, uuid: &str) -> Client {
    Client::new(node.addr, Some(format!("{uuid}:{}", "x".repeat(64))))
}

/// Whether failed logins with these `X-Forwarded-For` values reach the limit. There are enough of them even if the
/// minute ends in between.
fn reaches_limit(client: &Client, forwarded_for: impl Fn(u32) -> String) -> bool {
    let status = |attempt| client.send("GET", NAMESPACES, &[(FORWARDED_FOR, &forwarded_for(attempt))], None).status;
    let statuses: Vec<u16> = (0..=2 * LIMIT).map(status).collect();
    assert!(statuses.iter().all(|status| [401, 429].contains(status)), "{statuses:?}");
    statuses.contains(&429)
}

#[test]
fn a_correct_key_is_never_locked_out() {
    let node = node(&[]);
    let user = node.user("victim");
    let annotations = json!([{"key": "web-export", "value": true}, {"key": "require-whisk-auth", "value": true}]);
    user.action("private", &json!({"exec": {"kind": "nodejs:20", "code": "echo"}, "annotations": annotations}));
    let web = "/api/v1/web/victim/default/private.json";
    let uuid = node.runtime.block_on(node.users.get("victim", None)).unwrap().credentials.uuid;

    for number in 0..400 {
        assert_ne!(guesser(&node, &format!("unknown-{number}")).get(NAMESPACES).status, 200);
    }
    let guesser = guesser(&node, &uuid);
    assert!((0..=2 * LIMIT).all(|_| guesser.get(web).status == 401));
    assert!(reaches_limit(&guesser, |_| String::new()));

    assert_eq!(user.get(NAMESPACES).ok(), json!(["victim"]));
    assert_eq!(user.post("actions/private?blocking=true&result=true", &json!({"n": 1})).ok(), json!({"n": 1}));
    assert_eq!(user.get(web).ok()["__ow_user"], "victim");
}

#[test]
fn an_untrusted_peer_cannot_choose_its_address() {
    let node = node(&["10.0.0.0/8"]);
    assert!(reaches_limit(&guesser(&node, "u"), |attempt| format!("192.0.2.{attempt}")));
}

#[test]
fn behind_a_trusted_proxy_failures_count_per_client() {
    let node = node(&["::ffff:127.0.0.0/104", "fd00::/8"]);
    let guesser = guesser(&node, "u");
    // The client can prepend anything; the proxies append the truth.
    assert!(reaches_limit(&guesser, |attempt| format!("203.0.113.{attempt}, 198.51.100.7, fd00::{attempt}")));
    assert!(!reaches_limit(&guesser, |attempt| format!("198.51.100.7, 192.0.2.{attempt}")));
    // HAProxy appends a header line instead of extending the client's.
    assert!(reaches_limit(&guesser, |attempt| format!("203.0.113.{attempt}\r\n{FORWARDED_FOR}: 198.51.100.8")));
    assert_eq!(guesser.get(NAMESPACES).status, 401, "the proxy's own count is untouched");
}

#[test]
fn web_actions_see_the_clients_address_and_other_forwarded_headers_as_sent() {
    for (trusted, client) in [(&[][..], "127.0.0.1"), (&["127.0.0.1"], "198.51.100.7")] {
        let node = node(trusted);
        let user = node.user("forwarded");
        let annotations = json!([{"key": "web-export", "value": true}]);
        user.action("echo", &json!({"exec": {"kind": "nodejs:20", "code": "echo"}, "annotations": annotations}));
        let sent = [
            ("x-forwarded-for", "198.51.100.7, 127.0.0.1"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-host", "api.example"),
        ];
        let arguments = user.send("GET", "/api/v1/web/forwarded/default/echo.json", &sent, None).ok();
        for (name, value) in sent.into_iter().skip(1).chain([("host", "it"), ("x-forwarded-for", client)]) {
            assert_eq!(arguments["__ow_headers"][name], value, "{trusted:?}");
        }
    }
}

#[test]
fn health_routes_give_one_status_for_get_head_and_options() {
    let node = node(&[]);
    let client = Client::new(node.addr, None);
    let check = |path: &str, status: u16| {
        for method in ["GET", "HEAD", "OPTIONS"] {
            let without_host = client.exchange(format!("{method} {path} HTTP/1.0\r\n\r\n").as_bytes());
            for answer in [without_host, client.send(method, path, &[], None)] {
                assert_eq!((answer.status, answer.body.is_empty()), (status, method == "HEAD"), "{method} {path}");
            }
        }
        let preflight = [("Origin", "https://example.com"), ("Access-Control-Request-Method", "GET")];
        assert_eq!(client.send("OPTIONS", path, &preflight, None).status, 200, "{path}");
    };
    let routes = [
        ("/ping", 200),
        ("/ready", 503),
        ("/ready?from=balancer", 503),
        ("/invokers", 200),
        ("/invokers/healthy/count", 200),
        ("/invokers/ready", 500),
    ];
    routes.iter().for_each(|(path, _)| check(path, 200));
    let mut drain = Command::new(env!("CARGO_BIN_EXE_whisp"));
    let output = drain.args(["node", "drain", "--data-dir"]).arg(node._folder.path().join("proxied")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    routes.iter().for_each(|(path, status)| check(path, *status));
}
