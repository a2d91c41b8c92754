//! The TLS listener: certificates from the cluster's CA and from files, and the bounds on clients.

mod acme;
mod exposure;
mod host_cas;
pub(crate) mod http2;
mod slow;

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    client::ActionOptions,
    cluster::with_config,
    https::{self, LISTENER},
    node::{TestNode, program},
    servers::{Identity, Signal, TestCa},
    wait,
};
use serde_json::{Value, json};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const PING: &[u8] = b"GET /ping HTTP/1.1\r\nHost: localhost\r\n\r\n";

pub(crate) fn start(config: &str) -> TestNode {
    TestNode::start(program(), with_config(config))
}

/// The problems in `whisp status`, one per line.
fn problems(node: &TestNode) -> String {
    let status = node.status();
    let problems = status["tls"]["problems"].as_array().expect("a list").iter();
    problems.filter_map(Value::as_str).collect::<Vec<_>>().join("\n")
}

fn wait_for_problem(node: &TestNode, cause: &str) {
    wait::eventually(TIMEOUT, cause, || Some(problems(node)).filter(|text| text.contains(cause)).ok_or(node.log()));
}

fn handshakes(node: &TestNode, outcome: &str) -> u32 {
    let (text, name) =
        (node.api().get("//metrics").text, format!("whisp_tls_handshakes_total{{outcome=\"{outcome}\"}} "));
    text.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).expect("the counter exists")
}

/// Everything that the server sends until it closes the connection.
fn read_all(mut stream: impl Read) -> String {
    let mut received = Vec::new();
    stream.read_to_end(&mut received).expect("an orderly close");
    String::from_utf8_lossy(&received).into_owned()
}

fn ping(stream: &mut (impl Read + Write)) {
    stream.write_all(PING).unwrap();
    let mut received = Vec::new();
    while !received.ends_with(b"pong") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        received.extend(byte);
    }
}

#[test]
fn the_clusters_ca_secures_the_whole_api_and_outlives_a_restart() {
    let config = format!("http.public_url = \"https://public.test\"\n{LISTENER}names = [\"lb.test\", \"192.0.2.7\"]\n");
    let mut node = start(&config);
    let (address, ca) = (https::address(&node), https::cluster_ca(&node));
    for host in ["localhost", "127.0.0.1", "node-under-test", "public.test", "LB.test", "192.0.2.7"] {
        let stream = https::connect(address, host, &ca).unwrap_or_else(|error| panic!("{host}: {error}"));
        assert_eq!(stream.conn.alpn_protocol(), Some(&b"http/1.1"[..]));
    }
    assert!(https::connect(address, "other.test", &ca).is_err());
    assert!(https::connect(address, "localhost", &TestCa::generate().pem()).is_err());

    // Bodies that span many records, in both directions.
    let (client, (uuid, key)) = (https::client(&ca), node.key().split_once(':').unwrap());
    let (url, code) = (format!("https://{address}/api/v1/namespaces/_/actions/page"), "x".repeat(3 << 20));
    let action = json!({ "exec": { "kind": "nodejs:20", "code": code }, "annotations": [{ "key": "web-export", "value": true }] });
    assert_eq!(client.put(&url).basic_auth(uuid, Some(key)).json(&action).send().unwrap().status(), 200);
    let stored: Value = client.get(&url).basic_auth(uuid, Some(key)).send().unwrap().json().unwrap();
    assert!(stored["exec"]["code"] == code);

    let path = "/api/v1/web/tester/default/page.json";
    let request = client.get(format!("https://{address}{path}")).header("X-Forwarded-Proto", "http");
    assert_eq!(request.send().unwrap().json::<Value>().unwrap()["__ow_headers"]["x-forwarded-proto"], "https");
    let plain = node.api().get(&format!("/{path}")).expect(200);
    assert!(plain["__ow_headers"].is_object() && plain["__ow_headers"]["x-forwarded-proto"].is_null(), "{plain}");

    let status = node.command(&["status"]);
    assert!(status.contains(&format!("https://{address}/api/v1")) && status.contains("from the cluster's CA until"));
    let days_left =
        (node.metric("whisp_tls_certificate_expiry_seconds") - node.metric("process_start_time_seconds")) / 86_400.0;
    assert_eq!((days_left.round(), node.metric("whisp_tls_problems")), (89.0, 0.0));

    node.stop();
    node.start_again();
    https::connect(https::address(&node), "localhost", &ca).expect("the CA is the same");
}

#[test]
fn the_operators_certificates_are_chosen_by_name_and_reloaded() {
    let (folder, ca) = (tempfile::tempdir().unwrap(), TestCa::generate());
    let [chain, key, both] = ["chain.pem", "key.pem", "both.pem"].map(|name| folder.path().join(name));
    let config = format!("{LISTENER}certificates = [{{ cert = {chain:?}, key = {key:?} }}, {{ cert = {both:?} }}]\n");
    let Identity { certificate, key: wildcard_key } = ca.issue(&["*.b.test"]);
    fs::write(&both, wildcard_key + &certificate).unwrap();
    let (first, second) = (ca.issue(&["a.test", "127.0.0.1"]), ca.issue(&["a.test", "new.test"]));
    fs::write(&chain, &first.certificate).unwrap();
    fs::write(&key, &second.key).unwrap();

    let mut node = TestNode::new(program(), with_config(&config));
    node.launch();
    assert_eq!(node.ended(TIMEOUT).code(), Some(1));
    assert!(node.log().contains("chain.pem: the private key does not belong"), "{}", node.log());

    fs::write(&key, &first.key).unwrap();
    node.start_again();
    let (address, root) = (https::address(&node), ca.pem());
    let served = |host| https::certificate(address, host, &root);
    let original = served("a.test").unwrap();
    assert_eq!(served("127.0.0.1").unwrap(), original);
    assert_ne!(served("x.b.test").unwrap(), original);
    https::connect(address, "localhost", &https::cluster_ca(&node)).expect("the node's own names use the cluster's CA");
    let mut open = https::connect(address, "a.test", &root).unwrap();
    ping(&mut open);

    // The new certificate without its key.
    fs::write(&chain, &second.certificate).unwrap();
    wait_for_problem(&node, "the private key does not belong");
    assert!(node.command(&["status"]).contains("WARNING     cannot use the certificate"));
    assert!(node.log().contains("still serving the previous one"));
    assert_eq!((served("a.test").unwrap(), node.metric("whisp_tls_problems")), (original, 1.0));

    fs::write(&key, &second.key).unwrap();
    wait::eventually(TIMEOUT, "the new certificate", || served("new.test"));
    assert_eq!(problems(&node), "");
    ping(&mut open);
}

#[test]
fn slow_and_confused_clients_are_bounded() {
    // The short body timeout would also limit this upload.
    let mut node = start(LISTENER);
    node.api().put_action("large", "nodejs:20", &"x".repeat(12 << 20), ActionOptions::default());
    node.stop();
    // The head timeout includes the handshake, which the clients that are meant to succeed must finish too.
    node.configure(&format!("http = {{ head_timeout = \"6s\", body_timeout = \"2s\" }}\n{LISTENER}"));
    node.start_again();
    let (address, ca) = (https::address(&node), https::cluster_ca(&node));
    let send = |bytes: &[u8]| {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).and_then(|()| stream.write_all(bytes)).unwrap();
        stream
    };
    let send_encrypted = |bytes: &[u8]| {
        let mut stream = https::connect(address, "localhost", &ca).unwrap();
        stream.write_all(bytes).unwrap();
        stream
    };
    // The second is the start of a handshake record.
    let (silent, unfinished) = (send(b""), send(&[0x16, 3, 1, 2, 0, 1]));
    let slow_head = send_encrypted(b"GET /ping HTTP/1.1\r\n");
    let authorization = STANDARD.encode(node.key());
    let large = format!(
        "GET /api/v1/namespaces/_/actions/large HTTP/1.1\r\nHost: a\r\nAuthorization: Basic {authorization}\r\n\r\n"
    );
    let not_reading = send_encrypted(large.as_bytes());

    let mistaken = read_all(send(PING));
    assert!(mistaken.starts_with("HTTP/1.1 400 ") && mistaken.contains("This port expects HTTPS"), "{mistaken}");
    let pipelined = read_all(send_encrypted(&[PING, PING, b"not HTTP\r\n\r\n"].concat()));
    assert!(pipelined.matches("pong").count() == 2 && pipelined.contains("bad syntax"), "{pipelined}");
    let too_large = read_all(send_encrypted(format!("GET / HTTP/1.1\r\nX: {}", "x".repeat(40_000)).as_bytes()));
    assert!(too_large.starts_with("HTTP/1.1 431 "), "{too_large}");

    assert_eq!([read_all(silent), read_all(unfinished)], ["", ""]);
    assert!(read_all(slow_head).starts_with("HTTP/1.1 408 "));
    // The one that remains asks for the metric.
    wait::until(TIMEOUT, "the stalled reader's disconnection", || node.metric("whisp_http_connections") == 1.0);
    drop(not_reading);
    assert_eq!(["completed", "failed", "timed_out"].map(|outcome| handshakes(&node, outcome)), [4, 1, 2]);
    node.stop();
}

#[test]
fn a_handshake_counts_against_the_connection_limit_and_ends_at_shutdown() {
    let limits = "http = { workers = 1, connections_per_worker = 2, head_timeout = \"600s\" }";
    let mut node = start(&format!("{limits}\n{LISTENER}"));
    let (address, ca) = (https::address(&node), https::cluster_ca(&node));
    let [first, second] = [(); 2].map(|()| TcpStream::connect(address).unwrap());
    let mut waiting = TcpStream::connect(address).unwrap();
    waiting.write_all(PING).and_then(|()| waiting.set_read_timeout(Some(Duration::from_millis(500)))).unwrap();
    assert!(waiting.read(&mut [0]).is_err(), "a third connection was served");
    drop(first);
    waiting.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert!(read_all(waiting).starts_with("HTTP/1.1 400 "));

    let mut idle = https::connect(address, "localhost", &ca).unwrap();
    ping(&mut idle);
    node.signal(Signal::TERM);
    // `read_all` fails unless the TLS connection ends with `close_notify`.
    assert_eq!([read_all(idle), read_all(second)], ["", ""]);
    assert!(node.ended(TIMEOUT).success());
}
