//! Bound credentials go only to the bound destination, on every route to a built-in action.

use cluster_tests::{
    client::{self, Api},
    feeds::dev_options,
    maps,
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};

use super::{
    TIMEOUT,
    stand_in::{self, Request, Server, loopback, response},
};

const REFUSAL: &str = "is only for the destination that is bound with it";
const ENCRYPTION: &str = "parameter_storage = { current = 'aes-128', keys = { aes-128 = 'BwcHBwcHBwcHBwcHBwcHBw==' } }";

/// A stand-in for Slack.
struct Slack {
    url: String,
    server: Server<Request>,
}

impl Slack {
    fn start() -> Self {
        let server = stand_in::http(loopback(), |_| response(200, "{}"));
        Self { url: format!("http://{}", server.address), server }
    }

    /// The token of each request since the last call.
    fn tokens(&self) -> Vec<String> {
        let token = |mut request: Request| request.headers.remove("authorization").unwrap_or_default();
        self.server.received.try_iter().map(|request| token(request).replace("Bearer ", "")).collect()
    }

    fn message(&self) -> Value {
        json!({ "url": self.url, "text": "hi" })
    }
}

fn pairs(object: &Value) -> Value {
    object.as_object().expect("an object").iter().map(|(key, value)| json!({ "key": key, "value": value })).collect()
}

/// The binding has the name of its package.
fn bind(api: &Api, package: &str, parameters: &Value) {
    let body = json!({ "binding": { "namespace": "whisk.system", "name": package }, "parameters": pairs(parameters) });
    api.put(&format!("/packages/{package}?overwrite=true"), &body).expect(200);
}

#[track_caller]
fn assert_fails(api: &Api, action: &str, arguments: &Value, cause: &str) {
    let record = api.invoke(action, arguments).expect(502).to_string();
    assert!(record.contains(cause), "{record}");
}

#[test]
fn no_route_redirects_a_bound_credential() {
    let node = TestNode::start(program(), dev_options());
    let (api, own, other) = (node.api(), Slack::start(), Slack::start());
    let invoker = Api::new(node.address(), &api.create_key("caller", "invoker"));
    check_routes(&api, &invoker, &own, &other);
    check_secrets(&api, &invoker, &own, &other);
    check_trigger_parameters(&api, &invoker, &own, &other);
    check_map_parameters(&api, &invoker, &own, &other);
    check_providers_credential(&node, &own, &other);

    let (address, port) = (other.server.address, other.server.address.port());
    let account = json!({ "url": own.url, "user": "u", "username": "u", "password": "p" });
    let bucket = json!({ "endpoint": own.url, "bucket": "b", "accessKeyId": "a", "secretAccessKey": "s" });
    let database = json!({ "host": "127.0.0.1", "port": own.server.address.port(), "username": "u", "password": "p" });
    for (package, action, bound, arguments) in [
        ("cloudant", "read", &database, json!({ "port": port })),
        ("messaging", "kafkaProduce", &account, json!({ "brokers": address.to_string() })),
        ("mqtt", "publish", &account, json!({ "url": format!("mqtt://{address}") })),
        ("s3", "presign", &bucket, json!({ "bucket": "other", "key": "k", "method": "DELETE" })),
        ("weather", "forecast", &json!({ "baseUrl": own.url, "apiKey": "k" }), json!({ "baseUrl": other.url })),
    ] {
        bind(&api, package, bound);
        assert_fails(&invoker, &format!("{package}/{action}"), &arguments, REFUSAL);
    }
}

#[test]
fn encrypted_credentials_are_guarded_too() {
    let config = format!("{ENCRYPTION}\n{}", dev_options().config);
    let node = TestNode::start(program(), Options { config, ..dev_options() });
    let (api, own, other) = (node.api(), Slack::start(), Slack::start());
    let invoker = Api::new(node.address(), &api.create_key("caller", "invoker"));
    check_routes(&api, &invoker, &own, &other);
    check_secrets(&api, &invoker, &own, &other);
    check_providers_credential(&node, &own, &other);
}

/// Not even a deployer redirects it.
fn check_providers_credential(node: &TestNode, own: &Slack, other: &Slack) {
    let (api, operator) = (node.api(), Api::new(node.address(), &node.create_user("whisk.system")));
    let shared = json!({ "publish": true, "parameters": pairs(&json!({ "url": own.url, "token": "provided" })) });
    operator.put("/packages/slack?overwrite=true", &shared).expect(200);
    assert!(super::invoke(&api, "slack/post", &other.message()).text.contains(REFUSAL));
    bind(&api, "slack", &other.message());
    assert_fails(&api, "slack/post", &json!({}), REFUSAL);
    bind(&api, "slack", &json!({ "text": "hi" }));
    api.invoke("slack/post", &json!({})).expect(200);
    assert_eq!(own.tokens(), ["provided"]);
    assert_eq!(other.tokens(), [""; 0]);
}

fn check_routes(api: &Api, invoker: &Api, own: &Slack, other: &Slack) {
    bind(api, "slack", &json!({ "url": own.url, "token": "bound" }));
    let exec = json!({ "kind": "sequence", "components": ["/whisk.system/utils/echo", "/_/slack/post"] });
    for (name, annotations) in [("web", json!({ "web-export": true })), ("retried", json!({ "retry": { "max": 0 } }))] {
        api.put(&format!("/actions/{name}"), &json!({ "exec": exec, "annotations": pairs(&annotations) })).expect(200);
    }
    api.put("/triggers/event", &json!({})).expect(200);
    api.put_rule("posts", "event", "slack/post");
    let all_routes = |message: &Value| {
        let fire = api.record(&invoker.fire_trigger("event", message), TIMEOUT);
        // A web action's response does not show a developer error.
        invoker.post("//api/v1/web/tester/default/web.json", message);
        [
            api.record(&client::rule_activations(&fire)["post"], TIMEOUT),
            invoker.invoke("slack/post", message).json(),
            api.record(&invoker.fire("slack/post", message), TIMEOUT),
            invoker.invoke("web", message).json(),
            api.record(&invoker.fire("retried", message), TIMEOUT),
        ]
    };
    all_routes(&own.message());
    assert_eq!(own.tokens(), ["bound"; 6]);
    let records = all_routes(&other.message());
    assert_eq!(other.tokens(), [""; 0]);
    for record in records {
        assert!(record.to_string().contains(REFUSAL), "{record}");
    }

    all_routes(&json!({ "url": other.url, "text": "hi", "token": "mine" }));
    assert_eq!(other.tokens(), ["mine"; 6]);
    // A deployer can read the token anyway.
    api.invoke("slack/post", &other.message()).expect(200);
    assert_eq!(other.tokens(), ["bound"]);
}

fn check_map_parameters(api: &Api, invoker: &Api, own: &Slack, other: &Slack) {
    // The input fails without a text, so the map can be rerun.
    let parameters = json!({ "url": own.url, "token": "stored" });
    let creation = json!({ "action": "/whisk.system/slack/post", "parameters": parameters });
    // The start names a wrong total, so that nothing runs.
    for (creator, statuses) in [(api, [403, 403]), (invoker, [200, 409])] {
        let uploading = creator.post("/maps", &creation).expect(202)["id"].take();
        let path = format!("/maps/{}", uploading.as_str().unwrap());
        invoker.post(&format!("{path}/inputs"), &json!({ "from": 0, "inputs": [other.message()] })).expect(statuses[0]);
        invoker.post(&format!("{path}/start"), &json!({ "total": 2 })).expect(statuses[1]);
    }
    let map =
        maps::start(api, &json!({ "action": "/whisk.system/slack/post", "inputs": [{}], "parameters": parameters }));
    assert_eq!(maps::wait_for_end(api, &map)["failed"], 1);
    let rerun = |request: Value| invoker.post(&format!("/maps/{map}/rerun"), &request);
    let echo = "/whisk.system/utils/echo";
    assert!(rerun(json!({ "parameters": other.message() })).expect(403).to_string().contains(REFUSAL));
    rerun(json!({ "then": echo, "parameters": { "url": own.url } })).expect(403);

    rerun(json!({ "parameters": { "text": "hi" } })).expect(202);
    assert_eq!(maps::wait_for_end(api, &map)["succeeded"], 1);
    assert_eq!((own.tokens(), other.tokens()), (vec!["stored".to_owned()], vec![]));
    // Nothing that was stored is left for the new reducer.
    rerun(json!({ "then": echo, "parameters": { "url": "", "token": "", "text": "" } })).expect(202);
}

fn check_secrets(api: &Api, invoker: &Api, own: &Slack, other: &Slack) {
    let (reference, message) = (json!({ "secret": "TOKEN" }), json!({ "text": "hi" }));
    let set = |value: &str| api.put("/secrets/TOKEN", &json!({ "value": value })).expect(200);
    bind(api, "slack", &json!({ "url": own.url, "token": reference }));
    assert_fails(invoker, "slack/post", &message, "no secret TOKEN");
    set("");
    assert_fails(invoker, "slack/post", &message, "TOKEN is empty");
    for value in ["first", "second"] {
        set(value);
        invoker.invoke("slack/post", &message).expect(200);
        assert_eq!(own.tokens(), [value]);
    }
    assert_fails(invoker, "slack/post", &other.message(), REFUSAL);
    assert_fails(api, "slack/post", &other.message(), REFUSAL);
    assert_fails(
        invoker,
        "slack/post",
        &json!({ "url": other.url, "text": "hi", "token": reference }),
        "must be a string",
    );
    assert_eq!(other.tokens(), [""; 0]);
    assert!(api.delete("/secrets/TOKEN").expect(409).to_string().contains("the binding slack"));
}

fn check_trigger_parameters(api: &Api, invoker: &Api, own: &Slack, other: &Slack) {
    bind(api, "slack", &json!({ "url": own.url }));
    api.put("/triggers/keyed", &json!({ "parameters": pairs(&json!({ "token": "of-trigger" })) })).expect(200);
    api.put_sequence("wrapped", &["slack/post"]);
    api.put_rule("directly", "keyed", "slack/post");
    api.put_rule("indirectly", "keyed", "wrapped");
    let fire = |message: &Value| api.record(&invoker.fire_trigger("keyed", message), TIMEOUT);
    for id in client::rule_activations(&fire(&own.message())).values() {
        api.record(id, TIMEOUT);
    }
    assert_eq!(own.tokens(), ["of-trigger"; 2]);
    let refused = fire(&other.message());
    assert_eq!(refused["logs"].to_string().matches(REFUSAL).count(), 2, "{refused}");
}
