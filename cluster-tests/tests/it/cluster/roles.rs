//! Compute nodes come and go, and data nodes run no user code.

use cluster_tests::{
    apps::{self, Visitor},
    archive::Zip,
    client::ActionOptions,
    cluster::{Cluster, RELAXED, with_config},
    node::{Options, TestNode, program},
    wait,
};
use rustix::process::Signal;
use serde_json::json;

use super::fixture::*;
use crate::state;

fn with_eviction(size: usize) -> Cluster {
    Cluster::start_like(program(), size, with_config(&format!("{RELAXED}[cluster]\nevict_after = '3s'\n")))
}

fn await_forgotten(leader: &TestNode, count: usize) {
    let forgotten = || leader.log().matches("forgot the last session of a departed node").count();
    wait::until(TIMEOUT, "the departed nodes to be forgotten", || forgotten() >= count);
}

#[test]
fn compute_nodes_hold_nothing_leave_by_themselves_and_rejoin() {
    let mut cluster = with_eviction(1);
    (0..2).for_each(|_| join_with(&mut cluster, &[COMPUTE]));
    cluster.settle();
    let [stable, killed, stopped] = &mut cluster.nodes[..] else { unreachable!() };
    killed.api().put(&state::at("k"), &json!(1)).expect(200);
    killed.kill();
    stopped.stop();
    assert!(!members(stable, "id").contains(&json!(3)));
    assert_eq!(stable.api().get(&state::at("k")).expect(200), 1);
    stable.api().put_action("echo", "nodejs:20", "echo", Default::default());

    wait::until(TIMEOUT, "the silent node to be dropped", || members(stable, "id") == [1]);
    await_forgotten(stable, 2);
    let token = stable.command(&["token", "rotate"]);
    for node in [killed, stopped] {
        node.set_argument("--token", &token);
        node.start_again();
        node.api().invoke("echo", &json!({})).expect(200);
        node.api().put(&state::at("k"), &json!(2)).expect(200);
    }
    assert_eq!(members(stable, "id"), [1, 2, 3]);
}

#[test]
fn a_data_node_answers_every_request_while_a_compute_node_builds_and_runs() {
    let config = format!("{RELAXED}[containers]\nprewarm = []\n");
    let mut cluster = Cluster::start_like(program(), 1, Options { config, ..Options::default() });
    cluster.nodes[0].set_memory("0MB");
    restart_with(&mut cluster.nodes[0], &[DATA]);
    let api = cluster.nodes[0].api();
    api.put_action("echo", "nodejs:default", "function main(args) { return args }", Default::default());
    let queued = [(); 3].map(|()| api.fire("echo", &json!({})));
    await_problem(&cluster.nodes[0], "unplaceable", "No live node has the role 'all' or 'compute'");
    assert_eq!(cluster.nodes[0].metric("node_container_memory_wanted_bytes"), f64::from(3 * (256 << 20)));

    join_with(&mut cluster, &[COMPUTE]);
    assert_eq!(queued.map(|id| api.record(&id, TIMEOUT)["response"]["success"].take()), [true; 3]);
    let code = Zip::default().file("index.js", 0o644, "exports.main = () => require('./made.json')").code();
    let command = json!({ "key": "whisp-build", "value": { "command": "echo '{\"made\": 1}' > made.json" } });
    let body = json!({ "exec": { "kind": "nodejs:default", "code": code }, "annotations": [command] });
    let built = api.put("/actions/built?build=true&stream=true", &body).text;
    assert!(built.contains(&format!(r#""architecture":"{}""#, std::env::consts::ARCH)), "{built}");
    assert_eq!(api.invoke("built", &json!({})).expect(200)["response"]["result"]["made"], 1);
    api.put("/actions/built", &body).expect(409);
    apps::deploy(&api, "site", &apps::server(&[]));
    let data = &cluster.nodes[0];
    assert_eq!(Visitor::new(data.address(), "site").get("/").status(), 200);
    assert!(!data.log().contains("built action") && !["echo", "built", "site"].iter().any(|name| has_run(data, name)));
}

mod slow {
    use cluster_tests::{
        machine,
        network::{Link, Network},
    };

    use super::*;

    #[test]
    fn a_compute_node_that_was_cut_off_until_it_was_forgotten_opens_a_new_session() {
        machine::own(|| {
            let network = Network::new(2);
            let config = with_config(&format!("cluster.evict_after = '15s'\n{RELAXED}"));
            let mut cluster = Cluster::start_on(&network, program(), 2, config);
            restart_with(&mut cluster.nodes[1], &[COMPUTE]);
            cluster.settle();
            let [stable, compute] = &cluster.nodes[..] else { unreachable!() };
            for (from, to) in [(1, 2), (2, 1)] {
                network.set(from, to, Link { is_cut: true, ..Link::default() });
            }
            await_forgotten(stable, 1);
            network.heal();
            wait::until(TIMEOUT, "its next session", || compute.api().put(&state::at("k"), &json!(1)).status == 200);
            stable.command(&["cluster", "verify"]);
        });
    }

    #[test]
    fn a_compute_node_whose_setting_keeps_data_stays_a_member_until_another_has_it() {
        let mut cluster = with_eviction(1);
        let add_keeper = |cluster: &mut Cluster| {
            let node = cluster.add_stopped();
            node.configure(&format!("versions.keep = 30\n{RELAXED}"));
            set_variables(node, &[COMPUTE]);
            node.start_again();
        };
        add_keeper(&mut cluster);
        cluster.nodes[1].stop();
        // The drop of a node that fell silent later shows that the first is overdue too.
        join_with(&mut cluster, &[COMPUTE]);
        cluster.nodes[2].kill();
        wait::until(TIMEOUT, "only the other node to be dropped", || members(&cluster.nodes[0], "id") == [1, 2]);
        await_problem(&cluster.nodes[0], "node_down", "n2");
        assert_eq!(cluster.nodes[0].status()["cluster_settings"]["versions.keep"], "30");

        add_keeper(&mut cluster);
        wait::until(TIMEOUT, "its successor to release it", || members(&cluster.nodes[0], "id") == [1, 4]);
    }

    #[test]
    fn a_compute_node_that_was_paused_rejoins_without_a_restart() {
        let mut cluster = with_eviction(1);
        join_with(&mut cluster, &[COMPUTE]);
        let [stable, paused] = &cluster.nodes[..] else { unreachable!() };
        paused.signal(Signal::STOP);
        wait::until(TIMEOUT, "the silent node to be dropped", || members(stable, "id") == [1]);
        stable.api().put("/packages/missed", &json!({})).expect(200);
        await_forgotten(stable, 1);
        paused.signal(Signal::CONT);
        wait::until(TIMEOUT, "the node to catch up", || paused.api().get("/packages/missed").status == 200);
        wait::until(TIMEOUT, "its next session", || paused.api().put(&state::at("k"), &json!(1)).status == 200);
        assert_eq!(members(stable, "role"), ["all", "compute"]);
    }

    #[test]
    fn work_waits_with_a_reason_for_the_successor_of_the_only_large_node() {
        let mut cluster = Cluster::start(program(), 1);
        join_with(&mut cluster, &[COMPUTE]);
        let [small, large] = &mut cluster.nodes[..] else { unreachable!() };
        large.stop();
        // The restart also clears what gossip remembers of the large node.
        small.set_memory("256MB");
        restart_with(small, &[]);
        let api = small.api();
        api.put_action("big", "nodejs:20", "echo", ActionOptions { memory_mb: Some(512), ..Default::default() });
        let queued = api.fire("big", &json!({}));
        await_problem(small, "unplaceable", "No live node has 512 MB for containers, which /tester/big needs.");
        large.start_again();
        assert_eq!(api.record(&queued, TIMEOUT)["response"]["success"], true);

        large.kill();
        wait::until(TIMEOUT, "its session to end", || small.status()["sessions"].as_array().unwrap().len() == 1);
        small.command(&["cluster", "verify"]);
    }

    #[test]
    fn a_role_changes_with_a_restart_unless_no_node_would_store_data() {
        let mut cluster = with_eviction(1);
        let founder = &mut cluster.nodes[0];
        founder.api().put(&state::at("k"), &json!(1)).expect(200);
        founder.stop();
        set_variables(founder, &[COMPUTE]);
        founder.launch();
        assert_eq!(founder.ended(TIMEOUT).code(), Some(1));
        assert!(founder.log().contains("no other member stores data"));
        set_variables(founder, &[]);
        founder.start_again();

        join_with(&mut cluster, &[COMPUTE]);
        restart_with(&mut cluster.nodes[1], &[DATA]);
        cluster.settle();
        restart_with(&mut cluster.nodes[0], &[COMPUTE]);
        cluster.settle();
        cluster.nodes[0].stop();
        assert_eq!(members(&cluster.nodes[1], "role"), ["data"]);
        assert_eq!(cluster.nodes[1].api().get(&state::at("k")).expect(200), 1);
    }
}
