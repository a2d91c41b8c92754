//! The exact bytes of streamed responses, and the responses that cannot have a streamed body.

use std::{
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
};

use super::*;

const WORDS: &str = "mode=words";
const ENDLESS: &str = "mode=blocks&count=1000000";

/// What the node sent until it closed the connection.
struct Exchange {
    head: String,
    /// All after the first head.
    rest: String,
    closed: io::Result<usize>,
}

fn request(method: &str, query: &str, version: &str, headers: &str) -> String {
    format!("{method} /api/v1/web/tester/default/action?{query} HTTP/{version}\r\nHost: test\r\n{headers}\r\n")
}

fn exchange(node: &TestNode, requests: &str) -> Exchange {
    let mut socket = TcpStream::connect(node.address()).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.write_all(requests.as_bytes()).unwrap();
    let mut bytes = Vec::new();
    let closed = socket.read_to_end(&mut bytes);
    let text = String::from_utf8(bytes).unwrap();
    let (head, rest) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no head: {text:?}, {closed:?}"));
    Exchange { head: head.to_owned(), rest: rest.to_owned(), closed }
}

impl Exchange {
    fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

#[test]
fn a_broken_stream_never_looks_complete() {
    let node = start();
    put(&node.api(), "action", NODEJS, 300_000);

    let chunked = exchange(&node, &request("GET", "mode=fail", "1.1", ""));
    assert_eq!((chunked.header("transfer-encoding"), &*chunked.rest), (Some("chunked"), "7\r\npartial\r\n"));

    // HTTP/1.0 has no chunks: a body ends with the connection, and a reset marks it as broken.
    let whole = exchange(&node, &request("GET", WORDS, "1.0", ""));
    assert_eq!((whole.header("transfer-encoding"), &*whole.rest), (None, "one two"));
    whole.closed.expect("an orderly close");
    let broken = exchange(&node, &request("GET", "mode=fail", "1.0", ""));
    assert_eq!((&*broken.rest, broken.closed.unwrap_err().kind()), ("partial", ErrorKind::ConnectionReset));

    // A complete stream leaves the connection open for the next request.
    let both = [request("GET", WORDS, "1.1", ""), request("GET", WORDS, "1.1", "Connection: close\r\n")];
    let pipelined = exchange(&node, &both.concat());
    assert!(pipelined.rest.contains("two\r\n0\r\n\r\nHTTP/1.1 200") && pipelined.rest.ends_with("two\r\n0\r\n\r\n"));
}

#[test]
fn a_response_without_the_body_cancels_the_stream() {
    let node = start();
    let viewer = Viewer::new(&node, "action", PYTHON, 300_000);
    for (method, query, accept, status, body) in [
        ("HEAD", "", "*/*", "200", ""),
        ("GET", "&status=204", "*/*", "204", ""),
        ("GET", "&status=304", "*/*", "304", ""),
        ("GET", "&status=101", "*/*", "400", "Response is not valid 'message/http'."),
        ("GET", "&header=a%0d%0aSet-Cookie:%20b", "*/*", "400", "Response is not valid 'message/http'."),
        ("GET", "&type=nonsense", "*/*", "400", "Response did not specify a known content-type."),
        ("GET", "", "image/png", "406", "only available with these types"),
    ] {
        let headers = format!("Accept: {accept}\r\nConnection: close\r\n");
        let sent = exchange(&node, &request(method, &format!("{ENDLESS}{query}"), "1.1", &headers));
        assert!(sent.head.starts_with(&format!("HTTP/1.1 {status}")), "{query}: {}", sent.head);
        assert!(sent.rest.contains(body) && sent.rest.is_empty() == body.is_empty(), "{query}: {}", sent.rest);
        // A 406 does not name its activation.
        if let Some(id) = sent.header("x-openwhisk-activation-id") {
            assert!(produced(&viewer.record(id, "success", "disconnected")) < max_buffered());
        }
    }
    wait::until(TIMEOUT, "all streams to end", || node.metric("whisp_streams_total") == 7.0);
    assert_eq!(node.metric("openwhisk_action_coldStarts_total"), 1.0);
}
