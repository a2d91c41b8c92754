//! The built-in packages: their actions here, their network actions in `network`, their installation in `install`.

mod credentials;
mod install;
mod network;
pub(crate) mod stand_in;

use std::time::Duration;

use cluster_tests::{
    client::{self, ActionOptions, Api, Reply},
    feeds::{TestFeed, dev_options},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

const SYSTEM: &str = "//api/v1/namespaces/whisk.system";
const TIMEOUT: Duration = Duration::from_secs(60);
const KIND: &str = "whisp:builtin";

/// The body of the reply is the result.
#[track_caller]
fn invoke(api: &Api, action: &str, arguments: &Value) -> Reply {
    api.post(&format!("{SYSTEM}/actions/{action}?blocking=true&result=true"), arguments)
}

/// The text of an application error.
#[track_caller]
fn error(api: &Api, action: &str, arguments: &Value) -> String {
    let record = api.post(&format!("{SYSTEM}/actions/{action}?blocking=true"), arguments).expect(502);
    assert_eq!(record["response"]["status"], "application error", "{record}");
    record["response"]["result"]["error"].as_str().expect("a text").to_owned()
}

#[test]
fn utils_and_samples_return_what_they_document() {
    let config = format!("http.public_url = 'https://whisp.example.com'\n{}", dev_options().config);
    let node = TestNode::start(program(), Options { config, ..dev_options() });
    let api = node.api();
    let mut compared = 0;
    for package in ["utils", "samples"] {
        let listed = api.get(&format!("{SYSTEM}/packages/{package}")).expect(200);
        for action in listed["actions"].as_array().expect("actions") {
            let name = action["name"].as_str().expect("a name");
            // The sample of `curl` names a host on the internet.
            if !["curl", "date"].contains(&name) {
                let sample = |key| client::annotation(action, key).expect("a sample");
                let expected = sample("sampleOutput").to_string().replace("guest", "tester");
                let result = invoke(&api, &format!("{package}/{name}"), sample("sampleInput")).expect(200);
                assert_eq!(result.to_string(), expected, "{package}/{name}");
                compared += 1;
            }
        }
    }
    assert_eq!(compared, 16);

    let url = |path: &str| json!({ "url": format!("https://whisp.example.com/api/v1/{path}") });
    for (action, arguments, expected) in [
        ("utils/cat", json!({}), json!({ "lines": [], "payload": "" })),
        ("utils/head", json!({ "lines": [1, 2] }), json!({ "lines": [1], "num": 1 })),
        ("utils/head", json!({ "lines": [1, 2, 3], "num": -1 }), json!({ "lines": [1, 2], "num": -1 })),
        ("utils/head", json!({ "lines": [1], "num": "9" }), json!({ "lines": [1], "num": 9 })),
        ("utils/split", json!({ "payload": "a\r\nb\n" }), json!({ "lines": ["a", "b", ""], "payload": "a\r\nb\n" })),
        ("utils/namespace", json!({ "namespace": "other" }), json!({ "namespace": "tester" })),
        ("utils/hosturl", json!({}), url("namespaces/tester/actions")),
        ("utils/hosturl", json!({ "trigger": true, "path": "a b?" }), url("namespaces/tester/triggers/a%20b%3F")),
        ("utils/hosturl", json!({ "web": true, "path": "p/a" }), url("web/tester/p/a")),
        ("samples/greeting", json!({ "payload": 7 }), json!({ "payload": "Hello, 7 from somewhere!" })),
        ("samples/wordCount", json!({ "payload": "" }), json!({ "count": 1 })),
    ] {
        assert_eq!(invoke(&api, action, &arguments).expect(200), expected, "{action} {arguments}");
    }
    for (action, arguments, expected) in [
        ("utils/sort", json!({ "lines": "a" }), "The parameter 'lines' must be an array."),
        ("utils/head", json!({ "num": 1.5 }), "The parameter 'num' must be an integer."),
        ("utils/split", json!({}), "You must specify a payload parameter."),
        ("utils/smash", json!({ "$fieldName": 1 }), "Expected an argument '$fieldName' of type 'string'."),
        ("utils/hosturl", json!({ "web": true, "trigger": true }), "triggers are not allowed for web actions."),
        ("utils/hosturl", json!({ "trigger": true, "path": "p/t" }), "triggers are not allowed in packages."),
        (
            "utils/hosturl",
            json!({ "web": true, "ext": ".x" }),
            r#"extension for web action must be one of [".html", ".http", ".json", ".svg", ".text"]."#,
        ),
    ] {
        assert_eq!(error(&api, action, &arguments), expected, "{action} {arguments}");
    }
    let large = json!({ "lines": ["x".repeat(400_000)] });
    assert_eq!(invoke(&api, "utils/sort", &large).expect(200)["lines"], large["lines"]);

    let id = api.post(&format!("{SYSTEM}/actions/utils/date"), &json!({})).activation_id();
    let record = api.record(&id, TIMEOUT);
    let date = record["response"]["result"]["date"].as_str().expect("a date");
    let shape: String = date.chars().map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
    assert_eq!(shape, "0000-00-00T00:00:00.000Z");
    let logs = client::logs(&record);
    assert!(logs.len() == 1 && logs[0].ends_with(&format!("stdout: It is now {date}")), "{logs:?}");
}

#[test]
fn builtin_actions_work_in_bindings_sequences_and_rules_but_cannot_be_copied() {
    let node = TestNode::start(program(), dev_options());
    let api = node.api();
    let parameters = json!([{ "key": "separator", "value": "," }, { "key": "num", "value": 2 }]);
    let binding = json!({ "binding": { "namespace": "whisk.system", "name": "utils" }, "parameters": parameters });
    api.put("/packages/csv", &binding).expect(200);
    let components = ["/_/csv/split", "/whisk.system/utils/sort", "/_/csv/head", "/whisk.system/utils/cat"];
    api.put("/actions/first", &json!({ "exec": { "kind": "sequence", "components": components } })).expect(200);
    let record = api.invoke("first", &json!({ "payload": "c,a,b" })).expect(200);
    assert_eq!(record["response"]["result"]["payload"], "a\nb");

    // Only a previous step can pass an array.
    let script = json!({ "run": { "then": { "answer": { "status": 200, "body": [1] } } } });
    api.put_action("array", "nodejs:20", &script.to_string(), ActionOptions::default());
    api.put_sequence("echoes", &["array", "csv/echo"]);
    assert_eq!(api.invoke("echoes", &json!({})).expect(200), json!([1]));
    api.put_sequence("fails", &["array", "csv/sort"]);
    let record = api.invoke("fails", &json!({})).expect(502);
    assert_eq!(record["response"]["result"]["error"], "The arguments must be a JSON object.");

    api.put("/triggers/event", &json!({})).expect(200);
    api.put_rule("sorts", "event", "first");
    api.put("/rules/greets", &json!({ "trigger": "/_/event", "action": "/whisk.system/samples/greeting" })).expect(200);
    let fire = api.record(&api.fire_trigger("event", &json!({ "payload": "z,y,x" })), TIMEOUT);
    let activations = client::rule_activations(&fire);
    let result = |action: &str| api.record(&activations[action], TIMEOUT)["response"]["result"]["payload"].take();
    assert_eq!([result("first"), result("greeting")], ["x\ny", "Hello, z,y,x from somewhere!"]);

    let original = api.get(&format!("{SYSTEM}/actions/alarms/alarm")).expect(200);
    assert_eq!(original["exec"]["kind"], KIND);
    let refusal = api.put("/actions/copy", &json!({ "exec": original["exec"] })).expect(400);
    assert!(refusal.to_string().contains("Built-in actions cannot be created or copied."), "{refusal}");
    api.put("/actions/copy", &json!({ "exec": { "kind": " WHISP:builtin", "code": "x" } })).expect(400);
    api.delete(&format!("{SYSTEM}/actions/utils/echo")).expect(403);
    api.get(&format!("{SYSTEM}/packages/utilssss")).expect(403);

    // Containers show their kind; the lists of kinds and the warnings must not.
    let mut status = node.status();
    status["containers"].take();
    for shown in [api.get("//").text, api.get("//api/v1").text, status.to_string(), node.log()] {
        assert!(!shown.contains(KIND), "{shown}");
    }
}

#[test]
fn feed_actions_run_on_a_full_node_and_outside_the_limits_of_the_namespace() {
    let node = TestNode::start(program(), Options { memory: "256MB", ..dev_options() });
    let api = node.api();
    node.command(&["limits", "set", "tester", "--minActionMemory", "256", "--maxActionTimeout", "1000"]);
    assert_eq!(invoke(&api, "utils/namespace", &json!({})).expect(200), json!({ "namespace": "tester" }));

    let other = Api::new(node.address(), &node.create_user("other"));
    let folder = tempfile::tempdir().expect("a folder");
    let release = folder.path().join("release");
    other.put_action("hog", "nodejs:20", &json!({ "run": { "until": release } }).to_string(), ActionOptions::default());
    let hogs = [other.fire("hog", &json!({})), other.fire("hog", &json!({}))];
    wait::eventually(TIMEOUT, "one activation to run and one to wait for memory", || {
        let actions = node.status()["containers"]["actions"].take();
        let is_full = |action: &Value| action["busy"] == 1 && action["waiters"] == 1;
        if actions.as_array().is_some_and(|actions| actions.iter().any(is_full)) { Ok(()) } else { Err(actions) }
    });

    api.put("/triggers/yearly", &json!({})).expect(200);
    let mut arguments = json!({ "lifecycleEvent": "CREATE", "triggerName": "/_/yearly", "authKey": node.key() });
    arguments["cron"] = "0 0 1 1 *".into();
    invoke(&api, "alarms/alarm", &arguments).expect(200);
    arguments["lifecycleEvent"] = "READ".into();
    let accepted = api.post(&format!("{SYSTEM}/actions/alarms/alarm"), &arguments).activation_id();
    assert_eq!(api.record(&accepted, TIMEOUT)["response"]["result"]["config"]["cron"], "0 0 1 1 *");
    other.get(&format!("/activations/{}", hogs[0])).expect(404);
    std::fs::write(release, "").expect("a file");
    for hog in hogs {
        assert_eq!(other.record(&hog, TIMEOUT)["response"]["success"], true);
    }
}

#[test]
fn a_feed_action_acts_as_its_invoker_whatever_the_parameters_say() {
    let node = TestNode::start(program(), dev_options());
    let feed = TestFeed::create(&node, "yearly", "alarms/alarm", &json!({ "cron": "0 0 1 1 *" }));
    let key = node.create_user("other");
    let other = Api::new(node.address(), &key);
    let parameters = json!([{ "key": "__OW_NAMESPACE", "value": "tester", "init": true }]);
    let binding = json!({ "binding": { "namespace": "whisk.system", "name": "alarms" }, "parameters": parameters });
    other.put("/packages/mine", &binding).expect(200);
    for event in ["READ", "DELETE"] {
        let arguments =
            json!({ "lifecycleEvent": event, "triggerName": "/tester/yearly", "authKey": key, "namespace": "tester" });
        let record = other.invoke("mine/alarm", &arguments).json();
        assert_eq!(record["namespace"], "other");
        assert!(!record.to_string().contains("0 0 1 1 *"), "{record}");
    }
    assert_eq!(feed.read()["config"]["cron"], "0 0 1 1 *");
}
