//! Stopping and restarting nodes behind a load balancer.

mod haproxy;
mod manual;
mod traffic;

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    client::{ActionOptions, Api},
    cluster::{Cluster, RELAXED, with_config},
    node::{TestNode, program},
    servers, wait,
};
use rustix::process::Signal;
use serde_json::json;

use self::haproxy::{Check, Haproxy};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Logged by a node that delays its shutdown.
const DELAYED: &str = "serving until load balancers have noticed";
const CLIENTS: usize = 3;
/// Each client's pause between requests.
const PAUSE: Duration = Duration::from_millis(25);

/// A node stops like a single one until gossip has shown it a live peer.
fn wait_for_gossip(node: &TestNode) {
    wait::until(TIMEOUT, "all peers to be live", || node.api().get("//invokers/ready").status == 200);
}

fn create_echo(node: &TestNode) {
    node.api().put_action("echo", "nodejs:20", "echo", ActionOptions::default());
}

/// Runs `operate` on three nodes while clients send requests through HAProxy. No request is retried, and none may fail.
fn under_load(config: &str, check: Check, operate: impl FnOnce(&mut Cluster, &Haproxy)) {
    struct StopOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    let Some(executable) = servers::program("haproxy") else { return };
    let mut cluster = Cluster::start_like(program(), 3, with_config(config));
    create_echo(&cluster.nodes[0]);
    cluster.nodes.iter().for_each(wait_for_gossip);
    let haproxy = Haproxy::start(executable, &cluster.nodes, check);
    let (api, stopped) = (Api::new(haproxy.address, cluster.nodes[0].key()), AtomicBool::new(false));
    assert_eq!(api.get("//metrics").status, 403);
    let failures: Vec<String> = thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(|| send_until(&stopped, &api))).collect();
        let stop = StopOnDrop(&stopped);
        operate(&mut cluster, &haproxy);
        drop(stop);
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    assert_eq!(failures, [""; 0], "{check:?}");
}

/// Sends a mix of requests and returns the failures.
fn send_until(stopped: &AtomicBool, api: &Api) -> Vec<String> {
    let (quick, slow) = (json!({}), json!({"simulate": {"after_ms": 100}}));
    let mix = [
        ("POST", "/actions/echo?blocking=true", Some(&quick), 200),
        ("POST", "/actions/echo", Some(&quick), 202),
        ("GET", "/actions/echo", None, 200),
        ("POST", "/actions/echo?blocking=true", Some(&slow), 200),
    ];
    let mut failures = Vec::new();
    for (method, path, body, status) in mix.into_iter().cycle().take_while(|_| !stopped.load(Ordering::SeqCst)) {
        match api.request(method, path, body) {
            Ok(reply) if reply.status == status => {}
            outcome => failures.push(format!("{method} {path}: {outcome:?}")),
        }
        thread::sleep(PAUSE);
    }
    failures
}

#[test]
fn a_configured_delay_serves_requests_until_a_second_signal() {
    let mut node = TestNode::start(program(), with_config("[http]\nshutdown_delay = \"1h\""));
    create_echo(&node);
    let api = node.api();
    assert_eq!(api.invoke("echo", &json!({})).headers.get("connection"), None);
    node.signal(Signal::TERM);
    wait::until(TIMEOUT, "the delay to begin", || node.log().contains(DELAYED));

    assert_eq!([api.get("//ready").status, api.get("//invokers/ready").status], [503, 500]);
    let reply = api.invoke("echo", &json!({}));
    assert_eq!((reply.status, reply.headers["connection"].as_str()), (200, "close"));
    assert_eq!(api.record(&api.fire("echo", &json!({})), TIMEOUT)["response"]["status"], "success");

    node.signal(Signal::TERM);
    assert!(node.ended(TIMEOUT).success());
}

#[test]
fn a_node_that_no_balancer_polls_stops_without_a_delay() {
    let mut node = TestNode::start(program(), with_config(""));
    node.stop();
    assert!(!node.log().contains(DELAYED), "{}", node.log());
}

#[test]
fn the_log_names_the_client_behind_a_trusted_proxy() {
    let config = "[http]\ntrusted_proxies = [\"127.0.0.1\"]\n[auth]\nfailed_logins_per_minute = 1";
    let node = TestNode::start_without_user(program(), with_config(config));
    // One minute sees at least two of these.
    for _ in 0..3 {
        let request = ureq::get(format!("http://{}/api/v1/namespaces", node.address()));
        request.header("Authorization", "Basic !").header("X-Forwarded-For", "198.51.100.7").call().unwrap_err();
    }
    assert_eq!(node.log().matches("too many failed logins client=198.51.100.7").count(), 1, "{}", node.log());
}

mod cluster {
    use super::*;

    #[test]
    fn stopping_a_node_behind_haproxy_loses_no_request() {
        under_load(RELAXED, Check::Options, |cluster, haproxy| {
            haproxy.wait_for_requests(0, 5);
            cluster.nodes[0].stop();
            haproxy.wait_for(0, "status", |status| status == "DOWN");
            haproxy.wait_for_requests(1, 5);
            assert!(cluster.nodes[0].log().contains(DELAYED));
        });
    }

    /// A balancer without HTTP checks can retry a refused connection, but not a 503.
    #[test]
    fn a_node_with_peers_refuses_connections_instead_of_invocations() {
        let mut cluster = Cluster::start(program(), 2);
        let node = &mut cluster.nodes[1];
        create_echo(node);
        wait_for_gossip(node);
        // This request stays in progress until the test sends its body.
        let mut unfinished = TcpStream::connect(node.address()).unwrap();
        let key = STANDARD.encode(node.key());
        let head = format!(
            "POST /api/v1/namespaces/_/actions/echo?blocking=true HTTP/1.1\r\nHost: whisp\r\nAuthorization: Basic {key}\r\n\
         Content-Type: application/json\r\nContent-Length: 2\r\n\r\n"
        );
        unfinished.write_all(head.as_bytes()).unwrap();

        node.signal(Signal::TERM);
        let error = wait::eventually(TIMEOUT, "the listener to close", || {
            match node.api().request("POST", "/actions/echo?blocking=true", Some(&json!({}))) {
                Ok(reply) => Err(reply.expect(200)),
                Err(error) => Ok(error),
            }
        });
        if node.log().contains("some may be reset error=Operation not permitted") {
            return whisp_testkit::skip("this kernel filters TCP sockets only with CAP_NET_ADMIN");
        }
        assert!(matches!(&error, ureq::Error::Io(error) if error.kind() == ErrorKind::ConnectionRefused), "{error:?}");

        unfinished.write_all(b"{}").unwrap();
        let mut response = String::new();
        unfinished.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert!(node.ended(TIMEOUT).success());
        assert!(!node.log().contains("actix_server"), "{}", node.log());
    }
}

mod slow {
    mod keepalived;

    use cluster_tests::cluster::USUAL;

    use super::*;

    fn rolling_restart(check: Check) {
        under_load(USUAL, check, |cluster, haproxy| {
            for node in 0..cluster.nodes.len() {
                haproxy.wait_for_requests(node, 20);
                cluster.nodes[node].stop();
                haproxy.wait_for(node, "status", |status| status == "DOWN");
                cluster.nodes[node].start_again();
                haproxy.wait_for_requests(node, 20);
            }
        });
    }

    #[test]
    fn a_rolling_restart_with_get_checks_loses_no_request() {
        rolling_restart(Check::Get);
    }

    #[test]
    fn a_rolling_restart_with_options_checks_loses_no_request() {
        rolling_restart(Check::Options);
    }

    #[test]
    fn a_rolling_restart_with_tcp_checks_and_redispatch_loses_no_request() {
        rolling_restart(Check::Tcp);
    }
}
