//! Workers on three nodes.

use std::time::{Duration, Instant};

use cluster_tests::{
    cluster::Cluster,
    machine,
    network::{Link, Network},
};

use super::*;

const CUT: Link = Link { is_cut: true, loss: 0.0, delay: Duration::ZERO };

/// Waits until each of `nodes` runs its part of `counts`, in any order.
#[track_caller]
fn wait_for_spread(nodes: &[TestNode], counts: &[usize]) {
    wait::eventually(TIMEOUT, &format!("the workers to spread as {counts:?}"), || {
        let mut found: Vec<usize> = nodes.iter().map(running).collect();
        found.sort_unstable();
        if found == counts { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

fn placement(api: &Api) -> Vec<Value> {
    api.get("/scales/shop").expect(200)["workers"]["worker"]["nodes"].as_array().unwrap().clone()
}

/// Runs one worker on each node. Returns a client of the last node.
fn spread_three(cluster: &Cluster, definition: &Value) -> Api {
    let api = cluster.nodes[2].api();
    deploy(&api, definition);
    scale(&api, 3).expect(200);
    wait_for_spread(&cluster.nodes, &[1, 1, 1]);
    api
}

#[test]
fn only_a_lost_nodes_workers_move_and_its_restart_revives_none() {
    let mut cluster = Cluster::start_like(program(), 3, simulated("2GB"));
    let api = spread_three(&cluster, &with_worker(IDLE));
    let before = placement(&api);

    let killed = Instant::now();
    cluster.nodes[0].kill();
    wait_for_spread(&cluster.nodes[1..], &[1, 2]);
    println!("running again after {:?}", killed.elapsed());
    assert_eq!(placement(&api).iter().zip(&before).filter(|(now, before)| now != before).count(), 1);

    // The lost node's disk still says that it runs a worker of the first version.
    deploy(&api, &with_worker(IDLE));
    cluster.nodes[0].start_again();
    wait_for_spread(&cluster.nodes, &[1, 1, 1]);
    let starts = wait_for_lines(&api, "started 0.0.2", 4);
    let latest = lines(&api, "started 0.0.1").pop().unwrap();
    assert!(latest["time"].as_str().unwrap() < starts[0]["time"].as_str().unwrap(), "{latest} {starts:?}");
}

#[test]
fn a_drain_moves_workers_and_waits_for_their_grace_period() {
    let cluster = Cluster::start_like(program(), 3, simulated("2GB"));
    let api = spread_three(&cluster, &definition(&json!({ "workers": { "worker": STUBBORN }, "stopGraceMs": 3000 })));

    let began = Instant::now();
    cluster.nodes[1].command(&["node", "drain", "n1", "--wait"]);
    assert!(began.elapsed() >= Duration::from_secs(3));
    assert_eq!(cluster.nodes[0].busy("shop"), 0);
    wait_for_spread(&cluster.nodes[1..], &[1, 2]);
    assert!(!placement(&api).contains(&json!("n1")));

    cluster.nodes[0].command(&["node", "undrain"]);
    wait_for_spread(&cluster.nodes, &[1, 1, 1]);
}

#[test]
fn workers_avoid_a_node_without_memory() {
    let mut cluster = Cluster::start_like(program(), 3, simulated("2GB"));
    // Another app's workers fill the namespace's part of the first node.
    (1..3).for_each(|index| drop(cluster.nodes[index].command(&["node", "drain"])));
    let api = cluster.nodes[0].api();
    let types: serde_json::Map<String, Value> =
        ["a", "b", "c", "d"].map(|name| (name.into(), IDLE.into())).into_iter().collect();
    api.put("/actions/filler", &definition(&json!({ "workers": types }))).expect(200);
    api.put("/scales/filler", &json!({ "workers": { "a": 1, "b": 1, "c": 1, "d": 1 } })).expect(200);
    wait_for_workers(&cluster.nodes[0], 4, 0);
    (1..3).for_each(|index| drop(cluster.nodes[index].command(&["node", "undrain"])));

    deploy(&api, &with_worker(IDLE));
    scale(&api, 6).expect(200);
    wait_for_spread(&cluster.nodes[1..], &[3, 3]);
    cluster.nodes[2].stop();
    wait_for_workers(&cluster.nodes[1], 4, 2);
    wait_for_workers(&cluster.nodes[0], 4, 2);
}

#[test]
fn a_worker_that_waits_for_busy_memory_says_so_and_moves_when_a_peer_has_some() {
    let cluster = Cluster::start_like(program(), 3, simulated("1GB"));
    (1..3).for_each(|index| cluster.drain(index));
    let (api, whisp) = (cluster.nodes[0].api(), ClientCommand::new(&cluster.nodes[0]));
    deploy(&api, &with_worker(IDLE));
    api.put_action("busy", "nodejs:20", "echo", ActionOptions { timeout_ms: Some(300_000), ..Default::default() });
    (0..4).for_each(|_| drop(api.fire("busy", &json!({ "simulate": { "then": "hang" } }))));
    wait::until(TIMEOUT, "a full node", || cluster.nodes[0].busy("busy") == 4);
    scale(&api, 1).expect(200);
    wait::until(TIMEOUT, "the report", || whisp.ok(&["app", "get", "shop"]).contains("needs 256 MB"));

    cluster.nodes[1].command(&["node", "undrain"]);
    wait_for_workers(&cluster.nodes[1], 1, 0);
    wait_for_workers(&cluster.nodes[0], 0, 0);
}

/// Cuts the first node off, and calls `then` once the others have replaced its worker.
fn partition(isolated_serving: &'static str, then: fn(&Network, &Cluster)) {
    machine::own(move || {
        let network = Network::new(3);
        let like = with_config(&format!("{RELAXED}[cluster]\nisolated_serving = \"{isolated_serving}\"\n"));
        let cluster = Cluster::start_on(&network, program(), 3, like);
        spread_three(&cluster, &with_worker(IDLE));
        network.set_all(1, CUT);
        wait_for_spread(&cluster.nodes[1..], &[1, 2]);
        then(&network, &cluster);
    });
}

#[test]
fn a_node_that_is_cut_off_keeps_only_its_own_until_it_learns_that_they_moved() {
    partition("1h", |network, cluster| {
        // With one worker on each of the others, the first node has none to take when it returns.
        scale(&cluster.nodes[2].api(), 2).expect(200);
        wait_for_spread(&cluster.nodes[1..], &[1, 1]);
        assert_eq!(running(&cluster.nodes[0]), 1);
        network.heal();
        wait_for_spread(&cluster.nodes, &[0, 1, 1]);
    });
}

#[test]
fn a_node_stops_its_workers_after_its_time_in_isolation() {
    partition("8s", |network, cluster| {
        wait_for_spread(&cluster.nodes[..1], &[0]);
        network.heal();
        wait_for_spread(&cluster.nodes, &[1, 1, 1]);
    });
}
