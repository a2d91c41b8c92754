//! Only a deployer runs a feed action, however it is reached.

use cluster_tests::feeds::dev_options;

use super::*;

const ALARM: &str = "/whisk.system/alarms/alarm";

#[test]
fn no_flow_or_rule_takes_an_invoker_to_a_feed_action() {
    let node = TestNode::start(program(), dev_options());
    let owner = node.api();
    TestFeed::create(&node, "tick", "alarms/alarm", &json!({ "cron": "0 0 1 jan *" }));
    let put = |name: &str, exec: Value, annotations: Value| {
        owner
            .put(&format!("/actions/{name}"), &json!({ "exec": exec, "annotations": pairs(&annotations) }))
            .expect(200);
    };
    let sequence = |components: &[&str]| json!({ "kind": "sequence", "components": components });
    put("wrapper", sequence(&[ALARM]), json!({ "web-export": true }));
    put("nested", sequence(&["/_/feed-handler", "/_/wrapper"]), json!({}));
    put("custom", sequence(&["/_/feed-handler"]), json!({ "feed": true }));
    put("around-custom", sequence(&["/_/custom"]), json!({}));
    put("conductor", json!({ "kind": "nodejs:20", "code": "echo" }), json!({ "conductor": true }));
    owner.put("/triggers/event", &json!({})).expect(200);
    owner.put("/rules/on-event", &json!({ "trigger": "/_/event", "action": ALARM })).expect(200);

    let request = |event: &str| json!({ "lifecycleEvent": event, "triggerName": "/_/tick" });
    let responses = |key: &str, request: Value| {
        let api = Api::new(node.address(), key);
        let fire = owner.record(&api.fire_trigger("event", &request), TIMEOUT);
        let records = [
            api.invoke("wrapper", &request).json(),
            api.invoke("around-custom", &request).json(),
            api.invoke("conductor", &json!({ "action": ALARM, "params": request })).json(),
            owner.record(&api.fire("nested", &request), TIMEOUT),
            owner.record(rule_activations(&fire).values().next().unwrap(), TIMEOUT),
        ];
        records.map(|mut record| record["response"].take())
    };
    let web = |request: &Value| Api::new(node.address(), "").post("//api/v1/web/tester/default/wrapper.json", request);
    // As in OpenWhisk, until the namespace has roles.
    web(&request("READ")).expect(200);

    let [viewer, invoker, deployer] = ["viewer", "invoker", "deployer"].map(|role| owner.create_key(role, role));
    for response in responses(&invoker, request("DELETE")) {
        assert!(response["result"]["error"].to_string().contains("needs the role 'deployer'"), "{response}");
    }
    let with_key =
        |event: &str, key: Value| json!({ "lifecycleEvent": event, "triggerName": "/_/tick", "authKey": key });
    for refused in [request("DELETE"), with_key("DELETE", Value::Null), with_key("DELETE", json!(invoker))] {
        web(&refused);
        assert_eq!(owner.get("/feeds").expect(200)[0]["name"], "tick", "{refused}");
    }
    assert_eq!(web(&with_key("READ", json!(deployer))).expect(200)["status"]["active"], true);
    for response in responses(&deployer, request("READ")) {
        assert_eq!(response["success"], true, "{response}");
    }

    let shown = ClientCommand::with_key(&node, &viewer).run(&["trigger", "get", "tick"]);
    assert!(shown.code == 0 && shown.stderr.contains("needs the role 'deployer'"), "{shown:?}");
}
