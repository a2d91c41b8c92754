//! A Docker engine that cannot enforce a limit. A mock stands in for the engine, so no container runs.

mod firewall;

use std::{
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::{UnixListener, UnixStream},
    path::Path,
    thread,
    time::Duration,
};

use cluster_tests::{
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts an engine whose network has `labels`.
fn start_engine(socket: &Path, info: Value, labels: Value) {
    let listener = UnixListener::bind(socket).expect("a socket");
    thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            let (info, labels) = (info.clone(), labels.clone());
            thread::spawn(move || serve(&connection, &info, &labels));
        }
    });
}

/// Answers the calls that a node makes when it starts.
fn serve(connection: &UnixStream, info: &Value, labels: &Value) {
    let (mut reader, mut writer) = (BufReader::new(connection), connection);
    loop {
        let head: Vec<_> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let Some(request) = head.first() else { return };
        let body = if request.contains("/version") {
            json!({ "Version": "26.1.5", "ApiVersion": "1.45" })
        } else if request.contains("/info") {
            info.clone()
        } else if request.contains("/networks/") {
            let options = json!({ "com.docker.network.bridge.enable_icc": "false" });
            json!({ "Options": options, "Labels": labels, "IPAM": { "Config": [{ "Gateway": "127.0.0.1" }] } })
        } else {
            json!([])
        };
        let body = body.to_string();
        if write!(writer, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()).is_err() {
            return;
        }
    }
}

#[test]
fn missing_limits_are_a_warning_at_the_start_and_a_problem() {
    let info = json!({ "MemoryLimit": false, "PidsLimit": false, "CPUShares": true });
    assert_is_reported(info, "the Docker engine has no limits for memory, the number of processes");
}

#[test]
fn an_engine_that_does_not_tell_its_limits_is_reported_too() {
    assert_is_reported(json!("unreadable"), "may have no limits");
}

fn assert_is_reported(info: Value, cause: &str) {
    let folder = tempfile::tempdir().expect("a folder");
    let socket = folder.path().join("engine.sock");
    start_engine(&socket, info, json!({}));
    let config = format!(
        "[containers]\nprewarm = []\n[containers.docker]\nsocket = {socket:?}\nnetwork = 'mock'\nunsafe_no_firewall = true\n"
    );
    let node = TestNode::start(program(), Options { backend: "docker", config, ..Options::default() });

    wait::until(TIMEOUT, "the warning", || {
        node.log().lines().any(|line| line.contains("WARN") && line.contains(cause))
    });
    let problem = wait::eventually(TIMEOUT, "the problem", || {
        let problems = node.status()["problems"].take();
        let found = problems.as_array().expect("a list").iter().find(|problem| problem["kind"] == "limits_unenforced");
        found.cloned().ok_or(problems.to_string())
    });
    assert!(problem.to_string().contains(cause), "{problem}");
}
