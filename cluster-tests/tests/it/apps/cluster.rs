//! Apps on three nodes.

use cluster_tests::{
    apps::{TIMEOUT, Visitor, deploy, server},
    cluster::{Cluster, RELAXED},
    node::{Options, program},
    wait,
};
use serde_json::Value;

use super::http::{CONFIG, assert_closes, assert_echoes, check_all, open_socket};

fn start() -> (Cluster, Vec<Visitor>) {
    let config = format!("{RELAXED}\n{CONFIG}drain_grace = \"3s\"\n");
    let cluster = Cluster::start_like(program(), 3, Options { config, ..Options::default() });
    let visitors = cluster.nodes.iter().map(|node| Visitor::new(node.address(), "shop")).collect();
    (cluster, visitors)
}

/// The index of the node on which a request has a container now.
fn busy_node(cluster: &Cluster) -> usize {
    wait::eventually(TIMEOUT, "one busy node", || {
        let is_busy = |index: &usize| cluster.nodes[*index].runs() && cluster.nodes[*index].busy("shop") > 0;
        match (0..cluster.nodes.len()).filter(is_busy).collect::<Vec<_>>()[..] {
            [index] => Ok(index),
            ref all => Err(format!("{all:?}")),
        }
    })
}

#[test]
fn a_forwarding_node_passes_everything_and_outlives_the_apps_node() {
    let (mut cluster, visitors) = start();
    let mut sticky = server(&[]);
    sticky["annotations"][0]["value"]["sticky"] = true.into();
    deploy(&cluster.nodes[0].api(), "shop", &sticky);
    let instance = |index: usize| visitors[index].json("/")["instance"].take();
    let first = instance(0);
    assert_eq!([instance(1), instance(2)], [first.clone(), first.clone()]);
    let socket = open_socket(&visitors[0]);
    let home = busy_node(&cluster);
    drop(socket);
    let front = (home + 1) % 3;
    check_all(&visitors[front]);

    // A drain moves new requests at once, and closes a socket after the grace period.
    let mut socket = open_socket(&visitors[front]);
    cluster.drain(home);
    wait::until(TIMEOUT, "the app to move", || (0..3).all(|index| instance(index) != first));
    assert_closes(&mut socket);
    cluster.nodes[home].command(&["node", "undrain"]);
    wait::until(TIMEOUT, "the app to return", || (0..3).all(|index| instance(index) == first));

    let mut socket = open_socket(&visitors[front]);
    assert_echoes(&mut socket);
    cluster.nodes[home].kill();
    assert_closes(&mut socket);
    assert_ne!(instance(front), first);
    let stats = wait::eventually(TIMEOUT, "a leader", || {
        let reply = cluster.nodes[front].api().get("/appstats/shop");
        if reply.status == 200 { Ok(reply.json()) } else { Err(reply.text) }
    });
    assert_eq!((&stats["nodes"], stats["missingNodes"].as_array().map(Vec::len)), (&Value::from(2), Some(1)));
}

mod slow {
    use super::*;

    #[test]
    fn a_node_starts_its_own_container_once_forwarding_has_cost_as_much() {
        let (cluster, visitors) = start();
        deploy(&cluster.nodes[0].api(), "shop", &server(&[]));
        let instance = |index: usize| visitors[index].json("/")["instance"].take();
        wait::until(TIMEOUT, "every node to have its own", || {
            let [a, b, c] = [0, 1, 2].map(instance);
            a != b && b != c && a != c
        });
    }
}
