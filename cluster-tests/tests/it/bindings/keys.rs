//! A shared action gets the key of another namespace only if that agrees.

use cluster_tests::{
    client::{ActionOptions, Api},
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};

const MAIL: &str = "//api/v1/namespaces/tester/actions/tools/mail";

#[test]
fn another_namespaces_action_gets_a_key_only_with_consent() {
    const PROBE: &str = "function main() { return { key: process.env.__OW_API_KEY }; }";
    let node = TestNode::start(program(), Options::default());
    let key = node.create_user("other");
    let (owner, other) = (node.api(), Api::new(node.address(), &key));
    let provides = |value: bool| json!([{ "key": "provide-api-key", "value": value }]);
    // A provider cannot give the consent for its callers.
    owner.put("/packages/tools", &json!({ "publish": true, "annotations": provides(true) })).expect(200);
    let options = ActionOptions { annotations: Some(provides(true)), ..ActionOptions::default() };
    owner.put_action("tools/mail", "nodejs:default", PROBE, options);
    let call = |path: &str, arguments: Value| other.post(&format!("{path}?blocking=true&result=true"), &arguments);
    let through_binding = |annotations: Value| {
        let binding = json!({ "binding": { "namespace": "tester", "name": "tools" }, "annotations": annotations });
        other.put("/packages/mine?overwrite=true", &binding).expect(200);
        call("/actions/mine/mail", json!({}))
    };

    for refused in [call(MAIL, json!({})), through_binding(json!([]))] {
        assert!(refused.expect(502)["error"].as_str().unwrap().contains("-a provide-api-key true"));
    }
    assert_eq!(through_binding(provides(true)).expect(200)["key"], key);
    assert_eq!(through_binding(provides(false)).expect(200)["key"], "");
    assert_eq!(call(MAIL, json!({ "authKey": key })).expect(200)["key"], key);
    call(MAIL, json!({})).expect(502);

    owner.put("/actions/tools/mail?overwrite=true", &json!({ "delAnnotations": ["provide-api-key"] })).expect(200);
    assert_eq!(call(MAIL, json!({})).expect(200)["key"], "");
    assert_eq!(owner.post(&format!("{MAIL}?blocking=true&result=true"), &json!({})).expect(200)["key"], node.key());
}
