//! Opens `fixtures/level-3.zip`, which version 0.3.0 wrote with [`write`].
//!
//! To add content, run `UPDATE_FIXTURES=1 ./dev test upgrade::slow::fresh_data` in a checkout of version 0.4.0.
//! Nothing in it may expire.

use cluster_tests::{
    apps::{self, Visitor},
    archive::Zip,
    feeds::TestFeed,
    https,
};

use super::{team::Team, *};
use crate::{
    feeds::owners::{add_user, warnings},
    state,
};

const LEVEL: u32 = 3;
/// Nothing listens there, and the node must not get as far as to connect.
const ACME: &str = "[tls.acme]\naccept_terms = true\ndirectory = 'https://127.0.0.1:1/directory'\n";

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
fn the_migration_refuses_to_publish_the_labels_of_apps() {
    let config = format!("{}http.apps_domain = 'apps.example.com'\n{}{ACME}", fixture::CONFIG, https::LISTENER);
    let mut node = Fixture::of_level(LEVEL).opened_with(with_config(&config)).stopped_on_data_dir();
    node.launch();
    assert_eq!(node.ended(TIMEOUT).code(), Some(1));
    assert!(node.log().contains("such as pages.apps.example.com, which makes their names public"), "{}", node.log());
    assert_eq!(with_store(&node, Store::data_version).0, LEVEL);
}

#[test]
fn the_feeds_of_a_user_belong_to_the_namespace() {
    let node = Fixture::of_level(LEVEL).start_on_data_dir();
    work::open_gate(&node);
    let key = add_user(&node, "colleague");
    let (colleague, watched) =
        (Api::new(node.address(), &key), TestFeed::existing(&node, &key, "watched", "state/changes"));
    assert!(!warnings(&node, "delete", "tester").contains("feeds"));
    let etag = colleague.put(&state::at("n"), &json!(1)).headers["etag"].clone();
    watched.wait_for("the change", |all| all.iter().any(|it| it["etag"] == etag));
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
