//! Idle shards stop their timers and batch their heartbeats, and still replace a leader that fails.

use std::time::Duration;

use cluster_tests::{
    client::ActionOptions,
    cluster::{Cluster, RELAXED, with_config},
    machine,
    network::{Link, Network},
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(120);
const CUT: Link = Link { is_cut: true, loss: 0.0, delay: Duration::ZERO };

fn total(nodes: &[TestNode], metric: &str) -> f64 {
    nodes.iter().map(|node| node.metric(metric)).sum()
}

#[track_caller]
fn wait_for_quiescence(nodes: &[TestNode], shards: usize) {
    for node in nodes {
        wait::eventually(TIMEOUT, "all replicas of a node to quiesce", || {
            let quiescent = node.metric("whisp_raft_quiescent_shards") as usize;
            if quiescent == shards { Ok(()) } else { Err(format!("{quiescent} have")) }
        });
    }
}

/// Waits until `observer` sees another leader of `group` than `former`.
#[track_caller]
fn wait_for_successor(observer: &TestNode, group: &str, former: &Value) {
    wait::eventually(TIMEOUT, "a new leader", || {
        let status = observer.status();
        let report = status["groups"].as_array().into_iter().flatten().find(|report| report["group"] == group);
        let leader = report.map_or(&Value::Null, |report| &report["leader"]);
        if leader.is_null() || leader == former { Err(format!("the leader is {leader}")) } else { Ok(()) }
    });
}

#[track_caller]
fn assert_accepts_work(node: &TestNode) {
    let api = node.api();
    // The session and the read lease may still be recovering.
    let id = wait::eventually(TIMEOUT, "an invocation to be accepted", || {
        let reply = api.post("/actions/hello", &json!({}));
        if reply.status == 202 { Ok(reply.activation_id()) } else { Err(reply.text) }
    });
    assert_eq!(api.record(&id, TIMEOUT)["activationId"], id);
}

#[test]
fn a_quiescent_leader_that_is_partitioned_or_killed_is_replaced_without_a_request() {
    machine::own(|| {
        let network = Network::new(3);
        let mut cluster = Cluster::start_on(&network, program(), 3, with_config(RELAXED));
        cluster.nodes[0].api().put_action("hello", "nodejs:default", "main = () => ({})", ActionOptions::default());
        let shard = cluster.shard_of("tester");
        for is_partition in [true, false] {
            wait_for_quiescence(&cluster.nodes, 4);
            let leader = wait::eventually(TIMEOUT, "a leader", || cluster.leader_of(&shard).ok_or("there is none"));
            let former = cluster.nodes[leader].status()["node"].take();
            let others = [(leader + 1) % 3, (leader + 2) % 3];
            if is_partition {
                for other in others {
                    // Hosts are numbered from 1.
                    network.set(leader + 1, other + 1, CUT);
                    network.set(other + 1, leader + 1, CUT);
                }
            } else {
                cluster.nodes[leader].kill();
            }
            wait_for_successor(&cluster.nodes[others[0]], &shard, &former);
            assert_accepts_work(&cluster.nodes[others[0]]);
            network.heal();
        }
    });
}

mod slow {
    use super::*;

    #[test]
    fn idle_shards_keep_their_leaders_with_one_message_per_peer() {
        const SHARDS: usize = 12;
        // Twenty heartbeat intervals, which is longer than any election timeout.
        const WINDOW: f64 = (20 * 2 * SHARDS) as f64;
        let like = with_config(&RELAXED.replace("shards = 4", &format!("shards = {SHARDS}")));
        let mut cluster = Cluster::begin_like(program(), like, "", |_| {});
        cluster.join();
        cluster.join();
        let nodes = &cluster.nodes;
        let counts = || {
            ["whisp_raft_batched_heartbeats_total", "whisp_raft_heartbeat_batches_total", "whisp_raft_term"]
                .map(|metric| total(nodes, metric))
        };
        // Leadership moves for a while after nodes have joined.
        wait::eventually(TIMEOUT, "a window without elections", || {
            wait_for_quiescence(nodes, SHARDS);
            let before = counts();
            let after = wait::eventually(TIMEOUT, "batched heartbeats", || {
                Some(counts()).filter(|now| now[0] - before[0] >= WINDOW).ok_or("too few")
            });
            let [heartbeats, batches, elections] = [0, 1, 2].map(|index| after[index] - before[index]);
            let summary = format!("{heartbeats} heartbeats in {batches} messages, {elections} new terms");
            println!("{summary}");
            // Each node leads four shards, so full batches have four heartbeats.
            if elections == 0.0 && heartbeats >= 3.0 * batches { Ok(()) } else { Err(summary) }
        });
    }
}
