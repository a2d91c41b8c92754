//! Apps as the API deploys them, and their visitors.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use reqwest::{
    Method,
    blocking::{Client, RequestBuilder, Response},
    redirect::Policy,
};
use serde_json::{Value, json};

use crate::{
    archive::Zip,
    client::{Api, Reply},
};

pub const TIMEOUT: Duration = Duration::from_secs(120);

/// The body of a `PUT` for an app of `kind`. `app` is the value of its annotation.
pub fn definition(kind: &str, files: Zip, app: Value) -> Value {
    json!({ "exec": { "kind": kind, "code": files.code() }, "annotations": [{ "key": "whisp-app", "value": app }] })
}

/// [`definition`] for the server in `inputs/app.js`, with the variables `env`.
pub fn server(env: &[(&str, &str)]) -> Value {
    let files = Zip::default().file("app.js", 0o644, include_str!("../inputs/app.js"));
    let mut body = definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js" }));
    body["parameters"] = env.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
    body
}

/// Stores `definition` as the app `name`, as a canary at weight 0 if that exists, and returns the rollout's reply.
///
/// # Panics
/// If it is not stored.
#[track_caller]
pub fn roll_out(api: &Api, name: &str, definition: &Value) -> Reply {
    let canary = if api.get(&format!("/apps/{name}")).status == 200 { "&canary=0" } else { "" };
    let stored = api.put(&format!("/actions/{name}?overwrite=true{canary}"), definition).expect(200);
    api.post(&format!("/rollouts/{name}?version={}", stored["version"].as_str().unwrap_or_default()), &json!({}))
}

/// Rolls `definition` out, and serves it at `{name}.localhost`.
///
/// # Panics
/// If a step fails.
#[track_caller]
pub fn deploy(api: &Api, name: &str, definition: &Value) {
    roll_out(api, name, definition).expect(200);
    api.put(&format!("/hosts/{name}"), &json!({ "action": name })).expect(200);
}

/// A client of one app at one node. It follows no redirects.
#[derive(Debug, Clone)]
pub struct Visitor {
    http: Client,
    address: SocketAddr,
    host: String,
}

impl Visitor {
    /// Visits `{label}.localhost` at `address`.
    ///
    /// # Panics
    /// If no HTTP client can be built.
    pub fn new(address: SocketAddr, label: &str) -> Self {
        let host = format!("{label}.localhost");
        // The client needs a TLS provider even for plain HTTP. An error means that one is installed.
        let _ = crate::https::provider().install_default();
        let http = Client::builder().no_proxy().redirect(Policy::none()).timeout(TIMEOUT).resolve(&host, address);
        Self { http: http.build().expect("a client"), address, host }
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}:{}{path}", self.host, self.address.port())
    }

    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, self.url(path))
    }

    /// # Panics
    /// If no response begins.
    #[track_caller]
    pub fn get(&self, path: &str) -> Response {
        self.request(Method::GET, path).send().expect("a response")
    }

    /// # Panics
    /// Unless the response is JSON with the status 200.
    #[track_caller]
    pub fn json(&self, path: &str) -> Value {
        let response = self.get(path);
        let (status, text) = (response.status(), response.text().expect("a body"));
        assert_eq!(status, 200, "{path}: {text}");
        serde_json::from_str(&text).expect("JSON")
    }

    /// A connection on which the head of a request has been sent. `headers` are complete lines.
    ///
    /// # Panics
    /// If it cannot be sent.
    pub fn send_head(&self, method: &str, path: &str, headers: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).expect("a connection");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let head = format!("{method} {path} HTTP/1.1\r\nhost: {}\r\n{headers}\r\n", self.host);
        stream.write_all(head.as_bytes()).expect("the head is sent");
        stream
    }

    /// Sends a WebSocket handshake. Returns the connection and the head of the response.
    pub fn upgrade(&self, path: &str) -> (TcpStream, String) {
        let headers = "connection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                       sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
        let mut stream = self.send_head("GET", path, headers);
        let head = read_until(&mut stream, "\r\n\r\n");
        (stream, head)
    }
}

/// Reads up to and including `end`, and no further.
///
/// # Panics
/// If the stream ends before it.
#[track_caller]
pub fn read_until(stream: &mut impl Read, end: &str) -> String {
    let (mut text, mut byte) = (Vec::new(), [0]);
    while !text.ends_with(end.as_bytes()) {
        if let Err(error) = stream.read_exact(&mut byte) {
            panic!("{error} before {end:?}, after {:?}", String::from_utf8_lossy(&text));
        }
        text.push(byte[0]);
    }
    String::from_utf8_lossy(&text).into_owned()
}
