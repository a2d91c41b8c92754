//! Tests that run the binary of the previous release, which `./dev test --full` builds.

use std::{path::PathBuf, process::Command};

use cluster_tests::cluster::RELAXED;
use protocol::command::MetaKey;

use super::{load::Load, *};

/// Requests that each of three nodes serves in each of the eleven phases of the rolling upgrade.
const REQUESTS_PER_PHASE: usize = 610;

/// The previous release's binary. Reports a skip if it was not built.
fn previous() -> Option<PathBuf> {
    let binary = std::env::var_os("WHISP_PREVIOUS_BIN").map(PathBuf::from).filter(|binary| binary.exists());
    if binary.is_none() {
        whisp_testkit::skip("the previous release is not built; run `./dev build --previous`");
    }
    binary
}

fn restart_as(node: &mut TestNode, program: &Path) {
    node.stop();
    node.set_program(program.to_owned());
    node.start_again();
}

fn try_finalize(node: &TestNode) -> Output {
    node.try_command(&["cluster", "finalize", "--yes"])
}

#[track_caller]
fn assert_equal_replicas(node: &TestNode) {
    assert_eq!(node.different_copies(), [Value::Null; 0]);
}

/// Starts `previous` on the data of a stopped node, expects a refusal, and selects the current binary again.
#[track_caller]
fn assert_locked_out(node: &mut TestNode, previous: &Path) {
    let logged = node.log().len();
    node.set_program(previous.to_owned());
    node.launch();
    assert_eq!(node.ended(TIMEOUT).code(), Some(1));
    assert!(node.log()[logged..].contains("was written by a newer whisp"), "{}", &node.log()[logged..]);
    node.set_program(current());
}

#[test]
fn fresh_data_of_the_previous_release_is_upgraded() {
    let Some(previous) = previous() else { return };
    let fixture = Fixture::written_by(previous);
    if std::env::var_os("UPDATE_FIXTURES").is_some() {
        fixture.replace_committed();
    }
    upgrade_single_node(&fixture, &mut fixture.start_on_data_dir());
}

#[test]
fn three_nodes_go_old_new_old_new_and_are_finalized_under_load() {
    let Some(previous) = previous() else { return };
    let mut cluster = Cluster::start(previous.clone(), 3);
    put_annotated(&cluster.nodes[0].api(), "page", "web-export", json!(true));
    let load = Load::start(&cluster.nodes);
    load.wait_for_each_node(REQUESTS_PER_PHASE);

    for (phase, program) in [("upgrade", current()), ("rollback", previous), ("second upgrade", current())] {
        for number in 0..3 {
            println!("{phase} of n{}", number + 1);
            restart_as(&mut cluster.nodes[number], &program);
            load.wait_for_each_node(REQUESTS_PER_PHASE);
            let first = &cluster.nodes[0];
            match (phase, number) {
                ("upgrade", 1) => {
                    // Neither refusal may change anything, or the rollback fails.
                    assert_refused(&try_finalize(first), "node n3 runs an older version");
                    assert_new_features_refused(first);
                    assert_equal_replicas(first);
                }
                ("upgrade", 2) => drop(wait_for_stage(first, 1, "finalize")),
                ("rollback", 2) => assert_equal_replicas(first),
                _ => {}
            }
        }
    }

    println!("finalize");
    assert_eq!(finalize(&cluster.nodes[1])["public_actions"], json!(["tester/page"]));
    create_new_entities(&cluster.nodes[2]);
    cluster.nodes.iter().for_each(assert_new_features_work);
    load.wait_for_each_node(REQUESTS_PER_PHASE);
    for node in &mut cluster.nodes {
        println!("a node changes to the default timers");
        restart_with(node, &format!("{USUAL}profile = 'default'"));
        load.wait_for_each_node(REQUESTS_PER_PHASE / 4);
    }
    wait_for_timers(&cluster.nodes[0], "default", true);
    let requests = load.finish();
    println!("{requests} requests, none failed");
    assert!(requests >= 20_000, "only {requests} requests");
    cluster.nodes.iter().for_each(|node| drop(wait_for_stage(node, NEWEST, "none")));
    assert_equal_replicas(&cluster.nodes[0]);
}

#[test]
fn a_cluster_without_timer_settings_keeps_its_timers_until_it_is_told() {
    let Some(previous) = previous() else { return };
    let mut cluster = Cluster::start_like(previous, 2, with_config(USUAL));
    cluster.launch_program(current()).wait_ready();
    cluster.settle();
    cluster.nodes[..2].iter_mut().for_each(|node| restart_as(node, &current()));
    cluster.nodes.iter().for_each(|node| drop(wait_for_timers(node, "fast", false)));
    finalize(&cluster.nodes[0]);
    cluster.nodes.iter().for_each(|node| drop(wait_for_timers(node, "fast", true)));

    cluster.nodes.iter_mut().for_each(|node| restart_with(node, &format!("{USUAL}profile = 'default'")));
    cluster.nodes.iter().for_each(|node| drop(wait_for_timers(node, "default", true)));
    cluster.join();
    wait_for_timers(&cluster.nodes[3], "default", true);
    assert_equal_replicas(&cluster.nodes[3]);
}

#[test]
fn versions_mix_until_finalize_locks_the_previous_one_out() {
    let Some(previous) = previous() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let [before, after, target] = ["before", "after", "target"].map(|name| folder.path().join(name));
    let mut cluster = Cluster::start(previous.clone(), 1);
    put_annotated(&cluster.nodes[0].api(), "page", "web-export", json!(true));

    println!("a new node joins through an old one, and the new command line reads both");
    cluster.launch_program(current()).wait_ready();
    wait::eventually(TIMEOUT, "the status to show the old member", || {
        let status = cluster.nodes[1].command(&["status"]);
        let expected = ["n1 (id 1): whisp 0.1.0, supports level 1", "next step   upgrade n1, then run `whisp cluster"];
        if expected.iter().all(|line| status.contains(line)) { Ok(()) } else { Err(status) }
    });
    let status = Command::new(current()).args(["status", "--data-dir"]).arg(cluster.nodes[0].data_dir()).output();
    let status = status.expect("whisp runs");
    assert!(String::from_utf8_lossy(&status.stdout).contains("n1 (id 1), whisp 0.1.0"), "{status:?}");

    println!("an old node joins through a new one");
    restart_as(&mut cluster.nodes[0], &current());
    cluster.launch_program(previous.clone()).wait_ready();
    cluster.settle();

    println!("the old binary opens a directory, and restores a backup, that the new one created");
    restart_as(&mut cluster.nodes[1], &previous);
    cluster.nodes[0].command(&["cluster", "backup", text(&before)]);
    start_restored(&previous, &before, cluster.nodes[0].key()).api().invoke("page", &json!({})).expect(200);

    println!("finalize");
    cluster.nodes[1..].iter_mut().for_each(|node| restart_as(node, &current()));
    cluster.settle();
    finalize(&cluster.nodes[0]);
    cluster.nodes[0].command(&["cluster", "backup", text(&after)]);
    assert_refused(&restore(&previous, &after, &target), &format!("version {NEWEST}"));
    assert!(!target.exists());
    cluster.nodes[2].stop();
    assert_locked_out(&mut cluster.nodes[2], &previous);
    cluster.nodes[2].start_again();

    let late = cluster.launch_program(previous);
    let refusal = format!("the cluster needs feature level {NEWEST}");
    wait::until(TIMEOUT, "the old node to be refused", || late.log().contains(&refusal));
    late.kill();
    let members = wait_for_stage(&cluster.nodes[0], NEWEST, "none")["members"].take();
    assert_eq!(members.as_array().map(Vec::len), Some(3), "{members}");

    println!("the refused node joins once it is upgraded");
    cluster.nodes[3].set_program(current());
    cluster.nodes[3].start_again();
    create_new_entities(&cluster.nodes[3]);
    assert_new_features_work(&cluster.nodes[3]);
}

#[test]
fn finalize_waits_for_an_absent_node_and_resumes_after_an_interruption() {
    let Some(previous) = previous() else { return };
    let mut cluster = Cluster::start(previous.clone(), 3);
    put_annotated(&cluster.nodes[0].api(), "page", "web-export", json!(true));
    cluster.nodes.iter_mut().for_each(|node| restart_as(node, &current()));

    cluster.nodes[2].stop();
    assert_refused(&try_finalize(&cluster.nodes[0]), "node n3 does not answer");
    let upgrade = wait_for_stage(&cluster.nodes[0], 1, "upgrade_nodes");
    assert_eq!(upgrade["advice"], "start or remove n3, then run `whisp cluster finalize`");
    assert_eq!(upgrade["members"][0]["data_version"], 1, "a refusal changes nothing");

    // The state after a finalize whose node crashed when only n3 was prepared.
    with_store(&cluster.nodes[2], |store| store.raise_data_version(FeatureLevel::NEWEST)).expect("a durable write");
    assert_locked_out(&mut cluster.nodes[2], &previous);
    cluster.nodes[2].start_again();
    wait_for_stage(&cluster.nodes[0], 1, "resume_finalize");
    assert_new_features_refused(&cluster.nodes[2]);

    finalize(&cluster.nodes[1]);
    create_new_entities(&cluster.nodes[0]);
    for node in &cluster.nodes {
        wait_for_stage(node, NEWEST, "none");
        assert_new_features_work(node);
    }
    assert_equal_replicas(&cluster.nodes[0]);
}

#[test]
fn a_node_catches_up_by_snapshot_across_finalize() {
    let Some(previous) = previous() else { return };
    let mut cluster = Cluster::start(previous, 3);
    let api = cluster.nodes[0].api();
    put_annotated(&api, "page", "web-export", json!(true));
    cluster.nodes[..2].iter_mut().for_each(|node| restart_as(node, &current()));

    // A node that considers its disk full accepts no log entries, but it does answer the calls of finalize.
    let lagging = &mut cluster.nodes[2];
    lagging.stop();
    lagging.set_program(current());
    lagging.configure(&format!("min_free_disk = \"1000000GB\"\n{RELAXED}"));
    lagging.launch();
    wait_for_stage(&cluster.nodes[0], 1, "finalize");
    finalize(&cluster.nodes[0]);
    create_new_entities(&cluster.nodes[0]);
    cluster.nodes[2].kill();
    let level = MetaKey::Setting(FeatureLevel::SETTING.to_owned());
    let stored =
        with_store(&cluster.nodes[2], |store| (store.data_version(), store.meta().get(&level).expect("a read")));
    assert_eq!(stored, (FeatureLevel::NEWEST, None), "n3 is prepared, but must not have seen the commit");

    // A log keeps its last full segment, so more than two segments purge the entries of finalize.
    let padding = "x".repeat(900 << 10);
    for _ in 0..5 * raft_store::LOG_STEP_BYTES / 2 / padding.len() as u64 {
        let parameters = Some(json!([{ "key": "padding", "value": padding }]));
        api.put_action("padded", "nodejs:20", "echo", ActionOptions { parameters, ..Default::default() });
        api.invoke("padded", &json!({})).expect(200);
    }

    let shard = cluster.shard_of("tester");
    let lagging = &mut cluster.nodes[2];
    let logged = lagging.log().len();
    lagging.configure(RELAXED);
    lagging.start_again();
    for group in ["meta", &shard] {
        let line = format!("receiving a snapshot group={group}");
        wait::until(TIMEOUT, &line, || lagging.log()[logged..].contains(&line));
    }
    wait_for_stage(lagging, NEWEST, "none");
    assert_new_features_work(lagging);
    assert_equal_replicas(lagging);

    // The shard's level came with the snapshot.
    lagging.stop();
    let shard = protocol::ShardId::of(&protocol::EntityName::new("tester").expect("a name"), 4);
    assert_eq!(with_store(lagging, |store| store.shard(shard).level()).expect("a read"), FeatureLevel::NEWEST);
}
