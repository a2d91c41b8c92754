//! The incidents of calls whose callers wait.

use super::*;

/// Stores a web action that returns its arguments.
fn put_web(api: &Api, name: &str, alert: Value) -> u16 {
    let annotations = json!([{ "key": "web-export", "value": true }, { "key": "failure-alert", "value": alert }]);
    let action = json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": annotations });
    api.put(&format!("/actions/{name}?overwrite=true"), &action).status
}

#[track_caller]
fn visit(api: &Api, name: &str, times: usize, result: Value, status: u16) {
    for _ in 0..times {
        assert_eq!(api.post(&format!("//api/v1/web/tester/default/{name}"), &result).status, status);
    }
}

#[test]
fn a_deliberate_status_of_a_step_is_an_error_only_without_a_visitor() {
    let node = start("");
    let api = node.api();
    put(&api, "guard", Value::Null, json!({}));
    api.put_sequence("inner", &["guard"]);
    let web = json!({ "key": "web-export", "value": true });
    let sequence = json!({ "exec": { "kind": "sequence", "components": ["/_/inner"] }, "annotations": [web] });
    api.put("/actions/site", &sequence).expect(200);
    let annotations = json!([web, { "key": "conductor", "value": true }]);
    let conductor = json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": annotations });
    api.put("/actions/portal", &conductor).expect(200);
    let errors =
        |call_type: &str| api.get(&format!("/activationstats?type={call_type}")).expect(200)["total"]["errors"].take();

    let login = json!({ "error": { "statusCode": 401 } });
    visit(&api, "site", 1, login.clone(), 401);
    visit(&api, "site", 1, json!({ "error": { "statusCode": 304 } }), 304);
    visit(&api, "portal", 1, json!({ "action": "inner", "params": login }), 401);
    assert_eq!(["function", "sequence", "composition"].map(errors), [0, 0, 0]);

    visit(&api, "site", 1, json!({ "error": { "statusCode": 503 } }), 503);
    api.invoke("site", &login).expect(502);
    assert_eq!(["function", "sequence"].map(errors), [2, 4]);
}

#[test]
fn failing_calls_are_announced_without_secrets_until_they_recover() {
    let node = start("");
    let api = node.api();
    let receiver = add_receiver(&api);
    let alerts = [json!(true), json!(true), json!(false), json!({ "failures": 2 })];
    for (name, alert) in ["pay", "find", "muted", "touchy"].into_iter().zip(alerts) {
        assert_eq!(put_web(&api, name, alert), 200);
    }
    assert_eq!(put_web(&api, "pay", json!({ "percent": 200 })), 400);
    super::put_failing_step(&api, "charge", "a-bound-key refused an-argument");
    api.put_sequence("order", &["charge"]);

    visit(&api, "find", 5, json!({ "statusCode": 404 }), 404);
    visit(&api, "find", 5, json!({ "error": { "statusCode": 404 } }), 404);
    visit(&api, "muted", 5, json!({ "statusCode": 503 }), 503);
    visit(&api, "touchy", 1, json!({ "error": { "statusCode": 404, "stack": "at" } }), 500);
    visit(&api, "touchy", 1, json!({ "error": { "message": "no prices" } }), 204);
    visit(&api, "pay", 3, json!({ "body": "paid" }), 200);
    visit(&api, "pay", 5, json!({ "statusCode": 503 }), 503);
    for _ in 0..5 {
        api.invoke("order", &json!({ "card": "an-argument" })).expect(502);
    }
    for (name, rate, cause) in [
        ("pay", "5 of 8", "HTTP 503"),
        ("touchy", "2 of 2", "HTTP 204, no prices"),
        ("order", "5 of 5", "step charge, *** refused ***"),
    ] {
        let notice = receiver.wait_for(&format!("failing calls {name}"));
        assert_eq!(notice["message"], format!("{rate} calls failed within 5 minutes. The latest: {cause}"));
        assert_eq!(api.record(notice["activationId"].as_str().unwrap(), TIMEOUT)["name"], name);
    }
    let viewer = Api::new(node.address(), &api.create_key("reader", "viewer"));
    assert_eq!(viewer.get("/incidents").expect(200)[0]["message"], "");

    visit(&api, "pay", 3, json!({ "body": "paid" }), 200);
    assert_eq!(put_web(&api, "touchy", json!(false)), 200);
    api.delete("/actions/order").expect(200);
    assert_eq!(receiver.wait_for("recovered calls pay")["count"], 5);
    wait_for_incidents(&api, &[]);
    assert_eq!(receiver.events().len(), 4);
}

#[test]
fn a_notice_shows_no_result_of_an_earlier_step_but_names_a_missing_one() {
    let node = start("");
    let api = node.api();
    let receiver = add_receiver(&api);
    put(&api, "login", Value::Null, json!({ "token": "a-fresh-token" }));
    put_failing(&api, "use", Value::Null);
    let answer = json!({ "status": 200, "body": { "error": "nobody knows a-fresh-token" } });
    let script = json!({ "run": { "then": { "answer": answer } } }).to_string();
    api.put_action("refuse", "nodejs:20", &script, cluster_tests::client::ActionOptions::default());
    api.put_sequence("leaky", &["login", "refuse"]);
    api.put_sequence("broken", &["use"]);
    api.delete("/actions/use").expect(200);
    for _ in 0..5 {
        api.invoke("leaky", &json!({})).expect(502);
        api.invoke("broken", &json!({}));
    }
    let message = |name: &str| receiver.wait_for(&format!("failing calls {name}"))["message"].to_string();
    assert!(message("broken").contains("/tester/use"), "{}", message("broken"));
    assert!(message("leaky").contains("step refuse, nobody knows ***"), "{}", message("leaky"));
}

#[test]
fn an_app_reports_its_5xx_and_the_failed_tasks_that_nobody_saw() {
    let node = TestNode::start(program(), Options::default());
    let (api, client) = (node.api(), ClientCommand::new(&node));
    apps::deploy(&api, "shop", &apps::server(&[]));
    assert_eq!(client.run(&["app", "run", "shop", "--", "mirgate"]).code, 127);
    assert_eq!(api.get("/incidents").expect(200), json!([]));

    client.ok(&["app", "run", "shop", "--detach", "--", "mirgate"]);
    // Nobody follows this one, as after Ctrl-C.
    api.post("/tasks?interactive=true", &json!({ "app": "shop", "command": "mirgate" })).expect(202);
    let visitor = apps::Visitor::new(node.address(), "shop");
    for status in [404, 500, 200].repeat(5) {
        assert_eq!(visitor.get(&format!("/status?code={status}")).status(), status);
    }
    wait_for_incidents(&api, &["calls shop 5", "work shop 2"]);
}

mod slow {
    mod cluster {
        use super::super::*;

        #[test]
        fn the_rate_covers_all_nodes_without_records_and_survives_a_failover() {
            let config = "[activations]\nstore_blocking_result_level = 'STORE_FAILURES_NOT_APPLICATION_ERRORS'\n";
            let mut cluster = Cluster::start_like(program(), 3, options(config));
            put_failing(&cluster.nodes[0].api(), "pay", Value::Null);
            let fail = |node: &TestNode| node.api().invoke("pay", &json!({})).expect(502);
            cluster.nodes.iter().for_each(|node| drop(fail(node)));
            let shard = cluster.shard_of("tester");
            let leader = wait::eventually(TIMEOUT, "a leader", || cluster.leader_of(&shard).ok_or("none"));
            cluster.nodes[leader].stop();

            let others = [1, 2].map(|offset| &cluster.nodes[(leader + offset) % 3]);
            others.iter().for_each(|node| drop(fail(node)));
            let api = others[0].api();
            wait_for_incidents(&api, &["calls pay 5"]);
            let incident = api.get("/incidents").expect(200)[0].take();
            assert_eq!(incident["message"], "5 of 5 calls failed within 5 minutes. The latest: application error");
            assert_eq!(incident.get("activationId"), None);
        }
    }
}
