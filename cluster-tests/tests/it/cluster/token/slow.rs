//! Rotations that are interrupted or concurrent, and tokens that the operator supplies.

use std::{fs, process::Command};

use cluster_tests::{
    background::Background,
    cluster::{RELAXED, with_config},
};
use rustix::process::Signal;

use super::*;

fn rotate(node: &TestNode) -> Command {
    let mut command = Command::new(program());
    command.args(["token", "rotate", "--data-dir"]).arg(node.data_dir());
    command
}

/// Three nodes whose rotation got Ctrl-C while it waited for a forwarded invocation, which still runs.
fn interrupted() -> Cluster {
    let cluster = Cluster::start(program(), 3);
    let api = cluster.nodes[0].api();
    put(&api, "endless");
    cluster.drain(0);
    let endless = json!({ "simulate": { "after_ms": 290_000 } });
    // It ends with the nodes at the latest.
    thread::spawn(move || drop(api.request("POST", "/actions/endless?blocking=true", Some(&endless))));
    wait::until(TIMEOUT, "the forwarded call", || cluster.nodes[1..].iter().any(|node| node.busy("endless") > 0));
    cluster.nodes[0].command(&["node", "undrain"]);
    let mut command = Background::start(&mut rotate(&cluster.nodes[0]));
    command.wait_for("waiting for calls made with the old token: 1");
    command.end_with(Signal::INT);
    assert!(cluster.nodes[2].command(&["status"]).contains("finish it with `whisp token rotate`"));
    cluster
}

#[test]
fn an_unfinished_rotation_delays_joins_stays_out_of_backups_and_can_be_forced() {
    let mut cluster = interrupted();
    let token = cluster.nodes[0].command(&["token"]);
    let newcomer = cluster.launch_program(program());
    wait::until(TIMEOUT, "the join to be delayed", || newcomer.log().contains("no node can join"));

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    cluster.nodes[1].command(&["cluster", "backup", backup.to_str().unwrap()]);
    assert!(!String::from_utf8_lossy(&fs::read(&backup).unwrap()).contains(&token));
    let restored = Cluster::begin_with(program(), cluster.nodes[0].key(), |data_dir| {
        let mut restore = Command::new(program());
        assert!(
            restore
                .args(["cluster", "restore"])
                .arg(&backup)
                .arg("--data-dir")
                .arg(data_dir)
                .status()
                .unwrap()
                .success()
        );
    });
    assert_eq!(restored.nodes[0].status()["token_warning"], Value::Null);

    assert_eq!(cluster.nodes[1].command(&["token", "rotate", "--force"]), token);
    assert_eq!(cluster.nodes[3].ended(TIMEOUT).code(), Some(1), "the waiting node has the old token");
    assert_rotated(&cluster, &token);
}

#[test]
fn a_node_that_is_lost_during_a_rotation_is_removed_and_later_told_what_to_do() {
    let mut cluster = interrupted();
    cluster.nodes[0].kill();
    wait::until(TIMEOUT, "the lost node to be named", || {
        let error = refusal(&cluster.nodes[1], &["token", "rotate"]);
        error.contains("node n1 does not answer") && error.contains("unfinished")
    });
    cluster.nodes[1].command(&["node", "remove", "n1"]);
    wait::until(TIMEOUT, "its replicas to move", || {
        let output = cluster.nodes[1].try_command(&["token", "rotate"]);
        let is_waiting = String::from_utf8_lossy(&output.stderr).contains("may still hold a replica");
        assert!(output.status.success() || is_waiting, "{output:?}");
        !is_waiting
    });
    // The removed node knows the token of the first rotation.
    assert_rotated(&cluster, &cluster.nodes[1].command(&["token", "rotate"]));
    cluster.nodes[0].launch();
    wait::until(TIMEOUT, "the advice", || cluster.nodes[0].log().contains("join with an empty data directory"));
}

#[test]
fn neither_killing_all_nodes_in_any_phase_nor_concurrent_rotations_split_the_cluster() {
    let mut cluster = Cluster::start(program(), 3);
    for phase in ["phase=Install", "phase=Use", "phase=Retire"] {
        let entered = || cluster.nodes.iter().map(|node| node.log().matches(phase).count()).sum::<usize>();
        let (before, began) = (entered(), std::time::Instant::now());
        let command = Background::start(&mut rotate(&cluster.nodes[0]));
        // A phase takes milliseconds, so this polls without a pause.
        while entered() == before {
            assert!(began.elapsed() < TIMEOUT, "no node logged {phase}: {}", command.output());
        }
        cluster.nodes.iter().for_each(|node| node.signal(Signal::STOP));
        cluster.nodes.iter_mut().for_each(TestNode::kill);
        cluster.nodes.iter_mut().for_each(TestNode::launch);
        cluster.nodes.iter_mut().for_each(TestNode::wait_ready);
        cluster.settle();
        println!("after {phase}: {}", cluster.nodes[1].status()["token_warning"]);
        assert_rotated(&cluster, &cluster.nodes[1].command(&["token", "rotate"]));
    }

    let commands: Vec<_> = cluster.nodes.iter().map(|node| Background::start(&mut rotate(node))).collect();
    for mut command in commands {
        assert!(command.wait().success() || command.output().contains("another"), "{}", command.output());
    }
    assert_rotated(&cluster, &cluster.nodes[2].command(&["token", "rotate"]));
}

#[test]
fn a_single_node_takes_a_token_from_a_file_or_standard_input() {
    const NEW: &str = "a token from a secret store";
    let mut node = TestNode::start(program(), with_config(RELAXED));
    let old = node.command(&["token"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let from_file = ["token", "rotate", "--new-token-file", file.path().to_str().unwrap()];

    fs::write(&file, format!("\u{feff}{NEW}\r\n")).unwrap();
    assert_eq!(node.command(&from_file), "");
    let again = rotate(&node).args(["--new-token-file", "-"]).stdin(file.reopen().unwrap()).output().unwrap();
    assert!(again.status.success() && String::from_utf8_lossy(&again.stderr).contains("nothing changed"), "{again:?}");
    for (text, expected) in [("", "16 to 1024 bytes"), (&"x".repeat(5000), "at most 1024"), (&old, "was replaced")] {
        fs::write(&file, text).unwrap();
        let error = refusal(&node, &from_file);
        assert!(error.contains(expected), "{error}");
    }
    // A flag before the verb must not be ignored: it may name another cluster.
    refusal(&node, &["token", "--data-dir", "other", "rotate"]);

    for configured in [&old, NEW] {
        node.kill();
        node.set_environment(vec![("WHISP_TOKEN", configured.to_owned())]);
        node.start_again();
        assert_eq!(node.command(&["token"]), NEW);
    }
    assert_eq!(node.log().matches("the configured cluster token was replaced").count(), 1);
    assert!(!(node.log() + &node.command(&["cluster", "audit", "--json"])).contains(NEW));
}
