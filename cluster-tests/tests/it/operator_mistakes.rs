//! An operator's mistakes with members cost no quorum, and the tools say what is wrong.

use std::{fs, path::Path, process::Command, time::Duration};

use cluster_tests::{
    cluster::{Cluster, RELAXED, TOKEN, with_config},
    node::{Options, TestNode, free_address, program},
    wait,
};
use rustix::process::Signal;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
const DUPLICATE: &str = "is already running at";
const ROLLED_BACK: &str = "has lost writes that it acknowledged";

/// Writes to `meta` and to a shard, once both have a leader.
fn write(node: &TestNode, name: &str) {
    let action = json!({ "exec": { "kind": "nodejs:20", "code": "x" } });
    for path in [format!("/actions/{name}?overwrite=true"), crate::state::at(name)] {
        wait::until(TIMEOUT, &path, || node.api().put(&path, &action).status == 200);
    }
}

fn assert_written(node: &TestNode, name: &str) {
    node.api().get(&format!("/actions/{name}")).expect(200);
    node.api().get(&crate::state::at(name)).expect(200);
}

/// Replaces the directory `to` with a copy of `from`.
fn copy(from: &Path, to: &Path) {
    fs::remove_dir_all(to).expect("a directory");
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp runs").success());
}

/// A node that has not started, and has no `--join` unless `more` gives one.
fn machine(address: &str, more: &[&str]) -> TestNode {
    let arguments = ["--cluster-addr", address].iter().chain(more).map(ToString::to_string).collect();
    TestNode::new(program(), Options { arguments, ..with_config(RELAXED) })
}

/// Another machine with a copy of the disk of `node`.
fn clone_of(node: &TestNode) -> TestNode {
    let mut clone = machine(&free_address().to_string(), &[]);
    copy(&node.data_dir(), &clone.data_dir());
    clone.use_key(node.key());
    clone
}

fn cluster_address(node: &TestNode) -> String {
    let nodes: Vec<Value> = serde_json::from_str(&node.command(&["node", "list", "--json"])).expect("a list");
    let here = nodes.iter().find(|node| node["state"] == "here").expect("it lists itself");
    here["address"].as_str().expect("an address").to_owned()
}

fn assert_rejected(node: &mut TestNode, reason: &str) {
    assert_eq!(node.ended(TIMEOUT).code(), Some(4));
    let log = node.log();
    let message = log.lines().rfind(|line| line.starts_with("whisp: ")).unwrap_or_default();
    assert!(message.contains(reason) && message.contains("empty data directory"), "{log}");
}

/// Waits until `whisp status` lists a problem of this kind.
fn problem(node: &TestNode, kind: &str) -> Value {
    wait::eventually(TIMEOUT, kind, || {
        let status: Value = serde_json::from_slice(&node.try_command(&["status", "--json"]).stdout).unwrap_or_default();
        let mut problems = status["problems"].as_array().into_iter().flatten();
        problems.find(|problem| problem["kind"] == kind).cloned().ok_or_else(|| status["problems"].to_string())
    })
}

fn assert_doctor_reports(node: &TestNode, problem: &Value) {
    let address = node.address().to_string();
    let output = node.try_command(&["doctor", "--json", "--backend", "simulated", "--api-addr", &address]);
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let finding = json!({ "check": "node", "status": "error", "message": problem["message"], "fix": problem["fix"] });
    assert!(report["findings"].as_array().expect("a list").contains(&finding), "{report}");
    assert_eq!(output.status.code(), Some(1));
}

mod cluster {
    use super::*;

    #[test]
    fn a_clone_and_a_rolled_back_member_exit_and_disturb_nobody() {
        let mut cluster = Cluster::start(program(), 3);
        // A follower in every group, so that its restarts need no election.
        cluster.drain(2);
        let [first, second, third] = &mut cluster.nodes[..] else { unreachable!("there are three") };
        third.signal(Signal::STOP);
        let mut clone = clone_of(third);
        third.signal(Signal::CONT);
        write(third, "before");
        let status = third.status();

        clone.launch();
        assert_rejected(&mut clone, DUPLICATE);
        write(third, "after");
        assert_eq!(first.status()["sessions"], status["sessions"]);
        assert!(!first.command(&["node", "list"]).contains(&clone.address().to_string()));

        third.kill();
        copy(&clone.data_dir(), &third.data_dir());
        third.launch();
        assert_rejected(third, ROLLED_BACK);
        assert!(third.log().contains(&format!("`whisp node remove {}`", status["node"])));
        for healthy in [first, second] {
            assert_written(healthy, "after");
            write(healthy, "last");
            assert!(!healthy.log().contains("panicked"));
        }

        // It needs no witness the next time.
        cluster.nodes[..2].iter_mut().for_each(TestNode::kill);
        cluster.nodes[2].launch();
        assert_rejected(&mut cluster.nodes[2], ROLLED_BACK);
    }

    #[test]
    fn a_needed_node_is_not_removed_and_a_restarted_survivor_names_the_missing() {
        let mut cluster = Cluster::start(program(), 3);
        let [first, second, third] = &mut cluster.nodes[..] else { unreachable!("there are three") };
        // Gossip still lists it as live.
        third.kill();
        let output = second.try_command(&["node", "remove", "n1"]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("refusing to remove n1") && error.contains("start n3 first"), "{output:?}");
        assert_eq!(output.status.code(), Some(1));
        assert!(second.command(&["node", "list"]).contains("n1"));

        first.kill();
        second.kill();
        third.launch();
        let lost = problem(third, "no_quorum");
        assert!(["n1", "n2", "--offline"].iter().all(|part| lost["fix"].to_string().contains(part)), "{lost}");
        assert_eq!(third.try_command(&["status"]).status.code(), Some(3));
        assert_doctor_reports(third, &lost);
    }

    #[test]
    fn a_founder_with_an_empty_disk_is_not_ready() {
        emptied_founder(&["--token", TOKEN]);
    }

    fn emptied_founder(arguments: &[&str]) {
        let mut cluster = Cluster::start(program(), 1);
        cluster.join();
        cluster.join();
        cluster.settle();
        let mut emptied = machine(&cluster_address(&cluster.nodes[0]), arguments);
        cluster.nodes[0].kill();
        emptied.launch();
        let first = wait::eventually(TIMEOUT, "its API", || emptied.api().request("GET", "//ready", None));
        assert_eq!(first.status, 503);
        assert_doctor_reports(&emptied, &problem(&emptied, "foreign_cluster"));
    }

    mod slow {
        use super::*;

        #[test]
        fn an_emptied_founder_that_has_generated_another_token_is_not_ready() {
            emptied_founder(&[]);
        }

        #[test]
        fn a_removal_waits_for_a_node_that_is_down_and_keeps_every_quorum() {
            let mut cluster = Cluster::start(program(), 4);
            cluster.nodes[3].kill();
            // Each node lacks one shard, and must take it over.
            let said = cluster.nodes[1].command(&["node", "remove", "n1"]);
            assert!(said.contains("wait to move until you start or replace n4"), "{said}");
            problem(&cluster.nodes[1], "removal_pending");
            write(&cluster.nodes[1], "meanwhile");
            cluster.nodes[3].start_again();
            assert_eq!(cluster.nodes[0].ended(TIMEOUT).code(), Some(4));
            cluster.settle();
            assert_written(&cluster.nodes[3], "meanwhile");
        }

        #[test]
        fn a_paused_member_whose_copy_has_taken_over_exits_when_it_resumes() {
            let mut cluster = Cluster::start(program(), 3);
            cluster.nodes[2].signal(Signal::STOP);
            let mut moved = clone_of(&cluster.nodes[2]);
            moved.start_again();
            cluster.nodes[2].signal(Signal::CONT);
            assert_rejected(&mut cluster.nodes[2], DUPLICATE);
            write(&moved, "after");
            assert_eq!(moved.different_copies(), [Value::Null; 0]);
        }

        /// It knows no member to ask, so a leader has to tell it.
        #[test]
        fn a_founder_rolled_back_to_when_it_was_alone_exits_and_rejoins_empty() {
            let mut cluster = Cluster::start(program(), 1);
            cluster.nodes[0].stop();
            let snapshot = clone_of(&cluster.nodes[0]);
            cluster.nodes[0].start_again();
            cluster.join();
            cluster.join();
            cluster.settle();
            cluster.drain(0);
            write(&cluster.nodes[0], "later");
            let member = cluster_address(&cluster.nodes[1]);
            let founder = &mut cluster.nodes[0];
            founder.kill();
            copy(&snapshot.data_dir(), &founder.data_dir());
            founder.launch();
            assert_rejected(founder, ROLLED_BACK);

            fs::remove_dir_all(founder.data_dir()).expect("a directory");
            founder.set_argument("--join", &member);
            founder.set_argument("--bootstrap-expect", "0");
            founder.start_again();
            founder.command(&["node", "remove", "1"]);
            cluster.settle();
            assert_written(&cluster.nodes[0], "later");
        }

        #[test]
        fn the_survivors_of_five_save_a_shard_that_has_lost_its_quorum() {
            let mut cluster = Cluster::start(program(), 5);
            let shard = cluster.shard_of("tester");
            cluster.nodes.sort_by_cached_key(|node| node.holds(&shard));
            cluster.nodes[4].kill();
            write(&cluster.nodes[0], "kept");
            cluster.nodes[3].kill();
            let lost = problem(&cluster.nodes[0], "no_quorum");
            assert!(lost["fix"].to_string().contains("--offline --data-dir DIR --merge"), "{lost}");
            cluster.nodes[..3].iter_mut().for_each(TestNode::kill);

            let folder = tempfile::tempdir().expect("a folder");
            let path = |path: &Path| path.to_str().expect("UTF-8").to_owned();
            let file = path(&folder.path().join("backup"));
            // The last one holds an outdated replica.
            let [second, third, outdated] = [1, 2, 4].map(|index| path(&cluster.nodes[index].data_dir()));
            let backup = ["cluster", "backup", &file, "--offline", "--merge", &second, &third, &outdated];
            let merged = cluster.nodes[0].try_command(&backup);
            let [report, warning] = [&merged.stdout, &merged.stderr].map(|bytes| String::from_utf8_lossy(bytes));
            assert!(merged.status.success() && warning.contains("this merges 4 data directories"), "{warning}");
            assert!(report.contains("no shard and no code is missing"), "{report}");
            let mut restored = machine(&free_address().to_string(), &[]);
            restored.command(&["cluster", "restore", &file]);
            restored.use_key(cluster.nodes[0].key());
            restored.start_again();
            assert_written(&restored, "kept");

            restored.stop();
            fs::remove_file(&file).expect("the backup");
            let mixed = restored.try_command(&backup);
            assert!(String::from_utf8_lossy(&mixed.stderr).contains("belong to different clusters"), "{mixed:?}");
        }
    }
}
