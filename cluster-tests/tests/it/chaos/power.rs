//! The power fails for all nodes at once: what was acknowledged is there when it is back.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Mutex, PoisonError},
    thread,
    time::Duration,
};

use cluster_tests::{
    cluster::{Cluster, RELAXED, with_config},
    machine::{self, Disk},
    node::{Options, TestNode, program},
    wait,
};
use raft_store::mistakes::{Mistake, VARIABLE};
use serde_json::json;

/// Acknowledged actions, and accepted activations, before the power is cut.
const WRITES: usize = 50;
const RECOVERY: Duration = Duration::from_secs(60);
/// What a member of a cluster says after its next start only if its disk has lost what was durable: it refuses to start, or
/// knows nothing of the cluster that it is in.
const DAMAGES: [&str; 2] = ["is damaged", "waiting for the leader to replicate the cluster state"];

#[test]
fn what_was_acknowledged_survives_a_power_cut_of_all_nodes() {
    machine::own_with_disks(|| cut_power_of_all(Vec::new()));
}

#[test]
fn nodes_that_do_not_sync_are_found() {
    machine::own_with_disks(|| {
        let mistake = vec![(VARIABLE, format!("{:?}", Mistake::NoSync))];
        let outcome = catch_unwind(AssertUnwindSafe(|| cut_power_of_all(mistake)));
        let failure = outcome.expect_err("nothing was lost without a sync: the power cut is none");
        let text = failure.downcast_ref::<String>().cloned().unwrap_or_default();
        // Not that it took too long, which may be the machine's fault.
        let losses = ["are lost", "has lost its data", "the record of"];
        assert!(losses.iter().any(|loss| text.contains(loss)), "it failed, but lost nothing: {text}");
    });
}

/// # Panics
/// If anything is missing, or nodes do not start.
fn cut_power_of_all(environment: Vec<(&'static str, String)>) {
    let disk = Disk::new(1024);
    let like = Options { environment, disk: Some(disk.path()), ..with_config(RELAXED) };
    let mut cluster = Cluster::start_like(program(), 3, like);
    let body = json!({ "exec": { "kind": "nodejs:20", "code": "x" } });
    cluster.nodes[0].api().put("/actions/work", &body).expect(200);
    let (stored, accepted) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    let add = |list: &Mutex<Vec<String>>, one: String| list.lock().unwrap_or_else(PoisonError::into_inner).push(one);
    thread::scope(|scope| {
        let mut writers = Vec::new();
        for (number, node) in cluster.nodes.iter().enumerate() {
            let (api, body, stored, accepted) = (node.api(), &body, &stored, &accepted);
            let writer = scope.spawn(move || {
                for count in 0.. {
                    let path = format!("/actions/a{number}-{count}");
                    match api.request("PUT", &path, Some(body)) {
                        Ok(reply) if reply.status == 200 => add(stored, path),
                        _ => return,
                    }
                    match api.request("POST", "/actions/work", Some(&json!({}))) {
                        Ok(reply) if reply.status == 202 => add(accepted, reply.activation_id()),
                        _ => return,
                    }
                }
            });
            writers.push(writer);
        }
        wait::until(RECOVERY, "enough acknowledged writes", || {
            let enough = accepted.lock().unwrap_or_else(PoisonError::into_inner).len() >= WRITES;
            enough || writers.iter().all(|writer| writer.is_finished())
        });
        disk.cut_power();
        // They notice, and end, or would go on without a disk.
        cluster.nodes.iter().for_each(|node| node.signal(rustix::process::Signal::KILL));
    });
    for node in &mut cluster.nodes {
        node.ended(RECOVERY);
    }
    disk.restore_power();
    start_all(&mut cluster.nodes);

    let api = cluster.nodes[0].api();
    let (stored, accepted) = (stored.into_inner().unwrap_or_default(), accepted.into_inner().unwrap_or_default());
    assert!(accepted.len() >= WRITES, "all writers failed before the power cut, after {} writes", accepted.len());
    let lost: Vec<&String> = stored.iter().filter(|path| api.get(path).status != 200).collect();
    assert!(lost.is_empty(), "{} of {} actions are lost: {lost:?}", lost.len(), stored.len());
    accepted.iter().for_each(|id| drop(api.record(id, RECOVERY)));
    println!("{} actions and {} activations survived", stored.len(), accepted.len());
}

/// # Panics
/// If one has lost its data, or they do not serve.
fn start_all(nodes: &mut [TestNode]) {
    let said: Vec<usize> = nodes.iter().map(|node| node.log().len()).collect();
    nodes.iter_mut().for_each(TestNode::launch);
    wait::until(RECOVERY, "all nodes to serve", || {
        // Each waits for the others, whichever of them it is.
        for (node, said) in nodes.iter().zip(&said) {
            let log = node.log();
            let mut lines = log.get(*said..).unwrap_or_default().lines();
            let damage = lines.find(|line| DAMAGES.iter().any(|damage| line.contains(damage)));
            assert!(damage.is_none(), "a node has lost its data: {damage:?}");
        }
        let ready = |node: &TestNode| node.api().request("GET", "//ready", None);
        nodes.iter().all(|node| ready(node).is_ok_and(|reply| reply.status == 200))
    });
}
