//! Upgrades from `fixtures/level-1.zip`, which commit e7e25c8 wrote and which is never regenerated.
//!
//! It holds three users, limits, a package with a binding, inline and blob code, actions annotated with `web-export`,
//! records, and one running and one queued activation.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    os::{fd::FromRawFd, unix::net::UnixStream},
    process::Stdio,
    ptr,
};

use super::*;

const PUBLIC_ACTIONS: [&str; 2] = ["tester/page", "tester/tools/page"];

#[track_caller]
fn assert_content(fixture: &Fixture, node: &TestNode) {
    let api = node.api();
    fixture.assert_reads(&api);
    let namespaces = |key| Api::new(node.address(), fixture.text(key)).get("//api/v1/namespaces");
    assert_eq!(namespaces("other_key").expect(200), json!(["other"]));
    namespaces("blocked_key").expect(401);
    assert_eq!(node.command(&["user", "get", "other"]), fixture.text("other_key"));
    let limits = api.get("/limits").expect(200);
    assert_eq!((&limits["invocationsPerMinute"], &limits["maxActionTimeout"]), (&json!(1), &json!(200_000)));

    let queued = api.record(fixture.text("queued"), TIMEOUT);
    assert_eq!(queued["response"]["result"], json!({ "queued": true }));
    let lost = api.record(fixture.text("running"), TIMEOUT);
    assert_eq!(lost["response"]["status"], "whisk internal error", "{lost}");
    // These calls also show that the stored rate of one per minute stays unenforced.
    for _ in 0..2 {
        api.invoke("large", &json!({})).expect(200);
        let merged = api.invoke("bound/inside", &json!({})).expect(200);
        assert_eq!(merged["response"]["result"], json!({ "package": 1, "binding": 2, "action": 3 }));
    }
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

/// Takes a node with the fixture's content from level 1 to the newest.
fn upgrade_single_node(fixture: &Fixture, node: &mut TestNode) {
    assert_content(fixture, node);
    let upgrade = wait_for_stage(node, 1, "finalize");
    assert_eq!(upgrade["members"][0]["version"], env!("CARGO_PKG_VERSION"));
    assert_new_features_refused(node);
    wait_for_timers(node, "fast", false);

    // Without a terminal or --yes, the command only lists the actions.
    let unconfirmed = node.try_command(&["cluster", "finalize"]);
    assert_refused(&unconfirmed, "confirm with --yes");
    let listing = String::from_utf8_lossy(&unconfirmed.stdout);
    let listed: Vec<&str> = listing.lines().filter_map(|line| line.strip_prefix("  ")).collect();
    assert_eq!(listed, PUBLIC_ACTIONS, "{listing}");
    node.stop();
    assert_eq!(with_store(node, Store::data_version), FeatureLevel::V1, "rollback must still work");
    node.start_again();

    let expected = json!({
        "finalized": true,
        "previous_level": 1,
        "target_level": NEWEST,
        "public_actions": PUBLIC_ACTIONS,
        "public_action_count": 2,
        "capped_actions": [],
        "capped_action_count": 0,
        "tagged_actions": [],
        "tagged_action_count": 0,
        "closed_addresses": [],
        "closed_address_count": 0,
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
    assert_content(fixture, node);
    assert_new_features_work(node);
}

#[test]
fn a_data_directory_is_opened_and_finalized() {
    let fixture = Fixture::committed();
    upgrade_single_node(&fixture, &mut fixture.start_on_data_dir());
}

#[test]
fn a_backup_is_restored_and_finalized() {
    let fixture = Fixture::committed();
    upgrade_single_node(&fixture, &mut fixture.start_on_backup());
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

mod cluster {
    use super::*;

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
}

mod slow {
    use super::*;

    #[test]
    fn a_cluster_keeps_its_timers_until_it_is_told() {
        let mut cluster = Fixture::committed().start_cluster();
        cluster.join();
        cluster.join();
        cluster.nodes.iter().for_each(|node| drop(wait_for_timers(node, "fast", false)));
        finalize(&cluster.nodes[0]);
        cluster.nodes.iter().for_each(|node| drop(wait_for_timers(node, "fast", true)));

        let default = format!("{}raft.profile = 'default'", fixture::CONFIG);
        cluster.nodes.iter_mut().for_each(|node| restart_with(node, &default));
        cluster.nodes.iter().for_each(|node| drop(wait_for_timers(node, "default", true)));
        cluster.join();
        wait_for_timers(&cluster.nodes[3], "default", true);
        assert_eq!(cluster.nodes[3].different_copies(), [Value::Null; 0]);
    }
}
