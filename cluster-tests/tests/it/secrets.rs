//! Parameters that are encrypted at rest: what lies on the disk does not hold them, keys are changed, and a wrong one is told.

mod causes;
mod exceptions;
mod masking;
mod named;

use std::{fs, path::Path, process::Command, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    client::{ActionOptions, Api, rule_activations},
    gate,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

/// What must not be on the disk: the value of a package's parameter, and of an action's for its environment.
const PASSWORD: &str = "kQ7vX2m9LpTz4RwB";
const TOKEN: &str = "Zf83nHc61JdYs0aE";
/// What the action tells of the two: SHA-256 of them with `|` between.
const DIGEST: &str = "af6166807174dc807c96fe373930c23d9cac60e79e5e90f44806bdf8225a287d";
/// The same with `given` for the password.
const DIGEST_OF_GIVEN: &str = "9babf884e3bd069da9cd0fc219042ed8170c22a4c1b6abc84c0c231b5ea9bd5a";
const CODE: &str = "function main(args) {
    const text = `${args.password}|${process.env.TOKEN}`
    return { digest: require('crypto').createHash('sha256').update(text).digest('hex') }
}";

const KEY_128: &str = "BwcHBwcHBwcHBwcHBwcHBw==";
const KEY_256: &str = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=";
const OTHER_256: &str = "CAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAg=";

fn config(current: &str, keys: &[(&str, &str)]) -> String {
    let keys: Vec<String> = keys.iter().map(|(id, key)| format!("\"{id}\" = \"{key}\"")).collect();
    format!("[parameter_storage]\ncurrent = \"{current}\"\nkeys = {{ {} }}\n", keys.join(", "))
}

fn store(api: &Api, package: &str) {
    let password = json!([{ "key": "password", "value": PASSWORD }]);
    api.put(&format!("/packages/{package}?overwrite=true"), &json!({ "parameters": password })).expect(200);
    let parameters = Some(json!([{ "key": "TOKEN", "value": TOKEN, "init": true }]));
    let options = ActionOptions { parameters, ..ActionOptions::default() };
    api.put_action(&format!("{package}/digest"), "nodejs:default", CODE, options);
}

/// The ids of the keys that the package's and the action's parameter name.
fn key_ids(api: &Api, package: &str) -> [Value; 2] {
    [format!("/packages/{package}"), format!("/actions/{package}/digest")]
        .map(|path| api.get(&path).expect(200)["parameters"][0]["encryption"].clone())
}

/// Calls it in every way; what it tells is right each time.
#[track_caller]
fn check_runs(api: &Api, package: &str) {
    let name = format!("{package}/digest");
    let digest = |record: Value| record["response"]["result"]["digest"].as_str().map(str::to_owned);
    let answer = api.invoke(&name, &json!({}));
    assert_eq!(answer.status, 200, "{}", answer.text);
    assert_eq!(digest(answer.json()).as_deref(), Some(DIGEST), "{}", answer.text);
    let accepted = api.record(&api.fire(&name, &json!({})), Duration::from_secs(30));
    assert_eq!(digest(accepted).as_deref(), Some(DIGEST));
    let given = api.invoke(&name, &json!({ "password": "given" })).json();
    assert_eq!(digest(given).as_deref(), Some(DIGEST_OF_GIVEN));
}

/// Files below `folder` that hold `secret`.
fn files_with(folder: &Path, secret: &str) -> Vec<String> {
    // An unoptimized search of the 96 MB reserve file would take seconds.
    let output =
        Command::new("grep").args(["-rlF", secret]).arg(folder).env("LC_ALL", "C").output().expect("grep runs");
    assert!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

#[test]
fn secrets_are_not_on_the_disk_and_outlive_their_keys_change() {
    let first = config("aes-128", &[("aes-128", KEY_128)]);
    let options = Options { config: first, ..Options::default() };
    let mut node = TestNode::start(program(), options);
    store(&node.api(), "old");
    assert_eq!(key_ids(&node.api(), "old"), ["aes-128", "aes-128"]);
    check_runs(&node.api(), "old");

    // Another key for what is written from now on; the first still opens what it closed.
    node.stop();
    node.configure(&config("aes-256/next", &[("aes-128", KEY_128), ("aes-256/next", KEY_256)]));
    node.start_again();
    store(&node.api(), "new");
    assert_eq!(key_ids(&node.api(), "new"), ["aes-256/next", "aes-256/next"]);
    assert_eq!(key_ids(&node.api(), "old"), ["aes-128", "aes-128"]);
    check_runs(&node.api(), "old");
    check_runs(&node.api(), "new");
    // What a client reads it may write back: it stays what it is, and is not encrypted twice.
    let read = node.api().get("/packages/old").expect(200)["parameters"].clone();
    assert_ne!(read[0]["value"], PASSWORD);
    let written = node.api().put("/packages/old?overwrite=true", &json!({ "parameters": read })).expect(200);
    assert_eq!(written["parameters"], read);
    check_runs(&node.api(), "old");

    // The disk, after everything was written that will be: by the end of this process, and the start of the next.
    node.stop();
    node.start_again();
    node.stop();
    for secret in [PASSWORD, TOKEN] {
        assert_eq!(files_with(&node.data_dir(), secret), Vec::<String>::new(), "{secret} is on the disk");
    }

    // A wrong key under the right name, and no key at all.
    node.configure(&config("off", &[("aes-256/next", OTHER_256)]));
    node.start_again();
    for (package, text) in [
        (
            "new",
            "The parameter 'password' cannot be decrypted: the key 'aes-256/next' is not the one that it was encrypted \
             with, or the value is damaged.",
        ),
        ("old", "The parameter 'password' is encrypted with the key 'aes-128', which is not configured."),
    ] {
        let answer = node.api().invoke(&format!("{package}/digest"), &json!({}));
        assert_eq!(answer.status, 502, "{}", answer.text);
        let response = answer.json()["response"].clone();
        assert_eq!(
            (&response["status"], &response["result"]["error"]),
            (&json!("action developer error"), &json!(text))
        );
    }

    // Without encryption the same look finds both: it can fail.
    store(&node.api(), "open");
    assert_eq!(key_ids(&node.api(), "open"), [Value::Null, Value::Null]);
    check_runs(&node.api(), "open");
    node.stop();
    for secret in [PASSWORD, TOKEN] {
        assert_ne!(files_with(&node.data_dir(), secret), Vec::<String>::new(), "the look for {secret} finds nothing");
    }
}

#[test]
fn another_namespace_uses_encrypted_parameters_without_seeing_their_ciphertext() {
    let config = config("aes-128", &[("aes-128", KEY_128)]);
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    let (provider, customer) = (node.api(), Api::new(node.address(), &node.create_user("customer")));
    store(&provider, "db");
    provider.put("/packages/db?overwrite=true", &json!({ "publish": true })).expect(200);
    let keys = |entity: Value| -> Value {
        entity["parameters"].as_array().unwrap().iter().map(|parameter| parameter["key"].clone()).collect()
    };
    assert_eq!(keys(provider.get("/actions/db/digest").expect(200)), json!(["password", "TOKEN"]));
    for path in ["packages/db", "actions/db/digest", "actions/db/digest?code=false"] {
        assert_eq!(keys(customer.get(&format!("//api/v1/namespaces/tester/{path}")).expect(200)), json!([]), "{path}");
    }
    for path in ["packages", "actions/db/"] {
        let listed = customer.get(&format!("//api/v1/namespaces/tester/{path}")).expect(200);
        assert!(listed[0]["name"].is_string() && listed[0].get("parameters").is_none(), "{listed}");
    }

    // The action's TOKEN overrides the binding's, so the merged entry is the provider's.
    let own = json!([{ "key": "region", "value": "eu" }, { "key": "TOKEN", "value": "overridden" }]);
    let binding = json!({ "binding": { "namespace": "tester", "name": "db" }, "parameters": own });
    assert_eq!(keys(customer.put("/packages/bound", &binding).expect(200)), json!(["region", "TOKEN"]));
    assert_eq!(keys(customer.get("/actions/bound/digest").expect(200)), json!(["region"]));
    let read = customer.get("/packages/bound").expect(200);
    customer.put("/packages/bound?overwrite=true", &json!({ "parameters": read["parameters"] })).expect(200);
    assert_eq!(keys(read), json!(["region", "TOKEN"]));
    assert_eq!(customer.invoke("bound/digest", &json!({})).expect(200)["response"]["result"]["digest"], DIGEST);
    let accepted = customer.record(&customer.fire("bound/digest", &json!({})), Duration::from_secs(30));
    assert_eq!(accepted["response"]["result"]["digest"], DIGEST);
    // The provider's TOKEN would still be in effect.
    let refused = customer.invoke("bound/digest", &json!({ "password": "given" })).text;
    assert!(refused.contains("cannot set its parameter 'password'"), "{refused}");
    assert_eq!(keys(customer.delete("/packages/bound").expect(200)), json!(["region", "TOKEN"]));

    provider.put("/packages/own", &json!({ "binding": { "namespace": "_", "name": "db" } })).expect(200);
    assert_eq!(key_ids(&provider, "own"), ["aes-128", "aes-128"]);
}

#[test]
fn an_action_gets_its_callers_key_only_if_it_says_so() {
    let config = "containers.prewarm = []\n".to_owned();
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    let api = node.api();
    let code = "const atInit = process.env.__OW_API_KEY ?? null
        function main() { return { atInit, atRun: process.env.__OW_API_KEY ?? null } }";
    let seen = |annotations: Option<Value>| {
        let options = ActionOptions { annotations, ..ActionOptions::default() };
        api.put_action("whose", "nodejs:default", code, options);
        let record = api.invoke("whose", &json!({})).expect(200);
        let result = &record["response"]["result"];
        assert_eq!(result["atInit"], result["atRun"], "{record}");
        result["atRun"].clone()
    };
    let annotated = |value: Value| Some(json!([{ "key": "provide-api-key", "value": value }]));
    assert_eq!(seen(None), Value::Null, "a new action does not ask for it");
    for yes in [json!(true), json!(1), json!("false"), json!({}), json!([])] {
        assert_eq!(seen(annotated(yes.clone())), node.key(), "{yes}");
    }
    for no in [json!(false), json!(0), json!(""), Value::Null] {
        assert_eq!(seen(annotated(no.clone())), Value::Null, "{no}");
    }
    // Actions that were stored before there was the annotation have none, and need the key.
    let update = json!({ "delAnnotations": ["provide-api-key"] });
    api.put("/actions/whose?overwrite=true", &update).expect(200);
    assert_eq!(api.invoke("whose", &json!({})).expect(200)["response"]["result"]["atRun"], node.key());
}

#[test]
fn the_key_of_a_fire_reaches_neither_its_actions_nor_the_disk() {
    const MARKER: &str = "pY4sN8dW1gKq6VxC";
    let soon = Duration::from_secs(60);
    let options = Options { memory: "256MB", config: "containers.prewarm = []\n".to_owned(), ..Options::default() };
    let mut node = TestNode::start(program(), options);
    let api = node.api();
    let code = "const main = ({ __ow_headers: { host, authorization } }) => ({ hasHost: !!host, authorization })";
    api.put_action("headers", "nodejs:default", code, ActionOptions::default());
    api.put_sequence("in-sequence", &["headers"]);
    api.put("/triggers/event", &json!({})).expect(200);
    api.put_rule("plain", "event", "headers");
    api.put_rule("sequence", "event", "in-sequence");

    let credentials = STANDARD.encode(node.key());
    let check_rules = |fire: &str| {
        let activations = rule_activations(&api.record(fire, soon));
        for action in ["headers", "in-sequence"] {
            let record = api.record(&activations[action], soon);
            assert_eq!(record["response"]["result"], json!({ "hasHost": true }), "{record}");
        }
    };
    let secret = node.key().split_once(':').expect("uuid:key").1.to_owned();
    let check_disk = |node: &TestNode| {
        for text in [&credentials, &secret] {
            assert_eq!(files_with(&node.data_dir(), text), Vec::<String>::new(), "{text} is on the disk");
        }
    };
    check_rules(&api.fire_trigger("event", &json!({})));

    // With the node's memory taken, the next fire waits in its shard. A kill leaves it in the uncompressed write-ahead log.
    let hold = format!("{}const main = () => gate()", gate::NODEJS);
    api.put_action("hold", "nodejs:default", &hold, ActionOptions::default());
    api.fire("hold", &json!({}));
    gate::wait_for(&node, 1);
    let queued = api.fire_trigger("event", &json!({ "marker": MARKER }));
    node.kill();
    assert_ne!(files_with(&node.data_dir(), MARKER), Vec::<String>::new(), "the search misses the stored fire");
    check_disk(&node);

    node.start_again();
    check_rules(&queued);
    node.kill();
    check_disk(&node);
}

/// A web call is stored like this invocation, but only after it has waited for a minute.
#[test]
fn the_headers_of_a_dead_letter_reach_its_redrive_but_not_the_disk() {
    const MARKER: &str = "pY4sN8dW1gKq6VxC";
    let soon = Duration::from_secs(60);
    let mut node = TestNode::start(program(), cluster_tests::feeds::dev_options());
    let api = node.api();
    let annotations = Some(json!([{ "key": "retry", "value": { "max": 0 } }]));
    let parameters = Some(json!([{ "key": "error", "value": "declined" }]));
    api.put_action("page", "nodejs:20", "echo", ActionOptions { annotations, parameters, ..ActionOptions::default() });
    let dead_letter = |arguments: &Value| {
        let id = api.fire("page", arguments);
        api.record(&id, soon);
        api.get(&format!("/dead-letters/{id}")).expect(200)
    };
    let arguments = json!({ "__ow_headers": { "authorization": TOKEN, "cookie": PASSWORD }, "n": 1 });
    let sealed = dead_letter(&arguments);
    let plain = json!({ "__ow_headers_seen": MARKER });
    assert_eq!(dead_letter(&plain)["payload"], plain);

    // A kill leaves both in the uncompressed write-ahead log.
    node.kill();
    assert_ne!(files_with(&node.data_dir(), MARKER), Vec::<String>::new(), "the search misses stored payloads");
    for text in [TOKEN, PASSWORD] {
        assert_eq!(files_with(&node.data_dir(), text), Vec::<String>::new(), "{text} is on the disk");
    }
    assert_eq!(sealed["payload"], json!({ "n": 1 }));

    node.start_again();
    let api = node.api();
    api.put_action("page", "nodejs:20", "echo", ActionOptions { parameters: Some(json!([])), ..Default::default() });
    let path = format!("/dead-letters/{}/redrive", sealed["activationId"].as_str().unwrap());
    assert_eq!(api.record(&api.post(&path, &json!({})).activation_id(), soon)["response"]["result"], arguments);
}

/// What was accepted before is over without a record.
#[test]
fn what_waits_for_a_blocked_user_does_not_run() {
    let soon = Duration::from_secs(30);
    let config = "containers.prewarm = []\n".to_owned();
    let options = Options { backend: "simulated", memory: "256MB", config, ..Options::default() };
    let node = TestNode::start(program(), options);
    let (api, folder) = (node.api(), tempfile::tempdir().expect("a folder"));
    let notes = folder.path().join("notes");
    let begun = || fs::read_to_string(&notes).unwrap_or_default();
    let gate = folder.path().join("gate");
    for name in ["first", "second"] {
        let code = json!({ "run": { "until": gate, "noted_in": notes } }).to_string();
        api.put_action(name, "nodejs:20", &code, ActionOptions::default());
    }
    let first = api.fire("first", &json!({}));
    wait::until(soon, "the first to run", || !begun().is_empty());
    let second = api.fire("second", &json!({}));
    node.command(&["user", "block", "tester"]);
    fs::write(&gate, "").expect("a file");
    wait::until(soon, "both to end", || node.metric("openwhisk_action_activations_total") == 2.0);
    node.command(&["user", "unblock", "tester"]);
    assert_eq!(api.record(&first, soon)["response"]["success"], true);
    assert_eq!(api.get(&format!("/activations/{second}")).status, 404);
    assert!(begun().contains(&first) && !begun().contains(&second), "{}", begun());
}

#[test]
fn init_parameters_are_environment_and_nothing_else() {
    let config = "containers.prewarm = []\n".to_owned();
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    let api = node.api();
    let code = "const atInit = process.env.MODE
        function main(args) { return { atInit, now: process.env.MODE, deep: process.env.DEEP, args } }";
    let parameters = json!([
        { "key": "MODE", "value": "stored", "init": true }, { "key": "DEEP", "value": { "a": [1] }, "init": true },
        { "key": "plain", "value": 1 },
    ]);
    let options = ActionOptions { parameters: Some(parameters), ..ActionOptions::default() };
    let seen = |arguments: Value| api.invoke_to_record("mode", &arguments)["response"]["result"].clone();
    api.put_action("mode", "nodejs:default", code, options);
    let expected =
        |mode: &str, args: Value| json!({ "atInit": mode, "now": mode, "deep": "{\"a\":[1]}", "args": args });
    assert_eq!(seen(json!({ "x": 2 })), expected("stored", json!({ "plain": 1, "x": 2 })));
    assert_eq!(seen(json!({ "MODE": "given" })), expected("given", json!({ "plain": 1 })));
    assert_eq!(seen(json!({})), expected("stored", json!({ "plain": 1 })));
}

#[test]
fn an_overridden_init_parameter_reaches_its_redrive_but_not_the_disk() {
    const MARKER: &str = "hT3bV7qL0xRm5KdW";
    let soon = Duration::from_secs(60);
    let mut node =
        TestNode::start(program(), Options { config: "containers.prewarm = []\n".into(), ..Options::default() });
    let options = || ActionOptions {
        annotations: Some(json!([{ "key": "retry", "value": { "max": 0 } }])),
        parameters: Some(json!([{ "key": "TOKEN", "value": "stored", "init": true }])),
        ..ActionOptions::default()
    };
    let api = node.api();
    api.put_action("job", "nodejs:default", "const main = () => ({ error: 'declined' })", options());
    let id = api.fire("job", &json!({ "TOKEN": TOKEN, "marker": MARKER }));
    api.record(&id, soon);

    node.kill();
    assert_ne!(files_with(&node.data_dir(), MARKER), Vec::<String>::new(), "the search misses stored payloads");
    assert_eq!(files_with(&node.data_dir(), TOKEN), Vec::<String>::new());

    node.start_again();
    let api = node.api();
    api.put_action("job", "nodejs:default", "const main = () => ({ token: process.env.TOKEN })", options());
    let redriven = api.post(&format!("/dead-letters/{id}/redrive"), &json!({})).activation_id();
    assert_eq!(api.record(&redriven, soon)["response"]["result"], json!({ "token": TOKEN }));
}
