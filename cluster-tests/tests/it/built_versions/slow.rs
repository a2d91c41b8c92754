//! A built version through updates, deletions, backups and hosts that cannot mount it.

use std::{
    fs::{File, FileTimes},
    path::Path,
    time::SystemTime,
};

use cluster_tests::{client_command::ClientCommand, node::program};

use super::*;

fn whisp(arguments: &[&str]) -> String {
    ClientCommand::unconfigured(program()).ok(arguments)
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// A new node with the user of `old`, and what the restore has printed.
fn restore(old: &TestNode, options: Options, arguments: &[&str]) -> (TestNode, String) {
    let mut output = String::new();
    let mut node = TestNode::start_on(program(), options, |data_dir| {
        output = whisp(&[&["cluster", "restore", "--data-dir", text(data_dir)], arguments].concat());
    });
    node.use_key(old.key());
    (node, output)
}

/// Restarts `node` with all blobs past their retention, and waits for its collection.
fn collect(node: &mut TestNode) {
    const COLLECTED: &str = "removed unreferenced code blobs";
    node.stop();
    let (blobs, collections) = (node.data_dir().join("blobs"), node.log().matches(COLLECTED).count());
    fs::write(blobs.join("0".repeat(64)), "garbage").unwrap();
    let long_ago = SystemTime::UNIX_EPOCH + Duration::from_secs(1);
    for file in fs::read_dir(blobs).unwrap() {
        let times = FileTimes::new().set_modified(long_ago).set_accessed(long_ago);
        File::open(file.unwrap().path()).unwrap().set_times(times).unwrap();
    }
    node.start_again();
    wait::until(TIMEOUT, "a collection", || node.log().matches(COLLECTED).count() > collections);
}

fn wait_for_problem(node: &TestNode, kind: &str) -> String {
    wait::eventually(TIMEOUT, kind, || match node.status()["problems"][0].clone() {
        problem if problem["kind"] == kind => Ok(problem["message"].to_string()),
        other => Err(other),
    })
}

#[test]
fn a_layer_follows_updates_canaries_rollbacks_and_deletion() {
    let mut node = TestNode::start(program(), options("[versions]\nkeep = 1"));
    let api = api_of(&node);
    let project = Project::new(&api, "1.0.0");
    let first = layer_of(&build(&api, "a?", &project.action("one")));
    assert_eq!(layer_of(&build(&api, "a?", &project.action("two"))), first);
    let update = json!({ "limits": { "memory": 128 } });
    assert_eq!(layer_of(&record_of(&api.put("/actions/a?overwrite=true", &update).expect(200))), first);

    fs::remove_file(node.data_dir().join("blobs").join(&first)).unwrap();
    assert!(wait_for_problem(&node, "missing_code").contains("tester/a 0.0.2, tester/a 0.0.3"));
    // That is how `whisp deploy` learns of the loss.
    api.get("/actions/a?digests=true").expect(503);
    build(&api, "a?", &project.action("two"));
    assert!(has_blob(&node, &first), "the same deployment repairs the layer");

    let second = layer_of(&build(&api, "a?canary=0", &Project::new(&api, "2.0.0").action("three")));
    collect(&mut node);
    let api = api_of(&node);
    assert!(has_blob(&node, &first) && has_blob(&node, &second));
    assert_runs(&api, "a", ["two", "1.0.0", "host"]);
    api.post("/versions/a", &json!({})).expect(200);
    api.put("/actions/a?overwrite=true", &update).expect(200);
    collect(&mut node);
    assert!(has_blob(&node, &first) && !has_blob(&node, &second));
    assert_runs(&api_of(&node), "a", ["two", "1.0.0", "host"]);

    api_of(&node).delete("/actions/a").expect(200);
    collect(&mut node);
    assert!(!has_blob(&node, &first));
}

#[test]
fn another_namespace_cannot_name_a_layer_and_pays_for_its_own() {
    let node = TestNode::start(program(), options(""));
    let (api, other) = (api_of(&node), Api::with_timeout(node.address(), &node.create_user("other"), TIMEOUT));
    let project = Project::new(&api, "1.0.0");
    let original = build(&api, "a?", &project.action("one"));
    let shown = api.get("/actions/a").expect(200);

    let mut borrower = Project { package: json!({}) }.action("borrower");
    borrower["annotations"] = shown["annotations"].clone();
    other.put("/actions/a", &borrower).expect(200);
    other.put("/actions/a?overwrite=true", &json!({ "annotations": shown["annotations"] })).expect(200);
    let record = other.invoke_to_record("a", &json!({}));
    assert!(record.to_string().contains("Cannot find module 'tiny'"), "{record}");
    other.delete("/actions/a").expect(200);

    let copy = json!({ "exec": shown["exec"], "annotations": shown["annotations"] });
    let copied = record_of(&other.put("/actions/a", &copy).expect(200));
    let layer = copied.layer.clone().unwrap();
    assert_ne!(layer.key, original.layer.unwrap().key);
    assert_runs(&other, "a", ["one", "1.0.0", "host"]);
    let quota: Value = serde_json::from_str(&node.command(&["limits", "quota", "other", "--json"])).unwrap();
    let stored = layer.size + (copied.size + json!(copied).to_string().len()) as u64;
    assert!(quota["used"]["bytes"].as_u64().unwrap() > stored, "{quota}, {copied:?}");
}

#[test]
fn a_toolchain_stays_until_the_namespace_of_a_deleted_user_is_purged() {
    let channel = channel();
    let mut node = TestNode::start(program(), options(&format!("{}\nkeep_unused = '0s'", channel.config())));
    let api = api_of(&node);
    let record = build(&api, "a?", &Project::new(&api, "1.0.0").with_downloaded_node().action("one"));
    let is_installed = |node: &TestNode| node.command(&["toolchain", "list"]).contains(DOWNLOADED);
    channel.set_online(false);

    node.command(&["user", "delete", "tester"]);
    collect(&mut node);
    assert!(blobs_of(&record).iter().all(|blob| has_blob(&node, blob)) && is_installed(&node));
    node.command(&["user", "purge", "tester", "--yes"]);
    wait::until(TIMEOUT, "the toolchain's removal", || !is_installed(&node));
    collect(&mut node);
    assert!(!blobs_of(&record).iter().any(|blob| has_blob(&node, blob)));
}

#[test]
fn a_restore_reports_a_missing_toolchain_and_fetches_the_same_packages() {
    let (channel, folder) = (channel(), tempfile::tempdir().unwrap());
    let (old, file) = (TestNode::start(program(), options(&channel.config())), folder.path().join("backup"));
    Project::new(&api_of(&old), "1.0.0").with_downloaded_node().deploy(&api_of(&old), "one");
    old.command(&["cluster", "backup", text(&file)]);
    channel.publish_node("26.99.0");
    channel.set_online(false);

    let (node, output) = restore(&old, options(&channel.config()), &[text(&file)]);
    assert!(output.contains("not in the backup: nodejs 26.98.0"), "{output}");
    let problem = wait_for_problem(&node, "missing_toolchain");
    assert!(problem.contains("nodejs 26.98.0, used by tester/a 0.0.1, tester/shop 0.0.1"), "{problem}");
    assert_eq!(api_of(&node).invoke_to_record("a", &json!({}))["response"]["status"], "whisk internal error");
    let refused = node.try_command(&["cluster", "backup", "--toolchains", text(&folder.path().join("second"))]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("the toolchain nodejs 26.98.0"), "{refused:?}");

    channel.set_online(true);
    wait::until(TIMEOUT, "the problem to end", || node.status()["problems"] == json!([]));
    assert_serves(&node, ["one", "1.0.0", DOWNLOADED]);
}

#[test]
fn every_kind_of_backup_can_include_toolchains() {
    let (channel, folder) = (channel(), tempfile::tempdir().unwrap());
    let [manual, offline, key, directory] = ["manual", "offline", "key", "scheduled"].map(|it| folder.path().join(it));
    let mut old = TestNode::start(program(), options(&channel.config()));
    Project::new(&api_of(&old), "1.0.0").with_downloaded_node().deploy(&api_of(&old), "one");
    channel.set_online(false);
    old.command(&["cluster", "backup", "--toolchains", text(&manual)]);
    old.stop();
    old.command(&["cluster", "backup", "--toolchains", "--offline", text(&offline)]);

    fs::create_dir(&directory).unwrap();
    let recipient = whisp(&["cluster", "backup-key", text(&key)]);
    let schedule = format!("[backups]\nrecipients = [{recipient:?}]\ndirectory = {directory:?}\ntoolchains = true");
    old.configure(&options(&schedule).config);
    old.start_again();
    let scheduled = wait::eventually(TIMEOUT, "a scheduled backup", || {
        let mut files = fs::read_dir(&directory).unwrap().map(|file| file.unwrap().path());
        files.find(|file| text(file).ends_with(".age")).ok_or("none")
    });
    old.stop();

    for arguments in [&[text(&manual)][..], &[text(&offline)], &[text(&scheduled), "--identity", text(&key)]] {
        let (node, output) = restore(&old, options(""), arguments);
        assert!(!output.contains("not in the backup"), "{output}");
        assert_serves(&node, ["one", "1.0.0", DOWNLOADED]);
    }
}

#[test]
fn a_node_without_a_sandbox_unpacks_the_layer_and_refuses_a_downloaded_toolchain() {
    let (channel, folder) = (channel(), tempfile::tempdir().unwrap());
    let (old, file) = (TestNode::start(program(), options(&channel.config())), folder.path().join("backup"));
    let api = api_of(&old);
    let project = Project::new(&api, "1.0.0");
    assert!(project.deploy(&api, "one").layer.is_some());
    build(&api, "pinned?", &project.with_downloaded_node().action("one"));
    old.command(&["cluster", "backup", "--toolchains", text(&file)]);

    let (node, _) = restore(&old, Options { unsafe_no_sandbox: true, ..options("") }, &[text(&file)]);
    assert_serves(&node, ["one", "1.0.0", "host"]);
    let response = api_of(&node).invoke_to_record("pinned", &json!({}))["response"].take();
    assert!(response["result"]["error"].as_str().unwrap().contains("sandbox"), "{response}");
}

#[test]
fn concurrent_activations_share_a_container_with_a_downloaded_interpreter() {
    let channel = channel();
    let node = TestNode::start(program(), options(&channel.config()));
    let api = api_of(&node);
    // Neither call returns before the other has arrived in the same process.
    let index = "const waiting = [];
        exports.main = ({ calls }) => new Promise(done => {
            if (waiting.push(done) === calls) waiting.splice(0).forEach(it => it({ node: process.env.TOOLCHAIN_VERSION }));
        });";
    let project = Project { package: json!({}) }.with_downloaded_node();
    let files = Zip::default().file("package.json", 0o644, project.package.to_string()).file("index.js", 0o644, index);
    let mut body = project.action("");
    body["exec"]["code"] = json!(files.code());
    body["limits"] = json!({ "concurrency": 2 });
    build(&api, "a?", &body);
    api.invoke("a", &json!({ "calls": 1 })).expect(200);
    for id in [(); 2].map(|()| api.fire("a", &json!({ "calls": 2 }))) {
        assert_eq!(api.record(&id, TIMEOUT)["response"]["result"], json!({ "node": DOWNLOADED }));
    }
}
