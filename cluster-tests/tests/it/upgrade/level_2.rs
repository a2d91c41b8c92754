//! Upgrades from `fixtures/level-2.zip`, which commit be67cc8 wrote with [`fill`].

use cluster_tests::{
    apps,
    feeds::{HANDLER, TestFeed},
};

use super::{
    work::{self, Accepted},
    *,
};

const READS: [&str; 17] = [
    "/actions",
    "/actions/work?code=true",
    "/actions/bound/inside",
    "/actions/twice",
    "/actions/conductor",
    "/actions/flaky",
    "/actions/versioned?code=true",
    "/actions/versioned?code=true&version=0.0.1",
    "/versions/versioned",
    "/canaries/versioned",
    "/packages",
    "/packages/bound",
    "/triggers",
    "/triggers/event",
    "/triggers/hook",
    "/rules",
    "/rules/on-event",
];
const HOOK_TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// When a test lets the fixture's work run.
#[derive(Clone, Copy, PartialEq)]
enum Run {
    BeforeFinalize,
    AfterFinalize,
}

/// Fills a node with entities, records, dead letters and unfinished work. Returns [`Fixture::expected`].
pub fn fill(node: &TestNode) -> Value {
    let api = node.api();
    work::open_gate(node);
    work::create_entities(&api);
    put_annotated(&api, "page", "web-export", json!(true));
    crate::gateway::add(&api, "/site", "GET /page", "page", "json").expect(200);
    TestFeed::create(node, "hook", "webhook/receive", &json!({ "token": HOOK_TOKEN }));

    let keyed = invoke_with_key(&api).activation_id();
    let sequence = api.invoke("twice", &json!({})).activation_id();
    let fire = api.fire_trigger("event", &json!({}));
    let dead_letters = work::create_dead_letters(&api);

    // A node that opens the fixture starts one activation, which then waits at the gate. The other of its form stays queued.
    work::put_flaky(&api, json!({ "error": "declined" }));
    let mut unfinished = vec![work::fail_first_attempt(&api), work::fail_first_attempt(&api)];
    let running = work::hold(&api);
    work::wait_for_start(std::slice::from_ref(node), &running);
    work::close_gate(node);
    work::put_flaky(&api, json!({}));
    unfinished.extend([work::enqueue(&api), work::enqueue(&api)].concat());

    let records = [&keyed, &sequence, &fire, &unfinished[0].1];
    let records = records.map(|id| (format!("/activations/{id}"), api.record(id, TIMEOUT)));
    let entities = READS.map(|path| (path.to_owned(), api.get(path).expect(200)));
    json!({
        "key": node.key(),
        "reads": entities.into_iter().chain(records).collect::<Value>(),
        "keyed": keyed,
        "dead_letters": dead_letters,
        "running": running,
        "unfinished": unfinished,
    })
}

fn invoke_with_key(api: &Api) -> Reply {
    api.with_header("Idempotency-Key", "once").invoke("work", &json!({}))
}

/// Opens the gate, and checks that the fixture's work runs, its dead letters redrive and its entry points respond.
#[track_caller]
pub fn assert_work_runs(fixture: &Fixture, node: &TestNode) {
    let api = node.api();
    let unfinished: Vec<Accepted> = serde_json::from_value(fixture.expected["unfinished"].clone()).expect("a list");
    assert_eq!(api.record(fixture.text("running"), TIMEOUT)["response"]["status"], "whisk internal error");
    let active = api.get("/active-activations").expect(200);
    assert_eq!(active.as_array().map(Vec::len), Some(unfinished.len()), "no work may have ended yet: {active}");
    work::open_gate(node);
    work::assert_succeeds(&api, &unfinished);
    work::assert_dead_letters_redrive(&api, &fixture.expected["dead_letters"]);

    assert_eq!(invoke_with_key(&api).activation_id(), fixture.text("keyed"));
    let anyone = Api::new(node.address(), "");
    assert_eq!(anyone.get("//api/tester/site/page?q=routed").expect(200)["q"], "routed");
    anyone.post(&format!("//api/v1/hooks/tester/hook/{HOOK_TOKEN}"), &json!({})).expect(202);
    wait::until(TIMEOUT, "the webhook's activation", || {
        api.get(&format!("/activations?name={HANDLER}")).expect(200)[0]["statusCode"] == 0
    });
}

/// Takes a node with the fixture's content from level 2 to the newest.
fn upgrade(fixture: &Fixture, mut node: TestNode, run: Run) {
    fixture.assert_reads(&node.api());
    if run == Run::BeforeFinalize {
        assert_work_runs(fixture, &node);
    }
    assert_eq!(wait_for_stage(&node, 2, "finalize")["members"][0]["data_version"], 2, "rollback must still work");

    // The web action `page` is public already.
    let expected = json!({
        "finalized": true,
        "previous_level": 2,
        "target_level": NEWEST,
        "public_actions": [],
        "public_action_count": 0,
        "capped_actions": [],
        "capped_action_count": 0,
        "tagged_actions": [],
        "tagged_action_count": 0,
        "closed_addresses": [],
        "closed_address_count": 0,
    });
    assert_eq!(finalize(&node), expected);
    assert_eq!(wait_for_stage(&node, NEWEST, "none")["members"][0]["data_version"], NEWEST);
    match run {
        Run::AfterFinalize => assert_work_runs(fixture, &node),
        Run::BeforeFinalize => work::assert_succeeds(&node.api(), &work::enqueue(&node.api())),
    }
    node.kill();
    node.start_again();
    fixture.assert_reads(&node.api());
}

#[test]
fn the_work_in_a_data_directory_runs_before_finalize() {
    let fixture = Fixture::of_level(2);
    upgrade(&fixture, fixture.start_on_data_dir(), Run::BeforeFinalize);
}

#[test]
fn the_work_in_a_data_directory_runs_after_finalize() {
    let fixture = Fixture::of_level(2);
    upgrade(&fixture, fixture.start_on_data_dir(), Run::AfterFinalize);
}

#[test]
fn the_work_in_a_backup_runs_after_finalize() {
    let fixture = Fixture::of_level(2);
    upgrade(&fixture, fixture.start_on_backup(), Run::AfterFinalize);
}

#[test]
fn the_work_in_an_offline_backup_runs_before_finalize() {
    let fixture = Fixture::of_level(2).with_offline_backup();
    upgrade(&fixture, fixture.start_on_backup(), Run::BeforeFinalize);
}

#[test]
fn scheduled_backups_begin_at_finalize() {
    let (mut node, folder) = (Fixture::of_level(2).start_on_data_dir(), tempfile::tempdir().expect("a folder"));
    let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    // Its work waits at the gate, so it would not drain.
    node.kill();
    node.configure(&format!(
        "{}[backups]\ndirectory = {:?}\nrecipients = ['{recipient}']",
        fixture::CONFIG,
        folder.path()
    ));
    node.start_again();
    wait::until(TIMEOUT, "a warning", || node.log().contains("[backups] needs feature level 3"));
    wait_for_stage(&node, 2, "finalize");
    finalize(&node);
    wait::until(TIMEOUT, "a backup", || node.metric("whisp_backup_size_bytes") > 0.0);
}

#[test]
fn a_backup_keeps_level_2_and_its_work_runs_before_finalize() {
    let (fixture, folder) = (Fixture::of_level(2), tempfile::tempdir().expect("a folder"));
    let (node, backup) = (fixture.start_on_backup(), folder.path().join("backup"));
    fixture.assert_reads(&node.api());
    assert_work_runs(&fixture, &node);
    node.command(&["cluster", "backup", text(&backup)]);
    assert_eq!(backup_version(&backup), 2);
}

#[test]
fn a_build_is_refused_before_finalize() {
    let node = Fixture::of_level(2).start_on_data_dir();
    let reason = || node.api().get("/builds").expect(200)["reason"].to_string();
    assert!(reason().contains("feature level 3"), "{}", reason());
    let body = json!({ "exec": { "kind": "nodejs:default", "code": "export const main = () => ({})" } });
    let refusal = node.api().put("/actions/typed?build=true", &body).expect(400);
    assert!(refusal["error"].as_str().unwrap().starts_with("Builds need feature level 3"), "{refusal}");
    wait_for_stage(&node, 2, "finalize");
    finalize(&node);
    wait_for_stage(&node, NEWEST, "none");
    // This node simulates its containers.
    assert!(reason().contains("process backend"), "{}", reason());
}

#[test]
fn a_new_feed_option_and_apps_are_refused_before_finalize() {
    let node = Fixture::of_level(2).start_on_data_dir();
    let (hook, option) = (TestFeed::new(&node, "new-hook", "webhook/receive"), json!({ "rawBody": true }));
    let refusal = hook.fails("CREATE", &option);
    assert!(refusal.contains("rawBody needs feature level 3"), "{refusal}");
    let app = [("/actions/shop", apps::server(&[])), ("/hosts/shop", json!({ "action": "shop" }))];
    for (path, body) in &app {
        let refusal = node.api().put(path, body).expect(400);
        assert!(refusal["error"].as_str().unwrap().contains("feature level 3"), "{refusal}");
    }
    wait_for_stage(&node, 2, "finalize");
    finalize(&node);
    wait_for_stage(&node, NEWEST, "none");
    app.iter().for_each(|(path, body)| _ = node.api().put(path, body).expect(200));
    hook.succeeds("CREATE", &option);
    assert_eq!(hook.read()["config"]["rawBody"], true);
}

#[test]
fn rotating_the_token_is_refused_before_finalize() {
    let node = Fixture::of_level(2).start_on_data_dir();
    let refusal = node.try_command(&["token", "rotate"]);
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("needs feature level 3"), "{refusal:?}");
    wait_for_stage(&node, 2, "finalize");
    finalize(&node);
    assert_eq!(node.command(&["token", "rotate"]), node.command(&["token"]));
}
