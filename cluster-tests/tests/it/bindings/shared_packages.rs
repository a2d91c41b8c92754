//! Other namespaces call the actions of a shared package, but read none of its variables and tokens.

use std::time::Duration;

use cluster_tests::{
    apps,
    archive::Zip,
    client::{ActionOptions, Api},
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};

const MAIL: &str = "//api/v1/namespaces/tester/actions/tools/mail";
const CODE: &str = "function main({ fail }) {
    const { PASSWORD, HOST, REGION } = process.env;
    console.log('connecting with ' + PASSWORD);
    if (fail) throw new Error('cannot reach ' + HOST);
    return { length: PASSWORD.length + HOST.length, region: REGION };
}";

fn variable(key: &str, value: Value) -> Value {
    json!({ "key": key, "value": value, "init": true })
}

fn bind(api: &Api, parameters: &[Value]) {
    let binding = json!({ "binding": { "namespace": "tester", "name": "tools" }, "parameters": parameters });
    api.put("/packages/mine?overwrite=true", &binding).expect(200);
}

#[test]
fn another_namespace_neither_reads_nor_redirects_variables_and_tokens() {
    let node = TestNode::start(program(), Options::default());
    let (owner, other) = (node.api(), Api::new(node.address(), &node.create_user("other")));
    let token = json!({ "key": "require-whisk-auth", "value": "private-token" });
    let plain = json!({ "key": "greeting", "value": "hello" });
    let parameters = json!([variable("HOST", json!("private-host")), variable("REGION", Value::Null), plain]);
    owner.put("/packages/tools", &json!({ "publish": true, "parameters": parameters })).expect(200);
    let options = ActionOptions {
        parameters: Some(json!([variable("PASSWORD", json!("private-password"))])),
        annotations: Some(json!([{ "key": "web-export", "value": true }, token])),
        ..ActionOptions::default()
    };
    owner.put_action("tools/mail", "nodejs:default", CODE, options);
    bind(&other, &[variable("REGION", json!("eu"))]);

    let direct = ["packages/tools", "actions/tools/", "actions/tools/mail", "actions/tools/mail?code=false"];
    for path in direct.map(|path| format!("//api/v1/namespaces/tester/{path}")) {
        assert!(owner.get(&path).text.contains("private-"), "{path}");
        let shown = other.get(&path).expect(200).to_string();
        assert!(!shown.contains("private-"), "{path}: {shown}");
    }
    for path in ["/packages/mine", "/actions/mine/", "/actions/mine/mail"] {
        let shown = other.get(path).expect(200).to_string();
        assert!(!shown.contains("private-"), "{path}: {shown}");
    }
    assert_eq!(other.get("/actions/mine/mail").expect(200)["parameters"].as_array().unwrap().len(), 2);

    let record = other.invoke("mine/mail", &json!({})).expect(200);
    assert_eq!(record["response"]["result"], json!({ "length": 28, "region": "eu" }));
    let failed = other.invoke("mine/mail", &json!({ "fail": true })).activation_id();
    let failed = other.record(&failed, Duration::from_secs(60)).to_string();
    assert!(failed.contains("connecting with ***") && !failed.contains("private-"), "{failed}");

    let call = |api: &Api, arguments: Value| api.post(&format!("{MAIL}?blocking=true"), &arguments);
    call(&owner, json!({ "HOST": "elsewhere" })).expect(200);
    call(&other, json!({ "REGION": "us" })).expect(200);
    call(&other, json!({ "HOST": "elsewhere", "PASSWORD": "own" })).expect(200);
    assert!(call(&other, json!({ "HOST": "elsewhere" })).text.contains("cannot set its variable 'HOST'"));
    for parameter in [variable("HTTPS_PROXY", json!("elsewhere")), json!({ "key": "HOST", "value": "elsewhere" })] {
        bind(&other, &[parameter]);
        assert!(other.invoke("mine/mail", &json!({})).text.contains("cannot set its variable"));
    }

    // A copy gets the placeholder of the token.
    let mut copy = other.get(MAIL).expect(200);
    ["name", "namespace"].iter().for_each(|member| drop(copy.as_object_mut().unwrap().remove(*member)));
    assert!(other.put("/actions/copy", &copy).expect(200).to_string().contains("(hidden)"));
    other.with_header("X-Require-Whisk-Auth", "(hidden)").get("//api/v1/web/other/default/copy.json").expect(401);
}

#[test]
fn another_namespace_reads_the_code_of_an_app_only_while_it_is_public() {
    let node = TestNode::start(program(), Options::default());
    let (owner, other) = (node.api(), Api::new(node.address(), &node.create_user("other")));
    owner.put("/packages/tools", &json!({ "publish": true })).expect(200);
    let files = Zip::default().file("app.js", 0o644, "// internal");
    let app = apps::definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js" }));
    owner.put("/actions/tools/wiki", &app).expect(200);
    bind(&other, &[]);
    let code = owner.get("/actions/tools/wiki").expect(200)["exec"]["code"].as_str().unwrap().to_owned();
    for (access, status) in [("public", 200), ("private", 403), ("team", 403)] {
        owner.put("/ingress/tools/wiki", &json!({ "access": access })).expect(200);
        assert!(owner.get("/actions/tools/wiki").text.contains(&code), "{access}");
        for path in ["//api/v1/namespaces/tester/actions/tools/wiki", "/actions/mine/wiki"] {
            let reply = other.get(path);
            assert_eq!((reply.status, reply.text.contains(&code)), (status, status == 200), "{access} {path}");
            assert!(!other.get(&format!("{path}?code=false")).expect(200).to_string().contains(&code));
        }
    }
}
