//! Upgrades from `fixtures/level-1.zip`, which commit e7e25c8 wrote and which is never regenerated.
//!
//! It holds three users, limits, a package with a binding, inline and blob code, actions annotated with `web-export`,
//! records, and one running and one queued activation.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::UnixStream,
};

use super::*;

const PUBLIC_ACTIONS: [&str; 2] = ["tester/page", "tester/tools/page"];

#[track_caller]
pub fn assert_content(fixture: &Fixture, node: &TestNode) {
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

/// The fixture as a node shows it after the migration, which keeps the exported actions private.
pub fn migrated() -> Fixture {
    fn hold_back(value: &mut Value) {
        match value {
            pair if *pair == json!({ "key": "web-export", "value": true }) => pair["value"] = false.into(),
            Value::Object(members) => members.values_mut().for_each(hold_back),
            Value::Array(items) => items.iter_mut().for_each(hold_back),
            _ => {}
        }
    }
    let mut fixture = Fixture::of_level(1);
    hold_back(&mut fixture.expected["reads"]);
    fixture
}

/// Checks that the actions with `web-export` are private, and that the node says so.
#[track_caller]
pub fn assert_is_held_back(node: &TestNode) {
    for path in [WEB_PATH, "//api/v1/web/tester/tools/page.json"] {
        Api::new(node.address(), "").get(path).expect(404);
    }
    let report = fs::read_to_string(node.data_dir().join("before-upgrade/migration.txt")).expect("a report");
    let listed: Vec<&str> = report.lines().filter_map(|line| line.strip_prefix("  ")).collect();
    assert!(report.contains("Held back") && PUBLIC_ACTIONS.iter().all(|name| listed.contains(name)), "{report}");
    assert!(node.status()["migration_warning"].to_string().contains("before-upgrade/migration.txt"));
}

/// Takes a node that has started with the fixture's content to the newest level.
fn upgrade_single_node(fixture: &Fixture, node: &mut TestNode) {
    assert_content(fixture, node);
    assert_eq!(wait_for_stage(node, MIGRATED, "finalize")["members"][0]["data_version"], MIGRATED);
    assert_is_held_back(node);
    wait_for_timers(node, "fast", true);
    assert_refused(&node.try_command(&["cluster", "finalize"]), "confirm with --yes");

    assert_eq!(finalize(node)["previous_level"], MIGRATED);
    assert!(node.command(&["cluster", "finalize"]).starts_with("Finalized"), "a repetition needs no confirmation");
    wait::until(TIMEOUT, "the copy to go", || !node.data_dir().join("before-upgrade").exists());
    node.kill();
    assert_eq!(with_store(node, Store::data_version), FeatureLevel::NEWEST);
    node.start_again();
    wait_for_stage(node, NEWEST, "none");
    assert_content(fixture, node);

    put_annotated(&node.api(), "page", "web-export", json!(true));
    create_new_entities(node);
    assert_new_features_work(node);
}

#[test]
fn a_data_directory_is_migrated_and_finalized() {
    let fixture = migrated();
    upgrade_single_node(&fixture, &mut fixture.start_on_data_dir());
}

#[test]
fn a_backup_is_restored_migrated_and_finalized() {
    let fixture = migrated();
    upgrade_single_node(&fixture, &mut fixture.start_on_backup());
}

#[test]
fn a_backup_has_the_level_of_its_cluster() {
    let (fixture, folder) = (migrated(), tempfile::tempdir().expect("a folder"));
    let [before, after, newer, target] = ["before", "after", "newer", "target"].map(|name| folder.path().join(name));
    let node = fixture.start_on_data_dir();
    node.command(&["cluster", "backup", text(&before)]);
    finalize(&node);
    put_annotated(&node.api(), "page", "web-export", json!(true));
    create_new_entities(&node);
    node.command(&["cluster", "backup", text(&after)]);
    assert_eq!([backup_version(&before), backup_version(&after)], [MIGRATED, NEWEST]);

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
    let node = migrated().start_on_data_dir();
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
