//! What passes between a client and an app's server. `cluster.rs` repeats the checks through a forwarding node.

use std::{
    io::{Cursor, ErrorKind, Read, Write},
    net::{Shutdown, TcpStream},
    time::Duration,
};

use cluster_tests::{
    apps::{TIMEOUT, Visitor, deploy, read_until, server},
    node::{Options, TestNode, program},
    wait,
};
use reqwest::{Method, blocking::Body};
use serde_json::json;
use sha2::{Digest, Sha256};

pub const CONFIG: &str = "[containers]\nprewarm = []\n[apps]\nmax_body = \"512MB\"\n";
/// Far more than the buffers of the sockets and tunnels on the way.
const MAX_BUFFERED: usize = 128 << 20;

#[test]
fn an_app_speaks_real_http() {
    let node = TestNode::start(program(), Options { config: CONFIG.to_owned(), ..Options::default() });
    deploy(&node.api(), "shop", &server(&[("GREETING", "a 'b' $c")]));
    let visitor = Visitor::new(node.address(), "shop");
    let env = visitor.json("/")["env"].take();
    assert_eq!(
        [&env["GREETING"], &env["PORT"], &env["__OW_API_KEY"]],
        [&json!("a 'b' $c"), &json!("8080"), &json!(null)]
    );
    check_all(&visitor);
}

pub fn check_all(visitor: &Visitor) {
    check_heads(visitor);
    check_bodies(visitor);
    check_backpressure(visitor);
    check_events(visitor);
    check_websocket(visitor);
}

fn check_heads(visitor: &Visitor) {
    let target = "/api/v1/a%2Fb//c?d=%20&d=e";
    let request = visitor.request(Method::from_bytes(b"PROPFIND").unwrap(), target);
    let seen = request.header("x-forwarded-for", "10.0.0.1").header("authorization", "Basic mine").send().unwrap();
    let seen: serde_json::Value = seen.json().unwrap();
    assert_eq!([&seen["method"], &seen["url"]], ["PROPFIND", target]);
    let headers = &seen["headers"];
    assert_eq!(format!("http://{}/", headers["host"].as_str().unwrap()), visitor.url("/"));
    assert_eq!(
        [&headers["x-forwarded-for"], &headers["x-forwarded-proto"], &headers["authorization"]],
        ["127.0.0.1", "http", "Basic mine"]
    );

    let response = visitor.get("/cookies");
    let cookies: Vec<_> = response.headers().get_all("set-cookie").iter().collect();
    assert_eq!(cookies, ["a=1", "b=2"]);
    assert!(!response.headers().contains_key("access-control-allow-origin"));
    assert_eq!((response.status().as_u16(), response.text().unwrap().as_str()), (201, "ok"));
    let response = visitor.request(Method::HEAD, "/cookies").send().unwrap();
    assert_eq!(response.headers()["content-length"], "2");
    for status in [204, 304, 404] {
        assert_eq!(visitor.get(&format!("/status?code={status}")).status(), status);
    }
}

fn check_bodies(visitor: &Visitor) {
    let data: Vec<u8> = (0..5_u32 << 20).map(|n| (n % 251) as u8).collect();
    for body in [Body::from(data.clone()), Body::new(Cursor::new(data.clone()))] {
        let hash = visitor.request(Method::POST, "/hash").body(body).send().unwrap().text().unwrap();
        assert_eq!(hash, hex::encode(Sha256::digest(&data)));
    }
    // Each part comes back before the next is sent.
    let mut echo = visitor.send_head("POST", "/echo", "transfer-encoding: chunked\r\n");
    for part in ["one", "two"] {
        write!(echo, "3\r\n{part}\r\n").unwrap();
        read_until(&mut echo, part);
    }
    echo.write_all(b"0\r\n\r\n").unwrap();
    read_until(&mut echo, "0\r\n\r\n");

    let mut large = visitor.send_head("POST", "/hash", "content-length: 536870913\r\n");
    assert!(read_until(&mut large, "\r\n").contains(" 413 "));
    assert!(visitor.get("/half").text().is_err(), "a truncated response must not look complete");
}

fn check_backpressure(visitor: &Visitor) {
    let mut unread = visitor.send_head("GET", "/flood", "");
    read_until(&mut unread, "xxx");
    let mut last = 0;
    wait::until(TIMEOUT, "the app to stop sending", || {
        std::thread::sleep(Duration::from_millis(300));
        let sent = visitor.json("/")["sent"].as_u64().unwrap() as usize;
        assert!(sent << 16 < MAX_BUFFERED, "{sent} blocks are buffered");
        std::mem::replace(&mut last, sent) == sent
    });

    let mut ignored = visitor.send_head("POST", "/never", "content-length: 536870912\r\n");
    ignored.set_write_timeout(Some(Duration::from_secs(1))).unwrap();
    let mut sent = 0;
    let error = loop {
        match ignored.write(&[0; 64 << 10]) {
            Ok(written) => sent += written,
            Err(error) => break error,
        }
        assert!(sent < MAX_BUFFERED, "{sent} bytes are buffered");
    };
    assert_eq!(error.kind(), ErrorKind::WouldBlock);
}

fn check_events(visitor: &Visitor) {
    let mut events = visitor.get("/events");
    assert_eq!(read_until(&mut events, "\n\n"), "data: first\n\n");
    visitor.json("/release");
    assert_eq!(std::io::read_to_string(events).unwrap(), "data: last\n\n");

    let closed = || visitor.json("/")["closed"].as_u64().unwrap();
    wait::until(TIMEOUT, "the stream to end", || closed() == 1);
    let mut left = visitor.send_head("GET", "/events", "");
    read_until(&mut left, "first");
    drop(left);
    wait::until(TIMEOUT, "the app to see its client leave", || closed() == 2);
}

fn check_websocket(visitor: &Visitor) {
    let mut socket = open_socket(visitor);
    let data: Vec<u8> = (0..2_u32 << 20).map(|n| (n % 253) as u8).collect();
    let mut echoed = Vec::new();
    std::thread::scope(|scope| {
        let (mut writer, data) = (socket.try_clone().unwrap(), &data);
        scope.spawn(move || writer.write_all(data).unwrap());
        (&socket).take(data.len() as u64).read_to_end(&mut echoed).unwrap();
    });
    assert!(echoed == data, "{} bytes came back", echoed.len());
    socket.shutdown(Shutdown::Write).unwrap();
    assert_eq!(socket.read(&mut [0]).unwrap(), 0);

    let (mut refused, head) = visitor.upgrade("/refuse");
    assert!(head.starts_with("HTTP/1.1 403"), "{head}");
    read_until(&mut refused, "no");
}

/// A WebSocket whose greeting has been read.
#[track_caller]
pub fn open_socket(visitor: &Visitor) -> TcpStream {
    let (mut socket, head) = visitor.upgrade("/socket");
    let lower = head.to_lowercase();
    assert!(head.starts_with("HTTP/1.1 101") && lower.contains("upgrade: websocket\r\n"), "{head}");
    assert!(lower.contains("connection: upgrade\r\n"), "{head}");
    assert_eq!(read_until(&mut socket, "hello"), "hello");
    socket
}

#[track_caller]
pub fn assert_echoes(socket: &mut TcpStream) {
    socket.write_all(b"ping").unwrap();
    assert_eq!(read_until(socket, "ping"), "ping");
}

/// Waits for the node to close `socket`.
#[track_caller]
pub fn assert_closes(socket: &mut TcpStream) {
    let end = socket.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
    assert!(matches!(end, Ok(_) | Err(ErrorKind::ConnectionReset)), "{end:?}");
}
