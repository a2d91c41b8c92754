//! What flows and unusual arguments add to the rules that the matrix checks for causes and incidents.

use cluster_tests::client::{ActionOptions, Api, annotation};

use super::*;

const CANARY: &str = "canary-1234";
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

fn put(api: &Api, name: &str, code: &str, annotations: &[&str]) {
    let alert = json!({ "key": "failure-alert", "value": { "failures": 1, "percent": 0 } });
    let annotations = annotations.iter().map(|key| json!({ "key": key, "value": true })).chain([alert]).collect();
    api.put_action(name, "nodejs:20", code, ActionOptions { annotations: Some(annotations), ..Default::default() });
}

fn incident_message(api: &Api, name: &str) -> String {
    wait::eventually(TIMEOUT, "the incident", || {
        api.get("/activationstats").expect(200);
        let incidents = api.get("/incidents").expect(200);
        let incident = incidents.as_array().unwrap().iter().find(|incident| incident["name"] == name);
        incident.map(|incident| incident["message"].as_str().unwrap().to_owned()).ok_or(incidents.clone())
    })
}

#[test]
fn no_cause_or_incident_shows_a_value_that_came_by_a_detour() {
    let node = TestNode::start(program(), Options::default());
    let api = node.api();
    let token = json!({ "token": CANARY });

    put(&api, "nested", "async function main({ error }) { throw new Error('bad ' + error.token); }", &[]);
    api.invoke("nested", &json!({ "error": token })).expect(502);
    assert!(incident_message(&api, "nested").contains("Error: bad ***"));

    let throws = "async function main({ token }) { throw new Error('refused ' + token); }";
    let parameters = Some(json!([{ "key": "token", "value": CANARY }]));
    api.put_action("throws", "nodejs:20", throws, ActionOptions { parameters, ..Default::default() });
    put(&api, "cleans", "function main() { return {}; }", &[]);
    let finally = "async function main({ step, error, cleans }) {
        if (!step) return { action: 'throws', state: { step: 1, cleans } };
        if (step === 1 && cleans) return { action: 'cleans', state: { step: 2, error } };
        throw new Error(error.message);
    }";
    for (name, cleans, message) in [("rethrows", false, "Error: refused ***"), ("finally", true, "step finally, ***")] {
        put(&api, name, finally, &["conductor"]);
        api.invoke(name, &json!({ "cleans": cleans })).expect(502);
        assert!(incident_message(&api, name).contains(message), "{}", incident_message(&api, name));
    }

    put(
        &api,
        "misnames",
        "function main({ error, token }) { return error ? { error } : { action: '?' + token }; }",
        &["conductor"],
    );
    api.invoke("misnames", &token).expect(502);
    assert!(
        incident_message(&api, "misnames").contains(r#"json value "?***""#),
        "{}",
        incident_message(&api, "misnames")
    );

    put(&api, "flawed", "function main({ token }) { return { headers: { [token + ' ']: '1' } }; }", &["web-export"]);
    api.post("//api/v1/web/tester/default/flawed", &token).expect(400);
    assert!(incident_message(&api, "flawed").contains("a header name"));

    let mut told = api.get("/incidents").text;
    for record in api.all_records() {
        told.extend(
            ["errorCause", "webError"].into_iter().filter_map(|name| annotation(&record, name)).map(Value::to_string),
        );
    }
    assert!(!told.contains(CANARY), "{told}");
}

#[test]
fn a_key_in_raw_text_is_masked_in_logs() {
    let node = TestNode::start(program(), Options::default());
    let (api, key) = (node.api(), node.key());
    put(
        &api,
        "raw",
        "function main({ __ow_query }) { console.log(__ow_query); return {}; }",
        &["web-export", "raw-http"],
    );
    let reply = api.get(&format!("//api/v1/web/tester/default/raw.json?authKey={key}"));
    let logs = api.record(&reply.headers["x-openwhisk-activation-id"], TIMEOUT)["logs"].to_string();
    assert!(logs.contains("***") && !logs.contains(key.split_once(':').unwrap().1), "{logs}");
}

#[test]
fn a_blocked_owners_key_is_withheld() {
    let node = TestNode::start(program(), cluster_tests::feeds::dev_options());
    let api = node.api();
    let printed = node.command(&["user", "create", "colleague", "--namespace", "tester"]);
    let own = printed.split_whitespace().last().unwrap();
    let named = Api::new(node.address(), own).create_key("ci", "deployer");
    api.put_action("echo", "nodejs:20", "echo", ActionOptions::default());
    let passed =
        |key: &str| api.invoke("echo", &json!({ "authKey": key })).expect(200)["response"]["result"]["authKey"].take();

    node.command(&["user", "block", "colleague"]);
    assert_eq!([passed(own), passed(&named)], ["", ""]);
    node.command(&["user", "unblock", "colleague"]);
    assert!(![own, ""].contains(&passed(own).as_str().unwrap()));
    assert_eq!(passed("not:ours"), "not:ours");
}
