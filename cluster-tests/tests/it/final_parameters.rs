//! Input from outside sets no variable, and no final or protected parameter.

mod conductors;
mod routes;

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
      shop: {function: echo.js, inputs: {cents: 275}}
      mail: {function: echo.js, env: {MAIL_URL: ours}}
      echo: {function: echo.js}
      unwrap: {function: unwrap.js}
      exported: {function: echo.js, inputs: {cents: 275}, annotations: {web-export: true}}
      loose: {function: echo.js, env: {MAIL_URL: ours}, annotations: {web-export: true, protect-parameters: false}}
      forwards: {function: conduct.js, conductor: true, web: true, annotations: {protect-parameters: false}}
      discounts: {function: conduct.js, conductor: true, web: true, inputs: {own: {cents: 100}}, annotations: {protect-parameters: false}}
      twice: {function: twice.js, conductor: true, web: true, annotations: {conductor-inputs: [cents]}}
    sequences:
      buy: {actions: price, web: true, annotations: {protect-parameters: false}}
      nested: {actions: buy, web: true, annotations: {protect-parameters: false}}
      conducted: {actions: forwards, web: true, annotations: {protect-parameters: false}}
      later: {actions: 'open, price', web: true, annotations: {protect-parameters: false}}
      guarded: {actions: discounts, web: true, annotations: {protect-parameters: false}}
      mails: {actions: 'echo, mail', web: true, annotations: {protect-parameters: false}}
      unwraps: {actions: 'unwrap, mail', web: true, annotations: {protect-parameters: false}}
      checkout: {actions: 'echo, shop', web: true}
      retried: {actions: price, annotations: {retry: {max: 1, backoff: 100ms}}}
    apis:
      shop: {shop: {orders: {nested: {method: POST}}, checkout: {checkout: {method: POST}}}}
    triggers:
      hook:
        feed: /whisk.system/webhook/receive
        inputs: {token: abcdef0123456789abcdef0123456789}
        parameters: {currency: EUR}
        annotations: {protect-parameters: false}
    rules:
      a: {trigger: hook, action: nested, ordered: true}
      b: {trigger: hook, action: conducted}
      c: {trigger: hook, action: retried}
      d: {trigger: hook, action: mail}
";
const CONDUCTOR: &str = "function main({ done, own, ...params }) {
    return done ? { params } : { action: 'price', params: own ?? params, state: { done: true } };
}";
/// Calls `echo` and then `shop` with the request, and ends with the last result.
const TWICE: &str = "function main({ next = 0, ...params }) {
    return next < 2 ? { action: ['echo', 'shop'][next], params, state: { next: next + 1 } } : { params: { last: params } };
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
    user.write("twice.js", TWICE);
    user.write("unwrap.js", "function main({ wrapped }) { return wrapped }");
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

    // Without `protect-parameters`, variables are still protected, also from what an earlier step has unpacked.
    let variable = json!({ "MAIL_URL": "theirs" });
    for url in ["loose", "mails"].map(url) {
        api.post(&url, &json!({})).expect(200);
        assert_eq!(api.post(&url, &variable).expect(400)["error"], REFUSAL, "{url}");
        api.get(&format!("{url}?MAIL_URL=theirs")).expect(400);
    }
    api.post(&url("unwraps"), &json!({ "wrapped": {} })).expect(200);
    let reply = api.post(&url("unwraps"), &json!({ "wrapped": variable }));
    let record = api.record(&reply.headers["x-openwhisk-activation-id"], TIMEOUT);
    assert!(reply.status == 500 && record.to_string().contains("names a variable"), "{record}");
    api.invoke("unwraps", &json!({ "wrapped": variable })).expect(200);
}

#[test]
fn whisp_protects_the_parameters_behind_what_it_opens() {
    let (node, user) = deploy();
    let (api, cheap) = (node.api(), json!({ "cents": 1 }));
    let url = |action: &str| format!("//api/v1/web/tester/default/{action}.json");
    user.ok(&["action", "create", "by-flags", "--sequence", "echo,shop", "--web", "true"]);
    let route = "//api/tester/shop/checkout".to_owned();
    for url in ["checkout", "by-flags", "exported"].map(url).into_iter().chain([route]) {
        assert_eq!(api.post(&url, &json!({ "note": "a" })).expect(200)["cents"], 275, "{url}");
        assert_eq!(api.post(&url, &cheap).expect(400)["error"], REFUSAL, "{url}");
    }
    // A composition is told of a step that is refused after another has run.
    assert_eq!(api.post(&url("twice"), &json!({})).expect(200)["last"]["cents"], 275);
    assert_eq!(api.post(&url("twice"), &cheap).expect(200)["last"]["error"], REFUSAL);

    let token = "0123456789abcdef0123456789abcdef";
    let feed = ["--feed", "/whisk.system/webhook/receive", "-F", "token", token, "-T", "currency", "EUR"];
    user.ok(&[&["trigger", "create", "order"], &feed[..]].concat());
    user.ok(&["trigger", "update", "order", "-a", "description", "Orders"]);
    user.ok(&["rule", "create", "on-order", "order", "checkout"]);
    let hook = format!("//api/v1/hooks/tester/order/{token}");
    for event in [&cheap, &json!({ "currency": "XXX" })] {
        assert_eq!(api.post(&hook, event).expect(400)["error"], REFUSAL, "{event}");
    }
    let cents = |fire: String| {
        let started = rule_activations(&api.record(&fire, TIMEOUT));
        api.record(&started["checkout"], TIMEOUT)["response"]["result"]["cents"].take()
    };
    assert_eq!(cents(api.post(&hook, &json!({ "note": "a" })).activation_id()), 275);

    // The owner still overrides them, and can let others do so.
    assert_eq!(cents(api.fire_trigger("order", &cheap)), 1);
    for action in ["shop", "checkout", "exported"] {
        assert_eq!(user.json(&["action", "invoke", action, "-r", "-p", "cents", "1"])["cents"], 1, "{action}");
    }
    user.ok(&["trigger", "update", "order", "-a", "protect-parameters", "false"]);
    assert_eq!(cents(api.post(&hook, &cheap).activation_id()), 1);
    user.ok(&["action", "update", "by-flags", "-a", "protect-parameters", "false"]);
    user.ok(&["action", "update", "by-flags", "--sequence", "shop", "--web", "true"]);
    assert_eq!(api.post(&url("by-flags"), &cheap).expect(200)["cents"], 1);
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
    for event in [json!({ "cents": 1 }), json!({ "currency": "XXX" }), json!({ "MAIL_URL": "theirs" })] {
        assert_eq!(api.post(HOOK, &event).expect(400)["error"], REFUSAL, "{event}");
    }
    assert_eq!(user.json(&["dlq", "list"]), json!([]));

    // A step that was missing when the event arrived is checked when it runs.
    api.delete("/actions/price").expect(200);
    send(json!({ "cents": 1 }));
    user.ok(&["deploy"]);
    user.ok(&["dlq", "redrive", "--all"]);
    wait::until(TIMEOUT, "the refusal of the redrive", || user.json(&["dlq", "list"]).to_string().contains(REFUSAL));
}
