//! Input from outside cannot override the final parameters of a flow's first step.

use cluster_tests::{
    client::{annotation, rule_activations},
    client_command::ClientCommand,
    feeds::{TIMEOUT, dev_options},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

const MANIFEST: &str = "
packages:
  default:
    actions:
      price: {function: echo.js, inputs: {cents: 275, currency: USD}, annotations: {final: true}, web: false}
      open: {function: echo.js, inputs: {cents: 275}, annotations: {final: false}}
      forwards: {function: conduct.js, conductor: true, web: true}
      discounts: {function: conduct.js, conductor: true, web: true, inputs: {own: {cents: 100}}}
    sequences:
      buy: {actions: price, web: true}
      nested: {actions: buy, web: true}
      conducted: {actions: forwards, web: true}
      later: {actions: 'open, price', web: true}
      guarded: {actions: discounts, web: true}
      retried: {actions: price, annotations: {retry: {max: 1, backoff: 100ms}}}
    apis:
      shop: {shop: {orders: {nested: {method: POST}}}}
    triggers:
      hook:
        feed: /whisk.system/webhook/receive
        inputs: {token: abcdef0123456789abcdef0123456789}
        parameters: {currency: EUR}
    rules:
      a: {trigger: hook, action: nested, ordered: true}
      b: {trigger: hook, action: conducted}
      c: {trigger: hook, action: retried}
";
const CONDUCTOR: &str = "function main({ done, own, ...params }) {
    return done ? { params } : { action: 'price', params: own ?? params, state: { done: true } };
}";
const HOOK: &str = "//api/v1/hooks/tester/hook/abcdef0123456789abcdef0123456789";
const REFUSAL: &str = "Request defines parameters that are not allowed (e.g., reserved properties).";

fn deploy() -> (TestNode, ClientCommand) {
    let node = TestNode::start(program(), Options { backend: "process", ..dev_options() });
    let feed = "//api/v1/namespaces/whisk.system/actions/webhook/receive";
    wait::until(TIMEOUT, "the webhook feed", || node.api().get(feed).status == 200);
    let user = ClientCommand::new(&node);
    user.write("manifest.yaml", MANIFEST);
    user.write("echo.js", "function main(args) { return args }");
    user.write("conduct.js", CONDUCTOR);
    user.ok(&["deploy"]);
    (node, user)
}

#[test]
fn a_visitor_cannot_set_them() {
    let (node, _user) = deploy();
    let api = node.api();
    let url = |action: &str| format!("//api/v1/web/tester/default/{action}.json");
    let cheap = json!({ "cents": 1 });
    let gateway = "//api/tester/shop/orders".to_owned();
    for url in ["buy", "nested", "forwards", "conducted"].map(url).into_iter().chain([gateway]) {
        assert_eq!(api.post(&url, &json!({ "item": "tea" })).expect(200)["cents"], 275, "{url}");
        assert_eq!(api.post(&url, &cheap).expect(400)["error"], REFUSAL, "{url}");
        assert_eq!(api.post(&format!("{url}?cents=1"), &json!({})).expect(400)["error"], REFUSAL, "{url}");
    }
    api.post("//api/v1/web/tester/default/buy.http", &cheap).expect(400);
    api.post(&url("guarded"), &json!({ "own": cheap })).expect(400);

    // As in OpenWhisk, a conductor's own values, an earlier step and a caller with a key are trusted.
    assert_eq!(api.post(&url("discounts"), &json!({ "currency": "XXX" })).expect(200)["cents"], 100);
    assert_eq!(api.post(&url("later"), &cheap).expect(200)["cents"], 1);
    assert_eq!(api.invoke_to_record("buy", &cheap)["response"]["result"]["cents"], 1);
}

#[test]
fn the_sender_of_a_webhook_cannot_set_them() {
    let (node, user) = deploy();
    let api = node.api();
    let send = |event: Value| {
        let started = rule_activations(&api.record(&api.post(HOOK, &event).activation_id(), TIMEOUT));
        ["nested", "conducted", "retried"].map(|action| api.record(&started[action], TIMEOUT))
    };
    for record in send(json!({ "item": "tea" })) {
        let result = &record["response"]["result"];
        assert_eq!((&result["cents"], &result["currency"]), (&json!(275), &json!("EUR")), "{record}");
        assert_eq!(annotation(&record, "outsideNames"), None);
    }
    for record in [json!({ "cents": 1 }), json!({ "currency": "XXX" })].into_iter().flat_map(send) {
        assert_eq!(record["response"]["result"]["error"], REFUSAL, "{record}");
    }
    assert_eq!(user.json(&["dlq", "list"]), json!([]));

    // A step that was missing when the event arrived is checked when it runs.
    api.delete("/actions/price").expect(200);
    send(json!({ "cents": 1 }));
    user.ok(&["deploy"]);
    user.ok(&["dlq", "redrive", "--all"]);
    wait::until(TIMEOUT, "the refusal of the redrive", || user.json(&["dlq", "list"]).to_string().contains(REFUSAL));
}
