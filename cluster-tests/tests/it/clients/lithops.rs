//! The request with which Lithops deploys its worker. The guide `functions/lithops.md` runs Lithops itself.

use cluster_tests::archive::Zip;
use serde_json::json;

use super::User;

#[test]
fn an_action_of_the_namespace_replaces_the_image() {
    let user = User::start();
    let api = user.node.api();
    let worker = Zip::default().file("__main__.py", 0o644, "from helper import main").code();
    let deploy = |image: &str| {
        let exec = json!({ "kind": "blackbox", "image": image, "code": worker });
        api.put("/actions/worker?overwrite=true", &json!({ "exec": exec }))
    };
    let refusal = |image: &str| deploy(image).expect(400)["error"].to_string();
    assert!(refusal("whisp.invalid/action/base").contains("needs a Python action 'base'"));
    assert!(refusal("docker.io/lithopscloud/openwhisk-python-v399").contains("needs the kind 'python:3.99'"));

    let base = Zip::default().file("__main__.py", 0o644, "def main(): return {'from': 'base'}");
    let base = base.file("helper.py", 0o644, "def main(): return {'from': 'helper'}").code();
    api.put("/actions/base", &json!({ "exec": { "kind": "python:default", "code": base } })).expect(200);
    deploy("whisp.invalid/action/base").expect(200);
    api.delete("/actions/base").expect(200);
    assert_eq!(api.invoke_to_record("worker", &json!({}))["response"]["result"], json!({ "from": "helper" }));
}
