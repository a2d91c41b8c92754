//! What the node changes between a client and an app: compression, forwarding headers, upgrades and error pages.

use std::io::{Read, Write, read_to_string};

use cluster_tests::{
    apps::{Visitor, definition, deploy, read_until},
    archive::Zip,
    node::{Options, TestNode, program},
};
use flate2::read::GzDecoder;
use reqwest::{Method, blocking::Response};
use serde_json::{Value, json};

const GZIP: (&str, &str) = ("accept-encoding", "gzip");
const H2C: &str = "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABk\r\n";

fn start(config: &str) -> (TestNode, Visitor) {
    let config = format!("[containers]\nprewarm = []\n{config}");
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    let files = Zip::default().file("app.js", 0o644, include_str!("../../../inputs/text-app.js"));
    deploy(
        &node.api(),
        "text",
        &definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js" })),
    );
    let visitor = Visitor::new(node.address(), "text");
    (node, visitor)
}

fn get(visitor: &Visitor, path: &str, headers: &[(&str, &str)]) -> Response {
    let request = visitor.request(Method::GET, path);
    headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).send().unwrap()
}

#[test]
fn text_is_compressed_without_delay() {
    let (_node, visitor) = start("");
    assert!(!get(&visitor, "/lines?count=9", &[GZIP]).headers().contains_key("content-encoding"));
    for path in ["/lines?count=200", "/lines?count=100000"] {
        let (plain, compressed) = (visitor.get(path).text().unwrap(), get(&visitor, path, &[GZIP]));
        let head = visitor.request(Method::HEAD, path).header(GZIP.0, GZIP.1).send().unwrap();
        let tag = r#""lines-whisp-gzip""#;
        for headers in [compressed.headers(), head.headers()] {
            assert_eq!(
                ["content-encoding", "vary", "etag"].map(|name| &headers[name]),
                ["gzip", "Accept-Encoding", tag]
            );
        }
        assert!(!head.headers().contains_key("content-length"));
        let bytes = compressed.bytes().unwrap();
        assert!(bytes.len() < plain.len() / 3 && read_to_string(GzDecoder::new(&bytes[..])).unwrap() == plain);
        let unchanged = get(&visitor, path, &[GZIP, ("if-none-match", tag)]);
        assert!(unchanged.status() == 304 && unchanged.headers()["etag"] == tag, "{unchanged:?}");
    }
    assert!(get(&visitor, "/half", &[GZIP]).bytes().is_err(), "a truncated response must not look complete");

    // Each part can be decoded before the next is sent.
    let mut echo = visitor.send_head("POST", "/echo", "accept-encoding: gzip\r\ncontent-length: 100\r\n");
    let mut decoder = flate2::write::GzDecoder::new(Vec::new());
    for part in [b"1", b"2", b"3"] {
        echo.write_all(part).unwrap();
        read_until(&mut echo, if part == b"1" { "\r\n\r\n" } else { "\r\n" });
        let size = u64::from_str_radix(read_until(&mut echo, "\r\n").trim(), 16).unwrap();
        std::io::copy(&mut (&echo).take(size), &mut decoder).unwrap();
        decoder.flush().unwrap();
        assert!(decoder.get_ref().ends_with(part));
    }
}

#[test]
fn upgrades_targets_statuses_and_errors_follow_http() {
    let (node, visitor) = start("");
    check_declined_upgrades(&visitor);
    let mut raw = visitor.send_head("GET", "/a//é?q=\"<é>\"", "");
    assert!(read_until(&mut raw, "}").contains("/a//%C3%A9?q=%22%3C%C3%A9%3E%22"));
    let mut unregistered = visitor.send_head("GET", "/status?code=419", "");
    assert_eq!(read_until(&mut unregistered, "\n"), "HTTP/1.1 419 Client Error\r\n");
    let required = visitor.get("/status?code=426");
    assert_eq!(
        ["upgrade", "connection", "via"].map(|name| &required.headers()[name]),
        ["websocket", "upgrade", "1.1 whisp"]
    );

    let browser = [("accept", "text/html,*/*;q=0.8")];
    let check_page = |status: u16| {
        let page = get(&visitor, "/broken", &browser);
        assert_eq!(page.status(), status);
        assert_eq!(page.headers()["content-type"], "text/html; charset=utf-8");
        let id = format!("Request ID: <code>{}<", page.headers()["x-request-id"].to_str().unwrap());
        assert!(page.text().unwrap().contains(&id));
        assert!(visitor.get("/broken").json::<Value>().unwrap()["error"].is_string());
    };
    check_page(502);
    assert_eq!(get(&visitor, "/status?code=502", &browser).text().unwrap(), "own");
    node.api().delete("/actions/text").expect(200);
    check_page(404);
}

fn check_declined_upgrades(visitor: &Visitor) {
    let mut kept = visitor.send_head("GET", "/", H2C);
    let response = read_until(&mut kept, "}");
    assert!(!response.contains("upgrade") && !response.contains("http2-settings"), "{response}");
    kept.write_all(
        format!("POST /echo HTTP/1.1\r\nhost: text.localhost\r\n{H2C}content-length: 5\r\n\r\nagain").as_bytes(),
    )
    .unwrap();
    read_until(&mut kept, "again");

    // This head takes several reads, so the offer has reached actix-http before the head is complete.
    let mut long = visitor.send_head("GET", "/", &format!("{H2C}x-long: {}\r\n", "x".repeat(12_000)));
    assert!(read_until(&mut long, "\r\n\r\n").contains("connection: close\r\n"));

    let (refused, head) = visitor.upgrade("/");
    assert!(head.contains("connection: close\r\n") && !head.contains("chunked"), "{head}");
    assert_eq!(read_to_string(refused).unwrap(), "refused");
}

#[test]
fn a_trusted_proxy_describes_the_request_and_may_do_the_compression() {
    let (_node, visitor) = start(
        "[http]
        trusted_proxies = ['127.0.0.1']
        trusted_headers = ['X-Forwarded-Host', 'X-Forwarded-Port', 'X-Forwarded-Prefix', 'X-Forwarded-User']
        [apps]
        compress = false\n",
    );
    assert!(!get(&visitor, "/lines?count=200", &[GZIP]).headers().contains_key("content-encoding"));
    let seen = |name, value| get(&visitor, "/", &[(name, value)]).json::<Value>().unwrap();
    for (name, sent, expected) in [
        ("x-forwarded-host", "forged.test, shop.test", json!("shop.test")),
        ("x-forwarded-host", "a\";b", visitor.json("/")["host"].take()),
        ("x-forwarded-for", "192.0.2.1, 192.0.2.2", json!("192.0.2.2")),
        ("x-forwarded-port", "443", json!("443")),
        ("x-forwarded-prefix", "/shop", json!("/shop")),
        ("x-forwarded-user", "ada", json!("ada")),
        ("x_forwarded_user", "admin", Value::Null),
        ("x-forwarded-email", "ada@example.com", Value::Null),
        ("via", "2 edge", json!("2 edge, 1.1 whisp")),
    ] {
        assert_eq!(seen(name, sent)[name], expected, "{name}");
    }
    assert_eq!(get(&visitor, "/", &[("x-whisp-user", "admin")]).status(), 400);
    assert_eq!(seen("x-forwarded-host", "shop.test")["forwarded"], "for=127.0.0.1;host=\"shop.test\";proto=http");
}

mod slow {
    use std::process::Command;

    use super::*;

    #[test]
    fn javas_default_client_loses_no_request() {
        let (node, visitor) = start("");
        let exec =
            json!({ "kind": "nodejs:default", "code": "function main(args) { return { body: args.__ow_body } }" });
        let action = json!({ "exec": exec, "annotations": [{ "key": "web-export", "value": true }] });
        node.api().put("/actions/echo", &action).expect(200);
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("hosts"), "127.0.0.1 text.localhost\n").unwrap();
        std::fs::write(folder.path().join("Posts.java"), include_str!("../../../inputs/Posts.java")).unwrap();
        let urls = [visitor.url("/echo"), format!("http://{}/api/v1/web/tester/default/echo", node.address())];
        let mut java = Command::new("java");
        java.current_dir(&folder).args(["-Djdk.net.hosts.file=hosts", "Posts.java"]).args(urls);
        let Ok(output) = java.output() else { return whisp_testkit::skip("Java is not installed") };
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            "1000\n1000\n",
            "{:.500}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}
