use std::{net::IpAddr, sync::Arc};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

use super::{Client, HostPattern, OutboundProxy, ProxyRelay, basic, hosts::Target, message::read_head, route::Route};
use crate::firewall::rules::Policy;

#[test]
fn a_url_is_checked_and_never_shown_with_its_password() {
    let proxy: OutboundProxy = "me:p%40ss@Proxy.test:3128".parse().unwrap();
    assert_eq!(format!("{proxy:?}"), "http://proxy.test:3128");
    assert_eq!(proxy.authorization, "Proxy-Authorization: Basic bWU6cEBzcw==\r\n");
    for wrong in ["socks5://proxy.test", "http://", "http://me:12/3@proxy.test", "proxy.test:0", "a b"] {
        assert!(wrong.parse::<OutboundProxy>().is_err(), "{wrong}");
    }
}

#[test]
fn patterns_follow_no_proxy() {
    for (pattern, matching, other) in [
        ("a.test", "B.A.test.:1", "ba.test:1"),
        (".a.test", "a.test:1", "a.test.b:1"),
        ("*.a.test:8", "b.a.test:8", "b.a.test:9"),
        ("*:8", "a.test:8", "a.test:9"),
        ("192.0.2.0/24", "[::ffff:192.0.2.7]:1", "198.51.100.1:1"),
        ("127.0.0.1:8", "0x7f.1:8", "127.0.0.1:9"),
        ("::1", "[::1]:1", "[::2]:1"),
    ] {
        let parsed: HostPattern = pattern.parse().unwrap();
        assert_eq!([matching, other].map(|it| parsed.matches(&Target::parse(it).unwrap())), [true, false], "{pattern}");
    }
    for wrong in ["", "10.*", "<local>", "http://a.test", "a.test:x", "10.0.0.0/33", "a..test"] {
        assert!(wrong.parse::<HostPattern>().is_err(), "{wrong}");
    }
}

#[test]
fn a_sandbox_gets_only_what_its_rules_permit() {
    let mut proxy: OutboundProxy = "proxy.test".parse().unwrap();
    proxy.direct = vec!["inside.test".parse().unwrap(), "192.0.2.128/25".parse().unwrap()];
    proxy.trusted = vec!["listed.test".parse().unwrap(), HostPattern::of_url("https://mirror.test:8443/").unwrap()];
    let policy = Policy {
        denied: vec!["203.0.113.0/24".parse().unwrap()],
        allowed: vec!["203.0.113.5:8".parse().unwrap()],
        ..Policy::default()
    };
    let own = ["192.0.2.9".parse().unwrap()];
    let pinned = |address: &str| Route::Pinned(address.parse().unwrap());
    for (target, addresses, expected) in [
        ("any.test:443", "192.0.2.1", pinned("192.0.2.1")),
        ("any.test:443", "", Route::Unresolved),
        ("any.test:443", "203.0.113.5", Route::Denied),
        ("any.test:8", "203.0.113.5", pinned("203.0.113.5")),
        ("[2001:db8::1]:443", "2001:db8::1", Route::Denied),
        ("any.test:443", "192.0.2.1 127.0.0.1", Route::Direct),
        ("any.test:443", "192.0.2.9", Route::Direct),
        ("any.test:443", "192.0.2.200", Route::Direct),
        ("inside.test:443", "", Route::Direct),
        ("listed.test:443", "", Route::Proxy),
        ("listed.test:443", "192.0.2.1", Route::Proxy),
        ("listed.test:22", "", Route::Unresolved),
        ("listed.test:443", "10.0.0.1", Route::Direct),
        ("listed.test:443", "203.0.113.1", Route::Denied),
        ("listed.test:443", "203.0.113.1 192.0.2.1", pinned("192.0.2.1")),
        ("mirror.test:8443", "", Route::Proxy),
        ("mirror.test:443", "", Route::Unresolved),
        ("a.mirror.test:8443", "", Route::Unresolved),
    ] {
        let target = Target::parse(target).unwrap();
        let addresses: Vec<IpAddr> = addresses.split_whitespace().map(|it| it.parse().unwrap()).collect();
        assert_eq!(proxy.route(&target, &addresses, &own, Some(&policy)), expected, "{target} {addresses:?}");
        let of_node = if expected == Route::Direct { Route::Direct } else { Route::Proxy };
        assert_eq!(proxy.route(&target, &addresses, &own, None), of_node, "{target} {addresses:?}");
    }
}

#[test]
fn public_registries_are_trusted_unless_a_public_network_is_denied() {
    let proxy: OutboundProxy = "proxy.test".parse().unwrap();
    for (denied, expected) in [("10.0.0.0/8", Route::Proxy), ("0.0.0.0/0", Route::Unresolved)] {
        let policy = Policy { denied: vec![denied.parse().unwrap()], ..Policy::default() };
        assert_eq!(proxy.route(&Target::parse("pypi.org:443").unwrap(), &[], &[], Some(&policy)), expected);
    }
}

/// A server on loopback that answers one request and forwards nothing. The task returns the request's head.
async fn answering(response: &'static str) -> (String, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let task = tokio::spawn(async move {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let head = read_head(&mut stream).await.unwrap();
        stream.write_all(response.as_bytes()).await.unwrap();
        String::from_utf8(head).unwrap()
    });
    (address, task)
}

fn proxy_at(address: &str) -> Arc<OutboundProxy> {
    Arc::new(format!("me:secret@{address}").parse().unwrap())
}

async fn ask(relay_url: &str, request_line: &str) -> String {
    let authority = relay_url.strip_prefix("http://").unwrap();
    let (credentials, address) = authority.split_once('@').unwrap_or(("", authority));
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("{request_line} HTTP/1.1\r\nProxy-Authorization: {}\r\n\r\n", basic(credentials));
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn a_sandbox_never_reads_a_response_of_the_proxy() {
    let (address, seen) = answering("HTTP/1.1 407 secret\r\nEcho: secret\r\n\r\nsecret").await;
    let relay = ProxyRelay::for_sandbox(Client::unconfined(proxy_at(&address))).await.unwrap();
    let response = ask(relay.url(), "GET http://203.0.113.1/").await;
    assert!(response.starts_with("HTTP/1.1 502") && !response.contains("secret"), "{response}");
    assert!(seen.await.unwrap().starts_with("CONNECT 203.0.113.1:80 "));
    assert!(relay.take_failure().unwrap().contains("the proxy answered 407"));
}

#[tokio::test]
async fn the_relay_of_the_node_needs_its_password_and_gives_only_the_proxy_its_own() {
    const RESPONSE: &str = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nConnection: keep-alive\r\n\r\nbody";
    let (proxy, seen_by_proxy) = answering(RESPONSE).await;
    let (server, seen_by_server) = answering(RESPONSE).await;
    let relay = ProxyRelay::for_node(proxy_at(&proxy)).unwrap();
    let direct = format!("GET http://{server}/a/../%7e?b");
    assert!(ask(&relay.url().replace("whisp:", "whisp:0"), &direct).await.starts_with("HTTP/1.1 407"));
    assert!(ask(relay.url(), "GET /").await.starts_with("HTTP/1.1 400"));

    assert_eq!(ask(relay.url(), &direct).await, RESPONSE.replace("keep-alive", "close"));
    assert_eq!(seen_by_server.await.unwrap(), "GET /a/../%7e?b HTTP/1.1\r\nConnection: close\r\n\r\n");

    assert!(ask(relay.url(), "GET http://203.0.113.1").await.ends_with("body"));
    let expected = format!("GET http://203.0.113.1:80/ HTTP/1.1\r\nProxy-Authorization: {}\r\n", basic("me:secret"));
    assert_eq!(seen_by_proxy.await.unwrap(), expected + "Connection: close\r\n\r\n");
}
