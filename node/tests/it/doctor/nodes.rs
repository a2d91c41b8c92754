//! Doctor beside running nodes: its own, and those of `--join`.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    rc::Rc,
    time::{Duration, Instant},
};

use whisp_testkit::free_address;

use super::{Findings, QUICK, doctor};
use crate::cli::{
    command,
    node::{Node, WHISP},
    told,
};

const TOKEN: &str = "0123456789abcdef";

#[test]
fn a_running_node_holds_its_addresses_and_has_its_warnings_shown() {
    let flags = format!("--api-addr {} --cluster-addr {}", free_address(), free_address());
    let mut start = command(WHISP);
    start.args(["start", "--backend", "simulated", "--node-name", "probe"]).args(flags.split(' '));
    let node = Node::spawn(Rc::new(tempfile::tempdir().unwrap()), &mut start).ready();
    let data_dir = node.data_dir().path();
    let process = format!("probe runs as process {}", node.status()["pid"]);
    Findings::of(doctor(data_dir, &format!("--backend simulated {flags}")))
        .has_no_error()
        .has("ok", "node", &[&process])
        .has("ok", "API address", &["held by the running node"])
        .has("ok", "cluster address", &["(TCP) is held by the running node"])
        .has("ok", "cluster address", &["(UDP) is held by the running node"]);

    let other = tempfile::tempdir().unwrap();
    Findings::of(doctor(&other, &format!("--backend simulated {flags}"))).has("ok", "node", &["none runs"]).has(
        "error",
        "API address",
        &["(whisp)", "pass its --data-dir"],
    );

    assert_eq!(told(&node.ask(&["node", "drain", "probe"])).0, 0);
    let config = other.path().join("whisp.toml");
    std::fs::write(&config, "containers.docker.socket = '/nonexistent/docker.sock'").unwrap();
    Findings::of(doctor(data_dir, &format!("--backend docker --config {} {flags}", config.display())))
        .has("warning", "node", &["drained", "whisp node undrain"])
        .has("warning", "node", &["it uses the simulated back end", "--config"])
        .has("error", "back end", &["/nonexistent/docker.sock does not answer", "--backend process"]);
}

#[test]
fn a_running_node_with_a_full_disk_is_an_error() {
    let config = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(config.path(), "min_free_disk = '100000TB'").unwrap();
    let node = Node::start(&["--config", config.path().to_str().unwrap()]);
    Findings::of(doctor(node.data_dir().path(), QUICK)).has("error", "node", &["its disk is almost full"]);
}

#[test]
fn seeds_must_answer_and_accept_the_token() {
    let (seed, absent, own) = (free_address().to_string(), free_address(), free_address());
    let node = Node::start(&["--cluster-addr", &seed, "--token", TOKEN]);
    let data = tempfile::tempdir().unwrap();
    let findings = |flags: String| Findings::of(doctor(&data, &format!("{QUICK} --cluster-addr {own} {flags}")));
    let silent = format!("{absent} does not answer");

    findings(format!("--token {TOKEN} --join {own},{absent},{seed}"))
        .has_no_error()
        .has("ok", "join", &[&seed, "is a cluster member and accepts the token"])
        .has("warning", "join", &[&silent]);
    findings(format!("--token other-{TOKEN} --join {seed}")).has("error", "join", &["different cluster token"]);
    findings(format!("--token {TOKEN} --join {absent}")).has("error", "join", &[&silent, "TCP and UDP"]);
    findings(format!("--token {TOKEN} --join {absent} --bootstrap-expect 2")).has("warning", "join", &[&silent]);
    std::fs::create_dir(data.path().join("store")).unwrap();
    findings(format!("--token {TOKEN} --join {absent}")).has("warning", "join", &[&silent]);

    let members: serde_json::Value = serde_json::from_slice(&node.ask(&["node", "list", "--json"]).stdout).unwrap();
    assert_eq!(members.as_array().unwrap().len(), 1, "doctor must not join: {members}");
}

/// Forwards connections to `target`, and delays each message by `delay`.
fn slow_link(target: SocketAddr, delay: Duration) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(target).unwrap();
            for (mut from, mut to) in [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)] {
                std::thread::spawn(move || {
                    let mut buffer = [0; 4096];
                    while let Ok(length @ 1..) = from.read(&mut buffer) {
                        std::thread::sleep(delay);
                        if to.write_all(&buffer[..length]).is_err() {
                            break;
                        }
                    }
                });
            }
        }
    });
    address
}

#[test]
fn a_distant_seed_is_compared_with_the_timers() {
    let seed = free_address();
    let _node = Node::start(&["--cluster-addr", &seed.to_string(), "--token", TOKEN]);
    let (data, link) = (tempfile::tempdir().unwrap(), slow_link(seed, Duration::from_millis(25)));
    let config = data.path().join("whisp.toml");
    std::fs::write(&config, "raft.profile = 'FAST'").unwrap();
    let flags = format!("{QUICK} --cluster-addr :0 --dev --token {TOKEN} --join {link} --config {}", config.display());
    Findings::of(doctor(&data, &flags)).has("warning", "join", &["the round trip takes", "tolerate 40 ms"]);
}

#[test]
fn a_node_that_waits_for_its_cluster_is_recognized() {
    let (own, absent) = (free_address(), free_address());
    let flags = format!("{QUICK} --cluster-addr {own} --join {absent} --bootstrap-expect 2 --token {TOKEN}");
    let node = Node::spawn(Rc::new(tempfile::tempdir().unwrap()), command(WHISP).arg("start").args(flags.split(' ')));
    let deadline = Instant::now() + Duration::from_secs(60);
    while TcpStream::connect(own).is_err() {
        assert!(Instant::now() < deadline, "the node does not listen");
        std::thread::sleep(Duration::from_millis(20));
    }
    Findings::of(doctor(node.data_dir().path(), &flags))
        .has("error", "node", &["serves no requests until it has joined its cluster", &absent.to_string()])
        .has("ok", "cluster address", &["(TCP) is in use, presumably by the node"]);
}
