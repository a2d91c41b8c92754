//! Queued work whose caller loses access to a shared package.

mod credentials;
mod keys;
mod shared_packages;

use std::time::Duration;

use cluster_tests::{
    client::{ActionOptions, Api, rule_activations},
    gate,
    node::{Options, TestNode, program},
};
use protocol::messages;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(90);
/// More than a node resolves ahead of a free container, so some activations are resolved after access has ended.
const QUEUED: usize = 20;
const REPORT: &str = "const main = ({ database }) => ({ database, password: process.env.password })";

/// `database` is merged into the arguments, and `password` is read when a container is initialized.
fn parameters(owner: &str) -> Value {
    json!([{ "key": "database", "value": owner }, { "key": "password", "value": owner, "init": true }])
}

#[test]
fn queued_work_runs_with_the_parameters_that_its_caller_had_or_fails() {
    let options = Options { memory: "256MB", config: "containers.prewarm = []\n".to_owned(), ..Options::default() };
    let node = TestNode::start(program(), options);
    let (provider, customer) = (node.api(), Api::new(node.address(), &node.create_user("customer")));
    let provide = |package: &str, publish: bool, values: &str| {
        let body = json!({ "publish": publish, "parameters": parameters(values) });
        provider.put(&format!("/packages/{package}?overwrite=true"), &body).expect(200);
    };
    let bind = |binding: &str, package: &str| {
        let body = json!({ "binding": { "namespace": "tester", "name": package }, "parameters": parameters("bound") });
        customer.put(&format!("/packages/{binding}?overwrite=true"), &body).expect(200);
    };
    for package in ["deleted", "redirected", "unshared", "unbound", "other"] {
        provide(package, true, "shared");
        provider.put_action(&format!("{package}/report"), "nodejs:default", REPORT, ActionOptions::default());
    }
    for binding in ["deleted", "redirected", "unshared"] {
        bind(binding, binding);
    }

    // This activation takes all of the node's memory.
    let hold = format!("{}const main = () => gate().then(() => ({{}}))", gate::NODEJS);
    customer.put_action("hold", "nodejs:default", &hold, ActionOptions::default());
    customer.fire("hold", &json!({}));
    gate::wait_for(&node, 1);

    let cases = [
        ("customer", "deleted", "bound"),
        ("customer", "redirected", "bound"),
        ("customer", "unshared", "bound"),
        ("tester", "unbound", "shared"),
    ];
    let queued = cases.map(|(namespace, package, _)| {
        let (trigger, action) = (format!("on-{package}"), format!("{package}/report"));
        customer.put(&format!("/triggers/{trigger}"), &json!({})).expect(200);
        let rule = json!({ "trigger": format!("/_/{trigger}"), "action": format!("/{namespace}/{action}") });
        customer.put(&format!("/rules/{package}-rule"), &rule).expect(200);
        let call = || customer.post(&format!("//api/v1/namespaces/{namespace}/actions/{action}"), &json!({}));
        let fire = || rule_activations(&customer.record(&customer.fire_trigger(&trigger, &json!({})), TIMEOUT));
        let calls_and_fires = (0..QUEUED / 2).flat_map(|_| fire().into_values().chain([call().activation_id()]));
        calls_and_fires.collect::<Vec<_>>()
    });
    customer.delete("/packages/deleted").expect(200);
    bind("redirected", "other");
    provide("unshared", false, "private");
    provide("unbound", false, "private");
    gate::open(&node);

    for ((_, package, own), ids) in cases.into_iter().zip(queued) {
        let (ran, failed) = (json!({ "database": own, "password": own }), json!({ "error": messages::ACTION_REMOVED }));
        let results: Vec<Value> =
            ids.iter().map(|id| customer.record(id, TIMEOUT)["response"]["result"].take()).collect();
        assert!(results.iter().all(|result| *result == ran || *result == failed), "{package}: {results:?}");
        assert_eq!(results[QUEUED - 2..], [failed.clone(), failed], "{package}: the last fire and the last call");
    }
}
