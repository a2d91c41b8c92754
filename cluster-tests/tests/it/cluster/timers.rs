//! Raft timers: slow disks and links, which timers a node runs, and changing them in a running cluster.

use std::time::Duration;

use cluster_tests::{
    chaos::latency::{self, Latency, Plan, Report},
    cluster::{Cluster, FAST, RELAXED, USUAL, with_config},
    machine,
    node::{TestNode, program},
    slow_disks::SlowDisks,
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `node` reports these timers, and returns its report.
#[track_caller]
pub fn wait_for_timers(node: &TestNode, profile: &str, confirmed: bool) -> Value {
    wait::eventually(TIMEOUT, &format!("the profile {profile} with confirmed = {confirmed}"), || {
        let timers = node.status()["timers"].take();
        if timers["profile"] == profile && timers["confirmed"] == confirmed { Ok(timers) } else { Err(timers) }
    })
}

/// Waits until `whisp status` and the log of `node` have a warning with all these parts.
#[track_caller]
fn wait_for_warning(node: &TestNode, parts: &[&str], mut meanwhile: impl FnMut()) {
    let has_warning =
        |text: &str| text.lines().any(|line| line.contains("WARN") && parts.iter().all(|part| line.contains(part)));
    wait::eventually(TIMEOUT, &format!("a warning with {parts:?}"), || {
        meanwhile();
        let status = node.command(&["status"]);
        if has_warning(&status) && has_warning(&node.log()) { Ok(()) } else { Err(status) }
    });
}

pub fn restart_with(node: &mut TestNode, config: &str) {
    node.stop();
    node.configure(config);
    node.start_again();
}

fn plan(config: &str, latency: Latency) -> Plan {
    Plan { program: program(), nodes: 3, like: with_config(config), latency, from_start: false, requests: 3, kills: 1 }
}

fn on_slow_hardware(plan: Plan, check: impl FnOnce(Report) + Send + 'static) {
    machine::own(move || {
        let report = latency::run(&plan);
        println!("{report}");
        check(report);
    });
}

#[test]
fn a_node_without_settings_follows_its_cluster_through_a_change_of_timers() {
    let mut cluster = Cluster::start_like(program(), 1, with_config(USUAL));
    let timers = wait_for_timers(&cluster.nodes[0], "default", true);
    assert_eq!(timers["meta"], json!({ "heartbeat_ms": 200.0, "election_min_ms": 800.0, "election_max_ms": 900.0 }));
    let status = cluster.nodes[0].command(&["status"]);
    assert!(status.contains("shards: heartbeat 200 ms, election 800 to 900 ms"), "{status}");

    restart_with(&mut cluster.nodes[0], RELAXED);
    let timers = wait_for_timers(&cluster.nodes[0], "custom", true);
    cluster.join();
    let joined = wait_for_timers(&cluster.nodes[1], "custom", true);
    assert_eq!([&joined["meta"], &joined["shard"]], [&timers["meta"], &timers["shard"]]);

    // While it caught up, the node may have logged the founding timers.
    let earlier = cluster.nodes[1].log().len();
    // Of two nodes only the first votes, so its restart completes the change.
    cluster.nodes[0].kill();
    cluster.nodes[0].configure("raft.profile = 'default'");
    cluster.nodes[0].start_again();
    wait_for_timers(&cluster.nodes[1], "custom", false);
    wait_for_warning(&cluster.nodes[1], &["node n1 runs other Raft timers (profile default)"], || {});
    // The node logs this once the confirmation is on its disk, even if no later write follows.
    wait::eventually(TIMEOUT, "the confirmation in the log", || {
        let log = cluster.nodes[1].log().split_off(earlier);
        if log.contains("the cluster's Raft timers differ from this node's") { Ok(()) } else { Err(log) }
    });
    cluster.nodes[1].kill();
    cluster.nodes[1].start_again();
    wait_for_timers(&cluster.nodes[1], "default", true);
    cluster.nodes.iter_mut().for_each(TestNode::kill);
}

mod alone {
    use super::*;

    #[test]
    fn slow_disks_and_links_cause_no_election_and_fail_no_request_even_when_the_leader_is_killed() {
        on_slow_hardware(plan(USUAL, Latency::TOLERATED), |report| report.wrong.assert_correct());
    }
}

mod slow {
    use super::*;

    fn long_run(nodes: usize, latency: Latency) {
        let plan = Plan { nodes, from_start: true, requests: 15, kills: 3, ..plan(USUAL, latency) };
        on_slow_hardware(plan, |report| report.wrong.assert_correct());
    }

    #[test]
    fn a_cluster_is_stable_on_slow_disks() {
        long_run(3, Latency { round_trip: Duration::ZERO, ..Latency::TOLERATED });
    }

    #[test]
    fn a_cluster_is_stable_on_slow_links() {
        long_run(3, Latency { fsync: Duration::ZERO, ..Latency::TOLERATED });
    }

    #[test]
    fn five_nodes_are_stable_on_slow_disks_and_links() {
        long_run(5, Latency::TOLERATED);
    }

    #[test]
    fn timers_that_are_too_short_for_the_links_are_found() {
        let plan = Plan { kills: 0, ..plan(FAST, Latency { fsync: Duration::ZERO, ..Latency::TOLERATED }) };
        on_slow_hardware(plan, |report| assert!(report.elections > 0 && !report.wrong.is_correct()));
    }

    #[test]
    fn one_slow_disk_needs_a_repair_and_three_need_other_timers() {
        let disks = SlowDisks::build();
        let cluster = Cluster::start_like(program(), 3, disks.preload(with_config(FAST)));
        disks.set(&cluster.nodes[2], Duration::from_millis(120));
        let action = json!({ "exec": { "kind": "nodejs:20", "code": "x" } });
        let write = || drop(cluster.nodes[0].api().put("/actions/work?overwrite=true", &action));
        let status = wait::eventually(TIMEOUT, "the advice to repair the disk", || {
            write();
            let status = cluster.nodes[0].command(&["status"]);
            let is_named = status.contains("n3 has a disk that is too slow");
            let has_only_repair = status.contains("repair or replace its disk") && !status.contains("on all nodes");
            if is_named && has_only_repair { Ok(status) } else { Err(status) }
        });
        assert!(!status.contains("n2 has a disk"), "{status}");

        cluster.nodes[..2].iter().for_each(|node| disks.set(node, Duration::from_millis(120)));
        let parts = ["an fsync on node n", "`profile = \"default\"` on all nodes, and restart them one at a time"];
        wait_for_warning(&cluster.nodes[0], &parts, write);
    }

    #[test]
    fn a_change_is_confirmed_by_the_last_voter_and_survives_a_backup() {
        let mut cluster = Cluster::start_like(program(), 3, with_config(USUAL));
        for number in 0..2 {
            restart_with(&mut cluster.nodes[number], FAST);
            wait_for_warning(&cluster.nodes[number], &["runs other Raft timers (profile default)"], || {});
            wait_for_timers(&cluster.nodes[number], "fast", false);
            wait_for_timers(&cluster.nodes[2], "default", true);
        }
        restart_with(&mut cluster.nodes[2], FAST);
        cluster.nodes.iter().for_each(|node| drop(wait_for_timers(node, "fast", true)));

        let folder = tempfile::tempdir().expect("a folder");
        let backup = folder.path().join("backup").display().to_string();
        cluster.nodes[0].command(&["cluster", "backup", &backup]);
        let mut restored = TestNode::new(program(), with_config(USUAL));
        restored.command(&["cluster", "restore", &backup]);
        restored.start_again();
        wait_for_timers(&restored, "fast", true);
    }
}
