//! HTTP/2 for apps, the gateway and the API. The bounds and timeouts are tested in `node/src/api/transport/http2/`.

mod slow;

use std::io::{Cursor, Read};

use cluster_tests::{
    apps::{deploy, read_until, server},
    client_command::ClientCommand,
    https::{self, LISTENER},
    node::{Options, TestNode, program},
    servers::Signal,
    wait,
};
use reqwest::{Version, blocking::Body};
use serde_json::{Value, json};

use super::TIMEOUT;

/// A node with the web action `echo`, and `inputs/app.js` at `shop.localhost` and at `/api/tester/shop`.
pub(crate) fn start_shop(config: &str) -> TestNode {
    let config = format!("containers.prewarm = []\n{config}{LISTENER}");
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    deploy(&node.api(), "shop", &server(&[]));
    ClientCommand::new(&node).json(&["api", "create", "/shop", "/{proxy+}", "any", "shop"]);
    let exec = json!({ "kind": "nodejs:default", "code": "function main(input) { return input; }" });
    let action = json!({ "exec": exec, "annotations": [{ "key": "web-export", "value": true }] });
    node.api().put("/actions/echo", &action).expect(200);
    node
}

#[test]
fn requests_share_a_connection_and_outlast_a_stop() {
    let mut node = start_shop("");
    let (address, client) = (https::address(&node), https::client(&https::cluster_ca(&node)));
    let shop = |path: &str| format!("https://{address}/api/tester/shop{path}");
    let describe = || client.get(shop("/")).send().unwrap().json::<Value>().unwrap();
    let without_length = |text: &str| Body::new(Cursor::new(text.to_owned()));

    let mut events = client.get(shop("/events")).send().unwrap();
    assert_eq!(events.version(), Version::HTTP_2);
    read_until(&mut events, "data: first\n\n");
    let headers = describe()["headers"].take();
    assert_eq!([&headers["host"], &headers["x-forwarded-proto"]], [address.to_string().as_str(), "https"]);

    // This client reads only after it has sent everything, so the echo must fit its window of 2 MiB.
    let large = "x".repeat(1 << 20);
    assert!(client.post(shop("/echo")).body(without_length(&large)).send().unwrap().text().unwrap() == large);
    let web = client.post(format!("https://{address}/api/v1/web/tester/default/echo.json"));
    let web = web.header("content-type", "application/json").header("cookie", "a=1").header("cookie", "b=2");
    let input: Value = web.body(without_length(r#"{"n":7}"#)).send().unwrap().json().unwrap();
    assert_eq!(input["n"], 7);
    assert_eq!(input["__ow_headers"]["host"], address.to_string());
    assert_eq!(input["__ow_headers"]["cookie"], "a=1; b=2");

    assert!(client.get(shop("/half")).send().unwrap().text().is_err());
    drop(events);
    wait::until(TIMEOUT, "the app sees the reset", || describe()["closed"] == 1);
    assert_eq!(super::handshakes(&node, "completed"), 1);

    // The response exceeds the client's window, so it is incomplete when the node begins to stop.
    let (uuid, key) = node.key().split_once(':').unwrap();
    let code = large.repeat(3);
    node.api().put("/actions/large", &json!({ "exec": { "kind": "nodejs:default", "code": code } })).expect(200);
    let request = client.get(format!("https://{address}/api/v1/namespaces/_/actions/large"));
    let mut download = request.basic_auth(uuid, Some(key)).send().unwrap();
    node.signal(Signal::TERM);
    wait::until(TIMEOUT, "the listener closes", || std::net::TcpStream::connect(address).is_err());
    let mut stored = String::new();
    download.read_to_string(&mut stored).unwrap();
    assert!(stored.contains(&code));
    assert!(node.ended(TIMEOUT).success());

    node.configure(&format!("containers.prewarm = []{LISTENER}http2 = false\n"));
    node.start_again();
    let response = client.get(format!("https://{}/ping", https::address(&node))).send().unwrap();
    assert_eq!(response.version(), Version::HTTP_11);
}
