//! Functions call functions with the clients for Node.js and Python, and `lookup` leads to the calls that they have made.

use std::{fs, process::Command, thread};

use cluster_tests::{
    archive::{input, input_text},
    client::{ActionOptions, Api, annotation},
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

use crate::retries::fixture::{self, TIMEOUT};

const NODEJS: &str = "nodejs:default";
const PYTHON: &str = "python:default";
const FAKES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/client/project/templates/fakes");

const ES_MODULE: &str = "import { functions } from '@whisp/functions';
    export const main = async () => ({ id: await functions.start('echo', { error: 'no stock' }) });";
const PYTHON_MODULE: &str = "from whisp_functions import functions
def main(_):
    return {'id': functions.start('echo', {'error': 'no stock'})}";
const PLAIN_FETCH: &str = "async function main() {
    const url = `${process.env.__OW_API_HOST}/api/v1/namespaces/_/actions/echo?blocking=true`;
    const headers = { authorization: `Basic ${btoa(process.env.__OW_API_KEY)}` };
    const response = await fetch(url, { method: 'POST', headers });
    return { id: (await response.json()).activationId };
}";

fn start() -> TestNode {
    let config = "containers.prewarm = []\n".to_owned();
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    node.api().put_action("echo", NODEJS, "function main(args) { return args; }", ActionOptions::default());
    node
}

/// The record of one activation of `code`.
fn run(api: &Api, kind: &str, code: &str, has_key: bool) -> Value {
    let annotations = Some(json!([{ "key": "provide-api-key", "value": has_key }]));
    api.put_action("parent", kind, code, ActionOptions { annotations, ..ActionOptions::default() });
    api.invoke_to_record("parent", &json!({}))
}

/// Runs `code`, which returns the `id` of its call. Returns the story of its activation.
#[track_caller]
fn assert_leads_to_its_call(node: &TestNode, kind: &str, code: &str) -> String {
    let (api, user) = (node.api(), ClientCommand::new(node));
    let record = run(&api, kind, code, true);
    let parent = record["activationId"].as_str().unwrap();
    let child = record["response"]["result"]["id"].as_str().unwrap_or_else(|| panic!("{record:#}"));
    let called = api.record(child, TIMEOUT);
    assert_eq!((annotation(&called, "calledBy"), called.get("cause")), (Some(&json!(parent)), None));
    assert_eq!(user.json(&["activation", "list", "--cause", parent])[0]["activationId"], child);
    assert!(user.ok(&["lookup", child]).contains(&format!("Called by    {parent}")));
    let story = user.ok(&["lookup", parent]);
    assert!(story.contains(child), "{story}");
    story
}

#[test]
fn each_method_works_and_only_a_repeatable_request_is_retried() {
    let node = start();
    for (kind, file) in [(NODEJS, "function-clients/checks.js"), (PYTHON, "function-clients/checks.py")] {
        let record = run(&node.api(), kind, &input_text(file), true);
        assert_eq!(record["response"]["result"], json!({ "passed": true }), "{record:#}");
    }
}

#[test]
fn the_fakes_pass_the_checks_of_the_clients() {
    let mut node = Command::new("node");
    node.arg("--require").arg(format!("{FAKES}/whisp-functions.cjs")).arg(input("function-clients/checks.js"));
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", FAKES).arg("-B").arg(input("function-clients/checks.py"));
    for mut command in [node, python] {
        let output = command.output().expect("./dev installs it");
        assert_eq!(String::from_utf8_lossy(&output.stdout), "passed\n", "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn a_client_needs_a_key_and_names_its_activation() {
    let node = start();
    for (kind, code) in [(NODEJS, ES_MODULE), (PYTHON, PYTHON_MODULE)] {
        let refused = run(&node.api(), kind, code, false);
        assert!(refused["response"]["result"]["error"].to_string().contains("-a provide-api-key true"), "{refused:#}");
        let story = assert_leads_to_its_call(&node, kind, code);
        assert!(story.contains("application error"), "{story}");
    }
}

#[test]
fn another_client_is_recognized_by_the_address_of_its_container() {
    if whisp_testkit::host::require_privileges() {
        assert_leads_to_its_call(&start(), NODEJS, PLAIN_FETCH);
    }
}

/// Waits until the calls of `parent` are the `expected` ones, each as its name and its status or state.
#[track_caller]
fn await_calls(api: &Api, parent: &str, expected: &[&str]) -> Vec<Value> {
    wait::eventually(TIMEOUT, &format!("{expected:?}"), || {
        let found = api.get(&format!("/lookup?id={parent}&calls=true")).json();
        let calls: Vec<Value> = found["calls"]["items"].as_array().cloned().unwrap_or_default();
        let describe = |call: &Value| {
            let state = call["status"].as_str().or(call["state"].as_str());
            format!("{} {}", call["name"].as_str().unwrap(), state.unwrap())
        };
        let mut described: Vec<String> = calls.iter().map(describe).collect();
        described.sort();
        if described == expected { Ok(calls) } else { Err(found.to_string()) }
    })
}

/// Makes calls in every state through `entry`, and looks for them through `reader`. Their containers are simulated.
fn assert_unfinished_calls_are_found(entry: &TestNode, reader: &TestNode) {
    let (api, seen, user) = (entry.api(), reader.api(), ClientCommand::new(reader));
    let folder = tempfile::tempdir().unwrap();
    let gate = folder.path().join("gate");
    fixture::put(&api, "echo", Value::Null, json!({}));
    fixture::put(&api, "held", Value::Null, json!({ "simulate": { "until": gate } }));
    fixture::put_failing(&api, "retried", json!({ "max": 1, "backoff": "1h" }));
    api.put_sequence("inner", &["echo", "held"]);
    api.put_sequence("outer", &["inner"]);
    let parent = api.invoke("echo", &json!({})).activation_id();
    let as_parent = api.with_header("x-whisp-caller", &parent);
    let stranger = Api::new(entry.address(), &entry.create_user("stranger")).with_header("x-whisp-caller", &parent);
    fixture::put(&stranger, "foreign", Value::Null, json!({}));
    stranger.fire("foreign", &json!({}));

    as_parent.fire("outer", &json!({}));
    let retried = as_parent.fire("retried", &json!({}));
    let delayed = as_parent.post("/delayed-calls/echo?delay=1h", &json!({})).activation_id();
    let blocking = thread::spawn(move || as_parent.invoke("held", &json!({})));
    let calls = await_calls(&seen, &parent, &["echo delayed", "held running", "outer running", "retried backoff"]);

    let inner: String = wait::eventually(TIMEOUT, "the first step", || {
        let steps = seen.get("/activations?name=echo").expect(200);
        let cause = steps.as_array().unwrap().iter().find_map(|step| step["cause"].as_str());
        cause.map(str::to_owned).ok_or("it has no record")
    });
    let held = calls.iter().find(|call| call["name"] == "held").and_then(|call| call["activationId"].as_str());
    for (id, state) in [(held.unwrap(), "running"), (inner.as_str(), "running"), (delayed.as_str(), "delayed")] {
        wait::until(TIMEOUT, "its state", || {
            let reply = seen.get(&format!("/activations/{id}"));
            reply.status == 404 && reply.headers.get("x-whisp-activation-state").is_some_and(|it| it == state)
        });
        let message = user.fails(148, &["activation", "get", id]);
        assert!(message.contains("no record yet") && !message.contains("not exist"), "{message}");
        assert_eq!(
            stranger.get(&format!("/activations/{id}")).expect(404)["error"],
            "The requested resource does not exist."
        );
    }

    fs::write(&gate, "").unwrap();
    assert!(blocking.join().unwrap().status < 300);
    user.ok(&["activation", "retry", &retried]);
    user.ok(&["activation", "cancel", &delayed]);
    await_calls(&seen, &parent, &["echo cancelled", "held success", "outer success", "retried application error"]);
}

#[test]
fn a_lookup_names_unfinished_calls_whose_ids_exist() {
    let node = fixture::start("");
    assert_unfinished_calls_are_found(&node, &node);
}

mod slow {
    mod cluster {
        use cluster_tests::{cluster::Cluster, node::program};

        use crate::{function_clients::assert_unfinished_calls_are_found, retries::fixture};

        #[test]
        fn the_calls_of_other_nodes_are_found_too() {
            let cluster = Cluster::start_like(program(), 3, fixture::options(""));
            assert_unfinished_calls_are_found(&cluster.nodes[0], &cluster.nodes[1]);
        }
    }
}
