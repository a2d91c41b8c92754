//! Servers that stand in for Slack, Open-Meteo and other sites. Their threads end with the test's process.

use std::{
    collections::HashMap,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        mpsc::{Receiver, channel},
    },
    thread,
};

use rustls::{ServerConfig, ServerConnection, pki_types::PrivatePkcs8KeyDer};
use tokio_tungstenite::tungstenite::{
    self, Message,
    protocol::{CloseFrame, frame::coding::CloseCode},
};

#[derive(Debug)]
pub struct Request {
    /// Such as `GET /path?query`.
    pub line: String,
    /// By lower-case name.
    pub headers: HashMap<String, String>,
    pub body: String,
}

/// A server, and what it has received.
pub struct Server<T> {
    pub address: SocketAddr,
    pub received: Receiver<T>,
}

pub fn loopback() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").expect("a free port")
}

pub fn response(status: u16, body: &str) -> String {
    format!("HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// `respond` returns the whole response. A request is in `received` before it is answered.
pub fn http(listener: TcpListener, respond: impl Fn(&Request) -> String + Send + 'static) -> Server<Request> {
    let (address, (sender, received)) = (listener.local_addr().expect("an address"), channel());
    thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let Some(request) = read_request(&connection) else { continue };
            let response = respond(&request);
            let _ = sender.send(request);
            // The client may refuse the rest of a long response.
            let _ = connection.write_all(response.as_bytes());
        }
    });
    Server { address, received }
}

fn read_request(connection: &TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(connection);
    let mut lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let line = lines.next()?.strip_suffix(" HTTP/1.1")?.to_owned();
    let header = |line: String| line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned()));
    let headers: HashMap<String, String> = lines.filter_map(header).collect();
    let length = headers.get("content-length").map_or(Some(0), |length| length.parse().ok())?;
    let mut body = String::new();
    reader.take(length).read_to_string(&mut body).ok()?;
    Some(Request { line, headers, body })
}

/// Greets each client, receives text messages, and closes with a policy violation after the message `forbidden`.
pub fn websocket() -> Server<String> {
    let listener = loopback();
    let (address, (sender, received)) = (listener.local_addr().expect("an address"), channel());
    thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            let mut socket = tungstenite::accept(connection).expect("a handshake");
            socket.send(Message::text("welcome")).expect("an open connection");
            while let Ok(message) = socket.read() {
                let Message::Text(text) = message else { continue };
                let _ = sender.send(text.to_string());
                if text == "forbidden" {
                    let _ = socket.close(Some(CloseFrame { code: CloseCode::Policy, reason: "not allowed".into() }));
                }
            }
        }
    });
    Server { address, received }
}

/// Presents a certificate that no client trusts.
pub fn untrusted_tls() -> SocketAddr {
    let generated = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let key = PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(cluster_tests::https::provider().into());
    let config = config.with_safe_default_protocol_versions().expect("protocol versions").with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![generated.cert.der().clone()], key.into()).expect("a key"));
    let listener = loopback();
    let address = listener.local_addr().expect("an address");
    thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let _ = ServerConnection::new(Arc::clone(&config)).expect("a session").complete_io(&mut connection);
        }
    });
    address
}
