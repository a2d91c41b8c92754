//! A team shares a namespace through keys with roles. `authorization` has the table of routes.

mod api_keys;
mod feed_actions;

use std::process::Command;

use cluster_tests::{
    client::{ActionOptions, Api, rule_activations},
    client_command::ClientCommand,
    feeds::{TIMEOUT, TestFeed},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

const PASSWORD: &str = "0123456789abcdef0123456789abcdef";
const SPY: &str = "function main(args) { return { args, key: process.env.__OW_API_KEY } }";

fn pairs(object: &Value) -> Value {
    object.as_object().unwrap().iter().map(|(key, value)| json!({ "key": key, "value": value })).collect()
}

#[test]
fn a_lower_role_sees_no_values_and_gains_no_higher_key() {
    let node = TestNode::start(program(), Options::default());
    let (whisp, owner, with) = (ClientCommand::new(&node), node.api(), |key: &str| Api::new(node.address(), key));
    let annotations = pairs(&json!({ "provide-api-key": true, "web-export": true, "require-whisk-auth": true }));
    let options = ActionOptions { annotations: Some(annotations), ..ActionOptions::default() };
    owner.put_action("spy", "nodejs:default", SPY, options);
    let web = |api: &Api| api.get("//api/v1/web/tester/default/spy.json").expect(200);
    let alone = web(&owner);
    assert_eq!(alone["key"], node.key(), "as in OpenWhisk, until the namespace is shared");
    assert!(alone["args"]["__ow_headers"]["authorization"].is_null());

    let create = |role: &str| whisp.ok(&["key", "create", role, "--role", role]).trim().to_owned();
    let keys = ["viewer", "invoker", "deployer"].map(create);
    let [viewer, invoker, deployer] = keys.each_ref().map(|key| with(key));

    // What a deployer's code gets from an owner's call.
    let is_deployers = |key: &Value| {
        let api = with(key.as_str().unwrap());
        api.put("/packages/probe?overwrite=true", &json!({})).expect(200);
        api.get("/keys").expect(403);
    };
    deployer.put("/triggers/event", &json!({})).expect(200);
    deployer.put_rule("on-event", "event", "spy");
    let fired = owner.record(&owner.fire_trigger("event", &json!({})), TIMEOUT);
    let by_rule = owner.record(rule_activations(&fired).values().next().unwrap(), TIMEOUT);
    for seen in [&web(&owner), &by_rule["response"]["result"]] {
        is_deployers(&seen["key"]);
        let headers = seen["args"]["__ow_headers"].as_object().unwrap();
        assert!(headers.contains_key("host") && !headers.contains_key("authorization"), "{seen}");
    }
    let as_feed =
        owner.invoke("spy", &json!({ "authKey": node.key(), "n": 1 })).expect(200)["response"]["result"].take();
    is_deployers(&as_feed["args"]["authKey"]);
    assert_eq!(as_feed["args"]["n"], 1);
    let of_invoker = invoker.invoke("spy", &json!({})).expect(200)["response"]["result"]["key"].take();
    with(of_invoker.as_str().unwrap()).delete("/actions/spy").expect(403);

    // Feeds are for deployers.
    let hook = TestFeed::as_user(&node, &keys[2], "hook", "webhook/receive");
    hook.succeeds("CREATE", &json!({ "token": PASSWORD }));
    hook.succeeds("READ", &json!({ "authKey": as_feed["args"]["authKey"] }));
    hook.fails("READ", &json!({ "authKey": keys[1] }));
    let read = json!({ "lifecycleEvent": "READ", "triggerName": "/_/hook" });
    invoker.post("//api/v1/namespaces/whisk.system/actions/webhook/receive?blocking=true", &read).expect(403);

    // Values are hidden wherever they appear.
    let parameters = pairs(&json!({ "password": PASSWORD }));
    let mut entity = json!({ "parameters": parameters });
    deployer.put("/packages/p", &entity).expect(200);
    entity["annotations"] = pairs(&json!({ "require-whisk-auth": PASSWORD }));
    deployer.put("/triggers/t", &entity).expect(200);
    entity["exec"] = json!({ "kind": "nodejs:default", "code": SPY });
    deployer.put("/actions/p/a", &entity).expect(200);
    let id = invoker.invoke_to_record("p/a", &json!({}))["activationId"].take();
    let record = format!("/activations/{}", id.as_str().unwrap());
    let entities = ["/actions", "/actions/p/", "/actions/p/a", "/packages/p", "/triggers", "/triggers/t"];
    for (readers, paths) in
        [(&[&viewer, &invoker][..], &entities[..]), (&[&viewer], &[&record, "/activations?docs=true"])]
    {
        for path in paths {
            let shows = |api: &Api| api.get(path).expect(200).to_string().contains(PASSWORD);
            assert!(shows(&deployer) && !readers.iter().any(|reader| shows(reader)), "{path}");
        }
    }
    assert_eq!(viewer.get("/actions/p/a").expect(200)["parameters"], pairs(&json!({ "password": "(hidden)" })));
    let refusal = ClientCommand::with_key(&node, &keys[0]).fails(147, &["export", "exported"]);
    assert!(refusal.contains("needs the role 'deployer'"), "{refusal}");

    // Expiry and revocation.
    let brief = whisp.ok(&["key", "create", "brief", "--role", "owner", "--expires-in", "1ms"]);
    wait::until(TIMEOUT, "the key to expire", || with(brief.trim()).get("/actions").status == 401);
    let refusal = ClientCommand::with_key(&node, brief.trim()).fails(145, &["action", "list"]);
    assert!(refusal.contains("The key 'brief' has expired"), "{refusal}");
    whisp.ok(&["key", "revoke", "invoker"]);
    invoker.get("/actions").expect(401);
    let listed = whisp.ok(&["key", "list"]);
    assert!(listed.contains("expired") && !listed.contains("invoker"), "{listed}");
    assert!(whisp.json(&["key", "list"])[2]["lastUsed"].is_u64());

    // A backup has the keys, and remembers that the namespace is shared.
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    node.command(&["cluster", "backup", backup.to_str().unwrap()]);
    let restored = TestNode::start_on(program(), Options::default(), |data_dir| {
        let mut restore = Command::new(program());
        assert!(
            restore
                .args(["cluster", "restore"])
                .arg(&backup)
                .arg("--data-dir")
                .arg(data_dir)
                .status()
                .unwrap()
                .success()
        );
    });
    let there = |key: &str| Api::new(restored.address(), key);
    assert_eq!(keys.each_ref().map(|key| there(key).delete("/triggers/t").status), [403, 401, 200]);
    assert_eq!(web(&there(node.key()))["key"], as_feed["key"]);
}
