//! The project commands: init, dev, deploy, undeploy and export.

mod apis;
mod checks;
mod compatibility;
mod deploy;
mod dev;
mod digests;
mod export;
mod feeds;
mod history;
mod init;
mod restore;
mod rollback;
mod schedules;
mod schemas;
mod slips;
mod stages;
mod traces;

use cluster_tests::{
    client::Api,
    client_command::ClientCommand,
    feeds::dev_options,
    node::{Options, TestNode, program},
};
use serde_json::{Map, Value, json};

fn start(options: Options) -> (TestNode, ClientCommand) {
    let node = TestNode::start(program(), options);
    let user = ClientCommand::new(&node);
    (node, user)
}

/// A node that returns the parameters of packages and actions encrypted.
fn encrypting() -> Options {
    let (mut options, key) = (dev_options(), "A".repeat(22));
    options.config += &format!("\n[parameter_storage]\ncurrent = \"aes-128\"\nkeys = {{ aes-128 = \"{key}==\" }}\n");
    options
}

/// Runs a command with `--json`, and returns its changes as `update action a (code)`.
#[track_caller]
fn changes(user: &ClientCommand, arguments: &[&str]) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let line = |change: &Value| {
        let subject = ["operation", "entity", "name"].map(|member| text(&change[member])).join(" ");
        let details: Vec<String> = change["details"].as_array().unwrap().iter().map(text).collect();
        if details.is_empty() { subject } else { format!("{subject} ({})", details.join(", ")) }
    };
    user.json(arguments)["changes"].as_array().unwrap().iter().map(line).collect()
}

/// Every entity and API of the namespace, by `collection/name`.
fn snapshot(api: &Api) -> Value {
    let mut entities = Map::new();
    for collection in ["packages", "actions", "triggers", "rules"] {
        for summary in api.get(&format!("/{collection}?limit=0")).expect(200).as_array().unwrap() {
            let full = format!("{}/{}", summary["namespace"].as_str().unwrap(), summary["name"].as_str().unwrap());
            let path = format!("{collection}/{}", full.split_once('/').unwrap().1);
            entities.insert(path.clone(), api.get(&format!("/{}", path.replace(' ', "%20"))).expect(200));
        }
    }
    for row in api.get("//api/v1/web/whisk.system/apimgmt/getApi").expect(200)["apis"].as_array().unwrap() {
        let document = &row["value"]["apidoc"];
        entities.insert(format!("apis{}", document["basePath"].as_str().unwrap()), document.clone());
    }
    entities.into()
}

/// Parameters or annotations as one object.
fn object(pairs: &Value) -> Value {
    pairs.as_array().unwrap().iter().map(|pair| (pair["key"].as_str().unwrap(), pair["value"].clone())).collect()
}

/// The answer to READ of a feed in `/whisk.system`.
#[track_caller]
fn read_feed(api: &Api, feed: &str, trigger: &str) -> Value {
    let path = format!("//api/v1/namespaces/whisk.system/actions/{feed}?blocking=true&result=true");
    api.post(&path, &json!({ "lifecycleEvent": "READ", "triggerName": trigger })).expect(200)
}
