use std::{process::Command, thread, time::Duration};

use cluster_tests::{
    chaos::lost_with,
    client::ActionOptions,
    cluster::Cluster,
    machine,
    network::{Link, Network},
    node::{Options, TestNode, program},
    servers::{Signal, run},
    wait,
};
use raft_store::mistakes::{Mistake, VARIABLE};
use serde_json::{Value, json};

use super::fixture::{ACTION, CONTAINERS, Gate, KeyedCalls, deploy, options, running_node, start_cluster};
use crate::retries::fixture::{TIMEOUT, put};

#[test]
fn keys_run_on_all_nodes_including_one_without_a_replica() {
    let cluster = start_cluster(4);
    let shard = cluster.shard_of("tester");
    let outsider = cluster.nodes.iter().find(|node| !node.holds(&shard)).expect("a shard has three replicas");
    for entry in [&cluster.nodes[shard_leader(&cluster)], outsider] {
        let mut keys = keys(4 * CONTAINERS);
        let first: Vec<Gate> = keys.iter_mut().map(|calls| calls.add_held(entry)).collect();
        let second: Vec<Gate> = keys.iter_mut().map(|calls| calls.add_held(entry)).collect();
        for node in &cluster.nodes {
            keys.iter_mut().for_each(|calls| calls.add(node, 1));
        }
        // The first calls are unblocked by their acceptance, and the second by their predecessors.
        for (starts, gates) in [(1, &first), (2, &second)] {
            keys.iter().for_each(|calls| calls.wait_for_starts(starts));
            wait_until_each_node_runs(&cluster, ACTION, CONTAINERS);
            gates.iter().for_each(Gate::open);
        }
        for calls in &keys {
            calls.assert_ran_in_order(outsider);
        }
    }
}

#[test]
fn the_order_survives_the_kill_of_the_shards_leader() {
    let mut cluster = start_cluster(3);
    let mut keys = keys(3 * CONTAINERS);
    let gates: Vec<Gate> = keys.iter_mut().map(|calls| calls.add_held(&cluster.nodes[0])).collect();
    for node in &cluster.nodes {
        keys.iter_mut().for_each(|calls| calls.add(node, 10));
    }
    wait_until_each_node_runs(&cluster, ACTION, CONTAINERS);
    let leader = shard_leader(&cluster);

    // The leader dies while it delivers successors to all nodes, and takes the shard back while they go on.
    gates.iter().for_each(Gate::open);
    keys[0].wait_for_starts(3);
    cluster.nodes[leader].kill();
    keys[0].wait_for_starts(15);
    cluster.nodes[leader].start_again();

    for calls in &keys {
        calls.assert_ran_in_order(&cluster.nodes[leader]);
    }
    assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);
}

#[test]
fn a_lost_call_without_a_retry_policy_releases_its_key() {
    let mut cluster = Cluster::start_like(program(), 3, options());
    cluster.nodes[0].api().put_action(ACTION, "nodejs:20", "echo", ActionOptions::default());
    let (calls, _never_opened) = blocked_calls(&cluster.nodes[0]);

    let victim = running_node(&cluster);
    cluster.nodes[victim].kill();

    let records = calls.assert_ran_in_order(&cluster.nodes[(victim + 1) % 3]);
    assert_eq!(records[0]["response"]["result"]["error"], lost_with(victim));
}

#[test]
fn a_node_that_is_cut_off_neither_starts_a_successor_nor_releases_the_key() {
    machine::own(|| {
        let network = Network::new(3);
        let cluster = Cluster::start_on(&network, program(), 3, options());
        deploy(&cluster.nodes[0], 1);
        let entry = &cluster.nodes[shard_leader(&cluster)];
        let mut calls = KeyedCalls::new("key");
        let first = calls.add_held(entry);
        let second = calls.add_held(entry);
        calls.add(entry, 5);
        calls.wait_for_starts(1);

        // The first attempt ends on the isolated node. The majority retries it and starts the second call.
        let victim = running_node(&cluster);
        network.set_all(victim + 1, Link { is_cut: true, ..Link::default() });
        first.open();
        calls.wait_for_starts(3);

        // The late result must not release the key, which the second call holds.
        network.heal();
        cluster.settle();
        let healed = &cluster.nodes[victim];
        wait::until(TIMEOUT, "the node to accept work again", || {
            healed.api().post(&format!("/actions/{ACTION}"), &json!({})).status == 202
        });
        calls.add(healed, 5);
        second.open();

        let records = calls.assert_ran_in_order(healed);
        assert_eq!(records[0]["response"]["result"]["error"], lost_with(victim));
        assert_eq!(healed.different_copies(), [Value::Null; 0]);
    });
}

#[test]
fn a_key_leaves_a_drained_node_after_its_running_call() {
    let cluster = start_cluster(3);
    let mut calls = KeyedCalls::new("key");
    let first = calls.add_held(&cluster.nodes[0]);
    let second = calls.add_held(&cluster.nodes[0]);
    calls.wait_for_starts(1);

    let drained = running_node(&cluster);
    cluster.drain(drained);
    calls.add(&cluster.nodes[drained], 5);
    first.open();
    calls.wait_for_starts(2);
    cluster.nodes[drained].command(&["node", "drain", "--wait", "--timeout", "60"]);
    assert_ne!(running_node(&cluster), drained);
    second.open();

    assert_none_failed(&calls.assert_ran_in_order(&cluster.nodes[drained]));
}

#[test]
fn a_key_goes_on_elsewhere_while_a_stopping_node_finishes_a_long_action() {
    let mut cluster = start_cluster(3);
    let api = cluster.nodes[0].api();
    let one_per_node = ActionOptions { memory_mb: Some(512), timeout_ms: Some(300_000), ..ActionOptions::default() };
    api.put_action("long", "nodejs:20", "echo", one_per_node);
    let long = Gate::closed();
    let arguments = json!({ "simulate": { "until": long.path() } });
    let long_ids: Vec<String> = cluster.nodes.iter().map(|node| node.api().fire("long", &arguments)).collect();
    wait_until_each_node_runs(&cluster, "long", 1);
    let (calls, first) = blocked_calls(&cluster.nodes[0]);

    let stopping = running_node(&cluster);
    let survivor = (stopping + 1) % 3;
    cluster.nodes[stopping].signal(Signal::TERM);
    // Nothing shows when the node stops scheduling. Until then, it would forward the successor as a drained node does.
    thread::sleep(Duration::from_secs(5));
    first.open();
    assert_none_failed(&calls.assert_ran_in_order(&cluster.nodes[survivor]));
    assert_eq!(cluster.nodes[stopping].busy("long"), 1);

    long.open();
    assert!(cluster.nodes[stopping].ended(TIMEOUT).success());
    let api = cluster.nodes[survivor].api();
    let long_records: Vec<Value> = long_ids.iter().map(|id| api.record(id, TIMEOUT)).collect();
    assert_none_failed(&long_records);
}

#[test]
fn the_order_survives_a_graceful_restart_of_a_single_node() {
    let mut node = TestNode::start(program(), options());
    deploy(&node, 1);
    let (mut calls, first) = blocked_calls(&node);

    node.signal(Signal::TERM);
    wait::until(TIMEOUT, "the node to refuse work", || {
        node.api().post(&format!("/actions/{ACTION}"), &json!({})).status == 503
    });
    first.open();
    assert!(node.ended(TIMEOUT).success());
    node.start_again();
    calls.add(&node, 2);

    assert_none_failed(&calls.assert_ran_in_order(&node));
}

#[test]
fn the_order_survives_the_kill_of_a_single_node() {
    check_kill_of_a_single_node(options());
}

#[test]
#[should_panic(expected = "started out of order")]
fn a_retry_that_loses_its_place_is_found() {
    let environment = vec![(VARIABLE, format!("{:?}", Mistake::RetryReleasesOrderingKey))];
    check_kill_of_a_single_node(Options { environment, ..options() });
}

fn check_kill_of_a_single_node(options: Options) {
    let mut node = TestNode::start(program(), options);
    // The backoff gives the later calls time to overtake the retry.
    put(&node.api(), ACTION, json!({ "max": 1, "backoff": "3s" }), json!({}));
    let (mut calls, first) = blocked_calls(&node);

    node.kill();
    node.start_again();
    calls.add(&node, 2);
    first.open();

    let records = calls.assert_ran_in_order(&node);
    assert_eq!(records[0]["response"]["status"], "whisk internal error");
}

#[test]
fn a_new_version_waits_for_the_running_call_of_the_old_one() {
    let cluster = start_cluster(3);
    let (mut calls, first) = blocked_calls(&cluster.nodes[0]);

    deploy(&cluster.nodes[1], 2);
    calls.add(&cluster.nodes[1], 2);
    cluster.nodes[2].api().delete(&format!("/actions/{ACTION}")).expect(200);
    deploy(&cluster.nodes[2], 3);
    calls.add(&cluster.nodes[2], 2);
    // The new version has a warm container, which the blocked calls must not use yet.
    let mut other = KeyedCalls::new("other");
    other.add(&cluster.nodes[2], 2);
    other.assert_ran_in_order(&cluster.nodes[2]);
    first.open();

    let records = calls.assert_ran_in_order(&cluster.nodes[0]);
    let versions: Vec<&Value> = records.iter().map(|record| &record["response"]["result"]["version"]).collect();
    assert_eq!(versions, [1, 3, 3, 3, 3, 3, 3, 3, 3, 3]);
}

#[test]
fn the_order_survives_backup_and_restore() {
    let mut old = start_cluster(3);
    // With more keys than containers, the oldest call of some is running and that of the others is queued.
    let mut keys = keys(3 * CONTAINERS + 2);
    let gates: Vec<Gate> = keys.iter_mut().map(|calls| calls.add_held(&old.nodes[0])).collect();
    for node in &old.nodes {
        keys.iter_mut().for_each(|calls| calls.add(node, 2));
    }
    wait_until_each_node_runs(&old, ACTION, CONTAINERS);

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    old.nodes[1].command(&["cluster", "backup", backup.to_str().unwrap()]);
    old.nodes.iter_mut().for_each(TestNode::kill);
    let mut new = Cluster::begin_like(program(), options(), old.nodes[0].key(), |data_dir| {
        run(Command::new(program()).args(["cluster", "restore"]).arg(&backup).arg("--data-dir").arg(data_dir), b"");
    });
    new.join();
    new.settle();
    assert_eq!(new.nodes[0].different_copies(), [Value::Null; 0]);
    keys.iter_mut().for_each(|calls| calls.add(&new.nodes[1], 2));
    gates.iter().for_each(Gate::open);

    for calls in &keys {
        calls.assert_ran_in_order(&new.nodes[0]);
    }
}

fn keys(count: usize) -> Vec<KeyedCalls> {
    (0..count).map(|number| KeyedCalls::new(&format!("key-{number}"))).collect()
}

/// One running call, and five that wait for it.
fn blocked_calls(node: &TestNode) -> (KeyedCalls, Gate) {
    let mut calls = KeyedCalls::new("key");
    let first = calls.add_held(node);
    calls.add(node, 5);
    calls.wait_for_starts(1);
    (calls, first)
}

fn shard_leader(cluster: &Cluster) -> usize {
    let shard = cluster.shard_of("tester");
    wait::eventually(TIMEOUT, "a leader", || cluster.leader_of(&shard).ok_or("there is none"))
}

#[track_caller]
fn wait_until_each_node_runs(cluster: &Cluster, action: &str, count: usize) {
    wait::eventually(TIMEOUT, &format!("each node to run {count} of {action}"), || {
        let busy: Vec<u64> = cluster.nodes.iter().map(|node| node.busy(action)).collect();
        if busy.iter().all(|busy| *busy == count as u64) { Ok(()) } else { Err(format!("{busy:?}")) }
    });
}

#[track_caller]
fn assert_none_failed(records: &[Value]) {
    for record in records {
        assert_eq!(record["response"]["success"], true, "{record}");
    }
}
