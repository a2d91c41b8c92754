//! Rotation of the cluster token.

mod slow;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, Api},
    cluster::{Cluster, TOKEN},
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

fn put(api: &Api, name: &str) {
    let options = ActionOptions { timeout_ms: Some(300_000), ..Default::default() };
    api.put_action(name, "nodejs:20", "function main(p) { return p }", options);
}

#[track_caller]
fn refusal(node: &TestNode, arguments: &[&str]) -> String {
    let output = node.try_command(arguments);
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Every running node has `token`, takes writes and hears the others' gossip, and none has logged a token.
fn assert_rotated(cluster: &Cluster, token: &str) {
    assert_ne!(token, TOKEN);
    for node in cluster.nodes.iter().filter(|node| node.runs()) {
        assert_eq!(node.command(&["token"]), token);
        assert_eq!(node.status()["token_warning"], Value::Null);
        put(&node.api(), "written");
        wait::until(TIMEOUT, "gossip from all", || !node.command(&["node", "list", "--json"]).contains("silent"));
        let log = node.log();
        assert!(!log.contains(token) && !log.contains(TOKEN), "{log}");
    }
}

#[test]
fn the_token_is_rotated_under_load_and_the_old_one_stops_working() {
    let mut cluster = Cluster::start(program(), 3);
    put(&cluster.nodes[0].api(), "work");
    put(&cluster.nodes[0].api(), "long");
    // A drained node forwards its invocations, which keeps calls in flight on connections with the old token.
    cluster.drain(0);
    let rounds: [AtomicU64; 3] = Default::default();
    let wait_for_load = || {
        for count in &rounds {
            let before = count.load(Ordering::SeqCst);
            wait::until(TIMEOUT, "more requests", || count.load(Ordering::SeqCst) > before + 1);
        }
    };
    let token = thread::scope(|scope| {
        // Dropping it stops the load, even in a panic.
        let running = std::sync::Arc::new(());
        for (index, (node, count)) in cluster.nodes.iter().zip(&rounds).enumerate() {
            let (api, running) = (node.api(), std::sync::Arc::downgrade(&running));
            scope.spawn(move || {
                while running.strong_count() > 0 {
                    put(&api, &format!("written-{index}"));
                    api.invoke("work", &json!({})).expect(200);
                    let record = api.record(&api.fire("work", &json!({})), TIMEOUT);
                    assert_eq!(record["response"]["success"], true, "{record}");
                    count.fetch_add(1, Ordering::SeqCst);
                }
            });
        }
        wait_for_load();
        let api = cluster.nodes[0].api();
        let long = scope.spawn(move || api.invoke("long", &json!({ "simulate": { "after_ms": 3000 } })).expect(200));
        let is_running = || cluster.nodes[1..].iter().any(|node| node.busy("long") > 0);
        wait::until(TIMEOUT, "the forwarded call", || is_running() || long.is_finished());
        let token = cluster.nodes[1].command(&["token", "rotate"]);
        wait_for_load();
        token
    });
    cluster.nodes[0].command(&["node", "undrain"]);
    assert_rotated(&cluster, &token);
    let trail = cluster.nodes[2].command(&["cluster", "audit"]);
    assert!(trail.contains("delete setting token-rotation") && !trail.contains(&token), "{trail}");

    // A member restarts with the old token in its flag. It gossips with the new one, so the others must do so too.
    cluster.nodes[0].stop();
    let error = refusal(&cluster.nodes[1], &["token", "rotate"]);
    assert!(error.contains("node n1 does not answer") && !error.contains("unfinished"), "{error}");
    cluster.nodes[0].start_again();
    assert!(cluster.nodes[0].log().contains("the configured cluster token was replaced"));

    let newcomer = cluster.launch_program(program());
    assert_eq!(newcomer.ended(TIMEOUT).code(), Some(1));
    assert!(newcomer.log().contains("different cluster token"), "{}", newcomer.log());
    newcomer.set_argument("--token", &token);
    newcomer.start_again();
    assert_rotated(&cluster, &token);
}
