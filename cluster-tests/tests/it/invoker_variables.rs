//! A key that cannot read a function's variables cannot set one either, and a value that a call sets reaches only that call.

use cluster_tests::{
    apps::TIMEOUT,
    client::{ActionOptions, Api, rule_activations},
    maps,
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};

fn result_of(api: &Api, id: &str) -> Value {
    api.record(id, TIMEOUT)["response"]["result"].take()
}

fn fire(api: &Api, trigger: &str, payload: &Value) -> Value {
    let record = api.record(&api.fire_trigger(trigger, payload), TIMEOUT);
    result_of(api, rule_activations(&record).values().next().unwrap())
}

/// The results of `mail` for `input`, as a call, a queued call, a step, a fire and an item of a map.
fn results(api: &Api, input: &Value) -> [Value; 5] {
    let map = maps::start(api, &json!({ "action": "mail", "inputs": [input] }));
    maps::wait_for_end(api, &map);
    [
        api.invoke("mail", input).json()["response"]["result"].take(),
        result_of(api, &api.fire("mail", input)),
        api.invoke("flow", input).json()["response"]["result"].take(),
        fire(api, "plain", input),
        maps::results(api, &map)[0]["result"].take(),
    ]
}

#[test]
fn only_a_deployer_sets_a_variable_and_only_for_its_own_call() {
    let node = TestNode::start(program(), Options::default());
    let owner = node.api();
    let parameters = Some(json!([{ "key": "URL", "value": "ours", "init": true }, { "key": "to", "value": "team" }]));
    let code = "function main({ to }) { return { url: process.env.URL, to } }";
    owner.put_action("mail", "nodejs:default", code, ActionOptions { parameters, ..ActionOptions::default() });
    owner.put_sequence("flow", &["mail"]);
    for (trigger, parameters) in [("plain", json!([])), ("staging", json!([{ "key": "URL", "value": "staging" }]))] {
        owner.put(&format!("/triggers/{trigger}"), &json!({ "parameters": parameters })).expect(200);
        owner.put_rule(&format!("on-{trigger}"), trigger, "mail");
    }
    let [invoker, deployer] =
        ["invoker", "deployer"].map(|role| Api::new(node.address(), &owner.create_key(role, role)));

    let theirs = json!({ "URL": "theirs" });
    for result in results(&invoker, &theirs).into_iter().chain([fire(&invoker, "staging", &theirs)]) {
        assert!(result["error"].as_str().is_some_and(|error| error.contains("needs the role 'deployer'")), "{result}");
    }
    for result in results(&invoker, &json!({ "to": "ada" })) {
        assert_eq!(result, json!({ "url": "ours", "to": "ada" }));
    }
    assert_eq!(fire(&invoker, "staging", &json!({}))["url"], "staging");
    owner.put_rule("on-staging", "staging", "flow");
    assert_eq!(fire(&invoker, "staging", &json!({}))["url"], "staging");
    assert!(fire(&invoker, "staging", &theirs)["error"].is_string());
    for result in results(&deployer, &theirs) {
        assert_eq!(result["url"], "theirs");
    }
    for result in results(&deployer, &json!({})) {
        assert_eq!(result["url"], "ours", "an earlier call's variable has stayed in the container");
    }
}
