//! Opens `fixtures/level-3.zip`, which version 0.3.0 wrote with [`write`].
//!
//! To add content, run `UPDATE_FIXTURES=1 ./dev test upgrade::slow::fresh_data` in a checkout of version 0.4.0.
//! Nothing in it may expire.

use cluster_tests::{
    apps::{self, Visitor},
    archive::Zip,
    feeds::TestFeed,
    node::Options,
};

use super::{team::Team, *};
use crate::{
    feeds::owners::{add_user, wait_for_deletion, warnings},
    state,
};

const LEVEL: u32 = 3;

/// Fills a new node with what level 3 adds, and with the content of level 2 in the formats of level 3.
pub fn write(node: TestNode) -> Fixture {
    let api = node.api();
    let team = Team::create(&node);
    let pages = Zip::default().file("dist/index.html", 0o644, "frozen");
    let mut site = apps::definition("blackbox", pages, json!({ "form": "static", "static": { "dir": "dist" } }));
    site["exec"]["image"] = protocol::app::NATIVE_IMAGE.into();
    apps::deploy(&api, "pages", &site);
    api.put("/actions/shop", &apps::server(&[("MODE", "test")])).expect(200);
    node.command(&["limits", "quota", "tester", "--entities", "777"]);
    let deleted = node.create_user("deleted");
    node.command(&["user", "delete", "deleted"]);

    // Only a long record has a summary.
    api.put_action("listed", "nodejs:20", "echo", ActionOptions::default());
    let records = [10, 2000].map(|length| api.invoke_to_record("listed", &json!({ "text": "x".repeat(length) })));
    let listed = format!("/activations?upto={}", records[1]["start"]);

    let mut expected = level_2::fill(&node);
    crate::gateway::add(&api, "/site", "ANY /all", "page", "json").expect(200);
    for path in ["/secrets", "/actions/shop?code=true", "/activations?name=listed", &listed] {
        expected["reads"][path] = api.get(path).expect(200);
    }
    (expected["team"], expected["deleted_key"]) = (json!(team), json!(deleted));
    Fixture::capture(node, expected)
}

#[track_caller]
pub fn assert_is_whole(fixture: &Fixture, node: &TestNode) {
    fixture.assert_reads(&node.api());
    level_2::assert_work_runs(fixture, node);
    serde_json::from_value::<Team>(fixture.expected["team"].clone()).expect("a team").assert_works(node);
    assert_eq!(Visitor::new(node.address(), "pages").get("/").text().expect("a page"), "frozen");
    assert_eq!(Api::new(node.address(), "").put("//api/tester/site/all", &json!({ "q": 1 })).expect(200)["q"], 1);
    assert!(node.command(&["limits", "quota", "tester"]).contains("777"));
    Api::new(node.address(), fixture.text("deleted_key")).get("/actions").expect(401);
}

/// A cluster of `program` at level 3, without the fixture's apps and unfinished work.
pub fn start_cluster(program: PathBuf, size: usize, options: Options) -> Cluster {
    let mut cluster = Fixture::of_level(LEVEL).opened_by(program).opened_with(options).start_cluster();
    let api = cluster.nodes[0].api();
    for path in ["/hosts/pages", "/actions/pages", "/actions/shop"] {
        api.delete(path).expect(200);
    }
    wait::until(TIMEOUT, "the fixture's work to end", || {
        let active = api.get("/active-activations").expect(200);
        for work in active.as_array().expect("a list") {
            api.post(&format!("/activations/{}/cancel", work["activationId"].as_str().expect("an id")), &json!({}));
        }
        active == json!([])
    });
    (1..size).for_each(|_| cluster.join());
    cluster.shards = 2;
    cluster.settle();
    cluster
}

#[test]
fn a_data_directory_opens_whole() {
    let fixture = Fixture::of_level(LEVEL);
    assert_is_whole(&fixture, &fixture.start_on_data_dir());
}

#[test]
fn a_backup_opens_whole() {
    let fixture = Fixture::of_level(LEVEL);
    assert_is_whole(&fixture, &fixture.start_on_backup());
}

#[test]
fn a_failed_version_is_no_rollback_target_before_finalize_or_after() {
    let node = Fixture::of_level(LEVEL).start_on_data_dir();
    let (api, visitor) = (node.api(), Visitor::new(node.address(), "pages"));
    let site = |file: &str| {
        let files = Zip::default().file(file, 0o644, "new");
        apps::definition("nodejs:20", files, json!({ "form": "static", "static": { "dir": "dist" } }))
    };
    let processes = json!({ "annotations": [{ "key": "whisp-processes", "value": { "release": "true" } }] });
    let no_web = json!({ "annotations": [{ "key": "whisp-app", "value": { "form": "server", "noWeb": true } }] });
    for refused in [
        api.put("/actions/shop?overwrite=true", &no_web),
        api.put("/actions/shop?overwrite=true", &processes),
        api.put("/actions/pages?overwrite=true&rollout=true", &site("dist/index.html")),
        api.put("/rollouts/pages", &json!({ "operation": "restart" })),
    ] {
        assert!(refused.expect(400).to_string().contains("feature level 4"));
    }
    let page_after_rollback = || {
        apps::roll_out(&api, "pages", &site("misplaced.html")).expect(502);
        api.post("/versions/pages", &json!({})).expect(200);
        visitor.get("/").text().expect("a page")
    };
    apps::roll_out(&api, "pages", &site("dist/index.html")).expect(200);
    assert_eq!(page_after_rollback(), "frozen");
    wait_for_stage(&node, LEVEL, "finalize");
    finalize(&node);
    assert_eq!(page_after_rollback(), "new");
}

#[test]
fn feeds_belong_to_their_creator_before_finalize_and_to_their_namespace_after() {
    let node = Fixture::of_level(LEVEL).start_on_data_dir();
    work::open_gate(&node);
    let [key, leavers_key] = ["colleague", "leaver"].map(|name| add_user(&node, name));
    let colleague = Api::new(node.address(), &key);
    TestFeed::as_user(&node, &leavers_key, "brief", "webhook/receive").succeeds("CREATE", &json!({}));
    let warned = warnings(&node, "delete", "leaver");
    assert!(warned.contains("are deleted") && warned.ends_with("feature level 4: tester/brief"), "{warned}");
    wait_for_deletion(&colleague, "brief", "the user leaver was deleted");

    let warned = warnings(&node, "block", "tester");
    assert!(
        warned.contains("are suspended") && warned.contains("tester/hook, tester/signed, tester/watched"),
        "{warned}"
    );
    let watched = TestFeed::existing(&node, &key, "watched", "state/changes");
    watched.wait_for_state("suspended");
    let write = || colleague.put(&state::at("n"), &json!(1)).headers["etag"].clone();
    let wait_for_change = |etag: String| watched.wait_for("the change", |all| all.iter().any(|it| it["etag"] == etag));
    let while_suspended = write();

    wait_for_stage(&node, LEVEL, "finalize");
    finalize(&node);
    wait_for_change(while_suspended);
    assert!(!warnings(&node, "delete", "tester").contains("feeds"));
    wait_for_change(write());
    assert_eq!(watched.read()["status"]["subject"], "colleague");
    assert_eq!(colleague.get("/feeds").expect(200).as_array().map(Vec::len), Some(3));
}

mod slow {
    use super::*;

    #[test]
    fn what_this_build_writes_opens_whole() {
        let fixture = write(TestNode::start(current(), fixture::options()));
        assert_is_whole(&fixture, &fixture.start_on_data_dir());
    }
}

#[test]
fn source_in_a_compiled_language_is_refused_until_finalize() {
    let Some(_php) = cluster_tests::servers::program("php") else { return };
    let fixture = Fixture::of_level(LEVEL);
    let fill = |data_dir: &Path| assert!(restore(&current(), &fixture.backup(), data_dir).status.success());
    let options = Options { backend: "process", ..super::fixture::options() };
    let node = TestNode::start_on(current(), options, fill);
    let api = Api::new(node.address(), fixture.text("key"));
    let put = |kind: &str, code: &str| {
        api.put("/actions/source?overwrite=true", &json!({ "exec": { "kind": kind, "code": code } }))
    };
    assert!(put("php:8.1", "<?php").text.contains("feature level 4"));
    put("go:1.20", "#!/bin/sh").expect(200);
    finalize(&node);
    put("php:8.1", "<?php").expect(200);
}
