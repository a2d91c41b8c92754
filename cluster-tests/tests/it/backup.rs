//! A cluster is backed up under writes, and another one goes on from there.

mod apps;
pub mod first_start;
mod maps;
mod offline;
mod scheduled;

use std::{
    collections::HashMap,
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Command,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, Api, rule_activations},
    cluster::Cluster,
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};

use crate::flows::fixture::{self, Backlog};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Accepted at once by three nodes, each of which has memory for four.
const ACCEPTED: usize = 16;
const AT_ONCE: usize = 12;

fn put(api: &Api, name: &str, version: usize) {
    let parameters = Some(json!([{ "key": "version", "value": version }]));
    let options = ActionOptions { parameters, memory_mb: Some(512), ..Default::default() };
    api.put_action(name, "nodejs:20", "function main(p) { return p }", options);
}

/// Runs `whisp ARGUMENTS`, which must fail, and returns what it says.
#[track_caller]
fn refused(arguments: &[&str], data_dir: &Path) -> String {
    let output = Command::new(program())
        .args(arguments)
        .arg("--data-dir")
        .arg(data_dir)
        .output()
        .expect("the program can be run");
    let text = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {text}");
    assert_eq!(text.lines().count(), 1, "{text}");
    text
}

/// Runs `whisp ARGUMENTS`, which must succeed, and returns its output.
#[track_caller]
fn whisp(arguments: &[&str]) -> String {
    let output = Command::new(program()).args(arguments).output().expect("the program can be run");
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// Stores an action whose code is a blob of about `kilobytes`, and returns the code.
fn put_large(api: &Api, name: &str, kilobytes: usize) -> String {
    let code = format!("function main(p) {{ return p }} // {name} {}", "x".repeat(kilobytes << 10));
    api.put_action(name, "nodejs:20", &code, ActionOptions::default());
    code
}

/// Fills all nodes with work that does not end before `gate` is there, and returns its ids.
fn fill_with_work(nodes: &[TestNode], gate: &Path) -> Vec<String> {
    let slow = json!({ "simulate": { "until": gate } });
    let accepted = (0..ACCEPTED).map(|_| nodes[0].api().fire("work", &slow)).collect();
    wait::eventually(TIMEOUT, "the nodes to run as much as they can", || {
        let containers: Vec<Value> = nodes.iter().map(|node| node.status()["containers"].take()).collect();
        let actions = containers.iter().filter_map(|containers| containers["actions"].as_array()).flatten();
        let busy: u64 = actions.filter_map(|action| action["busy"].as_u64()).sum();
        if busy == AT_ONCE as u64 { Ok(()) } else { Err(format!("{containers:?}")) }
    });
    accepted
}

#[test]
fn a_backup_holds_triggers_rules_sequences_and_their_queued_work() {
    let program = program();
    let mut old = TestNode::start(program.clone(), fixture::small_node());
    let (backlog, _) = Backlog::create(std::slice::from_ref(&old));
    let api = old.api();
    api.put_rule("disabled", "event", "last");
    api.post("/rules/disabled", &json!({ "status": "inactive" })).expect(200);
    let entities = |api: &Api| {
        ["/rules/disabled", "/rules/to-action", "/rules", "/triggers/event", "/triggers", "/actions/begun", "/actions"]
            .map(|path| api.get(path).expect(200))
    };
    let stored = entities(&api);
    assert_eq!([&stored[0]["status"], &stored[1]["status"]], ["inactive", "active"]);

    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("backup");
    let file = file.to_str().expect("UTF-8");
    old.command(&["cluster", "backup", file]);
    old.kill();
    let mut new = TestNode::start_on(program.clone(), fixture::small_node(), |data_dir| {
        let status = Command::new(&program).args(["cluster", "restore", file, "--data-dir"]).arg(data_dir).status();
        assert!(status.expect("the program can be run").success());
    });
    new.use_key(old.key());
    let api = new.api();
    assert_eq!(entities(&api), stored);
    backlog.assert_completes(&api);

    // The restored cluster has the feature level of the backup, and its rules still link the trigger to their actions.
    api.put("/triggers/another", &json!({})).expect(200);
    let activations = rule_activations(&api.record(&api.fire_trigger("event", &json!({})), TIMEOUT));
    assert_eq!(activations.len(), 2, "the disabled rule stays disabled: {activations:?}");
    for id in activations.values() {
        assert_eq!(api.record(id, TIMEOUT)["response"]["success"], true);
    }
}

mod cluster {
    use super::*;

    #[test]
    fn a_new_cluster_goes_on_where_a_backup_was_taken() {
        let program = program();
        let folder = tempfile::tempdir().expect("a folder");
        let (file, gate) = (folder.path().join("backup"), folder.path().join("gate"));
        let name = file.to_str().expect("UTF-8");
        let mut old = Cluster::start(program.clone(), 3);
        let (api, key) = (old.nodes[0].api(), old.nodes[0].key().to_owned());
        put(&api, "work", 1);
        let code = put_large(&api, "large", 1500);
        api.put("/packages/tools", &json!({ "parameters": [{ "key": "a", "value": 1 }] })).expect(200);
        api.put("/packages/bound", &json!({ "binding": { "namespace": "tester", "name": "tools" } })).expect(200);
        put(&api, "tools/inside", 1);
        let another_key = old.nodes[2].create_user("another");
        let entities = |api: &Api| {
            ["/packages/tools", "/packages/bound", "/actions/tools/inside", "/actions/work", "/actions/large?code=true"]
                .map(|path| api.get(path).expect(200))
        };
        let stored = entities(&api);
        old.nodes[1].command(&["limits", "set", "tester", "--invocationsPerMinute", "777"]);
        let ended: HashMap<String, Value> = (0..20)
            .map(|n| {
                let record = old.nodes[n % 3].api().invoke_to_record("work", &json!({ "n": n }));
                (record["activationId"].as_str().expect("an id").to_owned(), record)
            })
            .collect();
        let accepted = fill_with_work(&old.nodes, &gate);

        // Actions are written all the time; what was answered before the backup began is in it.
        let (answered, ends) = (AtomicUsize::new(0), AtomicBool::new(false));
        let before = thread::scope(|scope| {
            scope.spawn(|| {
                while !ends.load(Ordering::SeqCst) {
                    let number = answered.load(Ordering::SeqCst);
                    put(&api, &format!("written-{number}"), number);
                    answered.store(number + 1, Ordering::SeqCst);
                }
            });
            wait::until(TIMEOUT, "some writes", || answered.load(Ordering::SeqCst) > 5);
            let before = answered.load(Ordering::SeqCst);
            // Not where everything is led.
            let leader = old.leader_of("meta").expect("it has one");
            let asked = &old.nodes[(leader + 1) % 3];
            let told = asked.command(&["cluster", "backup", name]);
            ends.store(true, Ordering::SeqCst);
            assert!(told.contains(name) && told.contains("secrets"), "{told}");
            before
        });
        assert_eq!(file.metadata().expect("a file").permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(folder.path()).expect("a folder").count(), 1, "nothing else is left");

        // What cannot be is told, and nothing is changed.
        assert!(refused(&["cluster", "backup", name], &old.nodes[0].data_dir()).contains("already exists"));
        assert!(refused(&["cluster", "restore", name], &old.nodes[0].data_dir()).contains("is not empty"));
        let whole = fs::read(&file).expect("a backup");
        let (damaged, absent) = (folder.path().join("damaged"), folder.path().join("absent"));
        let restore = ["cluster", "restore", damaged.to_str().expect("UTF-8")];
        fs::write(&damaged, &whole[..whole.len() - 1]).expect("a file");
        assert!(refused(&restore, &absent).contains("truncated"));
        let mut bytes = whole.clone();
        bytes[whole.len() / 2] ^= 1;
        fs::write(&damaged, &bytes).expect("a file");
        assert!(refused(&restore, &absent).contains("is damaged"));
        fs::write(&damaged, "something else").expect("a file");
        assert!(refused(&restore, &absent).contains("not a Whisp backup"));
        assert!(!absent.exists());

        let old_id = old.nodes[0].status()["cluster_id"].clone();
        old.nodes.iter_mut().for_each(TestNode::kill);
        drop(old);
        fs::write(&gate, "").expect("a file");
        let mut new = Cluster::begin_with(program.clone(), &key, |data_dir| {
            // One that was broken off is in the way of a start, and not of another restore.
            fs::create_dir(data_dir.join("store.part")).expect("a folder");
            assert!(
                refused(&["start", "--api-addr", "127.0.0.1:0"], data_dir).contains("contains an incomplete restore")
            );
            let output = Command::new(&program).args(["cluster", "restore", name, "--data-dir"]).arg(data_dir).output();
            let output = output.expect("the program can be run");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        });
        let status = new.nodes[0].status();
        assert_ne!(status["cluster_id"], old_id);
        assert_eq!(status["sessions"].as_array().map(Vec::len), Some(1), "{status}");

        let api = new.nodes[0].api();
        for number in 0..before {
            let action = api.get(&format!("/actions/written-{number}")).expect(200);
            assert_eq!(action["parameters"][0]["value"], number);
        }
        assert_eq!(entities(&api), stored);
        Api::new(new.nodes[0].address(), &another_key).get("/packages").expect(200);
        assert_eq!(api.get("/limits").expect(200)["invocationsPerMinute"], 777);
        for (id, record) in &ended {
            assert_eq!(api.get(&format!("/activations/{id}")).expect(200), *record);
        }
        // What was accepted ends once: what had not started runs here, the rest was lost with its node.
        let records: Vec<Value> = accepted.iter().map(|id| api.record(id, TIMEOUT)).collect();
        let lost: Vec<&Value> = records.iter().filter(|record| record["response"]["success"] != true).collect();
        assert!((1..=AT_ONCE).contains(&lost.len()), "{} of {ACCEPTED} were lost: {lost:?}", lost.len());
        assert!(lost.iter().all(|record| record.to_string().contains("was lost while it ran")), "{lost:?}");
        assert_eq!(api.all_activations().len(), ended.len() + accepted.len());

        // Another node joins it, and has everything that it needs.
        new.join();
        let api = new.nodes[1].api();
        assert_eq!(api.get("/actions/large?code=true").expect(200)["exec"]["code"], code);
        api.invoke("large", &json!({})).expect(200);
        put(&api, "work", 2);
        assert_eq!(new.nodes[0].api().invoke("work", &json!({})).expect(200)["response"]["result"]["version"], 2);
    }
}

mod slow {
    use super::*;

    #[test]
    fn all_but_a_shard_that_is_lost_can_be_saved() {
        // Of two nodes the first alone votes in `meta`, and each shard needs both.
        let program = program();
        let mut old = Cluster::start(program.clone(), 1);
        old.join();
        old.settle();
        put(&old.nodes[0].api(), "work", 7);
        old.nodes[0].api().invoke_to_record("work", &json!({}));
        old.nodes[1].kill();
        let node = &old.nodes[0];
        wait::until(TIMEOUT, "the shards to be lost", || node.api().get("/activations").status == 503);

        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("backup");
        let file = file.to_str().expect("UTF-8");
        let without = |shards| ["cluster", "backup", file, "--without-shards", shards];
        assert!(refused(&without("0,1,3"), &node.data_dir()).contains("shard 2 does not answer"));
        assert!(refused(&without("4"), &node.data_dir()).contains("there is no shard 4"));
        node.command(&without("0,1,2,3"));

        let new = Cluster::begin_with(program.clone(), node.key(), |data_dir| {
            let status = Command::new(&program).args(["cluster", "restore", file, "--data-dir"]).arg(data_dir).status();
            assert!(status.expect("the program can be run").success());
        });
        let api = new.nodes[0].api();
        assert_eq!(api.record(&api.fire("work", &json!({})), TIMEOUT)["response"]["result"]["version"], 7);
        assert_eq!(api.all_activations().len(), 1);
    }
}
