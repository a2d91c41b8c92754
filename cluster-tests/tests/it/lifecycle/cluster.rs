//! `whisp action restart` on several nodes.

use std::sync::atomic::{AtomicBool, Ordering};

use cluster_tests::cluster::{Cluster, RELAXED};

use super::*;

#[test]
fn a_restart_replaces_the_containers_on_all_nodes_and_fails_no_call() {
    let options = Options { config: format!("containers.prewarm = []\n{RELAXED}"), ..Options::default() };
    let mut cluster = Cluster::start_like(program(), 3, options);
    let user = ClientCommand::new(&cluster.nodes[0]);
    user.write(
        "a.js",
        "const started = Date.now(); const main = () => new Promise((done) => setTimeout(done, 30, { started }));",
    );
    user.ok(&["action", "create", "a", "a.js", "--annotation", "min-warm", "3"]);
    let started =
        |api: &Api| api.invoke("a", &json!({})).expect(200)["response"]["result"]["started"].as_u64().unwrap();
    let apis: Vec<Api> = cluster.nodes.iter().map(TestNode::api).collect();
    let has_container = |node: &TestNode| node.status()["containers"]["actions"][0]["idle"].as_u64() > Some(0);
    wait::until(TIMEOUT, "a container on each node", || cluster.nodes.iter().all(has_container));

    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        for api in &apis {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    started(api);
                }
            });
        }
        let newest_before = apis.iter().map(started).max();
        let restarted = user.run(&["action", "restart", "a", "--json"]);
        let oldest_after = apis.iter().cycle().take(12).map(started).min();
        is_done.store(true, Ordering::Relaxed);
        assert!(serde_json::from_str::<Value>(&restarted.stdout).unwrap()["containers"].as_u64() >= Some(3));
        assert!(oldest_after > newest_before);
    });

    apis[0].put_sequence("both", &["a"]);
    assert!(user.fails(144, &["action", "restart", "both"]).contains("A sequence has no containers"));
    assert!(user.fails(148, &["action", "restart", "b"]).contains("does not exist"));
    cluster.nodes[2].stop();
    let missed = user.run(&["action", "restart", "a"]);
    assert!(missed.code != 0 && missed.stderr.contains("Only the other nodes"), "{missed:?}");
}
