//! Credentials that name a secret.

use cluster_tests::{
    client::{ActionOptions, Api},
    client_command::ClientCommand,
    feeds::{TIMEOUT, TestFeed},
    node::TestNode,
    servers::postgres::{PASSWORD, Postgres},
    wait,
};
use serde_json::{Value, json};

use super::{
    deploy::declare,
    webhook::{post_signed, start},
};

const POSTGRES: &str = "postgres/changes";
const SLOTS: &str = "SELECT count(*) FROM pg_replication_slots";

fn set(api: &Api, value: &str) {
    api.put("/secrets/LOGIN", &json!({ "value": value })).expect(200);
}

fn inputs(postgres: &Postgres) -> Value {
    let mut inputs = postgres.feed_parameters();
    inputs["password"] = json!({ "secret": "LOGIN" });
    inputs
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

#[track_caller]
fn wait_for_error(feed: &TestFeed, error: &str) {
    feed.wait_for_status(error, |status| {
        status["state"] == "retrying" && status["lastError"].to_string().contains(error)
    });
}

#[track_caller]
fn assert_hidden(node: &TestNode, values: &[&str]) {
    let api = node.api();
    let shown = json!([api.all_records(), api.get("/feeds").expect(200), api.get("/audit").expect(200), node.log()])
        .to_string();
    assert!(values.iter().all(|value| !shown.contains(value)), "{shown}");
}

#[test]
fn a_webhook_verifies_with_the_current_secret_of_its_own_namespace() {
    let node = start();
    let (api, other) = (node.api(), Api::new(node.address(), &node.create_user("stranger")));
    let feed = TestFeed::new(&node, "t", "webhook/receive");
    let signed = json!({ "signature": "github", "secret": { "secret": "LOGIN" } });
    set(&other, "theirs-7c1f");
    assert_contains(&feed.fails("CREATE", &signed), "no secret LOGIN");
    let foreign = json!({ "signature": "github", "secret": { "secret": "stranger/LOGIN" } });
    assert_contains(&feed.fails("CREATE", &foreign), "A secret's name has");

    set(&api, "first-7c1f");
    let url = feed.succeeds("CREATE", &signed)["url"].as_str().unwrap().to_owned();
    let values = ["first-7c1f", "second-7c1f", "theirs-7c1f"];
    let statuses = || values.map(|value| post_signed(&url, value));
    assert_eq!(statuses(), [202, 403, 403]);
    set(&api, "second-7c1f");
    assert_eq!(statuses(), [403, 202, 403]);
    other.delete("/secrets/LOGIN").expect(200);

    // The steps of another namespace's sequence run in the caller's namespace.
    other.put("/packages/shared", &json!({ "publish": true })).expect(200);
    other.put_action("shared/first", "nodejs:20", "echo", ActionOptions::default());
    let components = ["/stranger/shared/first", "/whisk.system/webhook/receive"];
    other.put("/actions/shared/flow", &json!({ "exec": { "kind": "sequence", "components": components } })).expect(200);
    api.put("/packages/bound", &json!({ "binding": { "namespace": "stranger", "name": "shared" } })).expect(200);
    for (event, mut arguments) in [("CREATE", signed), ("UPDATE", json!({ "headers": "x" }))] {
        (arguments["lifecycleEvent"], arguments["triggerName"]) = (event.into(), "t".into());
        assert_contains(&api.invoke("bound/flow", &arguments).expect(502).to_string(), "needs a deployer's key");
    }

    set(&api, "");
    assert_eq!(post_signed(&url, ""), 503);
    wait_for_error(&feed, "LOGIN is empty");
    api.delete("/secrets/LOGIN?force=true").expect(200);
    assert_eq!((statuses(), post_signed(&format!("{url}0"), "")), ([503; 3], 404));
    wait_for_error(&feed, "no secret LOGIN");
    api.put("/secrets/NEXT", &json!({ "value": values[0] })).expect(200);
    ClientCommand::new(&node).ok(&["trigger", "update", "t", "-p", "secret", r#"{"secret": "NEXT"}"#]);
    assert_eq!(statuses(), [202, 403, 403]);
    feed.wait_for_state("active");
    assert_hidden(&node, &values);
}

mod slow {
    use super::*;

    #[test]
    fn a_release_reports_a_lost_secret_and_never_gets_a_later_value() {
        let Some(mut postgres) = Postgres::start() else { return };
        let node = start();
        let api = node.api();
        let wait_for_log = |count| {
            wait::until(TIMEOUT, "the release to end", || {
                node.log().matches("its secret LOGIN was deleted or changed").count() == count
            });
        };
        set(&api, PASSWORD);
        let [first, _] = ["first", "second"].map(|name| TestFeed::create(&node, name, POSTGRES, &inputs(&postgres)));
        let slot = first.read()["config"]["slot"].take();
        api.delete("/secrets/LOGIN?force=true").expect(200);
        let warnings = first.succeeds("DELETE", &json!({}))["warnings"].to_string();
        assert_contains(&warnings, slot.as_str().unwrap());
        assert_contains(&warnings, "the secret LOGIN is missing");
        wait_for_log(1);

        postgres.stop();
        set(&api, PASSWORD);
        api.delete("/triggers/second").expect(200);
        assert_contains(
            &api.delete("/secrets/LOGIN").expect(409).to_string(),
            "the pending cleanup of a feed of second",
        );
        set(&api, "later");
        wait_for_log(2);
    }

    #[test]
    fn a_stream_follows_its_secret_and_keeps_its_position() {
        const ROTATED: &str = "rotated-7c1f";
        let Some(postgres) = Postgres::start() else { return };
        let node = start();
        let (api, user, feed) = (node.api(), ClientCommand::new(&node), TestFeed::new(&node, "t", POSTGRES));
        let bucket = json!({ "bucket": "b", "accessKeyId": "a", "secretAccessKey": { "secret": "LOGIN" } });
        for (action, inputs) in [("s3/changes", bucket), (POSTGRES, inputs(&postgres))] {
            declare(&user, action, &inputs);
            assert_contains(&user.fails(1, &["deploy", "--dry-run"]), "the namespace has no secret LOGIN");
        }
        set(&api, PASSWORD);
        user.ok(&["deploy"]);
        postgres.write_numbers(0..5);
        feed.wait_for_fires(5);

        // The open connection would keep working, so only a reconnection fails.
        set(&api, ROTATED);
        wait_for_error(&feed, "password authentication failed");
        postgres.write_numbers(5..10);
        assert_contains(&api.delete("/secrets/LOGIN").expect(409).to_string(), "used by the feed of t.");
        user.ok(&["secret", "delete", "LOGIN", "--force"]);
        wait_for_error(&feed, "no secret LOGIN");
        postgres.admin_sql(&format!("ALTER ROLE app PASSWORD '{ROTATED}'"));
        set(&api, ROTATED);
        let mut numbers: Vec<_> = feed.wait_for_fires(10).iter().filter_map(|fire| fire["new"]["n"].as_u64()).collect();
        numbers.sort_unstable();
        assert_eq!((numbers, &feed.read()["status"]["gaps"]), (Vec::from_iter(0..10), &json!(0)));

        user.ok(&["trigger", "update", "t", "-p", "pollInterval", "60"]);
        user.ok(&["export", "exported", "--omit", "positions"]);
        let manifest = std::fs::read_to_string(user.home().join("exported/manifest.yaml")).unwrap();
        assert!(manifest.contains("LOGIN") && !manifest.contains(ROTATED), "{manifest}");
        let deployed = user.command(&["deploy"]).current_dir(user.home().join("exported")).output().unwrap();
        assert!(deployed.status.success(), "{deployed:?}");
        assert_eq!(feed.read()["config"]["password"], json!({ "secret": "LOGIN" }));
        assert_hidden(&node, &[PASSWORD, ROTATED]);

        feed.delete();
        wait::until(TIMEOUT, "the release", || api.delete("/secrets/LOGIN").status == 200);
        assert_eq!(postgres.admin_sql(SLOTS), "0");
    }
}
