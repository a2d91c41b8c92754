//! A node that has left through `cluster.leave_on_stop` returns, and one that an operator has removed does not.

use std::fs;

use cluster_tests::{
    cluster::{Cluster, RELAXED, TOKEN, with_config},
    node::{Options, TestNode, free_address, program},
    wait,
};
use rustix::process::Signal;
use serde_json::json;

use super::fixture::*;

fn config() -> String {
    format!("cluster.leave_on_stop = true\n{RELAXED}")
}

/// Four nodes, of which the first has founded the cluster without `--join`.
fn start() -> [TestNode; 4] {
    let addresses = [(); 4].map(|()| free_address().to_string());
    [0, 1, 2, 3].map(|at| {
        let mut arguments = ["--cluster-addr", &addresses[at], "--token", TOKEN].map(str::to_owned).to_vec();
        arguments.extend((at > 0).then(|| format!("--join={}", addresses[0])));
        let options = Options { name: format!("n{}", at + 1), arguments, ..with_config(&config()) };
        TestNode::start_without_user(program(), options)
    })
}

/// A rotation is refused until the replicas of removed nodes have moved.
fn rotate(node: &TestNode) -> String {
    wait::until(TIMEOUT, "the rotation", || node.try_command(&["token", "rotate"]).status.success());
    node.command(&["token"])
}

fn kill_once_removed(node: &mut TestNode, witness: &TestNode) {
    wait::until(TIMEOUT, "every group to do without it", || node.try_command(&["node", "can-stop"]).status.success());
    node.signal(Signal::TERM);
    wait::until(TIMEOUT, "the removal", || members(witness, "id").len() == 3);
    node.kill();
}

#[test]
fn a_founder_that_dies_while_leaving_rejoins_with_the_rotated_token() {
    let [founder, witness, ..] = &mut start();
    rotate(founder);
    kill_once_removed(founder, witness);
    founder.start_again();
    assert_eq!(members(founder, "id"), [2, 3, 4, 5]);
}

mod slow {
    use super::*;

    #[test]
    fn a_node_that_has_missed_a_rotation_asks_for_the_new_token_and_rejoins_with_it() {
        let [witness, .., node] = &mut start();
        kill_once_removed(node, witness);
        node.set_argument("--token", &rotate(witness));
        node.start_again();

        node.stop();
        let token = rotate(witness);
        node.launch();
        assert_eq!(node.ended(TIMEOUT).code(), Some(1));
        assert!(node.log().contains("if it was rotated after this node left, set --token"));
        node.set_argument("--token", &token);
        node.start_again();
        assert_eq!(members(node, "id"), [1, 2, 3, 6]);
    }

    #[test]
    fn a_node_that_dies_before_its_removal_stays_a_member_unless_an_operator_removes_it() {
        let [node, witness, ..] = &mut start();
        let die_before_proposing = |node: &mut TestNode| {
            wait::until(TIMEOUT, "other voters", || node.try_command(&["node", "can-stop"]).status.success());
            node.kill();
            fs::write(node.data_dir().join("store/leaving"), "").unwrap();
        };
        die_before_proposing(node);
        node.start_again();
        assert_eq!(node.status()["node"], 1);

        die_before_proposing(node);
        wait::until(TIMEOUT, "the removal", || witness.try_command(&["node", "remove", "n1"]).status.success());
        for _ in 0..2 {
            node.launch();
            assert_eq!(node.ended(TIMEOUT).code(), Some(4));
        }
        assert_eq!(members(witness, "id"), [2, 3, 4]);
    }

    #[test]
    fn all_nodes_return_after_they_stopped_together() {
        let mut cluster = Cluster::start_like(program(), 5, with_config(&config()));
        cluster.nodes[0].api().put("/packages/kept", &json!({})).expect(200);
        cluster.nodes.iter().for_each(|node| node.signal(Signal::TERM));
        for node in &mut cluster.nodes {
            assert!(matches!(node.ended(2 * TIMEOUT).code(), Some(0 | 1)));
        }
        cluster.nodes.iter_mut().for_each(TestNode::launch);
        cluster.nodes.iter_mut().for_each(TestNode::wait_ready);
        cluster.settle();
        for node in &cluster.nodes {
            assert_eq!(members(node, "id").len(), 5);
            node.api().get("/packages/kept").expect(200);
        }
    }

    #[test]
    fn a_stop_keeps_the_only_node_with_a_parameter_key_a_member() {
        let mut cluster = Cluster::start(program(), 3);
        let node = cluster.add_stopped();
        node.configure(&format!("parameter_storage.keys.aes-128 = '{}=='\n{}", "A".repeat(22), config()));
        node.start_again();
        cluster.settle();
        let node = &mut cluster.nodes[3];
        node.signal(Signal::TERM);
        assert_eq!(node.ended(TIMEOUT).code(), Some(1));
        assert!(node.log().contains("keys.aes-128, which no other member has, so it is still a member"));
        assert_eq!(members(&cluster.nodes[0], "id"), [1, 2, 3, 4]);
    }
}
