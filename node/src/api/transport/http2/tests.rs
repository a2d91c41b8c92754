//! Connections over in-memory streams, on paused time.

use std::{cell::Cell, io, task::Poll};

use actix_web::{App, HttpRequest, HttpResponse, body::SizedStream, http::StatusCode, web};
use futures_util::{
    StreamExt,
    future::pending,
    stream::{iter, pending as silence, repeat_with},
};
use h2::{
    RecvStream, SendStream,
    client::{ResponseFuture, SendRequest},
};
use tokio::{
    io::{AsyncWriteExt, DuplexStream, duplex},
    task::{JoinHandle, spawn_local},
    time::sleep,
};

use super::{
    head_timeout::{CONTINUATION, END_HEADERS, HEADERS, PREFACE},
    *,
};
use crate::api::transport::client::ClientConnection;

const TIMEOUTS: Timeouts = Timeouts { head: Duration::from_secs(10), answer: Duration::from_secs(60) };
const KEEP_ALIVE: Duration = Duration::from_secs(70);
const END_STREAM: u8 = 0x1;
const RST_STREAM: u8 = 0x3;
const SETTINGS: u8 = 0x4;
const GOAWAY: u8 = 0x7;

thread_local! {
    static CALLS: Cell<usize> = const { Cell::new(0) };
    static FLOODED: Cell<usize> = const { Cell::new(0) };
}

async fn handler(request: HttpRequest, payload: web::Payload) -> HttpResponse {
    CALLS.set(CALLS.get() + 1);
    let half = || io::Result::Ok(Bytes::from_static(b"half"));
    let mut ok = HttpResponse::Ok();
    match request.path() {
        "/echo" => ok.streaming(payload),
        "/read" => ok.body(payload.to_bytes().await.unwrap_or_default()),
        "/never" => pending().await,
        "/slow" => {
            sleep(2 * KEEP_ALIVE).await;
            ok.body("late")
        }
        "/until-gone" => {
            let client = ClientConnection::of(&request);
            poll_fn(|_| if client.is_gone() { Poll::Ready(ok.finish()) } else { Poll::Pending }).await
        }
        "/silent" => ok.streaming(silence::<io::Result<Bytes>>()),
        "/flood" => ok.streaming(repeat_with(half).inspect(|_| FLOODED.set(FLOODED.get() + 1))),
        "/large" => ok.body(vec![b'x'; 65_536]),
        "/broken" => ok.streaming(iter([half(), Err(io::Error::other("broken"))])),
        "/short" => ok.body(SizedStream::new(5, iter([half()]))),
        "/long" => ok.body(SizedStream::new(5, iter([half(), half()]))),
        "/close" => ok.force_close().body("bye"),
        "/status" => {
            for name in ["connection", "keep-alive", "upgrade", "transfer-encoding", "content-length"] {
                ok.append_header((name, "9"));
            }
            ok.append_header(("set-cookie", " a=1 ")).append_header(("set-cookie", "b=2"));
            ok.status(request.query_string().parse::<StatusCode>().unwrap()).body("body")
        }
        _ => {
            assert!(ClientConnection::of(&request).is_encrypted());
            let headers = request.headers().iter();
            let mut lines: Vec<_> =
                headers.map(|(name, value)| format!("{name}={}", value.to_str().unwrap())).collect();
            lines.sort();
            ok.body(format!("{} {}", request.uri(), lines.join(" ")))
        }
    }
}

/// The server's side of one connection.
struct Served {
    task: JoinHandle<()>,
    closing: watch::Sender<bool>,
}

impl Served {
    async fn seconds_until_end(self) -> u64 {
        let began = Instant::now();
        timeout(10 * KEEP_ALIVE, self.task).await.expect("the connection ends").unwrap();
        began.elapsed().as_secs()
    }
}

async fn open() -> (DuplexStream, Served) {
    let routes = Rc::new(actix_web::test::init_service(App::new().default_service(web::to(handler))).await);
    let closing = watch::Sender::new(false);
    let server = Http2Server { routes, timeouts: TIMEOUTS, keep_alive: KEEP_ALIVE, closing: closing.subscribe() };
    let (client, socket) = duplex(64 << 10);
    let task = spawn_local(async move { server.serve(socket, None, Instant::now() + TIMEOUTS.head).await });
    (client, Served { task, closing })
}

/// Returns when every task has done what it can.
async fn settle() {
    sleep(Duration::from_millis(1)).await;
}

struct Client(SendRequest<Bytes>);

async fn connect() -> (Client, Served) {
    let (socket, served) = open().await;
    let handshake = h2::client::Builder::new().initial_connection_window_size(16 << 20).handshake::<_, Bytes>(socket);
    let (sender, connection) = handshake.await.unwrap();
    spawn_local(connection);
    settle().await;
    (Client(sender), served)
}

impl Client {
    /// Only a POST has a body.
    fn send(&self, method: &str, uri: &str, headers: &[(&str, &str)]) -> (ResponseFuture, SendStream<Bytes>) {
        let uri = if uri.starts_with('/') { format!("https://a.test{uri}") } else { uri.to_owned() };
        let request = http::Request::builder().method(method).uri(uri);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.0.clone().send_request(request.body(()).unwrap(), method != "POST").unwrap()
    }

    fn get(&self, uri: &str) -> ResponseFuture {
        self.send("GET", uri, &[]).0
    }
}

/// The body, and the reason if it ended with a reset.
async fn read(mut body: RecvStream) -> (String, Option<Reason>) {
    let mut text = String::new();
    while let Some(data) = body.data().await {
        let data = match data {
            Ok(data) => data,
            Err(error) => return (text, Some(error.reason().expect("a reset"))),
        };
        body.flow_control().release_capacity(data.len()).unwrap();
        text.push_str(std::str::from_utf8(&data).unwrap());
    }
    (text, None)
}

async fn text(response: ResponseFuture) -> String {
    let whole = async { read(response.await.unwrap().into_body()).await };
    let (text, reset) = timeout(10 * KEEP_ALIVE, whole).await.expect("the response ends");
    assert_eq!(reset, None);
    text
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// `GET https://a{path}`.
fn raw_get(stream: u32, path: &str) -> Vec<u8> {
    let fields = [&[0x82, 0x87, 0x01, 1, b'a', 0x04, path.len() as u8][..], path.as_bytes()].concat();
    frame(HEADERS, END_HEADERS | END_STREAM, stream, &fields)
}

async fn connect_raw() -> (DuplexStream, Served) {
    let (mut socket, served) = open().await;
    socket.write_all(PREFACE).await.unwrap();
    socket.write_all(&frame(SETTINGS, 0, 0, &[])).await.unwrap();
    (socket, served)
}

/// The payload of the next frame of `kind`.
async fn next_frame(socket: &mut DuplexStream, kind: u8) -> Vec<u8> {
    loop {
        let mut header = [0; 9];
        socket.read_exact(&mut header).await.unwrap();
        let mut payload = vec![0; usize::from(u16::from_be_bytes([header[1], header[2]]))];
        socket.read_exact(&mut payload).await.unwrap();
        if header[3] == kind {
            return payload;
        }
    }
}

fn code(reason: Reason) -> [u8; 4] {
    u32::from(reason).to_be_bytes()
}

#[actix_rt::test]
async fn handlers_get_each_request_in_the_form_of_http1() {
    tokio::time::pause();
    let (client, _served) = connect().await;
    assert_eq!(text(client.get("http://b.test:8//x?é")).await, "//x?%C3%A9 host=b.test:8");
    let headers = [("cookie", "a=1"), ("host", "A.test"), ("cookie", "b=2")];
    assert_eq!(text(client.send("GET", "/", &headers).0).await, "/ cookie=a=1; b=2 host=a.test");
    assert_eq!(text(client.send("POST", "/", &[]).0).await, "/ host=a.test transfer-encoding=chunked");
    assert_eq!(text(client.send("POST", "/", &[("content-length", "1")]).0).await, "/ content-length=1 host=a.test");
}

#[actix_rt::test]
async fn a_bad_head_fails_only_its_own_stream() {
    tokio::time::pause();
    let (client, _served) = connect().await;
    let long = "x".repeat(MAX_HEAD);
    for (method, uri, headers, status) in [
        ("GET", "/", vec![("host", "b.test")], 400_u16),
        ("GET", "https://b.test:1@a.test/", vec![], 400),
        ("CONNECT", "a.test:443", vec![], 400),
        ("GET", "/", vec![("x", &long[..])], 431),
        ("GET", "/", vec![("x", &long[100..])], 200),
        ("GET", "/", vec![("x", "1"); 96], 431),
        ("GET", "/", vec![("x", "1"); 95], 200),
        ("GET", "/", vec![("cookie", "a=1"); 180], 200),
    ] {
        let response = client.send(method, uri, &headers).0.await.unwrap();
        assert_eq!(response.status(), status, "{uri} with {} headers", headers.len());
        assert_eq!(read(response.into_body()).await.0.starts_with("{\"error\":"), status != 200);
    }
}

#[actix_rt::test]
async fn an_upload_of_the_wrong_length_is_reset() {
    tokio::time::pause();
    let (client, _served) = connect().await;
    for length in ["3", "5"] {
        let (response, mut upload) = client.send("POST", "/read", &[("content-length", length)]);
        settle().await;
        upload.send_data("four".into(), true).unwrap();
        assert_eq!(response.await.unwrap_err().reason(), Some(Reason::PROTOCOL_ERROR));
    }
}

#[actix_rt::test]
async fn an_upload_is_invited_and_may_be_answered_early() {
    tokio::time::pause();
    let (client, _served) = connect().await;
    let (mut response, mut upload) = client.send("POST", "/read", &[("expect", "100-Continue")]);
    assert_eq!(poll_fn(|cx| response.poll_informational(cx)).await.unwrap().unwrap().status(), 100);
    upload.send_data("four".into(), true).unwrap();
    assert_eq!(text(response).await, "four");

    let began = Instant::now();
    let (response, mut upload) = client.send("POST", "/status?413", &[]);
    assert_eq!(text(response).await, "body");
    assert_eq!(poll_fn(|cx| upload.poll_reset(cx)).await.unwrap(), Reason::NO_ERROR);
    assert_eq!(began.elapsed().as_secs(), 30);
}

#[actix_rt::test]
async fn a_response_has_only_the_headers_and_body_that_http2_allows() {
    tokio::time::pause();
    let (client, _served) = connect().await;
    for (method, status, length, body) in
        [("GET", 200, Some("4"), "body"), ("HEAD", 200, Some("4"), ""), ("GET", 204, None, ""), ("GET", 304, None, "")]
    {
        let (mut head, stream) = client.send(method, &format!("/status?{status}"), &[]).0.await.unwrap().into_parts();
        assert_eq!(head.headers.remove("content-length"), length.map(http::HeaderValue::from_static));
        assert!(head.headers.remove("date").unwrap().as_bytes().ends_with(b" GMT"));
        assert_eq!(format!("{:?}", head.headers), r#"{"set-cookie": "a=1", "set-cookie": "b=2"}"#);
        assert_eq!(read(stream).await, (body.to_owned(), None));
    }
    assert_eq!(client.get("/status?101").await.unwrap_err().reason(), Some(Reason::INTERNAL_ERROR));
}

#[actix_rt::test]
async fn a_broken_response_is_reset_after_what_it_had_sent() {
    tokio::time::pause();
    let (client, _served) = connect().await;
    for path in ["/broken", "/short", "/long"] {
        let body = client.get(path).await.unwrap().into_body();
        assert_eq!(read(body).await, ("half".to_owned(), Some(Reason::INTERNAL_ERROR)), "{path}");
    }
}

#[actix_rt::test]
async fn a_stalled_response_blocks_no_other_and_times_out() {
    tokio::time::pause();
    let (client, _served) = connect().await;
    // The client's window lacks one byte.
    let (_unread, mut stalled) = client.send("GET", "/large", &[]);
    let began = Instant::now();
    assert_eq!(text(client.get("/large")).await.len(), 65_536);
    assert_eq!(began.elapsed().as_secs(), 0);
    assert_eq!(poll_fn(|cx| stalled.poll_reset(cx)).await.unwrap(), Reason::CANCEL);
    assert_eq!(began.elapsed().as_secs(), 60);
    assert_eq!(text(client.get("/")).await, "/ host=a.test");
}

#[actix_rt::test]
async fn a_client_that_never_reads_is_bounded_in_memory_and_time() {
    tokio::time::pause();
    let (mut socket, served) = connect_raw().await;
    socket.write_all(&raw_get(1, "/flood")).await.unwrap();
    assert!(served.seconds_until_end().await >= 60);
    // Frames of 13 bytes fill the socket and h2's write buffer, although the window has room for more.
    assert!((1..=(80 << 10) / 13).contains(&FLOODED.get()), "{}", FLOODED.get());
}

#[actix_rt::test]
async fn unread_uploads_are_bounded_and_block_no_other() {
    tokio::time::pause();
    let (client, _served) = connect().await;
    let window = Bytes::from(vec![0; STREAM_WINDOW as usize]);
    let mut unread: Vec<_> = (1..MAX_STREAMS).map(|_| client.send("POST", "/never", &[])).collect();
    for (_, upload) in &mut unread {
        upload.send_data(window.clone(), false).unwrap();
        upload.reserve_capacity(1);
    }
    settle().await;
    assert!(unread.iter().all(|(_, upload)| upload.capacity() == 0));
    let (response, mut upload) = client.send("POST", "/echo", &[]);
    upload.send_data(vec![b'x'; 1 << 20].into(), true).unwrap();
    assert_eq!(text(response).await.len(), 1 << 20);
}

#[actix_rt::test]
async fn unread_uploads_share_the_workers_memory_and_leave_room_for_a_single_one() {
    tokio::time::pause();
    let window = Bytes::from(vec![b'x'; STREAM_WINDOW as usize]);
    // Each connection offers 32 MiB. The second round needs the memory of the first.
    for path in ["/until-gone", "/silent"] {
        let (mut connections, mut unread) = (Vec::new(), Vec::new());
        for expected in [0, 0, 0, 0, 124] {
            let (client, served) = connect().await;
            let mut refused = 0;
            for _ in 0..MAX_STREAMS {
                let (response, mut upload) = client.send("POST", path, &[]);
                upload.send_data(window.clone(), false).unwrap();
                settle().await;
                if let Some(reason) = poll_fn(|cx| upload.poll_reset(cx)).now_or_never() {
                    assert_eq!(reason.unwrap(), Reason::ENHANCE_YOUR_CALM);
                    refused += 1;
                }
                unread.push((response, upload));
            }
            assert_eq!(refused, expected, "{path}");
            connections.push((client, served));
        }
        let (client, _served) = connect().await;
        let (response, mut upload) = client.send("POST", "/read", &[]);
        upload.send_data(vec![b'x'; 2 << 20].into(), true).unwrap();
        assert_eq!(text(response).await.len(), 2 << 20);
    }
}

#[actix_rt::test]
async fn a_reset_or_a_disconnect_ends_waiting_handlers_and_silent_bodies() {
    tokio::time::pause();
    for path in ["/until-gone", "/silent", "/large"] {
        let (client, served) = connect().await;
        let response = client.get(path);
        settle().await;
        drop(response);
        assert_eq!(served.seconds_until_end().await, KEEP_ALIVE.as_secs(), "{path}");

        let (mut socket, served) = connect_raw().await;
        socket.write_all(&raw_get(1, path)).await.unwrap();
        settle().await;
        drop(socket);
        assert_eq!(served.seconds_until_end().await, 0, "{path}");
    }
}

#[actix_rt::test]
async fn streams_and_resets_are_bounded() {
    tokio::time::pause();
    let ids = |count: u32| (0..count).map(|index| 2 * index + 1);
    let reset = |id| frame(RST_STREAM, 0, id, &code(Reason::CANCEL));

    let (mut socket, _served) = connect_raw().await;
    let requests: Vec<u8> = ids(MAX_STREAMS + 1).flat_map(|id| raw_get(id, "/never")).collect();
    socket.write_all(&requests).await.unwrap();
    settle().await;
    assert_eq!(CALLS.take(), 128);
    assert_eq!(next_frame(&mut socket, RST_STREAM).await, code(Reason::REFUSED_STREAM));

    // Each stream is reset after its handler has started.
    let (mut socket, _served) = connect_raw().await;
    for id in ids(300) {
        socket.write_all(&raw_get(id, "/never")).await.unwrap();
        settle().await;
        socket.write_all(&reset(id)).await.unwrap();
    }
    assert_eq!(CALLS.take(), 256);
    assert_eq!(next_frame(&mut socket, GOAWAY).await[4..], code(Reason::NO_ERROR));

    // Each stream is reset at once.
    for (count, reason) in [(128, Reason::NO_ERROR), (129, Reason::ENHANCE_YOUR_CALM)] {
        let (mut socket, _served) = connect_raw().await;
        let requests: Vec<u8> = ids(count).flat_map(|id| [raw_get(id, "/never"), reset(id)].concat()).collect();
        socket.write_all(&requests).await.unwrap();
        assert_eq!(next_frame(&mut socket, GOAWAY).await[4..8], code(reason));
        assert_eq!(CALLS.take(), 0);
    }
}

#[actix_rt::test]
async fn the_preface_each_head_and_an_idle_connection_time_out() {
    tokio::time::pause();
    let (_socket, served) = open().await;
    assert_eq!(served.seconds_until_end().await, 10);
    let (_client, served) = connect().await;
    assert!((9..=10).contains(&served.seconds_until_end().await));

    let (client, served) = connect().await;
    assert_eq!(text(client.get("/slow")).await, "late");
    assert_eq!(served.seconds_until_end().await, 70);

    let unfinished = [frame(HEADERS, 0, 3, &[0x82]), frame(CONTINUATION, 0, 3, &[0x87])].concat();
    for head in [&raw_get(3, "/")[..12], &unfinished[..]] {
        let (mut socket, served) = connect_raw().await;
        for byte in raw_get(1, "/silent") {
            socket.write_all(&[byte]).await.unwrap();
            settle().await;
        }
        sleep(2 * KEEP_ALIVE).await;
        socket.write_all(head).await.unwrap();
        assert_eq!(served.seconds_until_end().await, (TIMEOUTS.head + LINGER_TIMEOUT).as_secs());
    }
}

#[actix_rt::test]
async fn goaway_loses_neither_a_running_request_nor_one_on_its_way() {
    tokio::time::pause();
    let (client, served) = connect().await;
    let running = client.get("/slow");
    assert_eq!(text(client.get("/close")).await, "bye");
    settle().await;
    assert!(client.0.clone().ready().await.unwrap_err().is_go_away());
    assert_eq!(text(running).await, "late");
    assert_eq!(served.seconds_until_end().await, 0);

    let (mut socket, served) = open().await;
    served.closing.send_replace(true);
    settle().await;
    socket.write_all(PREFACE).await.unwrap();
    socket.write_all(&frame(SETTINGS, 0, 0, &[])).await.unwrap();
    assert_eq!(next_frame(&mut socket, GOAWAY).await, [0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0]);
    socket.write_all(&raw_get(1, "/")).await.unwrap();
    assert_eq!(next_frame(&mut socket, 0).await, b"/ host=a");
    assert_eq!(next_frame(&mut socket, GOAWAY).await, [0, 0, 0, 1, 0, 0, 0, 0]);

    // An idle client that ignores GOAWAY does not hold up the node.
    let (_socket, served) = connect_raw().await;
    served.closing.send_replace(true);
    assert_eq!(served.seconds_until_end().await, 2);
}
