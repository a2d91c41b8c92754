//! A blocking call that would wait for its own caller's ordering key is refused, and no other call is.

use cluster_tests::{
    client::{ActionOptions, Api},
    node::{Options, TestNode, program},
    packages, wait,
};
use serde_json::{Value, json};
use whisp_testkit::skip;

use super::calls::{wait_until_idle, with_key};
use crate::flows::fixture::TIMEOUT;

/// Makes the first of `calls`, which makes the others, and returns the statuses of all. Stays running if told to `hang`.
const RELAY: &str = "async function main({ calls: [call, ...calls] = [], client, hang }) {
  if (!call) return { statuses: [] }
  const path = call.web ? `web/tester/default/${call.to}.json` : `namespaces/_/actions/${call.to}`
  const qs = call.web ? {} : { blocking: true, result: true, ...call.query }
  const headers = call.key ? { 'x-whisp-ordering-key': call.key } : {}
  const [status, result] = await (client === 'npm' ? withNpm : withFetch)(path, qs, headers, { calls, client })
  if (hang) await new Promise((resolve) => setTimeout(resolve, 60000))
  return { statuses: [status, ...(result.statuses ?? [])] }
}
function withNpm(path, qs, headers, body) {
  const sent = require('openwhisk')().actions.client.request('POST', path, { qs, headers, body })
  return sent.then((result) => [result.activationId ? 202 : 200, result], (error) => [error.statusCode, {}])
}
async function withFetch(path, qs, headers, body) {
  headers.authorization = `Basic ${btoa(process.env.__OW_API_KEY)}`
  headers['content-type'] = 'application/json'
  if (body.client === 'header') headers['x-request-id'] = process.env.__OW_TRANSACTION_ID
  const url = `${process.env.__OW_API_HOST}/api/v1/${path}?${new URLSearchParams(qs)}`
  const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify(body) })
  return [response.status, await response.json()]
}";

pub fn assert_only_self_waits_are_refused(node: &TestNode, client: &str) {
    let api = node.api().with_header("x-request-id", "reused");
    for name in ["a", "b", "detached"] {
        let annotations = json!([{ "key": "provide-api-key", "value": true }, { "key": "web-export", "value": true }]);
        let options =
            ActionOptions { annotations: Some(annotations), memory_mb: Some(128), ..ActionOptions::default() };
        api.put_action(name, "nodejs:default", RELAY, options);
    }
    api.put_action("echo", "nodejs:default", "const main = (input) => input", ActionOptions::default());
    api.put_sequence("chain", &["echo", "b"]);

    let (keyed, own) = (with_key(&api, "k"), json!({ "to": "a", "key": "k" }));
    for (holder, calls, statuses) in [
        ("a", json!([own]), json!([409])),
        ("chain", json!([{ "to": "chain", "key": "k" }]), json!([409])),
        ("a", json!([{ "to": "chain" }, own]), json!([200, 409])),
        ("a", json!([{ "to": "b", "web": true }, own]), json!([200, 409])),
        ("a", json!([{ "to": "b", "key": "k" }, own]), json!([200, 409])),
        ("a", json!([{ "to": "a", "key": "other" }]), json!([200])),
        ("a", json!([{ "to": "a", "key": "k", "query": { "blocking": false } }]), json!([202])),
    ] {
        let record = keyed.invoke(holder, &json!({ "calls": calls, "client": client })).expect(200);
        assert_eq!(record["response"]["result"]["statuses"], statuses, "{holder}: {calls}");
    }

    // The holder waits neither for its non-blocking call, nor for a client with the same request ID.
    let calls = json!([
        { "to": "detached", "query": { "blocking": false } },
        { "to": "a", "key": "k", "query": { "timeout": 1 } },
    ]);
    let holder = keyed.fire("a", &json!({ "calls": calls, "client": client, "hang": true }));
    assert_eq!(first_result(&api, "detached"), json!({ "statuses": [202] }));
    keyed.post("/actions/a?blocking=true&timeout=1", &json!({})).expect(202);
    api.post(&format!("/activations/{holder}/cancel"), &json!({})).expect(200);
    wait_until_idle(&api);
    let log = node.log();
    assert!(!log.contains("~whisp~") && !log.contains("failed to halt"), "{log}");
}

fn first_result(api: &Api, name: &str) -> Value {
    wait::eventually(TIMEOUT, "a record", || {
        let records = api.get(&format!("/activations?name={name}&docs=true")).expect(200);
        records.pointer("/0/response/result").cloned().ok_or("there is none")
    })
}

#[test]
fn a_caller_is_recognized_by_its_request_id() {
    // Without a sandbox, all containers have the same address.
    let node = TestNode::start(program(), Options { unsafe_no_sandbox: true, ..Options::default() });
    assert_only_self_waits_are_refused(&node, "header");
}

#[test]
fn a_plain_fetch_is_recognized_by_the_address_of_its_container() {
    if !whisp_testkit::host::require_privileges() {
        return;
    }
    assert_only_self_waits_are_refused(&TestNode::start(program(), Options::default()), "plain");
}

mod slow {
    use super::*;

    #[test]
    fn the_npm_client_is_recognized() {
        let config = match packages::stock_libraries(&program(), &["nodejs:default"], "") {
            Ok(config) => config,
            Err(why) => return skip(&why),
        };
        let node = TestNode::start(program(), Options { config, unsafe_no_sandbox: true, ..Options::default() });
        assert_only_self_waits_are_refused(&node, "npm");
    }
}
