//! Attempts, backoffs and dead letters survive the loss of a node, and a backup.

use std::{fs, path::Path, process::Command};

use cluster_tests::{
    chaos::{Starts, lost_with},
    client::{Api, annotation, logs},
    cluster::Cluster,
    node::{TestNode, program},
    wait,
};
use serde_json::json;

use super::fixture::{TIMEOUT, attempts, dead_letter, options, put, put_failing, redrive, result, start};

/// Invokes `name`, and returns its id once it runs. It and all its retries run until `gate` exists.
fn hold(api: &Api, name: &str, gate: &Path, starts: &Starts) -> String {
    let id = api.fire(name, &json!({ "simulate": { "until": gate, "noted_in": starts.path() } }));
    wait::until(TIMEOUT, "the action to start", || !starts.times().is_empty());
    id
}

#[test]
fn a_redrive_continues_a_composition_that_was_lost_with_its_node() {
    let (mut node, folder, starts) = (start(""), tempfile::tempdir().unwrap(), Starts::default());
    let (api, gate) = (node.api(), folder.path().join("gate"));
    put(&api, "held", json!({ "max": 0 }), json!({}));
    let annotations = json!([{ "key": "conductor", "value": true }]);
    let conductor = json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": annotations });
    api.put("/actions/conductor", &conductor).expect(200);
    let params = json!({ "simulate": { "until": gate, "noted_in": starts.path() } });
    api.fire("conductor", &json!({ "action": "held", "params": params }));
    let held =
        wait::eventually(TIMEOUT, "the component to start", || starts.times().into_keys().min().ok_or("none has"));
    node.kill();
    fs::write(&gate, "").unwrap();
    node.launch();
    node.wait_ready();

    let api = node.api();
    dead_letter(&api, &held);
    let resumed = api.record(&redrive(&api, &held), TIMEOUT);
    assert_eq!([&resumed["name"], &resumed["response"]["status"]], ["conductor", "success"], "{resumed}");
    assert_eq!(logs(&resumed).len(), 3, "the conductor ran again after its component");
}

#[test]
fn a_restored_backup_has_its_dead_letters_and_backoffs_and_retries_running_work() {
    let (mut old, folder, starts) = (start(""), tempfile::tempdir().unwrap(), Starts::default());
    let (api, gate, file) = (old.api(), folder.path().join("gate"), folder.path().join("backup"));
    put_failing(&api, "dead", json!({ "max": 0 }));
    let dead = api.fire("dead", &json!({ "n": 1 }));
    let letter = dead_letter(&api, &dead);
    put_failing(&api, "waits", json!({ "max": 1, "backoff": "1h" }));
    let waits = api.fire("waits", &json!({}));
    assert!(annotation(&api.record(&waits, TIMEOUT), "nextAttempt").is_some());
    put(&api, "held", json!({ "max": 1, "backoff": "1ms" }), json!({}));
    let held = hold(&api, "held", &gate, &starts);
    // The first attempt of this one is lost too, and the second finds its action deleted.
    put(&api, "deleted", json!({ "max": 1, "backoff": "1ms" }), json!({}));
    let deleted = hold(&api, "deleted", &gate, &Starts::default());
    api.delete("/actions/deleted").expect(200);

    old.command(&["cluster", "backup", file.to_str().unwrap()]);
    old.kill();
    fs::write(&gate, "").unwrap();
    let mut new = TestNode::start_on(old.program().to_owned(), options(""), |data_dir| {
        let mut restore = Command::new(old.program());
        assert!(
            restore.args(["cluster", "restore"]).arg(&file).arg("--data-dir").arg(data_dir).status().unwrap().success()
        );
    });
    new.use_key(old.key());
    let api = new.api();

    let statuses: Vec<_> = attempts(&api, &held).iter().map(|record| record["response"]["status"].clone()).collect();
    assert_eq!(statuses, ["whisk internal error", "success"]);
    assert_eq!(dead_letter(&api, &deleted)["error"], protocol::messages::ACTION_REMOVED);
    assert!(api.get("/active-activations").expect(200).to_string().contains(&waits), "it is still in backoff");
    assert_eq!(dead_letter(&api, &dead), letter);
    put(&api, "dead", json!(null), json!({}));
    assert_eq!(result(&api.record(&redrive(&api, &dead), TIMEOUT)), json!({ "n": 1 }));
}

mod cluster {
    use super::*;

    #[test]
    fn a_step_that_is_lost_with_its_node_is_retried_on_another() {
        let mut cluster = Cluster::start(program(), 3);
        let (folder, starts, api) = (tempfile::tempdir().unwrap(), Starts::default(), cluster.nodes[0].api());
        let gate = folder.path().join("gate");
        // A loaded machine may lose further attempts.
        put(&api, "held", json!({ "max": 9, "backoff": "1ms" }), json!({}));
        put(&api, "after", json!({ "max": 9, "backoff": "1ms" }), json!({ "after": true }));
        api.put_sequence("flow", &["held", "after"]);
        let flow = hold(&api, "flow", &gate, &starts);
        let first = starts.times().into_keys().min().unwrap();
        let victim = wait::eventually(TIMEOUT, "the node that runs the step", || {
            cluster.nodes.iter().position(|node| node.busy("held") == 1).ok_or("none does")
        });
        cluster.nodes[victim].kill();
        fs::write(&gate, "").unwrap();

        let api = cluster.nodes[(victim + 1) % 3].api();
        let flow = api.record(&flow, TIMEOUT);
        assert_eq!(result(&flow)["after"], true, "{flow}");
        let records = attempts(&api, &first);
        assert_eq!(result(&records[0]), json!({ "error": lost_with(victim) }));
        assert_eq!(records[records.len() - 1]["activationId"], logs(&flow)[0]);
        assert_eq!(starts.violations(&records), [""; 0]);
    }
}
