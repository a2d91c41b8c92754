//! An event that an active rule drops is an error and an incident, whichever way it came.

use cluster_tests::client::{ActionOptions, rule_activations};

use super::*;

const CANARY: &str = "a-private-value";

/// Stores an action whose parameter `name` is final.
fn put_final(api: &Api, name: &str) {
    let options = ActionOptions {
        parameters: Some(json!([{ "key": "name", "value": CANARY }])),
        annotations: Some(json!([{ "key": "final", "value": true }])),
        ..ActionOptions::default()
    };
    api.put_action(name, "nodejs:20", "echo", options);
}

fn errors(api: &Api, query: &str) -> Value {
    api.get(&format!("/activationstats?{query}")).expect(200)["total"]["errors"].take()
}

fn listed_ids(client: &ClientCommand, flags: &[&str]) -> Vec<Value> {
    let listed = client.json(&[&["activation", "list"], flags].concat());
    listed.as_array().unwrap().iter().map(|record| record["activationId"].clone()).collect()
}

#[test]
fn a_refused_fire_is_reported_and_a_fire_leads_to_its_activations() {
    let node = start("");
    let (api, client) = (node.api(), ClientCommand::new(&node));
    let receiver = add_receiver(&api);
    put_final(&api, "greet");
    api.put("/triggers/signup", &json!({})).expect(200);
    api.put_rule("welcome", "signup", "greet");
    api.put_rule("off", "signup", "greet");
    assert_eq!(api.post("/rules/off", &json!({ "status": "inactive" })).status, 200);

    let keyed = api.with_header("Idempotency-Key", "once");
    let [refused, _] = [0, 1].map(|_| keyed.fire_trigger("signup", &json!({ "name": CANARY })));
    node.command(&["limits", "set", "tester", "--invocationsPerMinute", "0"]);
    let throttled = api.fire_trigger("signup", &json!({}));
    node.command(&["limits", "set", "tester", "--invocationsPerMinute", "100"]);
    assert_eq!(api.record(&refused, TIMEOUT)["response"]["status"], "success");
    assert_eq!(listed_ids(&client, &["--errors"]), [json!(throttled), json!(refused)]);
    assert_eq!(["", "name=signup", "type=trigger"].map(|query| errors(&api, query)), [2, 2, 2]);
    let metric = r#"whisp_function_errors_total{namespace="tester",function="signup",type="trigger"} 2"#;
    assert!(api.get("/metrics").text.contains(metric));
    assert!(client.ok(&["stats", "signup"]).contains("whisp activation list signup --errors"));
    assert_eq!(api.get("/usage").expect(200)["total"]["activations"], 0);

    let reason = "The rule welcome did not run /tester/greet for an event of the trigger signup: ";
    let viewer = ClientCommand::with_key(&node, &api.create_key("reader", "viewer"));
    let logs = viewer.run(&["logs", "signup"]);
    assert_eq!(
        (logs.code, logs.stdout.lines().count(), logs.stderr.matches(reason).count()),
        (0, 2, 2),
        "{}",
        logs.stderr
    );
    let found = viewer.ok(&["logs", "--search", "not allowed"]);
    assert!(found.contains(&format!("{reason}Request defines parameters")), "{found}");
    let shown = viewer.ok(&["notify", "incidents"]);
    assert!(shown.contains(&format!("{reason}Too many requests")), "{shown}");
    assert!(![logs.stdout, logs.stderr, found, shown].concat().contains(CANARY));

    // By the time of the notice, the check of the rule's action has found nothing wrong, and must not have ended it.
    assert_eq!(receiver.wait_for("failing rule welcome")["status"], "failing");
    wait_for_incidents(&api, &["rule welcome 2"]);
    let fire = api.fire_trigger("signup", &json!({}));
    assert_eq!(api.get("/incidents").expect(200), json!([]));
    let run = rule_activations(&api.record(&fire, TIMEOUT))["greet"].clone();
    assert_eq!(api.record(&run, TIMEOUT).get("cause"), None);
    assert_eq!(listed_ids(&client, &["--cause", &fire]), [json!(run)]);
    assert_eq!(errors(&api, ""), 2);
}

mod slow {
    use super::*;

    #[test]
    fn a_fire_is_reported_without_records_and_a_webhook_tells_its_sender() {
        let node = start("");
        let api = node.api();
        let feed = TestFeed::new(&node, "order", "webhook/receive");
        let url = feed.succeeds("CREATE", &json!({}))["url"].as_str().unwrap().to_owned();
        let send = |body| crate::feeds::webhook::post_json(&url, body);
        put_final(&api, "greet");
        api.put_sequence("steps", &["greet"]);
        api.put_rule("direct", "order", "greet");
        api.put_rule("nested", "order", "steps");
        node.command(&["limits", "set", "tester", "--storeActivations", "false"]);

        send(r#"{"name": "other"}"#).expect(400);
        assert_eq!(api.get("/incidents").expect(200), json!([]));
        api.delete("/actions/steps").expect(200);
        send("{}").expect(503);
        api.fire_trigger("order", &json!({}));
        wait_for_incidents(&api, &["rule nested 1"]);
        wait::until(TIMEOUT, "the error", || errors(&api, "name=order") == 1);
        api.put_sequence("steps", &["greet"]);
        send("{}").expect(202);
        wait_for_incidents(&api, &[]);
        assert!(api.all_activations().iter().all(|record| record["name"] != "order"));
    }

    #[test]
    fn an_event_that_its_feed_skips_is_reported_for_each_active_rule() {
        let node = start("");
        let (api, client) = (node.api(), ClientCommand::new(&node));
        let parameters = json!({ "cron": "* * * * * *", "trigger_payload": { "text": "x".repeat(20 << 10) } });
        let feed = TestFeed::new(&node, "tick", "alarms/alarm");
        // An activation that began before the lower limit would fail for the size of its result.
        client.ok(&["rule", "disable", "tick-rule"]);
        feed.succeeds("CREATE", &parameters);
        node.command(&["limits", "set", "tester", "--maxPayloadSize", "16 KB"]);
        client.ok(&["rule", "enable", "tick-rule"]);
        feed.wait_for_failures(1);
        assert_eq!(label_of(&api.get("/incidents").expect(200)[0]), "rule tick-rule");
        assert!(client.ok(&["logs", "--search", "tick-rule"]).contains("The feed could not deliver it."));

        node.command(&["limits", "set", "tester", "--maxPayloadSize", "64 KB"]);
        wait_for_incidents(&api, &[]);
        assert_eq!(errors(&api, ""), feed.failures().len());
    }

    #[test]
    fn a_fire_leads_to_the_retries_of_its_activations() {
        let node = start("");
        let api = node.api();
        put_failing(&api, "charge", json!({ "max": 1, "backoff": "10ms" }));
        api.put("/triggers/paid", &json!({})).expect(200);
        api.put_rule("on-paid", "paid", "charge");
        let [fire, _other] = [0, 1].map(|_| api.fire_trigger("paid", &json!({})));
        let attempts = attempts(&api, &rule_activations(&api.record(&fire, TIMEOUT))["charge"]);
        let ids: Vec<_> = attempts.iter().rev().map(|record| record["activationId"].clone()).collect();
        assert_eq!(listed_ids(&ClientCommand::new(&node), &["--cause", &fire]), ids);
    }

    #[test]
    fn a_feed_of_incidents_is_not_told_of_the_events_that_its_own_rule_drops() {
        let node = start("");
        let api = node.api();
        let receiver = add_receiver(&api);
        let feed = TestFeed::create(&node, "trouble", "incidents/changes", &json!({}));
        put_final(&api, "greet");
        api.put_rule("picky", "trouble", "greet");
        for action in ["first", "second"] {
            put_failing(&api, action, Value::Null);
            api.fire(action, &json!({}));
            receiver.wait_for("failing rule picky");
        }
        let fired: Vec<String> = feed.wait_for_fires(2).iter().map(label_of).collect();
        assert_eq!(fired, ["failing work first", "failing work second"]);
    }
}
