//! The API gateway on real nodes. The simulated backend returns an action's arguments, which shows what it received.

mod closed;
mod cluster;
mod credentials;
mod domains;
mod identity;
mod management;
mod policies;
mod protection;
mod routing;
mod usage;

use std::time::Duration;

use cluster_tests::{
    client::{ActionOptions, Api, Reply},
    cluster::with_config,
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
const APIMGMT: &str = "//api/v1/web/whisk.system/apimgmt";

/// A node whose user `tester` has the web action `echo`.
fn start(config: &str) -> TestNode {
    let node = TestNode::start(program(), with_config(config));
    put_web_action(&node.api(), "echo", json!({}));
    node
}

/// `annotations` is an object with further annotations.
fn put_web_action(owner: &Api, name: &str, mut annotations: Value) {
    annotations["web-export"] = json!(true);
    let list = annotations.as_object().unwrap().iter().map(|(key, value)| json!({ "key": key, "value": value }));
    let options = ActionOptions { annotations: Some(list.collect()), ..ActionOptions::default() };
    owner.put_action(name, "nodejs:20", "echo", options);
}

fn anyone(node: &TestNode) -> Api {
    Api::new(node.address(), "")
}

/// The argument of `wsk api create`. `operation` is a method and a path.
fn endpoint(base_path: &str, operation: &str, action: &str) -> Value {
    let (method, path) = operation.split_once(' ').unwrap();
    let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    json!({
        "namespace": "_",
        "gatewayBasePath": base_path,
        "gatewayPath": path,
        "gatewayMethod": method,
        "pathParameters": names.map(|name| json!({ "name": name, "in": "path" })).collect::<Vec<_>>(),
        "action": {
            "namespace": "_",
            "name": action,
            "backendMethod": method,
            "backendUrl": format!("https://localhost/api/v1/web/_/default/{action}.http"),
            "authkey": "the-callers-key",
        },
    })
}

fn create(owner: &Api, apidoc: &Value, response_type: &str) -> Reply {
    owner.post(&format!("{APIMGMT}/createApi.http?responsetype={response_type}"), &json!({ "apidoc": apidoc }))
}

pub(crate) fn add(owner: &Api, base_path: &str, operation: &str, action: &str, response_type: &str) -> Reply {
    create(owner, &endpoint(base_path, operation, action), response_type)
}

pub(crate) fn import(owner: &Api, swagger: &Value) -> Reply {
    create(owner, &json!({ "namespace": "_", "swagger": swagger.to_string() }), "json")
}

/// The Swagger documents that `getApi` returns for `query`.
#[track_caller]
fn export(owner: &Api, query: &str) -> Vec<Value> {
    let apis = owner.get(&format!("{APIMGMT}/getApi?{query}")).expect(200);
    apis["apis"].as_array().unwrap().iter().map(|api| api["value"]["apidoc"].clone()).collect()
}

/// The report of `/apiusage?{query}`, once it has `calls` calls.
#[track_caller]
fn usage_of(owner: &Api, query: &str, calls: u64) -> Value {
    wait::eventually(TIMEOUT, "the calls to be counted", || {
        let report = owner.get(&format!("/apiusage?{query}")).expect(200);
        if report["total"]["calls"] == calls { Ok(report) } else { Err(report) }
    })
}

#[track_caller]
fn assert_rejected(reply: Reply, status: u16, message: &str) {
    assert_eq!(reply.expect(status), json!({ "status": status, "message": format!("Error: {message}") }));
}
