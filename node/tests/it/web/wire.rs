//! Web responses on connections that stay open: no result may disturb the responses that follow it.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    thread,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::{Site, returns};

const PING: &str = "GET /ping HTTP/1.1\r\nHost: it\r\n\r\n";

struct Connection(BufReader<TcpStream>);

#[derive(Debug)]
struct Response {
    status: u16,
    head: String,
    body: Vec<u8>,
}

impl Connection {
    fn open(site: &Site) -> Self {
        Self(BufReader::new(site.visitor.connect()))
    }

    fn send(&mut self, bytes: &str) {
        self.0.get_mut().write_all(bytes.as_bytes()).unwrap();
    }

    /// Reads the response to a request with `method`, framed by HTTP's rules.
    #[track_caller]
    fn receive(&mut self, method: &str) -> Response {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(self.0.read_line(&mut head).unwrap(), 0, "closed after {head:?}");
        }
        let status = head.strip_prefix("HTTP/1.1 ").unwrap_or_else(|| panic!("{head:?}"))[..3].parse().unwrap();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let has_body = method != "HEAD" && ![204, 304].contains(&status);
        let mut body = vec![0; if has_body { length.unwrap().parse().unwrap() } else { 0 }];
        self.0.read_exact(&mut body).unwrap();
        Response { status, head, body }
    }

    /// The response when the action returns `result`. Asserts that the connection still works afterwards.
    #[track_caller]
    fn returning(&mut self, site: &Site, method: &str, result: Value) -> Response {
        self.send(&request(site, method, result));
        let response = self.receive(method);
        self.send(PING);
        assert_eq!(self.receive("GET").body, b"pong", "after {response:?}");
        response
    }

    /// Asserts that the next response is the API's error for invalid HTTP.
    #[track_caller]
    fn is_rejected(&mut self) {
        let rejection = self.receive("GET");
        let body: Value = serde_json::from_slice(&rejection.body).unwrap();
        assert_eq!(
            (rejection.status, &body["error"]),
            (400, &json!("The request contains bad syntax or cannot be fulfilled."))
        );
    }
}

fn request(site: &Site, method: &str, result: Value) -> String {
    let (url, body) = (site.url("default/echo"), returns(result));
    let length = body.len();
    format!(
        "{method} {url} HTTP/1.1\r\nHost: it\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

/// What actix-http sends for a request that it cannot parse.
fn bare_rejection(status: u16) -> String {
    format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\nconnection: close\r\ndate: today\r\n\r\n")
}

#[test]
fn an_actions_own_errors_pass_unchanged() {
    let site = Site::new("web-own-errors");
    let mut connection = Connection::open(&site);
    for status in [400, 408, 431, 500] {
        let empty = connection.returning(&site, "POST", json!({"statusCode": status, "headers": {"x-mine": "1"}}));
        assert!(empty.status == status && empty.body.is_empty() && empty.head.contains("x-mine: 1"), "{empty:?}");
        let lookalike = connection.returning(&site, "POST", json!({"body": bare_rejection(status)}));
        assert_eq!((lookalike.status, lookalike.body), (200, bare_rejection(status).into_bytes()));
    }
}

#[test]
fn invalid_http_after_an_actions_error_still_gets_an_error_body() {
    let site = Site::new("web-then-invalid");
    let mut connection = Connection::open(&site);
    connection.send(&(request(&site, "POST", json!({"statusCode": 400})) + "not HTTP\r\n\r\n"));
    let own = connection.receive("POST");
    assert!(own.status == 400 && own.body.is_empty(), "{own:?}");
    connection.is_rejected();
}

/// The responses are large enough to be written in pieces while further requests wait.
#[test]
fn large_pipelined_responses_that_end_like_a_rejection_pass_unchanged() {
    const COUNT: usize = 12;
    let site = Site::new("web-pipelined");
    let body = "x".repeat(900_000) + &bare_rejection(500);
    let requests = request(&site, "POST", json!({"body": body})).repeat(COUNT) + "not HTTP\r\n\r\n";
    let mut connection = Connection::open(&site);
    let mut sender = connection.0.get_ref().try_clone().unwrap();
    thread::scope(|scope| {
        scope.spawn(move || sender.write_all(requests.as_bytes()).unwrap());
        for _ in 0..COUNT {
            assert!(connection.receive("POST").body == body.as_bytes());
        }
        connection.is_rejected();
    });
}

#[test]
fn an_action_cannot_change_the_framing() {
    let site = Site::new("web-framing");
    let mut connection = Connection::open(&site);
    let headers = json!({
        "Content-Length": 999, "Transfer-Encoding": "chunked", "Connection": "close", "Upgrade": "websocket",
        "Keep-Alive": "timeout=1", "Trailer": "x",
    });
    for (method, status, length, body) in [
        ("POST", 200, Some("5"), "hello"),
        ("HEAD", 200, Some("5"), ""),
        ("POST", 204, None, ""),
        ("POST", 205, Some("0"), ""),
        ("POST", 304, None, ""),
    ] {
        let result = json!({"statusCode": status, "headers": headers, "body": "hello"});
        let response = connection.returning(&site, method, result);
        assert_eq!((response.status, &response.body[..]), (status, body.as_bytes()));
        let names = ["content-length", "transfer-encoding", "connection", "upgrade", "keep-alive", "trailer"];
        let framing: Vec<&str> =
            response.head.lines().filter(|line| names.iter().any(|name| line.starts_with(name))).collect();
        assert_eq!(framing, Vec::from_iter(length.map(|length| format!("content-length: {length}"))), "{status}");
    }
    for status in [100, 101, 103] {
        assert_eq!(connection.returning(&site, "POST", json!({"statusCode": status})).status, 400);
    }
}

#[test]
fn binary_bodies_arrive_byte_for_byte() {
    let site = Site::new("web-binary");
    let bytes: Vec<u8> = (0..=255).collect();
    let result = json!({"headers": {"content-type": "image/png"}, "body": STANDARD.encode(&bytes)});
    assert_eq!(Connection::open(&site).returning(&site, "POST", result).body, bytes);
}

#[test]
fn a_websocket_handshake_is_an_ordinary_request() {
    let site = Site::new("web-upgrade");
    let mut connection = Connection::open(&site);
    let url = site.url("default/echo?statusCode=400");
    connection.send(&format!("GET {url} HTTP/1.1\r\nHost: it\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"));
    let response = connection.receive("GET");
    assert!(response.status == 400 && response.body.is_empty(), "{response:?}");
}
