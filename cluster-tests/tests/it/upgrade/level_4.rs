//! Opens `fixtures/level-4.zip`, which version 0.4.0 wrote with [`write`].
//!
//! To add content, run `UPDATE_FIXTURES=1 ./dev test upgrade::slow::fresh_data` in a checkout of version 0.5.0.
//! Nothing in it may expire, so it has no writer's receipt, unfinished rollout or ACME rate limit. Unit tests freeze
//! their bytes.

use cluster_tests::{client_command::ClientCommand, feeds::TestFeed, node::Options, workers};
use protocol::{
    app::processes::AppProcesses,
    built::BuildRecord,
    command::{MetaOp, ShardReply},
    identity::UserDeletion,
    kv::Refusal,
    ordering,
    peer::{
        PeerCall,
        invoke::RunTask,
        leader::{Found, Query},
    },
};
use whisp_testkit::{channel::Channel, frozen::assert_sample};

use super::*;
use crate::{feeds::owners::add_user, state};

const LEVEL: u32 = 4;
const READS: [&str; 9] = [
    "/actions/shop?code=false",
    "/actions/bot?code=true",
    "/versions/shop",
    "/rollouts/shop",
    "/ingress/shop",
    "/ingress/bot",
    "/tasks?app=shop&process=release",
    "/rules/in-order",
    "/dead-letters",
];
const STEP: &str = "function main(args) {
    return new Promise((resolve) => setTimeout(() => resolve(args), args.hang ? 300000 : 50));
}";

/// Builds need real containers. The node has memory for the worker and three activations of `step`.
fn options() -> Options {
    Options { config: fixture::CONFIG.to_owned(), ..Options::default() }
}

/// Fills a new node with what level 4 adds.
pub fn write(start: impl FnOnce(Options) -> TestNode) -> Fixture {
    let channel = Channel::start();
    let config = format!("{}{}", fixture::CONFIG, channel.config());
    let node = start(Options { config, ..options() });
    let api = node.api();
    deploy_apps(&node);
    let deleted_key = node.create_user("deleted");
    node.command(&["user", "delete", "deleted"]);
    let ordered = queue_ordered_work(&node);
    let task = api.post("/tasks", &json!({ "app": "bot", "command": "exit 7" })).expect(202)["id"].take();
    assert_eq!(api.get("/tasks?app=bot").expect(200)[0]["state"], "queued");

    let reads: Value = READS.into_iter().map(|path| (path, api.get(path).expect(200))).collect();
    let expected =
        json!({ "key": node.key(), "reads": reads, "ordered": ordered, "task": task, "deleted_key": deleted_key });
    Fixture::capture_with(node, expected, &["--toolchains"]).opened_with(options())
}

/// `shop` has a dependency layer, a downloaded toolchain, a replaced version and a failed one. `bot` has no server.
fn deploy_apps(node: &TestNode) {
    let user = ClientCommand::new(node);
    for mark in ["first", "second"] {
        shop::write(&user, mark, "98.1");
        user.ok(&words("app deploy shop shop --release true --access private --stop-grace 1s --close-streams"));
    }
    let failed = user.run(&words("app deploy shop shop --release false"));
    assert!(failed.stderr.contains("The release command failed"), "{failed:#?}");

    node.command(&words("limits quota tester --worker-memory 777MB"));
    user.write("bot/Procfile", "bot: exec sleep infinity");
    user.ok(&words("app deploy bot bot --no-web --memory 512"));
    user.ok(&words("app scale bot bot=1"));
    user.ok(&["app", "schedule", "set", "bot", "leap", "--cron", "0 0 29 2 *", "--", "true"]);
    workers::wait_until_settled(&node.api(), "bot", 1);
}

/// Leaves an ordered dead letter, fills the node's memory and queues work with the key `k`. Returns the queued calls.
///
/// Behind them waits the activation of a feed whose creator is deleted.
fn queue_ordered_work(node: &TestNode) -> [String; 2] {
    let api = node.api();
    let ordered = api.with_header(ordering::HEADER, "k");
    let limits = || ActionOptions { memory_mb: Some(512), timeout_ms: Some(300_000), ..ActionOptions::default() };
    let annotations = Some(json!([{ "key": "retry", "value": { "max": 0 } }]));
    api.put_action(
        "flaky",
        "nodejs:20",
        "main = () => ({ error: 'declined' })",
        ActionOptions { annotations, ..limits() },
    );
    ordered.fire("flaky", &json!({ "hang": true }));
    work::wait_for_dead_letters(&api, 1);
    for name in ["flaky", "step"] {
        api.put_action(name, "nodejs:20", STEP, limits());
    }

    let feed = TestFeed::as_user(node, &add_user(node, "leaver"), "watched", "state/changes");
    feed.succeeds("CREATE", &json!({ "prefix": "k" }));
    let annotations = json!([{ "key": "ordered", "value": "/key" }]);
    let rule = json!({ "trigger": "/_/watched", "action": "/_/step", "annotations": annotations });
    api.put("/rules/in-order", &rule).expect(200);

    for caller in [&ordered, &api, &api] {
        caller.fire("step", &json!({ "hang": true }));
    }
    wait::until(TIMEOUT, "the memory to be full", || node.busy("step") == 3);
    wait::until(TIMEOUT, "the starts to be committed", || {
        let active = api.get("/active-activations").expect(200);
        active.as_array().expect("a list").iter().filter(|it| it["state"] == "running").count() == 3
    });
    let calls = [1, 2].map(|number| ordered.fire("step", &json!({ "number": number })));
    api.put(&state::at("k?ttl=never"), &json!(1)).expect(200);
    feed.wait_for_fires(1);
    node.command(&["user", "delete", "leaver"]);
    calls
}

pub fn assert_is_whole(fixture: &Fixture, node: &TestNode) {
    fixture.assert_reads(&node.api());
    assert_ordered_work_runs(fixture, node);
    assert_shop_serves(node);
    assert_bot_works(fixture, node);
    Api::new(node.address(), fixture.text("deleted_key")).get("/actions").expect(401);
}

fn assert_ordered_work_runs(fixture: &Fixture, node: &TestNode) {
    let api = node.api();
    let feed = TestFeed::existing(node, node.key(), "watched", "state/changes");
    let mut ids: Vec<String> = serde_json::from_value(fixture.expected["ordered"].clone()).expect("a list");
    ids.push(cluster_tests::client::rule_activations(&feed.records()[0])["step"].clone());
    let records: Vec<Value> = ids.iter().map(|id| api.record(id, TIMEOUT)).collect();
    assert!(records.iter().all(|record| record["response"]["success"] == true), "{records:#?}");
    assert!(records.windows(2).all(|pair| pair[0]["end"].as_u64() <= pair[1]["start"].as_u64()), "{records:#?}");
    api.put(&state::at("k2"), &json!(2)).expect(200);
    feed.wait_for_fires(2);

    let letter = fixture.expected["reads"]["/dead-letters"][0]["activationId"].as_str().expect("an id");
    api.post(&format!("/dead-letters/{letter}/redrive"), &json!({})).expect(202);
    let keys = api.get("/ordering-keys?name=flaky").expect(200);
    assert_eq!(keys[0]["key"], "k", "the redrive has its key: {keys}");
}

/// The node downloads nothing, so the toolchain comes from the fixture.
fn assert_shop_serves(node: &TestNode) {
    let visit = |key: &str| Api::new(node.address(), key).with_header("host", "shop.localhost").get("//");
    visit("").expect(401);
    assert_eq!(visit(node.key()).expect(200), json!({ "mark": "second", "word": "installed", "toolchain": "98.1.0" }));
    ClientCommand::new(node).ok(&words("app rollback shop"));
    assert_eq!(visit(node.key()).expect(200)["mark"], "first");
}

fn assert_bot_works(fixture: &Fixture, node: &TestNode) {
    let (api, task) = (node.api(), fixture.text("task"));
    workers::wait_until_settled(&api, "bot", 1);
    api.record(task, TIMEOUT);
    assert_eq!(api.get(&format!("/tasks/{task}")).expect(200)["exitCode"], 7);
    let schedule = api.get("/schedules/bot").expect(200)[0].take();
    assert!(schedule["cron"] == "0 0 29 2 *" && schedule["nextRun"].is_u64(), "{schedule}");
    assert!(node.command(&words("limits quota tester")).contains("777"));
}

#[test]
fn a_data_directory_opens_whole() {
    let fixture = Fixture::of_level(LEVEL).opened_with(options());
    let node = fixture.start_on_data_dir();
    assert_is_whole(&fixture, &node);
    assert_keeps_its_limits(&node);
}

#[test]
fn a_backup_opens_whole() {
    let fixture = Fixture::of_level(LEVEL).opened_with(options());
    assert_eq!(backup_version(&fixture.backup()), LEVEL);
    let node = fixture.start_on_backup();
    assert_is_whole(&fixture, &node);
    assert_keeps_its_limits(&node);
}

fn assert_keeps_its_limits(node: &TestNode) {
    node.command(&words("cluster finalize --yes"));
    let limits = node.api().get("/limits").expect(200);
    assert_eq!([&limits["maxActionMemory"], &limits["maxActionTimeout"]], [512, 300_000]);
}

#[test]
fn the_additions_to_the_protocol_are_frozen() {
    assert_sample::<MetaOp>("reinstate");
    assert_sample::<ShardReply>("ordering-refused");
    assert_sample::<Refusal>("superseded");
    assert_sample::<UserDeletion>("user-deletion");
    assert_sample::<Vec<Query>>("queries");
    assert_sample::<Vec<Found>>("found");
    assert_sample::<RunTask>(&format!("call-{}", RunTask::ID));
    assert_sample::<BuildRecord>("build-record");
    assert_sample::<AppProcesses>("app-processes");
}

mod slow {
    use super::*;

    #[test]
    fn what_this_build_writes_opens_whole() {
        let fixture = write(|options| TestNode::start(current(), options));
        for start in [Fixture::start_on_data_dir, Fixture::start_on_backup] {
            assert_is_whole(&fixture, &start(&fixture));
        }
    }
}
