//! Ordered rules (P12): the keys of fires and of each source's events, and feeds that wait for a key.

mod fixture;
mod postgres;
mod slow;

use cluster_tests::feeds::{HANDLER, TestFeed};
use protocol::ordering::HEADER;
use serde_json::{Value, json};

use self::fixture::Fixture;
use super::webhook::{JSON, post};
use crate::state::at;

fn state_feed(fixture: &Fixture) -> TestFeed {
    fixture.ordered_feed("state/changes", &json!({ "prefix": "", "includeValue": true }))
}

/// The key of a change of state, and its value, which counts up.
fn state_change(event: &Value) -> (String, u64) {
    (event["key"].to_string(), event["value"].as_str().unwrap().parse().unwrap())
}

#[test]
fn twenty_changes_to_each_of_ten_state_keys_run_in_order() {
    let fixture = Fixture::start();
    let api = fixture.node.api();
    state_feed(&fixture);
    for key in 0..10 {
        for value in 0..20 {
            api.put(&at(&format!("k{key}")), &json!(value)).expect(200);
        }
    }
    fixture.wait_for_running(10);
    fixture.release();
    fixture.assert_ran_in_order(200, state_change);
}

#[test]
fn a_feed_waits_at_a_full_key_without_commits_or_throttles_and_drops_nothing() {
    let fixture = Fixture::start();
    let (node, api) = (&fixture.node, fixture.node.api());
    // A key may have 3 activations. Feeds get half of the rate, which is enough unless waiting uses it up.
    node.command(&["limits", "set", "tester", "--concurrentInvocations", "7", "--firesPerMinute", "18"]);
    let feed = state_feed(&fixture);
    for (value, key) in ["stuck"; 8].iter().chain(&["after"]).enumerate() {
        api.put(&at(key), &json!(value)).expect(200);
    }
    fixture.wait_for_keys(&["stuck=3"]);
    Fixture::wait_for_pause(&feed, r#"key "stuck" of the action 'tester/feed-handler' has too many"#);

    fixture.release();
    fixture.assert_ran_in_order(9, state_change);
    feed.wait_for_state("active");
    assert_eq!(node.metric("whisp_ordering_refusals_total"), 0.0);
    api.fire_trigger("t", &json!({}));
}

#[test]
fn a_pointer_gives_fires_webhooks_and_direct_calls_the_same_key() {
    let fixture = Fixture::start();
    let api = fixture.node.api();
    fixture.node.command(&["limits", "set", "tester", "--concurrentInvocations", "7"]);
    let created = fixture.ordered_feed("webhook/receive", &json!({})).read();
    let url = created["config"]["url"].as_str().unwrap();
    let push = |id: &str, event: &Value| post(url, &[JSON, ("Idempotency-Key", id)], &event.to_string());
    let event = json!({ "user": { "id": "7" } });

    // Without a pointer, and where it finds nothing, the key is the trigger's name.
    push("a", &event).expect(202);
    fixture.order_by(json!("/user/id")).expect(200);
    api.fire_trigger("t", &json!({ "user": null }));
    // A refused update and one without annotations keep the pointer.
    assert!(fixture.order_by(json!("user.id")).expect(400).to_string().contains("'ordered' is invalid"));
    api.put_rule("t-rule", "t", HANDLER);
    push("b", &event).expect(202);
    api.fire_trigger("t", &json!({ "user": { "id": 7 } }));
    api.with_header(HEADER, "7").fire(HANDLER, &json!({}));
    fixture.wait_for_keys(&["7=3", "t=2"]);

    for refused in [push("c", &event), api.post("/triggers/t", &event)] {
        assert!(refused.expect(429)["error"].as_str().unwrap().contains(r#"ordering key "7""#));
    }
    assert_eq!(fixture.node.metric("whisp_ordering_refusals_total"), 2.0);

    // The refused delivery was not remembered, and work of an unordered rule does not wait.
    fixture.order_by(json!(false)).expect(200);
    push("c", &event).expect(202);
    fixture.wait_for_running(3);
    api.delete("/rules/t-rule").expect(200);
    fixture.release();
    fixture.wait_for_records(6);
}
