//! Migrates `fixtures/level-1-cluster.zip`: three nodes of level 1 that version 0.7.0 ran until they were killed.
//!
//! [`LAGGING`] lacks the action `committed` and its records. Only [`LEADER`] has the action `tail` and a call, in entries
//! that were never committed. Both actions have `web-export`.

use cluster_tests::{cluster::RELAXED, node::Options};
use protocol::ShardId;
use raft_store::GroupId;

use super::{level_1, migration, *};

const NAME: &str = "1-cluster";
const NODES: [&str; 3] = ["n1", "n2", "n3"];
const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const LAGGING: usize = 2;

fn options() -> Options {
    let raft = RELAXED.replace("shards = 4", "shards = 2");
    Options { config: fixture::CONFIG.replace("raft.shards = 2", &raft), ..fixture::options() }
}

/// The nodes have new addresses, and none runs.
fn open(program: PathBuf) -> (Cluster, Value) {
    let (folder, expected) = fixture::unpack(&fixture::archive_path(NAME), &NODES);
    let mut cluster = Cluster::stopped(program, NODES.len(), options(), expected["key"].as_str().expect("a key"));
    cluster.shards = 2;
    for (name, node) in NODES.iter().zip(&cluster.nodes) {
        fixture::copy_directory(&folder.path().join(name), &node.data_dir());
    }
    (cluster, expected)
}

fn start(nodes: &mut [TestNode]) {
    nodes.iter_mut().for_each(TestNode::launch);
    nodes.iter_mut().for_each(TestNode::wait_ready);
}

#[track_caller]
fn assert_is_migrated(nodes: &[TestNode], expected: &Value) {
    for node in nodes {
        let api = node.api();
        level_1::assert_is_held_back(node);
        for (id, record) in expected["records"].as_object().expect("records by ID") {
            assert_eq!(api.record(id, TIMEOUT), *record);
        }
        api.invoke("committed", &json!({})).expect(200);
        for name in ["committed", "tail"] {
            Api::new(node.address(), "").get(&format!("//api/v1/web/tester/default/{name}.json")).expect(404);
        }
    }
    wait_for_stage(&nodes[0], MIGRATED, "finalize");
    assert_eq!(nodes[0].different_copies(), [Value::Null; 0]);
}

/// Waits until `whisp status` names `reason`.
#[track_caller]
fn wait_for_obstacle(node: &TestNode, reason: &str) {
    wait::eventually(TIMEOUT, reason, || {
        let output = node.try_command(&["status"]);
        let text = [String::from_utf8_lossy(&output.stdout).into_owned(), stderr(&output)].concat();
        if text.contains(reason) { Ok(()) } else { Err(text) }
    });
}

/// The last applied and the last logged index of `meta` and of the user's shard.
fn positions(node: &TestNode) -> [(u64, u64); 2] {
    with_store(node, |store| {
        let shard = ShardId::of(&protocol::EntityName::new("tester").expect("a name"), 2);
        let logged = |group| store.last_log_id(group).expect("a read").expect("a log").index;
        [(store.meta().applied(), logged(GroupId::Meta)), (store.shard(shard).applied(), logged(GroupId::Shard(shard)))]
    })
}

fn assert_are_unequal(nodes: &[TestNode]) {
    let [leader, follower, lagging] = [LEADER, FOLLOWER, LAGGING].map(|index| positions(&nodes[index]));
    for group in 0..2 {
        let is_unequal = lagging[group].0 < follower[group].0 && lagging[group].1 < follower[group].1;
        assert!(is_unequal && follower[group].1 < leader[group].1, "{leader:?} {follower:?} {lagging:?}");
    }
}

mod cluster {
    use super::*;

    #[test]
    fn the_fixture_has_unequal_replicas_and_an_uncommitted_tail() {
        assert_are_unequal(&open(current()).0.nodes);
    }

    #[test]
    fn the_migration_waits_for_every_member_and_leaves_equal_replicas() {
        let (mut cluster, expected) = open(current());
        // Without the third node, only the one with the tail can be elected, so the tail commits.
        [LEADER, LAGGING].into_iter().for_each(|index| cluster.nodes[index].launch());
        wait_for_obstacle(&cluster.nodes[LAGGING], "node n2 does not answer");
        wait::until(TIMEOUT, "a quorum", || {
            let output = cluster.nodes[LAGGING].try_command(&["node", "remove", "n1"]);
            assert!(!output.status.success(), "{output:?}");
            stderr(&output).contains("node n1 runs")
        });
        assert!(!cluster.nodes[LEADER].log().contains("migrating the data"));
        cluster.nodes[FOLLOWER].launch();
        cluster.nodes.iter_mut().for_each(TestNode::wait_ready);
        assert_is_migrated(&cluster.nodes, &expected);
    }

    #[test]
    fn no_node_locks_out_older_releases_until_all_have_stored_their_reports() {
        let (mut cluster, _) = open(current());
        cluster.nodes[FOLLOWER].launch();
        wait_for_obstacle(&cluster.nodes[FOLLOWER], "no quorum");
        // Nobody reads the pipe, so the node never finishes writing its report.
        let report = cluster.nodes[FOLLOWER].data_dir().join("before-upgrade/migration.txt.unfinished");
        assert!(Command::new("mkfifo").arg(report).status().unwrap().success());
        [LEADER, LAGGING].into_iter().for_each(|index| cluster.nodes[index].launch());
        wait::until(TIMEOUT, "three reviews", || {
            cluster.nodes.iter().all(|it| it.log().contains("migrating the data"))
        });
        std::thread::sleep(Duration::from_secs(1));
        cluster.nodes.iter_mut().for_each(TestNode::kill);
        for node in &cluster.nodes {
            assert_eq!(with_store(node, |store| store.data_version()), FeatureLevel::V1);
        }
    }

    #[test]
    fn the_operator_removes_a_dead_member() {
        let (mut cluster, expected) = open(current());
        let survivors = &mut cluster.nodes[FOLLOWER..];
        survivors.iter_mut().for_each(TestNode::launch);
        wait_for_obstacle(&survivors[1], "node n1 does not answer");
        wait::eventually(TIMEOUT, "a quorum for the removal", || {
            let output = survivors[1].try_command(&["node", "remove", "n1"]);
            if output.status.success() { Ok(()) } else { Err(stderr(&output)) }
        });
        survivors.iter_mut().for_each(TestNode::wait_ready);
        assert_is_migrated(survivors, &expected);
        survivors[0].api().get("/actions/tail").expect(404);
    }
}

mod slow {
    use cluster_tests::{archive::Zip, servers::Signal};

    use super::*;
    use crate::{packages::restart::Upgrade, upgrade::slow::previous};

    #[test]
    fn a_cluster_of_the_previous_release_is_frozen_and_migrated() {
        let Some(previous) = previous() else { return };
        let mut cluster = Fixture::of_level(1).opened_by(previous).opened_with(options()).start_cluster();
        cluster.shards = 2;
        (1..NODES.len()).for_each(|_| cluster.join());
        cluster.settle();
        let [leader, follower, lagging] = &mut cluster.nodes[..] else { unreachable!() };
        let api = leader.api();
        lagging.kill();
        put_annotated(&api, "committed", "web-export", json!(true));
        let records = (0..5).map(|n| api.invoke_to_record("committed", &json!({ "n": n })));
        let records = records.map(|it| (it["activationId"].as_str().expect("an ID").to_owned(), it));
        let expected = json!({ "key": leader.key(), "records": records.collect::<Value>() });

        follower.command(&["node", "drain"]);
        wait::until(TIMEOUT, "one node to lead all groups", || {
            let status = leader.status();
            status["groups"].as_array().expect("a list").iter().all(|group| group["leader"] == status["node"])
        });
        follower.command(&["node", "undrain"]);
        api.invoke_to_record("committed", &json!({}));
        follower.signal(Signal::STOP);
        let impatient = Api::with_timeout(leader.address(), leader.key(), Duration::from_millis(150));
        let exported = json!([{ "key": "web-export", "value": true }]);
        let action = json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": exported });
        assert!(impatient.request("POST", "/actions/committed", Some(&json!({}))).is_err());
        assert!(impatient.request("PUT", "/actions/tail", Some(&action)).is_err());
        cluster.nodes[..LAGGING].iter_mut().for_each(TestNode::kill);

        if std::env::var_os("UPDATE_FIXTURES").is_some() {
            let mut zip = Zip::default().file("expected.json", 0o644, format!("{expected:#}\n"));
            for (name, node) in NODES.iter().zip(&cluster.nodes) {
                fixture::remove_local_files(&node.data_dir());
                zip = zip.folder(name, &node.data_dir());
            }
            std::fs::write(fixture::archive_path(NAME), zip.bytes()).expect("the fixture is writable");
        }
        assert_are_unequal(&cluster.nodes);
        cluster.nodes.iter_mut().for_each(|node| node.set_program(current()));
        start(&mut cluster.nodes);
        assert_is_migrated(&cluster.nodes, &expected);
    }

    #[test]
    fn the_migration_survives_kills_of_any_node() {
        let (mut cluster, expected) = open(current());
        cluster.nodes.iter_mut().for_each(TestNode::launch);
        for (index, line) in ["migrating the data", "raised the cluster's feature level"].into_iter().enumerate() {
            // The first kill can fall between the commit of the level and its line in the log.
            let has_passed = |log: String| log.contains(line) || log.contains("session opened");
            wait::until(TIMEOUT, line, || cluster.nodes.iter().map(TestNode::log).any(has_passed));
            cluster.nodes[index..].iter_mut().for_each(TestNode::kill);
            cluster.nodes[index..].iter_mut().for_each(TestNode::launch);
        }
        cluster.nodes.iter_mut().for_each(TestNode::wait_ready);
        assert_is_migrated(&cluster.nodes, &expected);
    }

    /// Leaves the nodes stopped, with the reports and the data version that a node has just before the level is committed.
    fn interrupt_migration(cluster: &mut Cluster) {
        for node in &mut cluster.nodes {
            node.launch();
            wait_for_obstacle(node, "no quorum");
            node.kill();
            std::fs::write(node.data_dir().join("before-upgrade/migration.txt"), "first").unwrap();
            std::fs::write(node.data_dir().join("before-upgrade/reviewed"), "").unwrap();
        }
        with_store(&cluster.nodes[LEADER], |store| store.raise_data_version(FeatureLevel::OLDEST_SERVED).unwrap());
    }

    fn reports(nodes: &[TestNode]) -> Vec<String> {
        let report = |node: &TestNode| std::fs::read_to_string(node.data_dir().join("before-upgrade/migration.txt"));
        nodes.iter().map(|node| report(node).expect("a copy with a report")).collect()
    }

    fn start_as(nodes: &mut [TestNode], program: &Path) {
        nodes.iter_mut().for_each(|node| node.set_program(program.to_owned()));
        start(nodes);
    }

    fn go_back(nodes: &mut [TestNode], previous: &Path) {
        nodes.iter_mut().for_each(TestNode::kill);
        nodes.iter().for_each(migration::put_copy_in_place);
        start_as(nodes, previous);
        assert_eq!(nodes[0].status()["upgrade"]["level"], 1);
        assert_eq!(nodes[0].different_copies(), [Value::Null; 0]);
    }

    #[test]
    fn all_copies_outlast_one_node_that_is_started_with_an_older_release() {
        let Some(previous) = previous() else { return };
        let (mut cluster, _) = open(current());
        interrupt_migration(&mut cluster);
        [LEADER, LAGGING].into_iter().for_each(|index| cluster.nodes[index].launch());
        wait_for_obstacle(&cluster.nodes[LAGGING], "node n2 does not answer");
        cluster.nodes[FOLLOWER].set_program(previous.clone());
        cluster.nodes[FOLLOWER].launch();
        assert_eq!(cluster.nodes[LAGGING].ended(TIMEOUT).code(), Some(1));
        cluster.nodes[..LAGGING].iter_mut().for_each(TestNode::kill);

        start_as(&mut cluster.nodes, &current());
        assert_eq!(reports(&cluster.nodes), ["first"; 3]);
        go_back(&mut cluster.nodes, &previous);
    }

    #[test]
    fn all_copies_are_replaced_if_an_older_release_has_served_since() {
        let Some(previous) = previous() else { return };
        let (mut cluster, _) = open(current());
        interrupt_migration(&mut cluster);
        start_as(&mut cluster.nodes, &previous);
        put_annotated(&cluster.nodes[LEADER].api(), "later", "web-export", json!(true));
        cluster.settle();
        cluster.nodes.iter_mut().for_each(TestNode::stop);

        start_as(&mut cluster.nodes, &current());
        assert!(reports(&cluster.nodes).iter().all(|report| report.contains("tester/later")));
        go_back(&mut cluster.nodes, &previous);
        cluster.nodes[LAGGING].api().get("/actions/later").expect(200);
    }

    #[test]
    fn this_release_changes_nothing_beside_an_older_one() {
        let Some(previous) = previous() else { return };
        let (mut cluster, _) = open(previous.clone());
        start(&mut cluster.nodes);
        cluster.settle();
        let refusal = Upgrade::prepare(&cluster.nodes[LAGGING]);
        assert!(!refusal.has_succeeded && refusal.output.contains("runs at feature level 1"), "{refusal:?}");

        cluster.nodes[LAGGING].stop();
        cluster.nodes[LAGGING].set_program(current());
        cluster.nodes[LAGGING].launch();
        cluster.launch_program(current());
        for node in &mut cluster.nodes[LAGGING..] {
            assert_eq!(node.ended(TIMEOUT).code(), Some(1));
            assert!(
                node.log().contains("as far as 0.7.0 and run `whisp cluster finalize`, or stop all"),
                "{}",
                node.log()
            );
            assert!(!node.data_dir().join("before-upgrade").exists());
        }
        cluster.nodes.pop();
        cluster.nodes[LAGGING].set_program(previous);
        cluster.nodes[LAGGING].start_again();
        let members = wait_for_stage(&cluster.nodes[LAGGING], 1, "finalize")["members"].take();
        assert_eq!(members.as_array().map(Vec::len), Some(NODES.len()));

        cluster.nodes[LEADER].command(&["cluster", "finalize", "--yes"]);
        assert!(Upgrade::prepare(&cluster.nodes[LAGGING]).has_succeeded);
        crate::upgrade::slow::restart_as(&mut cluster.nodes[LAGGING], &current());
        assert_eq!(cluster.nodes[LAGGING].different_copies(), [Value::Null; 0]);
    }
}
