//! A disk that fills up: the node refuses what is new, goes on with all else, and is whole once there is room again. One
//! that nobody watches ends the node, with the cause, and without loss.

mod reclaim;
mod shares;

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, Read},
    path::Path,
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, Api, Reply},
    cluster::{Cluster, RELAXED, with_config},
    gate, machine,
    network::Network,
    node::{Options, TestNode, program},
    wait,
};
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};
use serde_json::{Value, json};

use crate::flows::fixture::{LARGE, Steps, small_node};

const FULL: &str =
    "The disk of this node is full: writes and non-blocking invocations are refused until space is freed.";
/// What a small node writes is there long before.
const SOON: Duration = Duration::from_secs(60);

#[test]
fn a_full_disk_refuses_what_is_new_and_nothing_else_until_there_is_room() {
    on_a_small_disk("min_free_disk = \"32MB\"\ncontainers.prewarm = []\n", "512MB", full_and_whole_again);
}

/// Runs `test` with a stopped node whose data lies on a disk of 320 MB.
fn on_a_small_disk(config: &'static str, memory: &'static str, test: fn(&mut TestNode)) {
    machine::own(move || {
        let options = Options { config: config.to_owned(), memory, ..Options::default() };
        let mut node = TestNode::start(program(), options);
        node.stop();
        let data = node.data_dir();
        let kept = data.with_file_name("kept");
        machine::run("cp", &["-a", &text(&data), &text(&kept)]);
        mount("none", &data, "tmpfs", MountFlags::empty(), c"size=320m,mode=700").expect("a tmpfs can be mounted");
        machine::run("cp", &["-a", &format!("{}/.", text(&kept)), &text(&data)]);
        test(&mut node);
        unmount(&data, UnmountFlags::empty()).expect("nobody uses it any more");
    });
}

fn full_and_whole_again(node: &mut TestNode) {
    node.start_again();
    let api = node.api();
    let reserve = node.data_dir().join("store/reserve");
    wait::until(SOON, "room to be reserved", || reserve.exists());
    let mut acknowledged = HashMap::new();
    for index in 0..20 {
        assert_eq!(put(&api, index, "before", &mut acknowledged), Some(200));
    }
    let sleeps = |ms| format!("const main = args => new Promise(done => setTimeout(() => done(args), {ms}))");
    let gated = format!("{}const main = ({{ hold }}) => hold ? gate() : {{}}", gate::NODEJS);
    for (name, code) in [("gated", gated), ("echo", sleeps(0)), ("cold", sleeps(1)), ("slow", sleeps(3000))] {
        api.put_action(name, "nodejs:default", &code, ActionOptions::default());
    }
    let before = api.invoke_to_record("echo", &json!({ "n": 0 }));

    // The node writes until it refuses, long before the disk does.
    leave(&node.data_dir(), 80 << 20);
    let mut refused = 0;
    for index in 0..400 {
        let reply = put_large(&api, index);
        match reply.status {
            200 => assert_eq!(refused, 0, "there is no more room than before"),
            _ => refused += usize::from(is_refused(&reply)),
        }
        if refused == 5 {
            break;
        }
    }
    assert_eq!(refused, 5, "80 MB were enough for all");

    // Some more for what follows, then others take everything, in a moment.
    resize(&node.data_dir(), 320 << 20);
    wait::until(SOON, "room for writes", || put_large(&api, 1000).status == 200);
    // There are two containers: two of these run, two wait.
    let accepted = occupy_containers(node, 2);
    let far = node.data_dir().join("far");
    fill(&far);
    assert!(api.put("/actions/late", &json!({})).status == 503, "the next write is refused already");
    wait::until(SOON, "the reserve to be given up", || !reserve.exists());

    // Nothing new.
    for (method, path, body) in [
        ("PUT", "/actions/late", json!({ "exec": { "kind": "nodejs:default", "code": sleeps(0) } })),
        ("PUT", "/actions/echo?overwrite=true", json!({ "parameters": [] })),
        ("PUT", "/packages/late", json!({})),
        ("POST", "/actions/echo", json!({})),
    ] {
        let reply = api.request(method, path, Some(&body)).expect("an answer");
        assert!(is_refused(&reply), "{method} {path}");
    }
    assert!(is_refused(&put_large(&api, 2000)));
    api.delete("/actions/large0").expect(200);
    // What was promised ends; what waits goes on waiting, and leaves its containers to who can use them.
    let (running, waiting) = accepted.split_at(2);
    gate::open(node);
    for id in running {
        assert_eq!(api.record(id, SOON)["response"]["success"], true);
    }
    // Reads and calls go on, on a container that is there and on a new one. Their records wait for room.
    check(&api, &acknowledged);
    let mut answered: Vec<String> = Vec::new();
    for (name, n) in [("echo", 1), ("cold", 2), ("echo", 3)] {
        let record = api.invoke(name, &json!({ "n": n })).expect(200);
        assert_eq!(record["response"]["result"], json!({ "n": n }));
        answered.push(record["activationId"].as_str().expect("an id").to_owned());
    }
    let late = wait::eventually(SOON, "a call that outlasts its caller", || {
        // It may be over before its container is there.
        let reply = api.post("/actions/slow?blocking=true&timeout=1000", &json!({}));
        assert_eq!(reply.status, 503, "{}", reply.text);
        if reply.text.contains("is still running, not yet recorded") { Ok(reply) } else { Err(reply.text) }
    });
    let stored = || api.get("/activations?count=true").expect(200)["activations"].as_u64().expect("a number");
    assert_eq!(stored(), 3);
    // Calls go on even when more records wait than may.
    let large = json!({ "text": "x".repeat(1_000_000) });
    for _ in 0..12 {
        let reply = api.post("/actions/echo?blocking=true&result=true", &large);
        assert!(reply.status == 200 && reply.text.len() > 1_000_000, "{}: {}", reply.status, reply.text.len());
    }
    wait::until(SOON, "a record to be dropped", || node.metric("node_records_dropped_total") > 0.0);
    // Whoever runs the node sees why, and can block a key.
    assert_eq!(node.metric("node_disk_short"), 1.0);
    let status = node.try_command(&["status"]);
    assert_eq!(status.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&status.stdout).contains("its disk is almost full"));
    node.command(&["user", "block", "tester"]);
    assert_eq!(api.get("/actions/echo").status, 401);
    node.command(&["user", "unblock", "tester"]);
    // With room it is as it was, without a start.
    fs::remove_file(&far).expect("the ballast can be removed");
    wait::until(SOON, "room for writes", || put_large(&api, 3000).status == 200);
    answered.push(late.headers["x-openwhisk-activation-id"].clone());
    for id in answered.iter().chain(waiting) {
        assert_eq!(api.record(id, SOON)["response"]["success"], true);
    }
    let expected =
        3 + answered.len() as u64 + waiting.len() as u64 + 12 - node.metric("node_records_dropped_total") as u64;
    wait::eventually(SOON, "a record of each", || match stored() {
        stored if stored == expected => Ok(()),
        stored => Err(format!("{stored} of {expected}")),
    });
    wait::until(SOON, "room to be reserved", || reserve.exists());

    // Killed while it is full, and started while it is.
    let waiting = occupy_containers(node, 1);
    fill(&far);
    wait::until(SOON, "the node to notice", || node.metric("node_disk_short") == 1.0);
    node.kill();
    node.start_again();
    check(&api, &acknowledged);
    assert_eq!(api.invoke("echo", &json!({ "n": 4 })).expect(200)["response"]["result"], json!({ "n": 4 }));
    assert!(is_refused(&put_large(&api, 4000)));
    fs::remove_file(&far).expect("the ballast can be removed");
    for id in &waiting {
        let response = api.record(id, SOON)["response"].clone();
        let is_lost = response["result"]["error"].as_str().is_some_and(|text| text.contains("node-under-test"));
        assert!(response["success"] == true || is_lost, "{response}");
    }
    assert_eq!(api.record(before["activationId"].as_str().expect("an id"), SOON), before);
    assert_eq!(put(&api, 0, "after", &mut acknowledged), Some(200));
    check(&api, &acknowledged);
    node.stop();
}

fn delete_and_collect(node: &mut TestNode) {
    node.start_again();
    let api = node.api();
    wait::until(SOON, "room to be reserved", || node.data_dir().join("store/reserve").exists());
    let code = |version: usize| format!("const main = () => ({{}}) // {version} {}", "x".repeat(2 << 20));
    let update = |name: &str, query: &str, code: String| {
        let without_history = json!([{ "key": "keep-versions", "value": 0 }]);
        let body = json!({ "exec": { "kind": "nodejs:default", "code": code }, "annotations": without_history });
        api.put(&format!("/actions/{name}?overwrite=true{query}"), &body).expect(200);
    };
    for version in 0..8 {
        update("redeployed", "", code(version));
    }
    api.put("/packages/p", &json!({})).expect(200);
    for name in ["p/a", "promoted", "aborted"] {
        update(name, "", "stable".to_owned());
        update(name, "&canary=10", "candidate".to_owned());
    }
    api.put("/triggers/t", &json!({})).expect(200);
    api.put_rule("r", "t", "promoted");

    leave(&node.data_dir(), 28 << 20);
    wait::until(SOON, "the node to notice", || node.metric("node_disk_short") == 1.0);
    api.post("/canaries/promoted", &json!({ "decision": "promote" })).expect(200);
    api.post("/canaries/aborted", &json!({ "decision": "abort" })).expect(200);
    for path in ["/versions/aborted", "/rules/r", "/triggers/t", "/actions/promoted", "/packages/p?force=true"] {
        api.delete(path).expect(200);
    }
    assert!(is_refused(&api.put("/triggers/t", &json!({}))));

    wait::until(SOON, "replaced code to be collected", || {
        fs::read_dir(node.data_dir().join("blobs")).expect("a folder").count() == 1
    });
    wait::until(SOON, "the disk to recover", || node.metric("node_disk_short") == 0.0);
    api.put("/triggers/t", &json!({})).expect(200);
    assert!(api.get("/actions/redeployed").expect(200)["exec"]["code"] == code(7), "the current code is kept");
    node.stop();
}

/// Stores an action whose code is a file of its own.
fn put_large(api: &Api, index: usize) -> Reply {
    let code = format!("const main = () => {index} // {}", "x".repeat(1 << 20));
    api.put(
        &format!("/actions/large{index}?overwrite=true"),
        &json!({ "exec": { "kind": "nodejs:default", "code": code } }),
    )
}

fn is_refused(reply: &Reply) -> bool {
    assert_eq!((reply.status, &reply.json()["error"]), (503, &json!(FULL)), "{}", reply.text);
    true
}

/// Accepts two activations that hold both containers at the gate, then `queued` more. Returns their ids in that order.
fn occupy_containers(node: &TestNode, queued: usize) -> Vec<String> {
    let api = node.api();
    let mut accepted: Vec<String> = (0..2).map(|_| api.fire("gated", &json!({ "hold": true }))).collect();
    gate::wait_for(node, 2);
    accepted.extend((0..queued).map(|_| api.fire("gated", &json!({}))));
    accepted
}

/// Every acknowledged action is there as it was written.
fn check(api: &Api, acknowledged: &HashMap<usize, String>) {
    for (index, code) in acknowledged {
        let action: Value = api.get(&format!("/actions/a{index}")).expect(200);
        assert_eq!(action["exec"]["code"], code.as_str(), "a{index}");
    }
}

/// Resizes the tmpfs at `disk` so that `bytes` are free. This is one step. A growing file would pass through every level
/// of free space, and the node would react to whichever it happened to see.
fn leave(disk: &Path, bytes: u64) {
    let stat = rustix::fs::statvfs(disk).expect("a disk");
    resize(disk, (stat.f_blocks - stat.f_bavail) * stat.f_frsize + bytes);
}

fn resize(disk: &Path, bytes: u64) {
    mount_remount(disk, MountFlags::empty(), format!("size={bytes}")).expect("a tmpfs can be resized");
}

fn fill_up(node: &mut TestNode) {
    node.start_again();
    let mut acknowledged = HashMap::new();
    for index in 0..20 {
        assert_eq!(put(&node.api(), index, "before", &mut acknowledged), Some(200));
    }
    let ballast = node.data_dir().join("ballast");
    fill(&ballast);

    // Refused, not lost: with 503 while it stops, and then not at all.
    let mut refused = None;
    for index in 0..100_000 {
        match put(&node.api(), index % 50, &"x".repeat(16 << 10), &mut acknowledged) {
            Some(200) => {}
            answer => {
                refused = Some(answer);
                break;
            }
        }
    }
    let answer = refused.expect("a full disk takes no writes");
    assert!(answer.is_none() || answer == Some(503), "{answer:?}");
    let status = node.ended(Duration::from_secs(60));
    assert!(!status.success(), "it ended as if nothing had happened");
    let log = node.log();
    assert!(log.contains("No space left on device"), "the cause is not told:\n{log}");

    fs::remove_file(&ballast).expect("the ballast can be removed");
    node.start_again();
    let api = node.api();
    check(&api, &acknowledged);
    api.put_action("echo", "nodejs:default", "const main = args => args", ActionOptions::default());
    assert_eq!(api.invoke_to_record("echo", &json!({ "n": 1 }))["response"]["result"], json!({ "n": 1 }));
    node.stop();
}

/// Writes an action. Its status, if there was an answer; what was acknowledged is noted, what may have been is forgotten.
fn put(api: &Api, index: usize, text: &str, acknowledged: &mut HashMap<usize, String>) -> Option<u16> {
    let code = format!("const main = () => ({{ text: '{text}' }})");
    let body = json!({ "exec": { "kind": "nodejs:default", "code": code } });
    let reply = api.request("PUT", &format!("/actions/a{index}?overwrite=true"), Some(&body)).ok();
    let status = reply.map(|reply| reply.status);
    match status {
        Some(200) => acknowledged.insert(index, code),
        _ => acknowledged.remove(&index),
    };
    status
}

/// Takes the space that is free now. It leaves the reserve, which the node may release meanwhile.
fn fill(path: &Path) {
    let mut file = File::create(path).expect("there is room yet");
    let stat = rustix::fs::fstatvfs(&file).expect("a disk");
    let mut zeros = io::repeat(0).take(stat.f_bavail * stat.f_frsize);
    if let Err(error) = io::copy(&mut zeros, &mut file) {
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }
}

fn text(path: &Path) -> String {
    path.to_str().expect("temporary folders have plain names").to_owned()
}

mod chaos {
    use super::*;

    #[test]
    fn a_member_with_a_full_disk_passes_its_queued_work_to_peers() {
        machine::own_with_disks(|| {
            let network = Network::new(3);
            let like = Options { config: format!("min_free_disk = \"64MB\"\n{}", small_node().config), ..small_node() };
            let program = program();
            let mut cluster = Cluster::start_on_disks(&network, program, 3, like, 1024);
            let (steps, api) = (Steps::new(), cluster.nodes[0].api());
            steps.put_held(&api, "blocker", LARGE);
            steps.put(&api, "queued", LARGE);
            for node in &cluster.nodes {
                node.api().fire("blocker", &json!({}));
            }
            steps.wait_for_starts("blocker", 3);
            let mut ids: Vec<String> = (0..40).map(|_| api.fire("queued", &json!({}))).collect();

            cluster.with_disks().next().expect("a node").1.fill();
            wait::until(SOON, "the node to notice", || cluster.nodes[0].metric("node_disk_short") == 1.0);
            // The full node rejects this log entry, so it can no longer know the latest version of any action.
            wait::until(SOON, "another node to lead", || cluster.leader_of("meta").is_some_and(|leader| leader != 0));
            steps.put(&cluster.nodes[1].api(), "unrelated", LARGE);
            assert_eq!(steps.starts("queued"), [""; 0], "the work must wait for memory");
            steps.release("blocker");

            steps.wait_for_starts("queued", ids.len());
            let mut started = steps.starts("queued");
            started.sort();
            ids.sort();
            assert_eq!(started, ids);
            assert_eq!(cluster.nodes[0].metric("node_disk_short"), 1.0);
        });
    }
}

mod slow {
    use super::*;

    /// What others write would fill the last of it.
    #[test]
    fn a_member_with_a_full_disk_lags_behind_and_lives() {
        machine::own_with_disks(|| {
            let network = Network::new(3);
            let like = with_config(&format!("min_free_disk = \"64MB\"\n{RELAXED}"));
            let program = program();
            let mut cluster = Cluster::start_on_disks(&network, program, 3, like, 1024);
            let body = json!({
                "exec": { "kind": "nodejs:20", "code": "function main(p) { return p }" },
                "parameters": [{ "key": "text", "value": "x".repeat(900 << 10) }],
            });
            let write = |api: &Api| api.put("/actions/work?overwrite=true", &body).status;
            // It leads, and has to leave that to others.
            let full = cluster.leader_of("meta").expect("it has settled");
            assert_eq!(write(&cluster.nodes[full].api()), 200);
            let (node, disk) = cluster.with_disks().nth(full).expect("it is there");
            let pid = node.pid();
            disk.fill();
            wait::until(SOON, "others to lead", || cluster.leader_of("meta").is_some_and(|leader| leader != full));
            let other = cluster.nodes[(full + 1) % 3].api();
            for _ in 0..150 {
                assert_eq!(write(&other), 200);
            }
            let api = cluster.nodes[full].api();
            assert!(is_refused(&api.put("/actions/late", &body)));
            assert_eq!(api.post("/actions/work?blocking=true", &json!({})).status, 200);
            cluster.with_disks().nth(full).expect("it is there").1.clear();
            assert_eq!(cluster.nodes[full].different_copies(), [Value::Null; 0]);
            assert_eq!(cluster.nodes[full].pid(), pid, "it ended");
            assert_eq!(write(&api), 200);
        });
    }

    #[test]
    fn a_full_disk_that_nobody_watches_ends_the_node_and_loses_nothing_that_was_acknowledged() {
        on_a_small_disk("min_free_disk = \"0MB\"\ncontainers.prewarm = []\n", "2GB", fill_up);
    }

    #[test]
    fn a_short_disk_accepts_deletions_and_recovers_by_collecting_replaced_code() {
        on_a_small_disk("min_free_disk = \"32MB\"\ncontainers.prewarm = []\n", "512MB", delete_and_collect);
    }
}
