//! Upgrades from `fixtures/level-2.zip`, which commit be67cc8 wrote with [`fill`].

use cluster_tests::feeds::{HANDLER, TestFeed};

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

fn assert_is_whole(fixture: &Fixture, mut node: TestNode) {
    fixture.assert_reads(&node.api());
    assert_work_runs(fixture, &node);
    assert_eq!(wait_for_stage(&node, MIGRATED, "finalize")["members"][0]["data_version"], MIGRATED);
    finalize(&node);
    work::assert_succeeds(&node.api(), &work::enqueue(&node.api()));
    node.kill();
    node.start_again();
    fixture.assert_reads(&node.api());
}

#[test]
fn a_data_directory_opens_whole() {
    let fixture = Fixture::of_level(2);
    assert_is_whole(&fixture, fixture.start_on_data_dir());
}

#[test]
fn the_work_in_a_backup_runs_after_finalize() {
    let fixture = Fixture::of_level(2);
    let node = fixture.start_on_backup();
    fixture.assert_reads(&node.api());
    finalize(&node);
    assert_work_runs(&fixture, &node);
}

#[test]
fn an_offline_backup_opens_whole() {
    let fixture = Fixture::of_level(2).with_offline_backup();
    assert_eq!(backup_version(&fixture.backup()), 2);
    assert_is_whole(&fixture, fixture.start_on_backup());
}
