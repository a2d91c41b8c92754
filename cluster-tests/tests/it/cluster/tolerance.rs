//! A cluster says which failures it survives, and keeps that tolerance as nodes come and go.

use cluster_tests::{
    cluster::{Cluster, RELAXED, TOKEN, with_config},
    node::{Options, TestNode, free_address, program},
    wait,
};
use rustix::process::Signal;
use serde_json::json;

use super::fixture::*;
use crate::state;

/// Unlike [`Cluster::start`], this waits for nothing but `/ready`.
fn bootstrap() -> [TestNode; 3] {
    let addresses = [(); 3].map(|()| free_address().to_string());
    let all = addresses.join(",");
    let mut nodes = [0, 1, 2].map(|at| {
        let arguments = ["--cluster-addr", &addresses[at], "--join", &all, "--token", TOKEN, "--bootstrap-expect", "3"];
        let (name, arguments) = (format!("n{}", at + 1), arguments.map(str::to_owned).to_vec());
        TestNode::new(program(), Options { name, arguments, ..with_config(RELAXED) })
    });
    nodes.iter_mut().for_each(TestNode::launch);
    nodes.iter_mut().for_each(TestNode::wait_ready);
    nodes
}

#[test]
fn a_ready_cluster_survives_its_founder_and_says_that_no_other_node_can_stop() {
    let mut nodes = bootstrap();
    let founder = nodes.iter().position(|node| node.status()["node"] == 1).unwrap();
    nodes.swap(0, founder);
    let [mut first, mut second, last] = nodes;
    first.kill();
    let refusal = last.try_command(&["node", "can-stop"]);
    wait::until(TIMEOUT, "all five groups to have a new leader", || {
        let status = last.status();
        let led = status["groups"].as_array().unwrap().iter().filter(|group| group["leader"].as_u64() > Some(1));
        led.count() == 5 && status["tolerated_failures"] == 0
    });
    assert_eq!(refusal.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refusal.stderr).contains(&format!("start n{} first", founder + 1)), "{refusal:?}");

    let ready = |query: &str| last.api().get(&format!("//ready?{query}")).status;
    assert_eq!(["quorum", "quorum=maybe"].map(ready), [200, 400]);
    second.kill();
    wait::until(TIMEOUT, "the quorum to be missed", || ready("quorum") == 503);
    assert_eq!(["", "quorum=false", "quorum=true"].map(ready), [200, 200, 503]);
}

#[test]
fn a_stopping_node_hands_over_its_data_unless_fewer_than_three_would_remain() {
    let mut cluster =
        Cluster::start_like(program(), 4, with_config(&format!("{RELAXED}[cluster]\nleave_on_stop = true\n")));
    let mut leaving = cluster.nodes.remove(cluster.leader_of("meta").unwrap());
    leaving.stop();
    let node = &mut cluster.nodes[0];
    assert!(node.command(&["node", "can-stop"]).ends_with("can stop safely"));
    assert!(node.command(&["status"]).contains("any 1 node can fail"));

    node.signal(Signal::TERM);
    assert_eq!(node.ended(TIMEOUT).code(), Some(1));
    assert!(node.log().contains("it is still a member"));
    node.start_again();
    node.api().put("/packages/after", &json!({})).expect(200);

    leaving.start_again();
    assert_eq!(leaving.status()["node"], 5, "a node that has left joins as a new member");
}

#[test]
fn a_cluster_that_gains_zones_survives_its_largest_one_and_does_without_the_evicted_nodes() {
    let in_zone_a = vec![("WHISP_ZONE", "a".to_owned())];
    let config = format!("{RELAXED}[cluster]\nevict_after = '4s'\n");
    let mut cluster = Cluster::start_like(program(), 2, Options { environment: in_zone_a, ..with_config(&config) });
    cluster.nodes[0].api().put(&state::at("k"), &json!(1)).expect(200);
    join_with(&mut cluster, &[("WHISP_ZONE", "b")]);
    cluster.settle();
    assert!(cluster.nodes[0].command(&["status"]).contains("these zones must not fail: a\n"));
    (0..2).for_each(|_| join_with(&mut cluster, &[("WHISP_ZONE", "c")]));
    cluster.settle();
    assert_eq!(cluster.nodes[2].status()["tolerated_zones"], json!(["a", "b", "c"]));

    cluster.nodes[..2].iter_mut().for_each(TestNode::kill);
    let node = &cluster.nodes[2];
    wait::until(TIMEOUT, "the eviction", || members(node, "evicted") == [true, true, false, false, false]);
    assert_eq!(node.api().get(&state::at("k")).expect(200), 1);
    node.command(&["cluster", "verify"]);
    let rotation = node.try_command(&["token", "rotate"]);
    let warnings = String::from_utf8_lossy(&rotation.stderr);
    assert!(rotation.status.success() && warnings.contains("the evicted node n2 is locked out"), "{rotation:?}");

    cluster.nodes[3..].iter_mut().for_each(TestNode::kill);
    await_problem(&cluster.nodes[2], "no_quorum", &format!("{} holds tester", cluster.shard_of("tester")));
}

mod slow {
    use super::*;
    use crate::upgrade::fixture::Fixture;

    #[test]
    fn nodes_are_replaced_one_after_another_before_the_upgrade_is_finalized() {
        let options = with_config(&format!("{RELAXED}[cluster]\nevict_after = '4s'\n"));
        let mut cluster = Fixture::of_level(1).opened_with(options).start_cluster();
        cluster.shards = cluster.nodes[0].status()["preferred_leaders"].as_object().unwrap().len();
        (0..2).for_each(|_| cluster.join());
        for at in [1, 2] {
            cluster.join();
            cluster.settle();
            cluster.nodes[at].kill();
            cluster.settle();
        }
    }

    #[test]
    fn evicted_nodes_stop_voting_and_vote_again_when_they_return() {
        let mut cluster =
            Cluster::start_like(program(), 5, with_config(&format!("{RELAXED}[cluster]\nevict_after = '4s'\n")));
        for at in [3, 4] {
            cluster.nodes[at].kill();
            cluster.settle();
        }
        for node in &cluster.nodes[..3] {
            node.command(&["node", "can-stop"]);
        }
        for node in &mut cluster.nodes[3..] {
            node.start_again();
        }
        cluster.settle();
    }
}
