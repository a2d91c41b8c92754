//! The feed mechanism on one node: clients, ownership, limits, users and backups.

mod streams;

use std::process::Command;

use cluster_tests::{
    archive::{input, input_text},
    client::Api,
    cluster::Cluster,
    feeds::{HANDLER, TIMEOUT, TestFeed, dev_options},
    node::{Options, TestNode, program},
    packages, wait,
};
use serde_json::{Value, json};
use whisp_testkit::skip;

use crate::clients::{User, stdout};

const ALARM: &str = "alarms/alarm";

/// A development node with further lines of configuration.
fn start(config: &str) -> TestNode {
    let options = Options { config: dev_options().config + config, ..dev_options() };
    TestNode::start(program(), options)
}

fn every_second() -> Value {
    json!({ "cron": "* * * * * *" })
}

fn yearly() -> Value {
    json!({ "cron": "0 0 1 jan *" })
}

fn listed(api: &Api, query: &str) -> Vec<String> {
    let list = api.get(&format!("/feeds{query}")).expect(200);
    list.as_array().unwrap().iter().map(|feed| feed["name"].as_str().unwrap().to_owned()).collect()
}

/// Waits until the metric `series`, given with its labels, has `value`.
#[track_caller]
fn wait_for_metric(node: &TestNode, series: &str, value: u64) {
    let wanted = format!("{series} {value}");
    wait::eventually(TIMEOUT, &wanted, || {
        let text = node.api().get("//metrics").text;
        let line = text.lines().find(|line| line.starts_with(series)).unwrap_or_default();
        if line == wanted { Ok(()) } else { Err(line.to_owned()) }
    });
}

/// Asserts that `stopped` does not fire while `clock` does so twice.
#[track_caller]
fn assert_stopped(clock: &TestFeed, count_stopped: impl Fn() -> usize) {
    let before = count_stopped();
    clock.wait_for_fires(clock.payloads().len() + 2);
    assert_eq!(count_stopped(), before);
}

#[test]
fn the_npm_client_and_wsks_requests_manage_a_built_in_feed() {
    let (packages, go) = match (packages::npm(), packages::go_client(&input_text("feeds.go"))) {
        (Ok(packages), Ok(go)) => (packages, go),
        (Err(why), _) | (_, Err(why)) => return skip(&why),
    };
    let user = User::start();
    let mut npm = user.program("node");
    let printed = stdout(npm.arg(input("client-feeds.js")).env("NODE_PATH", packages.join("node_modules")));
    assert_eq!(printed, "create\nupdate\nremoval\n");
    assert_eq!(
        stdout(&mut user.program(go)),
        "refused true\ndelete false\ncreate success\nupdate success\nread 7 true\ndelete true\n"
    );
    user.assert_namespace_is_empty();
    assert_eq!(listed(&user.node.api(), ""), [""; 0]);
}

#[test]
fn only_the_owner_configures_feeds_and_only_up_to_the_limit() {
    let node = start("[feeds]\nmax_per_namespace = 3\n");
    let (api, other_key) = (node.api(), node.create_user("other"));
    let first = TestFeed::create(&node, "a", ALARM, &yearly());

    // Neither a foreign trigger name nor a foreign key reaches it.
    let foreign = TestFeed::as_user(&node, &other_key, "a", ALARM);
    let denied = "Trigger authentication request failed.";
    for event in ["CREATE", "READ", "UPDATE", "DELETE"] {
        assert_eq!(foreign.fails(event, &json!({ "triggerName": "/tester/a", "cron": "* * * * *" })), denied);
        assert_eq!(foreign.fails(event, &json!({ "authKey": node.key(), "cron": "* * * * *" })), denied);
    }
    assert_eq!(foreign.fails("READ", &json!({})), "could not find trigger /other/a in the database");
    assert_eq!(Api::new(node.address(), &other_key).get("//api/v1/namespaces/tester/feeds").status, 403);
    let wrong_key = format!("{}:{}", node.key().split(':').next().unwrap(), "x".repeat(64));
    for (parameters, error) in [
        (json!({ "authKey": wrong_key }), denied),
        (json!({ "authKey": 7 }), denied),
        (json!({ "lifecycleEvent": "PAUSE" }), "unsupported lifecycleEvent"),
        (json!({ "triggerName": null }), "no trigger name parameter was provided"),
        (json!({ "triggerName": "/_/p/a" }), "the trigger name is not valid: triggers are not allowed in packages"),
        (json!({ "triggerName": "a$" }), "the trigger name is not valid: name contains illegal characters"),
    ] {
        assert_eq!(first.fails("READ", &parameters), error);
    }
    let missing = first.fails("CREATE", &json!({ "triggerName": HANDLER, "cron": "* * * * *" }));
    assert!(missing.ends_with(&format!("The trigger /tester/{HANDLER} does not exist.")), "{missing}");
    let status = first.succeeds("READ", &json!({ "authKey": null, "triggerName": "a" }))["status"].take();
    assert_eq!((&status["active"], &status["events"]), (&json!(true), &json!(0)), "{status}");
    assert_eq!(status["node"], "node-under-test");

    // Concurrent requests do not exceed the limit together.
    let others = ["b", "c", "d", "e", "f"].map(|name| TestFeed::new(&node, name, ALARM));
    std::thread::scope(|scope| others.iter().for_each(|feed| _ = scope.spawn(|| feed.invoke("CREATE", &yearly()))));
    assert!(listed(&api, "").len() <= 3);
    others.iter().for_each(|feed| _ = feed.invoke("DELETE", &json!({})));
    others[..2].iter().for_each(|feed| _ = feed.succeeds("CREATE", &yearly()));
    assert_eq!(others[2].fails("CREATE", &yearly()), "the namespace has reached its limit of 3 feeds");
    assert_eq!(listed(&api, ""), ["a", "b", "c"]);
    assert_eq!(listed(&api, "?skip=1&limit=1"), ["b"]);
    wait_for_metric(&node, r#"whisp_feeds{source="alarms",state="active"}"#, 3);

    // At the limit a feed can still be replaced, also by one of another source.
    let as_webhook = json!({ "lifecycleEvent": "CREATE", "triggerName": "a" });
    api.post("//api/v1/namespaces/whisk.system/actions/webhook/receive?blocking=true", &as_webhook).expect(200);
    assert_eq!(api.get("/feeds").json()[0]["source"], "webhook");
    assert_eq!(first.fails("DELETE", &json!({})), "could not find trigger /tester/a in the database");

    // A new trigger of the same name has no feed.
    api.delete("/triggers/b").expect(200);
    api.put("/triggers/b", &json!({})).expect(200);
    assert_eq!(listed(&api, ""), ["a", "c"]);
    wait_for_metric(&node, r#"whisp_feeds{source="alarms",state="active"}"#, 1);
}

#[test]
fn a_feed_stops_with_its_rules_its_limit_and_its_user() {
    let mut node = start("");
    let key = node.create_user("other");
    let theirs = TestFeed::as_user(&node, &key, "theirs", ALARM);
    theirs.succeeds("CREATE", &every_second());
    let clock = TestFeed::create(&node, "clock", ALARM, &every_second());
    let limited = TestFeed::create(&node, "limited", ALARM, &json!({ "cron": "* * * * * *", "maxTriggers": 3 }));

    // Without an active rule, ticks are consumed and leave no record.
    let unruly = TestFeed::new(&node, "unruly", ALARM);
    node.api().post("/rules/unruly-rule", &json!({ "status": "inactive" })).expect(200);
    unruly.succeeds("CREATE", &every_second());

    // The count of fires outlives the process.
    limited.wait_for_fires(1);
    node.kill();
    node.start_again();
    let (theirs, clock, limited, unruly) =
        (theirs.through(&node), clock.through(&node), limited.through(&node), unruly.through(&node));
    let status = limited.wait_for_state("disabled");
    assert_eq!(
        status["reason"],
        json!({ "kind": "AUTO", "message": "Automatically disabled after reaching max triggers" })
    );
    assert_eq!((&status["active"], limited.payloads().len()), (&json!(false), 3));
    limited.succeeds("UPDATE", &json!({ "trigger_payload": { "again": true } }));
    unruly.wait_for_status("an event to be consumed", |status| status["events"].as_u64() > Some(0));
    assert_eq!(unruly.records().len(), 0);
    unruly.delete();

    node.command(&["user", "block", "other"]);
    wait_for_metric(&node, r#"whisp_feeds{source="alarms",state="suspended"}"#, 1);
    let suspended_ms = whisp_base::clock::unix_ms();
    clock.wait_for_fires(clock.payloads().len() + 2);
    let unblocked_ms = whisp_base::clock::unix_ms();
    node.command(&["user", "unblock", "other"]);
    theirs.wait_for_fires(theirs.payloads().len() + 1);
    let starts: Vec<u64> = theirs.records().iter().map(|record| record["start"].as_u64().unwrap()).collect();
    assert!(starts.iter().all(|start| !(suspended_ms..unblocked_ms).contains(start)), "{starts:?}");

    limited.wait_for_state("disabled");
    assert_eq!(
        limited.payloads()[2..],
        [json!({ "payload": "" }), json!({ "again": true }), json!({ "again": true }), json!({ "again": true })]
    );

    // A new user of the same name does not inherit the feed.
    node.command(&["user", "delete", "other"]);
    wait_for_metric(&node, r#"whisp_feeds{source="alarms",state="active"}"#, 1);
    wait_for_metric(&node, r#"whisp_feeds{source="alarms",state="suspended"}"#, 0);
    let successor = Api::new(node.address(), &node.command(&["user", "create", "other", "--inherit"]));
    assert_eq!(listed(&successor, ""), [""; 0]);
    assert_stopped(&clock, || successor.all_activations().iter().filter(|one| one["name"] == "theirs").count());
}

mod slow {
    use super::*;

    #[test]
    fn feeds_restored_without_their_shard_report_a_gap_and_repeat_nothing() {
        let program = program();
        let mut old = Cluster::start_like(program.clone(), 1, dev_options());
        let alarm = TestFeed::create(&old.nodes[0], "tick", ALARM, &every_second());
        let hook = TestFeed::create(&old.nodes[0], "hook", "webhook/receive", &json!({}));
        alarm.wait_for_fires(5);
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("backup");
        let file = file.to_str().unwrap();
        old.nodes[0].command(&["cluster", "backup", file, "--without-shards", "0,1,2,3"]);
        old.nodes[0].stop();

        let restored_ms = whisp_base::clock::unix_ms();
        let new = Cluster::begin_like(program.clone(), dev_options(), old.nodes[0].key(), |data_dir| {
            let status = Command::new(&program).args(["cluster", "restore", file, "--data-dir"]).arg(data_dir).status();
            assert!(status.unwrap().success());
        });
        let (alarm, hook) = (alarm.through(&new.nodes[0]), hook.through(&new.nodes[0]));
        let fires = alarm.wait_for_fires(1).len() as u64;
        assert!(
            fires <= whisp_base::clock::unix_ms() / 1000 - restored_ms / 1000,
            "{fires} fires include earlier ticks"
        );
        assert_eq!(alarm.read()["status"]["gaps"], 1);
        assert!(alarm.failures()[0].contains("not in the restored backup"));

        let url = hook.read()["config"]["url"].as_str().unwrap().to_owned();
        let path = url.splitn(4, '/').last().unwrap();
        Api::new(new.nodes[0].address(), "").post(&format!("//{path}"), &json!({ "n": 1 }));
        assert_eq!(hook.wait_for_fires(1)[0]["n"], 1);
    }

    #[test]
    fn a_batch_whose_rules_exceed_a_log_entry_fires_completely() {
        let node = start("");
        let feed = TestFeed::new(&node, "wide", ALARM);
        let parameters = json!([{ "key": "padding", "value": "x".repeat(700_000) }]);
        node.api().put("/triggers/wide?overwrite=true", &json!({ "parameters": parameters })).expect(200);
        node.command(&["limits", "set", "tester", "--firesPerMinute", "0"]);
        feed.succeeds("CREATE", &json!({ "cron": "* * * * * *", "maxTriggers": 6 }));
        let created_ms = feed.wait_for_state("paused")["dateChanged"].as_u64().unwrap();
        wait::until(TIMEOUT, "six ticks to be due", || whisp_base::clock::unix_ms() > created_ms + 6000);
        node.command(&["limits", "set", "tester", "--firesPerMinute", "1000"]);
        feed.wait_for_state("disabled");
        assert_eq!((feed.payloads().len(), feed.failures().len()), (6, 0));
    }
}
