//! Work goes where it can run while links between running nodes are down.

use cluster_tests::{
    client::{ActionOptions, Api},
    cluster::{Cluster, RELAXED, with_config},
    machine,
    network::{Link, Network},
    node::{TestNode, program},
    wait,
};
use serde_json::json;

use super::fixture::*;
use crate::state;

/// Three voters, and a compute node on each further host. Only the first of those has the tag of the action `tagged`.
fn start(network: &Network) -> Cluster {
    add_compute_nodes(Cluster::start_on(network, program(), 3, with_config(RELAXED)), network)
}

fn add_compute_nodes(mut cluster: Cluster, network: &Network) -> Cluster {
    for (host, tag) in network.hosts()[3..].iter().zip(["gpu", "other"]) {
        let node = cluster.add_stopped_on(host);
        set_variables(node, &[COMPUTE, ("WHISP_TAGS", tag)]);
        node.start_again();
    }
    cluster
}

fn put_tagged(api: &Api, is_strict: bool) {
    let policy = json!({ "key": "invoker-resources-strict-policy", "value": is_strict });
    let annotations = Some(json!([{ "key": "invoker-resources", "value": ["gpu"] }, policy]));
    api.put_action("tagged", "nodejs:20", "echo", ActionOptions { annotations, ..Default::default() });
}

/// The arguments are indexes of nodes.
fn cut(network: &Network, one: usize, other: usize) {
    let link = Link { is_cut: true, ..Link::default() };
    network.set(one + 1, other + 1, link);
    network.set(other + 1, one + 1, link);
}

fn readiness(node: &TestNode) -> [u16; 2] {
    ["//ready", "//ready?quorum"].map(|path| node.api().get(path).status)
}

#[test]
fn work_reaches_its_only_host_around_a_broken_link() {
    machine::own(|| {
        let network = Network::new(4);
        let cluster = start(&network);
        put_tagged(&cluster.nodes[0].api(), true);
        let leader = cluster.leader_of(&cluster.shard_of("tester")).unwrap();
        cut(&network, leader, 3);
        let id = cluster.nodes[leader].api().fire("tagged", &json!({}));

        let observer = &cluster.nodes[(leader + 1) % 3];
        assert_eq!(observer.api().record(&id, TIMEOUT)["response"]["success"], true);
        await_problem(observer, "link_down", &format!("between n{} and n4", leader + 1));
        cluster.nodes[leader].api().invoke("tagged", &json!({})).expect(200);
    });
}

/// Each compute node reaches one voter, and not the same, so no leader reaches both.
#[test]
fn a_ready_node_serves_writes_through_a_peer_that_reaches_the_leaders() {
    machine::own(|| {
        let network = Network::new(5);
        let cluster = start(&network);
        [(3, 1), (3, 2), (4, 0), (4, 2), (3, 4)].into_iter().for_each(|(one, other)| cut(&network, one, other));
        await_problem(&cluster.nodes[3], "link_down", "between n3 and n4");
        await_problem(&cluster.nodes[4], "link_down", "between n3 and n5");
        for node in &cluster.nodes[3..] {
            let api = node.api();
            wait::until(TIMEOUT, "a write to meta", || api.put("/packages/p?overwrite=true", &json!({})).status == 200);
            wait::until(TIMEOUT, "a write to a shard", || api.put(&state::at("k"), &json!(1)).status == 200);
            let echo = "//api/v1/namespaces/whisk.system/actions/utils/echo";
            let accepted = wait::eventually(TIMEOUT, "a 202", || {
                let response = api.post(echo, &json!({ "text": "x".repeat(200_000) }));
                if response.status == 202 { Ok(response.expect(202)) } else { Err(response.text) }
            });
            assert_eq!(api.record(accepted["activationId"].as_str().unwrap(), TIMEOUT)["response"]["success"], true);
            assert_eq!(readiness(node)[0], 200);
        }
    });
}

mod slow {
    use std::time::Duration;

    use cluster_tests::slow_disks::SlowDisks;

    use super::*;

    #[test]
    fn a_leader_that_receives_nothing_leaves_the_other_nodes_ready() {
        machine::own(|| {
            let network = Network::new(3);
            let cluster = start(&network);
            let deaf = cluster.leader_of("meta").unwrap();
            let others = [1, 2].map(|offset| (deaf + offset) % 3);
            others.iter().for_each(|from| network.set(from + 1, deaf + 1, Link { is_cut: true, ..Link::default() }));
            await_problem(&cluster.nodes[others[0]], "link_down", &format!("n{}", deaf + 1));
            // A node declares itself unhealthy after 5 s.
            std::thread::sleep(Duration::from_secs(12));
            assert_eq!(others.map(|at| readiness(&cluster.nodes[at])), [[200, 200]; 2]);
        });
    }

    #[test]
    fn a_node_whose_disk_hangs_exits_after_its_drain() {
        let disks = SlowDisks::build();
        let mut cluster = Cluster::start_like(program(), 3, disks.preload(with_config(RELAXED)));
        disks.set(&cluster.nodes[2], Duration::from_secs(600));
        await_problem(&cluster.nodes[0], "node_stalled", "n3 has a disk that hangs");
        cluster.nodes[2].signal(rustix::process::Signal::TERM);
        assert_eq!(cluster.nodes[2].ended(TIMEOUT).code(), Some(1));
        assert!(cluster.nodes[2].log().contains("exiting without closing the store, because the disk hangs"));
    }

    #[test]
    fn disks_that_are_all_slow_cause_no_election() {
        let disks = SlowDisks::build();
        let cluster = Cluster::start_like(program(), 3, disks.preload(with_config(RELAXED)));
        let terms = || {
            Vec::from_iter(cluster.nodes[0].status()["groups"].as_array().unwrap().iter().map(|it| it["term"].clone()))
        };
        let before = terms();
        disks.set_all(Duration::from_millis(1200));
        std::thread::scope(|scope| {
            for (number, node) in cluster.nodes.iter().enumerate() {
                let write =
                    move || node.api().put(&format!("/packages/p{number}?overwrite=true"), &json!({})).status == 200;
                scope.spawn(move || (0..6).for_each(|_| wait::until(TIMEOUT, "a write", write)));
            }
        });
        assert_eq!(terms(), before);
    }
}
