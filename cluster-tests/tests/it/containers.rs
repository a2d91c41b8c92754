//! What a node provides to its process containers, and what it leaves of them.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    time::Duration,
};

use cluster_tests::{
    client::{self, ActionOptions},
    machine,
    node::{Options, TestNode, program},
    proc, wait,
};
use serde_json::{Value, json};

fn start(config: &str) -> TestNode {
    TestNode::start(program(), Options { config: config.to_owned(), ..Options::default() })
}

fn put_python(node: &TestNode, name: &str, code: &str) {
    let options = ActionOptions { memory_mb: Some(256), timeout_ms: Some(300_000), ..ActionOptions::default() };
    node.api().put_action(name, "python:default", code, options);
}

fn result(node: &TestNode, name: &str, arguments: &Value) -> Value {
    node.api().invoke(name, arguments).json()["response"]["result"].clone()
}

#[test]
fn calls_succeed_when_paused_and_prewarmed_containers_find_no_scratch_space() {
    const CODE: &str = "def main(args): return {'on_disk': ' /tmp ext4 ' in open('/proc/mounts').read()}";
    const CONFIG: &str = "[containers]
pause_grace = '1ms'
scratch = '256MB'
prewarm = [{ kind = 'python:default', memory = '256MB', count = 4 }]";
    machine::own_with_disks(|| {
        let disk = machine::Disk::new(3072);
        let options =
            Options { config: CONFIG.to_owned(), disk: Some(disk.path()), memory: "2GB", ..Options::default() };
        let node = TestNode::start(program(), options);
        put_python(&node, "where", CODE);
        assert_eq!(result(&node, "where", &json!({})), json!({ "on_disk": true }));

        // Leaves enough for the store, but not for a quota.
        let stat = rustix::fs::statvfs(disk.path()).unwrap();
        let length = stat.f_bavail * stat.f_frsize - (600 << 20);
        machine::run("fallocate", &["-l", &length.to_string(), disk.path().join("taken").to_str().unwrap()]);
        wait::until(Duration::from_secs(60), "the container to be paused and replaced", || {
            let result = result(&node, "where", &json!({}));
            !result["on_disk"].as_bool().unwrap_or_else(|| panic!("the call failed: {result}"))
        });
        assert!(node.log().contains("no room for 256 MB per container"));
    });
}

#[test]
fn a_large_file_fits_beside_the_memory_and_a_killed_node_leaves_nothing() {
    const CODE: &str = "
def main(args):
    held = b'x' * (150 << 20)
    with open('/tmp/large', 'wb') as file:
        file.write(held)
    with open('/tmp/large', 'rb') as file:
        return {'length': sum(map(len, iter(lambda: file.read(1 << 20), b'')))}
";
    machine::own_with_disks(|| {
        // The temporary directory may be in memory.
        let config = "[containers]\npause_grace = '1ms'".to_owned();
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("Cargo creates it");
        let disk = Some(directory.path().to_owned());
        let mut node = TestNode::start(program(), Options { config, disk, ..Options::default() });
        put_python(&node, "large", CODE);
        assert_eq!(result(&node, "large", &json!({})), json!({ "length": 150 << 20 }));

        let label = proc::cgroup_label(node.pid()).expect("root has cgroups");
        wait::until(Duration::from_secs(60), "the container to be paused", || {
            let has = |file: String, text| std::fs::read_to_string(file).is_ok_and(|content| content.contains(text));
            proc::cgroups(&label).iter().any(|group| has(format!("{group}/cgroup.events"), "frozen 1"))
                || proc::descendants(node.pid()).iter().any(|it| has(format!("/proc/{}/status", it.pid), "(stopped)"))
        });
        node.kill();
        wait::until(Duration::from_secs(60), "the node's processes to end", || node.orphans().is_empty());
        assert!(proc::cgroups(&label).is_empty());
        assert_eq!(
            machine::run("sh", &["-c", "iptables-save | grep -c ^-A; ip -o link | grep -c wsk; true"]),
            "0\n0\n"
        );
    });
}

#[test]
fn the_memory_kill_of_a_child_process_is_reported() {
    const HOG: &str = "
import subprocess, sys
def hog(check):
    subprocess.run([sys.executable, '-c', 'bytes([1]) * (400 << 20)'], check=check)
";
    const EXHAUSTED: &str = "The action exhausted its memory and was aborted.";
    if !whisp_testkit::host::require_privileges() {
        return;
    }
    let node = start("");
    put_python(&node, "init", &format!("{HOG}hog(True)\ndef main(args): return {{}}"));
    assert_eq!(result(&node, "init", &json!({})), json!({ "error": EXHAUSTED }));
    put_python(
        &node,
        "run",
        &format!("{HOG}def main(args): return args if 'error' in args else hog(args['check']) or {{}}"),
    );
    assert_eq!(result(&node, "run", &json!({ "check": true })), json!({ "error": EXHAUSTED }));

    // On cgroup v1 the action survives, so only its log can tell.
    let record = node.api().invoke_to_record("run", &json!({ "check": false }));
    let is_logged = client::logs(&record).iter().any(|line| line.contains("one of its processes was killed"));
    assert!(is_logged || record["response"]["result"]["error"] == EXHAUSTED, "{record}");
    assert_eq!(result(&node, "run", &json!({ "error": "its own" })), json!({ "error": "its own" }));
}

#[test]
fn actions_reach_an_allowed_database_on_the_host_and_are_refused_elsewhere() {
    const CODE: &str = "
import socket
def main(args):
    try:
        with socket.create_connection((args['host'], args['port']), timeout=60) as connection:
            connection.sendall(b'ping\\n')
            return {'reply': connection.makefile().readline()}
    except OSError as error:
        return {'reply': type(error).__name__}
";
    machine::own(|| {
        let _outside = machine::outside();
        let here = machine::HERE.to_string();
        for address in ["127.0.0.1:5432", "0.0.0.0:6379", "127.0.0.1:5433"] {
            let listener = TcpListener::bind(address).expect("the network is the test's own");
            std::thread::spawn(move || {
                for mut client in listener.incoming().flatten() {
                    let request = BufReader::new(&client).lines().next().expect("a line").expect("text");
                    write!(client, "{request} {address}").expect("the client waits");
                }
            });
        }
        let node = start(&format!(
            "[metrics]\naddr = '0.0.0.0:9464'\n[containers]\nallowed_networks = ['127.0.0.1:5432', '{here}']"
        ));
        put_python(&node, "connect", CODE);
        for (host, port, reply) in [
            ("127.0.0.1", 5432, "ping 127.0.0.1:5432"),
            (&here, 6379, "ping 0.0.0.0:6379"),
            ("127.0.0.1", 5433, "ConnectionRefusedError"),
            (&here, 9464, "ConnectionRefusedError"),
            (&machine::METADATA.to_string(), 6379, "ConnectionRefusedError"),
        ] {
            assert_eq!(
                result(&node, "connect", &json!({ "host": host, "port": port }))["reply"],
                reply,
                "{host}:{port}"
            );
        }
    });
}

#[test]
fn idle_containers_are_charged_what_they_use_and_get_their_limit_back() {
    const COUNT: &str = "
calls = 0
def main(args):
    global calls
    calls += 1
    return {'calls': calls, 'length': len(b'x' * (args.get('mb', 0) << 20))}
";
    if !whisp_testkit::host::require_privileges() {
        return;
    }
    let config = "[containers]\nprewarm = []".to_owned();
    let node = TestNode::start(program(), Options { memory: "512MB", config, ..Options::default() });
    let (api, names) = (node.api(), ["a", "b", "c", "d", "e", "f"]);
    names.iter().for_each(|name| put_python(&node, name, COUNT));
    let exec = json!({ "kind": "nodejs:default", "code": "let calls = 0; main = () => ({ calls: ++calls })" });
    api.put("/actions/shared", &json!({ "exec": exec, "limits": { "concurrency": 8 } })).expect(200);
    let label = proc::cgroup_label(node.pid()).expect("root has cgroups");
    let limit = |group: &String| {
        let read = |file| std::fs::read_to_string(format!("{group}/{file}")).ok()?.trim().parse::<u64>().ok();
        // The parent group and prepared sandboxes have no limit.
        read("memory.limit_in_bytes").or_else(|| read("memory.max")).filter(|bytes| *bytes < 1 << 40)
    };

    // The record follows the container's return. Two busy containers would leave no memory for the others.
    let call = |name, arguments| api.invoke_to_record(name, &arguments)["response"]["result"].take();

    for (round, mb) in [(1, 0), (2, 200), (3, 0)] {
        for name in names {
            assert_eq!(call(name, json!({ "mb": mb })), json!({ "calls": round, "length": mb << 20 }));
            let limits: Vec<u64> = proc::cgroups(&label).iter().filter_map(limit).collect();
            assert!(limits.contains(&(256 << 20)) && limits.iter().sum::<u64>() <= 512 << 20, "{limits:?}");
        }
        assert_eq!(call("shared", json!({})), json!({ "calls": round }));
    }
    assert_eq!(node.metric("node_container_evictions_total"), 0.0);
    assert_eq!(node.metric("node_container_start_seconds_count"), 7.0);
    let killed = result(&node, "a", &json!({ "mb": 300 }));
    assert_eq!(
        killed["error"], "The action exhausted its memory and was aborted.",
        "the limit is no higher than before"
    );
}
