//! Retries and dead letters on real nodes. `chaos.rs` runs them under random faults.

mod access;
pub(crate) mod arguments;
mod blocking_flows;
mod dead_letters;
mod durability;
mod failed_jobs;
pub(crate) mod fixture;
mod interactions;
mod outcomes;
pub(crate) mod tasks;

use cluster_tests::client::{annotation, logs, rule_activations};
use serde_json::{Value, json};

use self::fixture::{TIMEOUT, attempts, dead_letter, put, put_failing, redrive, result, start};

#[test]
fn invocations_and_rules_are_retried_with_linked_records() {
    let node = start("");
    let api = node.api();
    let invalid = json!({
        "exec": { "kind": "nodejs:20", "code": "echo" },
        "annotations": [{ "key": "retry", "value": { "max": 2, "backoff": "soon" } }],
    });
    let refusal = api.put("/actions/charge", &invalid).expect(400);
    assert!(refusal["error"].to_string().contains("is not a duration"), "{refusal}");
    api.get("/actions/charge").expect(404);

    put_failing(&api, "charge", json!({ "max": 2, "backoff": "100ms" }));
    let first = api.fire("charge", &json!({ "order": 1 }));
    let records = attempts(&api, &first);
    assert_eq!(records.len(), 3);
    for (pair, backoff_ms) in records.windows(2).zip([100, 200]) {
        assert_eq!(annotation(&pair[1], "retryOf"), Some(&json!(first)));
        assert_eq!(result(&pair[1]), json!({ "error": "declined" }));
        assert!(pair[1]["start"].as_u64().unwrap() >= pair[0]["start"].as_u64().unwrap() + backoff_ms, "{pair:?}");
    }
    assert_eq!(annotation(&records[2], "deadLetter"), Some(&json!(first)));
    let letter = dead_letter(&api, &first);
    assert_eq!(api.get("/dead-letters").expect(200), json!([letter]));
    let expected = json!({
        "activationId": first, "action": "tester/charge", "attempts": 3, "lastAttempt": records[2]["activationId"],
        "status": "application error", "error": "declined", "payload": { "order": 1 },
        "failed": letter["failed"], "size": letter["size"],
    });
    assert_eq!(letter, expected);

    // A caller that got the result decides itself whether to try again.
    assert_eq!(annotation(&api.invoke_to_record("charge", &json!({})), "attempt"), None);

    api.put("/triggers/sale", &json!({ "parameters": [{ "key": "shop", "value": "north" }] })).expect(200);
    api.put_rule("on-sale", "sale", "charge");
    let fire = api.fire_trigger("sale", &json!({ "order": 2 }));
    let by_rule = rule_activations(&api.record(&fire, TIMEOUT)).remove("charge").unwrap();
    let letter = dead_letter(&api, &by_rule);
    assert_eq!([&letter["fire"], &letter["payload"]], [&json!(fire), &json!({ "order": 2 })]);

    // A redrive runs with the corrected parameters.
    put(&api, "charge", json!({ "max": 2 }), json!({ "fixed": true }));
    let redriven = api.record(&redrive(&api, &first), TIMEOUT);
    assert_eq!(result(&redriven), json!({ "order": 1, "fixed": true }));
    assert_eq!(annotation(&redriven, "redriveOf"), Some(&json!(first)));
    let redriven = api.record(&redrive(&api, &by_rule), TIMEOUT);
    assert_eq!(result(&redriven), json!({ "order": 2, "shop": "north", "fixed": true }));
    assert_eq!(api.get("/dead-letters").expect(200), json!([]));
    assert_eq!(node.metric("whisp_dead_letter_redrives_total"), 2.0);
    cluster_tests::wait::until(TIMEOUT, "the retries to be counted", || node.metric("whisp_retries_total") == 4.0);
}

#[test]
fn a_redriven_step_continues_its_sequences_and_a_conductor_handles_its_own() {
    let node = start("");
    let api = node.api();
    let once_more = json!({ "max": 1, "backoff": "1ms" });
    for name in ["first", "last"] {
        put(&api, name, json!(null), json!({ name: true }));
    }
    // The step has the policy of the outer sequence.
    put_failing(&api, "middle", json!(null));
    api.put_sequence("inner", &["first", "middle"]);
    let exec = json!({ "kind": "sequence", "components": ["/_/inner", "/_/last"] });
    api.put("/actions/outer", &json!({ "exec": exec, "annotations": [{ "key": "retry", "value": once_more }] }))
        .expect(200);

    let outer = api.record(&api.fire("outer", &json!({ "n": 1 })), TIMEOUT);
    assert_eq!(result(&outer), json!({ "error": "declined" }));
    let inner = api.record(logs(&outer)[0], TIMEOUT);
    let letter = api.get("/dead-letters").expect(200)[0].take();
    assert_eq!([&letter["cause"], &letter["attempts"]], [&inner["activationId"], &json!(2)]);
    assert_eq!([&letter["lastAttempt"], &letter["flow"]], [logs(&inner)[1], "outer"]);
    assert_eq!(letter["payload"], json!({ "n": 1, "first": true }));

    put(&api, "middle", json!(null), json!({ "middle": true }));
    let resumed = api.record(&redrive(&api, letter["activationId"].as_str().unwrap()), TIMEOUT);
    assert_eq!(result(&resumed), json!({ "n": 1, "first": true, "middle": true, "last": true }));
    let resumed_inner = api.record(logs(&resumed)[0], TIMEOUT);
    assert_eq!(resumed_inner["cause"], resumed["activationId"]);
    assert_eq!(logs(&resumed_inner)[0], logs(&inner)[0], "the first step did not run again");
    assert_eq!(api.record(logs(&resumed_inner)[1], TIMEOUT)["cause"], resumed_inner["activationId"]);

    // This conductor returns its arguments: first a continuation, and then the component's error.
    put_failing(&api, "component", once_more);
    let conductor = json!([{ "key": "conductor", "value": true }, { "key": "retry", "value": { "max": 1 } }]);
    api.put(
        "/actions/conductor",
        &json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": conductor }),
    )
    .expect(200);
    let composition = api.fire("conductor", &json!({ "action": "component", "params": { "n": 2 } }));
    let composition = api.record(&composition, TIMEOUT);
    let attempts = logs(&composition).into_iter().map(|id| annotation(&api.record(id, TIMEOUT), "attempt").cloned());
    assert_eq!(attempts.collect::<Value>(), json!([1, 2, 1]));
    assert_eq!(api.get("/dead-letters").expect(200), json!([]));
}

#[test]
fn the_attempts_of_a_rule_fail_once_its_binding_is_deleted() {
    let (node, folder) = (start(""), tempfile::tempdir().unwrap());
    let (api, gate) = (node.api(), folder.path().join("gate"));
    api.put("/packages/shop", &json!({})).expect(200);
    put_failing(&api, "shop/charge", json!({ "max": 1, "backoff": "1ms" }));
    api.put("/packages/bound", &json!({ "binding": { "namespace": "tester", "name": "shop" } })).expect(200);
    api.put("/triggers/sale", &json!({})).expect(200);
    api.put("/rules/on-sale", &json!({ "trigger": "/tester/sale", "action": "/tester/bound/charge" })).expect(200);
    let fire = api.fire_trigger("sale", &json!({ "simulate": { "until": gate } }));
    let first = rule_activations(&api.record(&fire, TIMEOUT)).into_values().next().unwrap();
    api.delete("/packages/bound").expect(200);
    std::fs::write(&gate, "").unwrap();
    assert_ne!(dead_letter(&api, &first)["error"], "declined", "the second attempt ran");
}

#[test]
fn late_blocking_calls_are_retried_and_cancelled_work_is_not() {
    let (node, folder) = (start(""), tempfile::tempdir().unwrap());
    let (api, gate) = (node.api(), folder.path().join("gate"));
    put_failing(&api, "late", json!({ "max": 1, "backoff": "1ms" }));
    // With a warm container, the call is running when its wait ends.
    api.invoke_to_record("late", &json!({}));
    let reply = api.post("/actions/late?blocking=true&timeout=200", &json!({ "simulate": { "until": gate } }));
    assert_eq!(reply.status, 202, "{}", reply.text);
    std::fs::write(&gate, "").unwrap();
    assert_eq!(dead_letter(&api, &reply.activation_id())["attempts"], 2);
    api.delete("/dead-letters").expect(200);

    put_failing(&api, "waits", json!({ "max": 1, "backoff": "1h" }));
    let first = api.fire("waits", &json!({}));
    let second = annotation(&api.record(&first, TIMEOUT), "nextAttempt").unwrap().as_str().unwrap().to_owned();
    assert!(api.get("/active-activations").expect(200).to_string().contains(&first));
    api.post(&format!("/activations/{first}/cancel"), &json!({})).expect(200);
    let cancelled = api.record(&second, TIMEOUT);
    assert_eq!(annotation(&cancelled, "cancelled"), Some(&json!(true)));
    assert_eq!(annotation(&cancelled, "retryOf"), Some(&json!(first)));
    assert_eq!(api.get("/dead-letters").expect(200), json!([]));
}

mod slow {
    use cluster_tests::{
        client::ActionOptions,
        node::{Options, TestNode, program},
        wait,
    };

    use super::*;

    /// After a minute a stream becomes accepted work.
    #[test]
    fn a_long_stream_that_fails_is_not_retried() {
        let node = TestNode::start(program(), Options::default());
        let api = node.api();
        let code = "async function* body() {
            yield 'begun'
            await new Promise((resolve) => setTimeout(resolve, 65_000))
            throw new Error('broken')
        }
        const main = () => ({ body: body() })";
        let annotations = json!([{ "key": "web-export", "value": true }, { "key": "retry", "value": { "max": 0 } }]);
        let options = ActionOptions { annotations: Some(annotations), timeout_ms: Some(120_000), ..Default::default() };
        api.put_action("long", "nodejs:default", code, options);
        let response = api.request("GET", "//api/v1/web/tester/default/long", None);
        assert!(response.is_err(), "the response breaks off: {response:?}");
        let record = wait::eventually(TIMEOUT, "the record", || api.all_records().pop().ok_or("there is none"));
        assert_eq!(record["response"]["success"], false, "{record}");
        assert_eq!(api.get("/dead-letters").expect(200), json!([]));
    }
}
