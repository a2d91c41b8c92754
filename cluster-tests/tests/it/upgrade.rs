//! Upgrades from the previous release. The tests in this file use data that it wrote; those in `slow` run its binary.

pub(crate) mod fixture;
mod load;
mod slow;
mod tls;

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Read, Write},
    os::{fd::FromRawFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    ptr,
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, Api},
    cluster::{Cluster, USUAL, with_config},
    node::{TestNode, program},
    wait,
};
use protocol::level::FeatureLevel;
use raft_store::{Store, backup::Reader};
use serde_json::{Value, json};

use self::fixture::Fixture;
use crate::timers::{restart_with, wait_for_timers};

const TIMEOUT: Duration = Duration::from_secs(60);
const NEWEST: u32 = FeatureLevel::NEWEST.0;
/// An action whose `web-export` annotation was stored at level 1.
const WEB_PATH: &str = "//api/v1/web/tester/default/page.json";

fn current() -> PathBuf {
    program()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[track_caller]
fn assert_refused(output: &Output, reason: &str) {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(stderr(output).contains(reason), "expected {reason:?}: {output:?}");
}

fn restore(program: &Path, backup: &Path, data_dir: &Path) -> Output {
    let mut command = Command::new(program);
    command.args(["cluster", "restore", text(backup), "--data-dir", text(data_dir)]).output().expect("whisp runs")
}

/// Starts a single node of `program` from `backup`.
fn start_restored(program: &Path, backup: &Path, key: &str) -> TestNode {
    let mut node = TestNode::start_on(program.to_owned(), fixture::options(), |data_dir| {
        let output = restore(program, backup, data_dir);
        assert!(output.status.success(), "{output:?}");
    });
    node.use_key(key);
    node
}

fn backup_version(backup: &Path) -> u32 {
    Reader::open(File::open(backup).expect("a backup")).expect("a valid header").1.level().0
}

/// Opens the store of a stopped node.
fn with_store<T>(node: &TestNode, read: impl FnOnce(&Store) -> T) -> T {
    let store = Store::open(&node.data_dir().join("store"), Default::default()).expect("the node is stopped");
    let value = read(&store);
    store.close(TIMEOUT).expect("no other handle");
    value
}

/// Waits until `whisp status` on `node` shows this level and next step, and returns its `upgrade` member.
#[track_caller]
fn wait_for_stage(node: &TestNode, level: u32, next_step: &str) -> Value {
    wait::eventually(TIMEOUT, &format!("level {level} with next step {next_step}"), || {
        let upgrade = node.status()["upgrade"].take();
        if upgrade["level"] == level && upgrade["next_step"] == next_step { Ok(upgrade) } else { Err(upgrade) }
    })
}

fn put_annotated(api: &Api, name: &str, key: &str, value: Value) {
    let annotations = Some(json!([{ "key": key, "value": value }]));
    api.put_action(name, "nodejs:20", "echo", ActionOptions { annotations, ..Default::default() });
}

/// One entity for each feature of level 2, in an order in which they can be created.
fn new_entities() -> [(&'static str, Value); 5] {
    let retry = json!([{ "key": "retry", "value": { "max": 1 } }]);
    let conductor = json!([{ "key": "conductor", "value": true }]);
    [
        ("/actions/twice", json!({ "exec": { "kind": "sequence", "components": ["/tester/page", "/tester/page"] } })),
        ("/actions/conductor", json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": conductor })),
        ("/actions/retried", json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": retry })),
        ("/triggers/event", json!({})),
        ("/rules/on-event", json!({ "trigger": "/tester/event", "action": "/tester/twice" })),
    ]
}

#[track_caller]
fn assert_new_features_refused(node: &TestNode) {
    assert_eq!(node.api().get("/dead-letters").expect(200), json!([]));
    for (path, body) in new_entities() {
        let refusal = node.api().put(path, &body).expect(400);
        assert!(refusal["error"].to_string().contains("run `whisp cluster finalize`"), "{path}: {refusal}");
        node.api().get(path).expect(404);
    }
    for reply in [crate::gateway::add(&node.api(), "/site", "GET /page", "page", "json"), node.api().get("/apiusage")] {
        assert!(reply.status == 400 && reply.text.contains("run `whisp cluster finalize`"), "{}", reply.text);
    }
    let api = node.api();
    let canary = api.put("/actions/page?overwrite=true&canary=10", &json!({}));
    for reply in [canary, api.get("/versions/page"), api.get("/actions/page?version=0.0.1")] {
        assert!(reply.status == 400 && reply.text.contains("Action versions need feature level 2"), "{}", reply.text);
    }
    let keyed = node.api().with_header("Idempotency-Key", "k").post("/actions/page", &json!({}));
    for reply in [keyed, node.api().get("/active-activations")] {
        assert!(reply.status == 400 && reply.text.contains("run `whisp cluster finalize`"), "{}", reply.text);
    }
    let refusal = Api::new(node.address(), "").get(WEB_PATH).expect(400);
    assert!(refusal["error"].to_string().contains("run `whisp cluster finalize`"), "{refusal}");
}

fn create_new_entities(node: &TestNode) {
    for (path, body) in new_entities() {
        node.api().put(path, &body).expect(200);
    }
    crate::gateway::add(&node.api(), "/site", "GET /page", "page", "json").expect(200);
}

/// Calls the web action, and runs a sequence directly and through a trigger.
#[track_caller]
fn assert_new_features_work(node: &TestNode) {
    let (api, arguments) = (node.api(), json!({ "n": 7 }));
    assert_eq!(Api::new(node.address(), "").get(&format!("{WEB_PATH}?q=public")).expect(200)["q"], "public");
    assert_eq!(Api::new(node.address(), "").get("//api/tester/site/page?q=routed").expect(200)["q"], "routed");
    let sequence = api.invoke("twice", &arguments).expect(200);
    assert_eq!((&sequence["response"]["result"], sequence["logs"].as_array().map(Vec::len)), (&arguments, Some(2)));
    let fire = api.record(&api.post("/triggers/event", &arguments).activation_id(), TIMEOUT);
    let rule: Value = serde_json::from_str(fire["logs"][0].as_str().expect("a line per rule")).expect("JSON");
    let activated = api.record(rule["activationId"].as_str().expect("the rule activated its action"), TIMEOUT);
    assert_eq!(activated["response"]["result"]["n"], 7);
}

fn finalize(node: &TestNode) -> Value {
    serde_json::from_str(&node.command(&["cluster", "finalize", "--yes", "--json"])).expect("one JSON document")
}

/// Takes a node with the fixture's content from level 1 to the newest.
fn upgrade_single_node(fixture: &Fixture, node: &mut TestNode) {
    fixture.assert_content(node);
    let upgrade = wait_for_stage(node, 1, "finalize");
    assert_eq!(upgrade["members"][0]["version"], env!("CARGO_PKG_VERSION"));
    assert_new_features_refused(node);
    wait_for_timers(node, "fast", false);

    // Without a terminal or --yes, the command only lists the actions.
    let unconfirmed = node.try_command(&["cluster", "finalize"]);
    assert_refused(&unconfirmed, "confirm with --yes");
    let listing = String::from_utf8_lossy(&unconfirmed.stdout);
    let listed: Vec<&str> = listing.lines().filter_map(|line| line.strip_prefix("  ")).collect();
    assert_eq!(listed, fixture::PUBLIC_ACTIONS, "{listing}");
    node.stop();
    assert_eq!(with_store(node, Store::data_version), FeatureLevel::ACTIONS, "rollback must still work");
    node.start_again();

    let expected = json!({
        "finalized": true,
        "previous_level": 1,
        "target_level": NEWEST,
        "public_actions": fixture::PUBLIC_ACTIONS,
        "public_action_count": 2,
    });
    assert_eq!(finalize(node), expected);
    create_new_entities(node);
    assert_new_features_work(node);
    Api::new(node.address(), "").get("//api/v1/web/tester/default/private.json").expect(404);
    assert!(node.command(&["cluster", "finalize"]).starts_with("Finalized"), "a repetition needs no confirmation");

    node.kill();
    assert_eq!(with_store(node, Store::data_version), FeatureLevel::NEWEST);
    node.start_again();
    wait_for_stage(node, NEWEST, "none");
    wait_for_timers(node, "fast", true);
    fixture.assert_content(node);
    assert_new_features_work(node);
}

#[test]
fn a_data_directory_of_level_1_is_opened_and_finalized() {
    let fixture = Fixture::committed();
    upgrade_single_node(&fixture, &mut fixture.start_on_data_dir());
}

#[test]
fn a_backup_of_level_1_is_restored_and_finalized() {
    let fixture = Fixture::committed();
    upgrade_single_node(&fixture, &mut fixture.start_on_backup());
}

#[test]
fn timers_may_differ_only_after_finalize() {
    let mut cluster = Fixture::committed().start_cluster();
    cluster.join();
    wait_for_timers(&cluster.nodes[1], "fast", false);

    let default = format!("{}raft.profile = 'default'", fixture::CONFIG);
    let joiner = &mut cluster.nodes[1];
    joiner.kill();
    joiner.configure(&default);
    joiner.launch();
    assert_eq!(joiner.ended(TIMEOUT).code(), Some(1));
    assert!(
        joiner.log().contains("all nodes must have the same: to change it, stop them all first"),
        "{}",
        joiner.log()
    );
    joiner.configure(fixture::CONFIG);
    joiner.start_again();

    finalize(&cluster.nodes[0]);
    restart_with(&mut cluster.nodes[1], &default);
    wait_for_timers(&cluster.nodes[1], "default", false);
    wait_for_timers(&cluster.nodes[0], "fast", true);
    cluster.nodes.iter_mut().for_each(TestNode::kill);
}

#[test]
fn a_backup_has_the_level_of_its_cluster() {
    let (fixture, folder) = (Fixture::committed(), tempfile::tempdir().expect("a folder"));
    let [before, after, newer, target] = ["before", "after", "newer", "target"].map(|name| folder.path().join(name));
    let node = fixture.start_on_data_dir();
    node.command(&["cluster", "backup", text(&before)]);
    finalize(&node);
    create_new_entities(&node);
    node.command(&["cluster", "backup", text(&after)]);
    assert_eq!([backup_version(&before), backup_version(&after)], [1, NEWEST]);

    let restored = start_restored(&current(), &after, node.key());
    assert_eq!(wait_for_stage(&restored, NEWEST, "none")["members"][0]["data_version"], NEWEST);
    assert_new_features_work(&restored);

    let mut bytes = fs::read(&after).expect("a backup");
    bytes["whisp-backup".len()] += 1;
    fs::write(&newer, bytes).expect("a file");
    assert_refused(&restore(&current(), &newer, &target), &format!("unsupported backup version {}", NEWEST + 1));
    assert!(!target.exists());
}

#[test]
fn a_backup_that_overlaps_with_finalize_is_aborted() {
    let node = Fixture::committed().start_on_data_dir();
    // More than the node and the socket buffer, so that the backup waits for its reader.
    node.api().put_action("huge", "nodejs:20", &"x".repeat(10 << 20), ActionOptions::default());
    let mut socket = BufReader::new(UnixStream::connect(node.data_dir().join("admin.sock")).expect("the admin socket"));
    let body = r#"{"without_shards":[]}"#;
    let head = "POST /backup HTTP/1.1\r\nHost: whisp\r\nConnection: close\r\nContent-Type: application/json";
    write!(socket.get_mut(), "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).expect("the request is sent");
    let response: Vec<String> =
        socket.by_ref().lines().map(|line| line.expect("a header")).take_while(|line| !line.is_empty()).collect();
    assert_eq!(response[0], "HTTP/1.1 200 OK");

    finalize(&node);
    let (_, mut backup) = Reader::open(socket).expect("a valid header");
    let error = std::iter::from_fn(|| backup.next_part().transpose()).find_map(Result::err);
    let error = error.expect("the backup must not complete").to_string();
    assert!(error.contains("finalized during the backup"), "{error}");
}

/// Runs `whisp cluster finalize` on a terminal, calls `meanwhile` at the prompt and types `answer`. Returns what was
/// shown up to the prompt, and the rest.
fn finalize_on_terminal(node: &TestNode, meanwhile: impl FnOnce(), answer: &str) -> (String, Output) {
    let (mut keyboard, mut terminal) = (0, 0);
    // SAFETY: `openpty` writes two new descriptors, which the files then own. The other arguments may be null.
    let (mut keyboard, terminal) = unsafe {
        assert_eq!(libc::openpty(&raw mut keyboard, &raw mut terminal, ptr::null_mut(), ptr::null(), ptr::null()), 0);
        (File::from_raw_fd(keyboard), File::from_raw_fd(terminal))
    };
    let mut command = Command::new(current());
    command.args(["cluster", "finalize", "--data-dir"]).arg(node.data_dir());
    let mut child = command.stdin(terminal).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("whisp runs");
    let (mut shown, mut byte) = (String::new(), [0]);
    while !shown.ends_with("[y/N] ") {
        let read = child.stderr.as_mut().expect("a pipe").read_exact(&mut byte);
        read.unwrap_or_else(|_| panic!("no prompt after: {shown}"));
        shown.push(byte[0].into());
    }
    meanwhile();
    writeln!(keyboard, "{answer}").expect("the terminal is open");
    (shown, child.wait_with_output().expect("whisp exits"))
}

#[test]
fn the_prompt_finalizes_only_the_list_that_was_approved() {
    let node = Fixture::committed().start_on_data_dir();
    for answer in ["", "no"] {
        assert_refused(&finalize_on_terminal(&node, || {}, answer).1, "nothing was changed");
    }
    let export = || put_annotated(&node.api(), "late", "web-export", json!(true));
    let (shown, output) = finalize_on_terminal(&node, export, "y");
    assert!(shown.contains("  tester/page\n") && !shown.contains("tester/late"), "{shown}");
    assert_refused(&output, "has changed");
    wait_for_stage(&node, 1, "finalize");

    let (shown, output) = finalize_on_terminal(&node, || {}, "y");
    assert!(shown.contains("  tester/late\n") && output.status.success(), "{shown}{output:?}");
    wait_for_stage(&node, NEWEST, "none");
}

#[test]
fn a_new_cluster_and_its_joiners_start_at_the_newest_level() {
    let mut cluster = Cluster::start_like(current(), 1, with_config(USUAL));
    cluster.join();
    wait_for_timers(&cluster.nodes[1], "default", true);
    wait::eventually(TIMEOUT, "both data versions", || {
        let upgrade = wait_for_stage(&cluster.nodes[1], NEWEST, "none");
        let is_raised = [0, 1].iter().all(|member| upgrade["members"][member]["data_version"] == NEWEST);
        if is_raised { Ok(()) } else { Err(upgrade) }
    });
    put_annotated(&cluster.nodes[1].api(), "page", "web-export", json!(true));
    create_new_entities(&cluster.nodes[1]);
    assert_new_features_work(&cluster.nodes[1]);
}
