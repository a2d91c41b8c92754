//! Deployments of one project take turns.

use cluster_tests::{
    background::Background,
    client::Api,
    client_command::ClientCommand,
    feeds::{TIMEOUT, dev_options},
    node::Options,
    wait::until,
};
use serde_json::json;

use crate::project::start;

/// A feed action that ends once the package `open` exists.
const GATE: &str = "async function main({ authKey }) {
    const url = process.env.__OW_API_HOST + '/api/v1/namespaces/_/packages/open';
    while (!(await fetch(url, { headers: { authorization: 'Basic ' + btoa(authKey) } })).ok);
    return {};
}";

#[test]
fn a_second_deployment_waits_and_then_plans() {
    let (node, first) = start(Options::default());
    let (api, second) = (node.api(), ClientCommand::new(&node));
    for (user, version) in [(&first, 1), (&second, 2)] {
        user.write("gate.js", GATE);
        let package = format!("inputs: {{v: {version}}}, actions: {{gate: {{function: gate.js}}}}");
        let triggers = if version == 1 { ", triggers: {t: {feed: p/gate}}" } else { "" };
        user.write("manifest.yaml", format!("project: {{name: shop, packages: {{p: {{{package}{triggers}}}}}}}"));
    }
    let mut blocked = Background::start(&mut first.command(&["deploy"]));
    blocked.wait_for("created trigger t");
    until(TIMEOUT, "the feed action runs", || node.busy("p/gate") == 1);
    let mut waiting = Background::start(&mut second.command(&["deploy"]));
    waiting.wait_for("Waiting for another deployment");

    second.write("other.yaml", "project: {name: blog, packages: {blog: }}");
    second.ok(&["deploy", "-m", "other.yaml"]);
    assert_eq!(api.get("/packages/p").expect(200)["parameters"][0]["value"], 1);
    api.put("/packages/open", &json!({})).expect(200);
    assert!(blocked.wait().success() && waiting.wait().success(), "{}{}", blocked.output(), waiting.output());
    assert_eq!(api.get("/packages/p").expect(200)["parameters"][0]["value"], 2);
}

#[test]
fn a_lock_belongs_to_its_namespace_and_goes_with_a_purge() {
    let (node, _user) = start(dev_options());
    let (api, other) = (node.api(), Api::new(node.address(), &node.create_user("other")));
    let take =
        |api: &Api, holder: &str| api.put(&format!("/deployment-locks?name=shop&holder={holder}"), &json!({})).status;
    assert_eq!([take(&api, "a"), take(&api, "b"), take(&other, "b"), take(&api, "")], [200, 409, 200, 400]);
    api.delete("/deployment-locks?name=shop&holder=a").expect(200);
    assert_eq!(take(&api, "b"), 200);

    node.command(&["user", "delete", "other"]);
    node.command(&["user", "purge", "other", "--yes"]);
    assert_eq!(take(&Api::new(node.address(), &node.create_user("other")), "c"), 200);
}
