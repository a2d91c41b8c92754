//! A node behind a slow link gets entries, snapshots and code, and gets them once.

use std::time::{Duration, Instant};

use cluster_tests::{
    cluster::{Cluster, RELAXED, with_config},
    machine,
    network::Network,
    node::{TestNode, program},
    wait,
};
use rand::RngCore;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::fixture::{COMPUTE, set_variables};
use crate::state;

const RECORD_BYTES: usize = 500_000;
const DEADLINE: Duration = Duration::from_secs(60);

fn random_text(bytes: usize) -> String {
    let mut random = vec![0; bytes / 2];
    rand::rng().fill_bytes(&mut random);
    hex::encode(random)
}

fn received(node: &TestNode) -> usize {
    node.metric("whisp_peer_received_bytes_total") as usize
}

/// Three nodes, of which the third is stopped.
fn start(network: &Network) -> Cluster {
    let mut cluster = Cluster::start_on(network, program(), 3, with_config(RELAXED));
    cluster.nodes[2].stop();
    cluster
}

fn write_records(node: &TestNode, bytes: usize) {
    let argument = json!({ "text": random_text(RECORD_BYTES) });
    for _ in 0..bytes / RECORD_BYTES {
        node.api().post("//api/v1/namespaces/whisk.system/actions/utils/echo?blocking=true", &argument).expect(200);
    }
}

/// Waits until the third node has applied the tester's shard, and checks that it received its `bytes` only once.
fn assert_catches_up(cluster: &Cluster, bytes: usize) {
    let shard = cluster.shard_of("tester");
    let index = |node: &TestNode, field: &str| {
        let groups: Vec<Value> = serde_json::from_value(node.status()["groups"].take()).unwrap();
        groups.iter().find(|group| group["group"] == shard).and_then(|group| group[field].as_u64())
    };
    let (goal, far) = (index(&cluster.nodes[0], "last_log").unwrap(), &cluster.nodes[2]);
    wait::until(DEADLINE, "the node to catch up", || {
        assert!(received(far) < bytes * 3 / 2, "it has missed {bytes} bytes, and received {}", received(far));
        index(far, "applied") >= Some(goal)
    });
    assert!(received(far) > bytes - RECORD_BYTES, "it has missed {bytes} bytes, and received {}", received(far));
}

#[test]
fn a_node_catches_up_although_one_append_outlasts_the_timeout() {
    const MISSED: usize = 2_000_000;
    machine::own(|| {
        let network = Network::new(3);
        let mut cluster = start(&network);
        write_records(&cluster.nodes[0], MISSED);
        network.limit_bandwidth(3, 5_000_000);
        cluster.nodes[2].start_again();
        assert_catches_up(&cluster, MISSED);
    });
}

#[test]
fn a_stopping_voter_waits_for_the_one_that_must_replace_it() {
    machine::own(|| {
        let network = Network::new(3);
        let mut cluster = start(&network);
        write_records(&cluster.nodes[0], 20_000_000);
        // At this rate the node needs over 30 s, so it does not catch up until the limit is lifted.
        network.limit_bandwidth(3, 5_000_000);
        cluster.nodes[2].start_again();
        let [staying, stopping, behind] = &mut cluster.nodes[..] else { panic!("three nodes") };
        let caught_up = || behind.api().get("//ready?caught-up").status;
        assert_eq!(caught_up(), 503);

        stopping.signal(Signal::TERM);
        wait::until(DEADLINE, "the wait", || stopping.log().contains("waiting for n3 to catch up"));
        staying.api().put(&state::at("k"), &json!(1)).expect(200);
        assert!(stopping.runs());
        network.heal();
        assert!(stopping.ended(DEADLINE).success());
        staying.api().put(&state::at("k"), &json!(2)).expect(200);
        wait::until(DEADLINE, "the node to say that it has caught up", || caught_up() == 200);
    });
}

/// Commits take twice a write's timeout. Further copies would keep the link saturated for good.
#[test]
fn records_wait_for_a_leader_behind_a_slow_link_instead_of_being_sent_again() {
    const BURST: usize = 2_500_000;
    machine::own(|| {
        let network = Network::new(4);
        let mut cluster = Cluster::start_on(&network, program(), 3, with_config(RELAXED));
        let compute = cluster.add_stopped_on(&network.hosts()[3]);
        set_variables(compute, &[COMPUTE]);
        compute.start_again();
        for is_compute in [false, true] {
            let index =
                wait::eventually(DEADLINE, "a leader", || cluster.leader_of(&cluster.shard_of("tester")).ok_or("none"));
            let (leader, writer) =
                (&cluster.nodes[index], &cluster.nodes[if is_compute { 3 } else { (index + 1) % 3 }]);
            network.limit_bandwidth(index + 1, 10_000_000);
            let before = received(leader);
            write_records(writer, BURST);
            let mut last = (before, Instant::now());
            wait::until(DEADLINE, "the burst to end", || {
                let now = received(leader);
                assert!(now - before < 3 * BURST, "the leader received {} of {BURST} bytes", now - before);
                if now > last.0 + RECORD_BYTES / 2 {
                    last = (now, Instant::now());
                }
                now - before >= BURST && last.1.elapsed() > Duration::from_secs(4)
            });
            network.heal();
        }
    });
}

mod slow {
    use cluster_tests::{client::ActionOptions, network::Link};

    use super::*;

    #[test]
    fn a_snapshot_continues_after_its_connection_fails() {
        const MISSED: usize = 75_000_000;
        machine::own(|| {
            let network = Network::new(3);
            let mut cluster = start(&network);
            write_records(&cluster.nodes[0], MISSED);
            network.limit_bandwidth(3, 50_000_000);
            cluster.nodes[2].start_again();
            let far = &cluster.nodes[2];
            wait::until(DEADLINE, "most of the snapshot", || received(far) > MISSED * 6 / 10);
            network.set_all(3, Link { is_cut: true, ..Link::default() });
            let bulk = r#"whisp_peer_connections{lane="bulk"}"#;
            let open = || cluster.nodes[..2].iter().map(|node| node.metric(bulk)).sum::<f64>();
            let before = open();
            wait::until(DEADLINE, "its connection to fail", || open() < before);
            network.heal();
            assert_catches_up(&cluster, MISSED);
            assert_eq!(far.log().matches("receiving a snapshot").count(), 1);
            assert_eq!(far.different_copies(), [Value::Null; 0]);
        });
    }

    #[test]
    fn code_travels_both_ways_although_one_part_outlasts_the_timeout() {
        const CODE: usize = 1_200_000;
        machine::own(|| {
            let network = Network::new(3);
            let mut cluster = start(&network);
            let put = |node: &TestNode, name| {
                node.api().put_action(name, "nodejs:default", &random_text(CODE), ActionOptions::default());
            };
            put(&cluster.nodes[0], "missed");
            network.limit_bandwidth(3, 1_500_000);
            cluster.nodes[2].start_again();
            let far = &cluster.nodes[2];
            let action = far.api().get("/actions/missed").expect(200);
            assert_eq!(action["exec"]["code"].as_str().map(str::len), Some(CODE));
            put(far, "uploaded");
        });
    }
}
