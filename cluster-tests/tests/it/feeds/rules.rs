//! No event is acknowledged and dropped while its trigger has no active rule, or a rule has no action.

use cluster_tests::{
    client::{ActionOptions, Api},
    client_command::ClientCommand,
    feeds::{HANDLER, TIMEOUT, TestFeed},
    wait,
};
use serde_json::{Value, json};

use super::webhook::{JSON, post, start};
use crate::state;

#[track_caller]
pub(super) fn set_status(api: &Api, rule: &str, status: &str) {
    api.post(&format!("/rules/{rule}"), &json!({ "status": status })).expect(200);
}

#[track_caller]
pub(super) fn wait_for_pause(feed: &TestFeed, reason: &str) {
    feed.wait_for_status(reason, |status| {
        status["state"] == "paused" && status["pauseReason"].as_str().is_some_and(|text| text.contains(reason))
    });
}

fn put_echo(api: &Api, name: &str) {
    api.put_action(name, "nodejs:20", "echo", ActionOptions::default());
}

/// Waits for `count` runs of `action`, and returns the `member` of each one's arguments, sorted.
#[track_caller]
fn wait_for_runs(api: &Api, action: &str, member: &str, count: usize) -> Vec<String> {
    wait::eventually(TIMEOUT, &format!("{count} runs of {action}"), || {
        let records = api.get(&format!("/activations?name={action}&docs=true")).expect(200);
        let value_of = |record: &Value| record["response"]["result"][member].as_str().unwrap_or_default().to_owned();
        let mut values: Vec<String> = records.as_array().unwrap().iter().map(value_of).collect();
        values.sort();
        if values.len() >= count { Ok(values) } else { Err(records) }
    })
}

#[test]
fn a_webhook_refuses_an_event_until_all_its_rules_can_run() {
    let node = start();
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let feed = TestFeed::create(&node, "order", "webhook/receive", &json!({}));
    let url = feed.read()["config"]["url"].as_str().unwrap().to_owned();
    let send = || post(&url, &[JSON, ("Idempotency-Key", "17")], r#"{"item": "tea"}"#);
    let assert_refused = |reason: &str| {
        let reply = send();
        assert_eq!((reply.status, reply.headers["retry-after"].as_str()), (503, "10"), "{}", reply.text);
        assert!(!reply.text.contains("invoice"), "the sender learns a name: {}", reply.text);
        wait_for_pause(&feed, reason);
        let shown = user.run(&["trigger", "get", "order"]).stderr;
        assert!(shown.contains("the feed is paused: ") && shown.contains(reason), "{shown}");
    };

    set_status(&api, "order-rule", "inactive");
    assert_refused("no active rule");
    api.post("/triggers/order", &json!({})).expect(204);

    set_status(&api, "order-rule", "active");
    put_echo(&api, "invoice");
    api.put_rule("billing", "order", "invoice");
    api.delete("/actions/invoice").expect(200);
    assert_refused("The rule billing cannot run /tester/invoice");
    assert_eq!(feed.records().len(), 0);

    put_echo(&api, "invoice");
    send().expect(202);
    for action in [HANDLER, "invoice"] {
        assert_eq!(wait_for_runs(&api, action, "item", 1), ["tea"]);
    }
    feed.wait_for_state("active");
}

#[test]
fn a_stream_waits_for_its_rule_and_its_action() {
    let mut node = start();
    let api = node.api();
    let feed = TestFeed::create(&node, "changed", "state/changes", &json!({ "prefix": "" }));
    set_status(&api, "changed-rule", "inactive");
    api.put(&state::at("a"), &json!(1)).expect(200);
    wait_for_pause(&feed, "no active rule");

    node.kill();
    node.start_again();
    let (api, feed) = (node.api(), feed.through(&node));
    api.delete(&format!("/actions/{HANDLER}")).expect(200);
    set_status(&api, "changed-rule", "active");
    api.put(&state::at("b"), &json!(1)).expect(200);
    wait_for_pause(&feed, "The rule changed-rule cannot run");

    put_echo(&api, HANDLER);
    assert_eq!(wait_for_runs(&api, HANDLER, "key", 2), ["a", "b"]);
    let status = feed.wait_for_state("active");
    assert_eq!(json!([status["events"], status["gaps"], status["failures"]]), json!([2, 0, 0]));
}

mod slow {
    use super::*;

    #[test]
    fn a_tick_waits_for_its_action_unless_another_rule_can_run() {
        let node = start();
        let api = node.api();
        let feed = TestFeed::new(&node, "tick", "alarms/alarm");
        let ticks = |text: &str| json!({ "cron": "* * * * * *", "maxTriggers": 1, "trigger_payload": text });
        api.delete(&format!("/actions/{HANDLER}")).expect(200);
        feed.succeeds("CREATE", &ticks("first"));
        wait_for_pause(&feed, "The rule tick-rule cannot run");
        assert_eq!(api.get("/schedules").expect(200)[0]["state"], "waiting");
        api.post("/schedules?name=tick&operation=run", &json!({})).expect(409);
        put_echo(&api, HANDLER);
        assert_eq!(wait_for_runs(&api, HANDLER, "payload", 1), ["first"]);
        feed.wait_for_state("disabled");

        put_echo(&api, "gone");
        api.put_rule("stale", "tick", "gone");
        api.delete("/actions/gone").expect(200);
        feed.succeeds("UPDATE", &ticks("second"));
        assert_eq!(wait_for_runs(&api, HANDLER, "payload", 2), ["first", "second"]);
    }
}
