//! Attempts and redrives after their caller's rights or key have changed.

use std::fs;

use cluster_tests::{
    client::{ActionOptions, Api},
    node::{Options, TestNode, program},
    wait,
};
use protocol::messages;
use serde_json::{Value, json};

use super::fixture::{TIMEOUT, attempts, dead_letter, put, put_failing, redrive, result, start};

#[test]
fn unsharing_a_package_stops_the_remaining_attempts() {
    let (node, folder) = (start(""), tempfile::tempdir().unwrap());
    let (gate, runs) = (folder.path().join("gate"), folder.path().join("runs"));
    let (owner, user) = (node.api(), Api::new(node.address(), &node.create_user("customer")));
    let publish =
        |publish: bool| owner.put("/packages/shop?overwrite=true", &json!({ "publish": publish })).expect(200);
    publish(true);
    put_failing(&owner, "shop/charge", json!({ "max": 2, "backoff": "1ms" }));
    let arguments = json!({ "simulate": { "until": gate, "noted_in": runs } });
    let first = user.post("//api/v1/namespaces/tester/actions/shop/charge", &arguments).activation_id();
    wait::until(TIMEOUT, "the first attempt to run", || runs.exists());
    publish(false);
    fs::write(&gate, "").unwrap();

    let errors: Vec<Value> = attempts(&user, &first).iter().map(|record| result(record)["error"].take()).collect();
    assert_eq!(errors, ["declined", messages::ACTION_REMOVED, messages::ACTION_REMOVED]);
    assert_eq!(fs::read_to_string(&runs).unwrap().lines().count(), 1);
    assert_eq!(dead_letter(&user, &first)["payload"], arguments);

    publish(true);
    put(&owner, "shop/charge", json!(null), json!({}));
    assert_eq!(result(&user.record(&redrive(&user, &first), TIMEOUT)), arguments);
}

#[test]
fn a_redrive_uses_the_callers_key_only_if_the_original_is_gone() {
    let options = Options { config: "containers.prewarm = []\n".to_owned(), ..Options::default() };
    let node = TestNode::start(program(), options);
    let api = node.api();
    let put_code = |api: &Api, code: &str| {
        let annotations =
            json!([{ "key": "retry", "value": { "max": 0 } }, { "key": "provide-api-key", "value": true }]);
        let options = ActionOptions { annotations: Some(annotations), ..ActionOptions::default() };
        api.put_action("whose", "nodejs:default", code, options);
    };
    put_code(&api, "const main = () => ({ error: 'declined' })");
    api.put_sequence("twice", &["whose", "whose"]);
    api.put("/triggers/sale", &json!({})).expect(200);
    api.put_rule("on-sale", "sale", "whose");
    let arguments = json!({ "n": 1 });
    let early = api.fire("whose", &arguments);
    api.fire("whose", &arguments);
    api.fire("twice", &arguments);
    api.fire_trigger("sale", &arguments);
    wait::until(TIMEOUT, "four dead letters", || api.get("/dead-letters?count=true").expect(200)["count"] == 4);
    put_code(&api, "const main = ({ n }) => ({ n, key: process.env.__OW_API_KEY })");

    let colleague = Api::new(node.address(), &node.command(&["user", "create", "colleague", "-n", "tester"]));
    assert_eq!(result(&api.record(&redrive(&colleague, &early), TIMEOUT)), json!({ "n": 1, "key": node.key() }));

    node.command(&["user", "delete", "tester"]);
    let key = node.command(&["user", "create", "tester", "--inherit"]);
    let api = Api::new(node.address(), &key);
    let letters = api.get("/dead-letters").expect(200);
    assert_eq!(letters.as_array().unwrap().len(), 3);
    for letter in letters.as_array().unwrap() {
        let record = api.record(&redrive(&api, letter["activationId"].as_str().unwrap()), TIMEOUT);
        assert_eq!(result(&record), json!({ "n": 1, "key": key }), "{letter}");
    }
}
