//! The credential in a container's environment.

use super::*;

/// Reports the credential, and the status of a write with it.
const PROBE: &str = "async function main({ exit }) {
    if (exit) process.exit(1);
    const { __OW_STATE_URL: url, __OW_STATE_TOKEN: token } = process.env;
    if (!token) return { status: null };
    const request = { method: 'POST', headers: { Authorization: `Bearer ${token}` } };
    return { url, token, status: (await fetch(`${url}/data/calls?increment=1`, request)).status };
}";

fn provides_state(value: bool) -> Value {
    json!([{ "key": "provide-state", "value": value }])
}

fn probe(api: &Api, action: &str) -> Value {
    api.post(&format!("/actions/{action}?blocking=true&result=true"), &json!({})).expect(200)
}

/// A client on the node's host that uses the credential in `result`.
fn holder(result: &Value) -> Api {
    let address = result["url"].as_str().expect("a URL").split('/').nth(2).expect("a host");
    let header = format!("Bearer {}", result["token"].as_str().expect("a token"));
    Api::new(address.parse().expect("an address"), "").with_header("Authorization", &header)
}

#[test]
fn a_token_reaches_only_its_namespaces_state_and_ends_with_the_container() {
    let node = start("");
    let (api, _) = (node.api(), node.create_user("tester2"));
    api.put_action("probe", "nodejs:default", PROBE, ActionOptions::default());
    let invoker = Api::new(node.address(), &api.create_key("ci", "invoker"));
    let result = probe(&invoker, "probe");
    assert_eq!((&result["status"], api.get(&at("calls")).expect(200)), (&json!(200), json!(1)));
    invoker.get(&at("calls")).expect(403);

    let container = holder(&result);
    container.get(&at("calls")).expect(200);
    container.get("//api/v1/state/containers/tester2/data/calls").expect(401);
    container.get("/actions").expect(401);
    container.with_header("X-Forwarded-For", "192.0.2.1").get(&at("calls")).expect(401);
    let token = result["token"].as_str().unwrap();
    holder(&json!({ "url": result["url"], "token": format!("{}x", &token[..token.len() - 1]) }))
        .get(&at("calls"))
        .expect(401);
    if !result["url"].as_str().unwrap().contains(&node.address().to_string()) {
        Api::new(node.address(), "")
            .with_header("Authorization", &format!("Bearer {token}"))
            .get(&at("calls"))
            .expect(401);
    }

    api.invoke("probe", &json!({ "exit": true })).expect(502);
    wait::until(TIMEOUT, "the token to end", || container.get(&at("calls")).status == 401);

    let annotations = Some(provides_state(false));
    api.put_action("probe", "nodejs:default", PROBE, ActionOptions { annotations, ..ActionOptions::default() });
    assert_eq!(probe(&api, "probe"), json!({ "status": null }));
}

#[test]
fn another_namespaces_code_gets_a_token_only_while_the_callers_binding_allows_it() {
    let node = start("");
    let (api, vendor) = (node.api(), Api::new(node.address(), &node.create_user("vendor")));
    // A provider cannot give the consent for its callers.
    vendor.put("/packages/tools", &json!({ "publish": true, "annotations": provides_state(true) })).expect(200);
    let annotations = Some(provides_state(true));
    vendor.put_action(
        "tools/probe",
        "nodejs:default",
        PROBE,
        ActionOptions { annotations, ..ActionOptions::default() },
    );
    assert_eq!(probe(&vendor, "tools/probe")["status"], 200);
    let bind = |annotations: Value| {
        let binding = json!({ "binding": { "namespace": "vendor", "name": "tools" }, "annotations": annotations });
        api.put("/packages/bound?overwrite=true", &binding).expect(200);
    };
    bind(json!([]));
    let direct = "//api/v1/namespaces/vendor/actions/tools/probe?blocking=true&result=true";
    assert_eq!(api.post(direct, &json!({})).expect(200), json!({ "status": null }));
    assert_eq!(probe(&api, "bound/probe"), json!({ "status": null }));

    bind(provides_state(true));
    let container = holder(&probe(&api, "bound/probe"));
    assert_eq!([&api, &vendor, &container].map(|api| api.get(&at("calls")).expect(200)), [1, 1, 1]);
    assert_eq!(api.post(direct, &json!({})).expect(200), json!({ "status": null }));
    bind(provides_state(false));
    container.get(&at("calls")).expect(401);
    assert_eq!(probe(&api, "bound/probe"), json!({ "status": null }));
}
