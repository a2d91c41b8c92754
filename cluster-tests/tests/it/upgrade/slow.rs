//! Tests that run the binary of the previous release, which `./dev test --full` builds.

mod built_apps;
mod counted_calls;
mod data_work;
mod jobs;
mod ordered_calls;
mod purge;

use cluster_tests::{client::annotation, cluster::RELAXED, node::Options};
use protocol::{codec, command::MetaKey};

use super::{load::Load, *};

/// The level and the version of the previous release.
const PREVIOUS: u32 = 7;
const PREVIOUS_VERSION: &str = "0.7.0";
/// Requests that each of three nodes serves in each of the eleven phases of the rolling upgrade.
const REQUESTS_PER_PHASE: usize = 305;

/// The previous release's binary. Reports a skip if it was not built.
pub(super) fn previous() -> Option<PathBuf> {
    let binary = std::env::var_os("WHISP_PREVIOUS_BIN").map(PathBuf::from).filter(|binary| binary.exists());
    if binary.is_none() {
        whisp_testkit::skip("the previous release is not built; run `./dev build --previous`");
    }
    binary
}

pub(super) fn restart_as(node: &mut TestNode, program: &Path) {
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
    let fixture = level_7::write(|options| TestNode::start(previous, options));
    if std::env::var_os("UPDATE_FIXTURES").is_some() {
        fixture.commit_as_level(PREVIOUS);
    }
    let node = fixture.start_on_data_dir();
    let upgrade = wait_for_stage(&node, PREVIOUS, "finalize");
    assert_eq!(upgrade["members"][0]["data_version"], PREVIOUS, "rollback must still work");
    finalize(&node);
    wait_for_stage(&node, NEWEST, "none");
    level_7::assert_is_whole(&fixture, &node);
}

/// A node of this build at the level of the previous release.
fn upgraded_node(previous: &Path, options: Options) -> TestNode {
    let mut node = TestNode::start(previous.to_owned(), options);
    restart_as(&mut node, &current());
    node
}

#[test]
fn the_previous_release_runs_the_work_in_a_data_directory_and_a_backup_of_this_build() {
    let Some(previous) = previous() else { return };
    let work = level_3::write(upgraded_node(&previous, fixture::options())).opened_by(previous.clone());
    let apps = level_4::write(|options| upgraded_node(&previous, options)).opened_by(previous.clone());
    let data_work = level_5::write(|options| upgraded_node(&previous, options)).opened_by(previous.clone());
    let calls = level_6::write(|options| upgraded_node(&previous, options)).opened_by(previous.clone());
    let delayed = level_7::write(|options| upgraded_node(&previous, options)).opened_by(previous);
    for start in [Fixture::start_on_data_dir, Fixture::start_on_backup] {
        level_3::assert_is_whole(&work, &start(&work));
        level_4::assert_is_whole(&apps, &start(&apps));
        level_5::assert_is_whole(&data_work, &start(&data_work));
        level_6::assert_is_whole(&calls, &start(&calls));
        level_7::assert_is_whole(&delayed, &start(&delayed));
    }
}

#[test]
fn the_previous_release_redrives_a_step_that_this_build_could_not_resolve() {
    let Some(previous) = previous() else { return };
    let mut node = upgraded_node(&previous, fixture::options());
    let (api, arguments) = (node.api(), json!({ "n": 1 }));
    for name in ["first", "second"] {
        work::put(&api, name, json!({}), json!({}));
    }
    let exec = json!({ "kind": "sequence", "components": ["/_/first", "/_/second"] });
    let annotations = json!([{ "key": "retry", "value": { "max": 0 } }]);
    api.put("/actions/flow", &json!({ "exec": exec, "annotations": annotations })).expect(200);
    api.delete("/actions/second").expect(200);
    api.fire("flow", &arguments);
    let letters = work::wait_for_dead_letters(&api, 1);

    restart_as(&mut node, &previous);
    let api = node.api();
    work::put(&api, "second", json!({}), json!({}));
    let record = work::redrive(&api, &letters[0]);
    assert_eq!((&record["name"], &record["response"]["result"]), (&json!("flow"), &arguments));
}

#[test]
fn the_previous_release_keeps_the_keys_of_an_api_that_this_build_has_emptied() {
    let Some(previous) = previous() else { return };
    let mut node = upgraded_node(&previous, with_config(""));
    let (api, apimgmt) = (node.api(), "//api/v1/web/whisk.system/apimgmt");
    put_annotated(&api, "page", "web-export", json!(true));
    let swagger = json!({
        "basePath": "/shop",
        "info": {},
        "securityDefinitions": { "key": { "type": "apiKey" } },
        "security": [],
        "paths": { "/items": { "get": { "security": [{ "key": [] }] } } },
    });
    api.post(&format!("{apimgmt}/createApi"), &json!({ "apidoc": { "namespace": "_", "swagger": swagger } }))
        .expect(200);
    let key = api.post("/apikeys?api=/shop", &json!({ "name": "test" })).expect(200)["key"].take();
    api.delete(&format!("{apimgmt}/deleteApi?basepath=/shop&relpath=/items")).expect(200);

    restart_as(&mut node, &previous);
    let api = node.api();
    assert_eq!(api.get("/apis").expect(200)["apis"][0]["usesKeys"], true);
    crate::gateway::add(&api, "/shop", "GET /items", "page", "json").expect(200);
    let call = |key| Api::new(node.address(), "").with_header("x-api-key", key).get("//api/tester/shop/items").status;
    assert_eq!([call("wrong"), call(key.as_str().expect("a key"))], [401, 200]);
}

#[track_caller]
fn cancel(api: &Api, id: &str) {
    let reply = api.post(&format!("/activations/{id}/cancel"), &json!({}));
    assert!(matches!(reply.status, 200 | 202), "{}", reply.text);
    let record = api.record(id, TIMEOUT);
    assert_eq!(annotation(&record, "cancelled"), Some(&json!(true)), "{record}");
}

/// Occupies each of the three nodes with an activation. Returns their IDs by node.
fn occupy(nodes: &[TestNode], api: &Api) -> [String; 3] {
    let mut running = [const { String::new() }; 3];
    for _ in 0..3 {
        let id = work::hold(api);
        let node = work::wait_for_start(nodes, &id);
        running[node] = id;
    }
    running
}

/// Every node has a replica of every shard, so equal checksums show that both binaries apply a command to the same bytes.
#[test]
fn a_mixed_cluster_stores_equal_bytes_and_rolls_back_with_queued_work() {
    const NEW: usize = 0;
    const OLD: usize = 1;
    let Some(previous) = previous() else { return };
    let like = Options { memory: "512MB", ..with_config(&format!("containers.prewarm = []\n{RELAXED}")) };
    let mut cluster = Cluster::start_like(previous.clone(), 3, like);
    restart_as(&mut cluster.nodes[NEW], &current());
    work::create_entities(&cluster.nodes[NEW].api());
    let dead_letters = work::create_dead_letters(&cluster.nodes[NEW].api());

    for (entry, victim) in [(NEW, OLD), (OLD, NEW)] {
        println!("work is accepted by n{}, and queued, cancelled, started and lost with n{}", entry + 1, victim + 1);
        let api = cluster.nodes[entry].api();
        let mut running = occupy(&cluster.nodes, &api);
        cancel(&api, &work::hold(&api));
        let queued = work::hold(&api);
        assert_equal_replicas(&cluster.nodes[entry]);
        cancel(&api, &running[victim]);
        assert_eq!(work::wait_for_start(&cluster.nodes, &queued), victim);
        assert_equal_replicas(&cluster.nodes[entry]);

        cluster.nodes[victim].kill();
        cluster.nodes[victim].start_again();
        assert_eq!(api.record(&queued, TIMEOUT)["response"]["status"], "whisk internal error");
        running[victim].clear();
        running.iter().filter(|id| !id.is_empty()).for_each(|id| cancel(&api, id));
        assert_equal_replicas(&cluster.nodes[entry]);
    }

    println!("each version runs the work that the other has accepted");
    cluster.nodes.iter().for_each(work::open_gate);
    for (entry, runner) in [(NEW, OLD), (OLD, NEW)] {
        let api = cluster.nodes[entry].api();
        let running = occupy(&cluster.nodes, &api);
        let queued = work::enqueue(&api);
        assert_equal_replicas(&cluster.nodes[entry]);
        cancel(&api, &running[runner]);
        work::assert_succeeds(&api, &queued);
        running.iter().for_each(|id| cancel(&api, id));
    }
    cluster.nodes[NEW].create_user("leaver");
    cluster.nodes[NEW].command(&["user", "delete", "leaver"]);
    assert_equal_replicas(&cluster.nodes[NEW]);

    println!("the new node is rolled back with queued work");
    let running = occupy(&cluster.nodes, &cluster.nodes[NEW].api());
    let queued = work::enqueue(&cluster.nodes[NEW].api());
    cluster.nodes[NEW].kill();
    cluster.nodes[NEW].set_program(previous.clone());
    cluster.nodes[NEW].start_again();
    let api = cluster.nodes[NEW].api();
    work::assert_succeeds(&api, &queued);
    work::assert_dead_letters_redrive(&api, &dead_letters);
    running[1..].iter().for_each(|id| cancel(&api, id));
    assert_equal_replicas(&cluster.nodes[NEW]);

    println!("finalize with queued work");
    cluster.nodes.iter_mut().for_each(|node| restart_as(node, &current()));
    let api = cluster.nodes[0].api();
    let running = occupy(&cluster.nodes, &api);
    let queued = work::enqueue(&api);
    finalize(&cluster.nodes[1]);
    running.iter().for_each(|id| cancel(&api, id));
    work::assert_succeeds(&api, &queued);
    assert_equal_replicas(&cluster.nodes[0]);
    cluster.nodes[0].stop();
    assert_locked_out(&mut cluster.nodes[0], &previous);
}

#[test]
fn three_nodes_go_old_new_old_new_and_are_finalized_under_load() {
    let Some(previous) = previous() else { return };
    let mut cluster = Cluster::start_like(previous.clone(), 3, with_config(&format!("{}{RELAXED}", load::CONFIG)));
    put_annotated(&cluster.nodes[0].api(), "page", "web-export", json!(true));
    let team = team::Team::create(&cluster.nodes[0]);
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
                    // No refusal may change anything, or the rollback fails.
                    assert_refused(
                        &try_finalize(first),
                        &format!("node n3 runs whisp {PREVIOUS_VERSION} (upgrade it)"),
                    );
                    cluster.nodes.iter().for_each(|node| team.assert_works(node));
                    assert_equal_replicas(first);
                }
                ("upgrade" | "rollback", 0) => assert_equal_replicas(first),
                ("upgrade", 2) => drop(wait_for_stage(first, PREVIOUS, "finalize")),
                ("rollback", 2) => assert_equal_replicas(first),
                _ => {}
            }
        }
    }

    println!("finalize");
    assert_eq!(finalize(&cluster.nodes[1])["public_actions"], json!([]));
    create_new_entities(&cluster.nodes[2]);
    cluster.nodes.iter().for_each(assert_new_features_work);
    cluster.nodes.iter().for_each(|node| team.assert_works(node));
    load.wait_for_each_node(REQUESTS_PER_PHASE);
    for node in &mut cluster.nodes {
        println!("a node changes to the default timers");
        restart_with(node, &format!("{}{USUAL}profile = 'default'", load::CONFIG));
        load.wait_for_each_node(REQUESTS_PER_PHASE / 4);
    }
    wait_for_timers(&cluster.nodes[0], "default", true);
    let requests = load.finish();
    println!("{requests} requests, none failed");
    assert!(requests >= 10_000, "only {requests} requests");
    cluster.nodes.iter().for_each(|node| drop(wait_for_stage(node, NEWEST, "none")));
    assert_equal_replicas(&cluster.nodes[0]);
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
        let member = format!("n1 (id 1): whisp {PREVIOUS_VERSION}, supports level {PREVIOUS}");
        let expected = [member.as_str(), "next step   upgrade n1, then run `whisp cluster"];
        if expected.iter().all(|line| status.contains(line)) { Ok(()) } else { Err(status) }
    });
    let on_old_node = |arguments: &[&str]| {
        let output =
            Command::new(current()).args(arguments).arg("--data-dir").arg(cluster.nodes[0].data_dir()).output();
        output.expect("whisp runs")
    };
    let status = on_old_node(&["status"]);
    let node = format!("n1 (id 1), whisp {PREVIOUS_VERSION}");
    assert!(String::from_utf8_lossy(&status.stdout).contains(&node), "{status:?}");
    let finalized = on_old_node(&["cluster", "finalize"]);
    assert!(stderr(&finalized).contains(&format!("the node supports only feature level {PREVIOUS}")), "{finalized:?}");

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
    let upgrade = wait_for_stage(&cluster.nodes[0], PREVIOUS, "upgrade_nodes");
    assert_eq!(upgrade["advice"], "start or remove n3, then run `whisp cluster finalize`");
    assert_eq!(upgrade["members"][0]["data_version"], PREVIOUS, "a refusal changes nothing");

    // The state after a finalize whose node crashed when only n3 was prepared.
    with_store(&cluster.nodes[2], |store| store.raise_data_version(FeatureLevel::NEWEST)).expect("a durable write");
    assert_locked_out(&mut cluster.nodes[2], &previous);
    cluster.nodes[2].start_again();
    wait_for_stage(&cluster.nodes[0], PREVIOUS, "resume_finalize");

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
    wait_for_stage(&cluster.nodes[0], PREVIOUS, "finalize");
    finalize(&cluster.nodes[0]);
    create_new_entities(&cluster.nodes[0]);
    cluster.nodes[2].kill();
    let level = MetaKey::Setting(FeatureLevel::SETTING.to_owned());
    let stored = with_store(&cluster.nodes[2], |store| {
        let level = store.meta().get(&level).expect("a read").expect("a stored level");
        (store.data_version().0, codec::decode(&level.value).expect("a level"))
    });
    assert_eq!(stored, (NEWEST, PREVIOUS), "n3 is prepared, but must not have seen the commit");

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
