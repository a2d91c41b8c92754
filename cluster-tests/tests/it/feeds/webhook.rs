//! Webhooks over HTTP, from a sender that has no API key.

use std::collections::HashMap;

use cluster_tests::{
    client::{ActionOptions, Reply, rule_activations},
    feeds::{TIMEOUT, TestFeed, dev_options},
    node::{TestNode, program},
};
use hmac::{Hmac, Mac};
use serde_json::{Value, json};
use sha2::Sha256;

pub(super) const JSON: (&str, &str) = ("Content-Type", "application/json");
const FORM: (&str, &str) = ("Content-Type", "application/x-www-form-urlencoded");

pub(super) fn start() -> TestNode {
    TestNode::start(program(), dev_options())
}

/// Follows no redirect.
fn send(method: &str, url: &str, headers: &[(&str, &str)], body: &str) -> Reply {
    assert!(url.starts_with("http://127."), "{url}");
    let config = ureq::Agent::config_builder().http_status_as_error(false).max_redirects(0).proxy(None);
    let agent: ureq::Agent = config.timeout_global(Some(TIMEOUT)).build().into();
    let request = ureq::http::Request::builder().method(method).uri(url);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let mut response = agent.run(request.body(body).unwrap()).unwrap();
    let headers = response.headers().iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()));
    let headers: HashMap<_, _> = headers.collect();
    Reply { status: response.status().as_u16(), headers, text: response.body_mut().read_to_string().unwrap() }
}

pub(super) fn post(url: &str, headers: &[(&str, &str)], body: &str) -> Reply {
    send("POST", url, headers, body)
}

pub(crate) fn post_json(url: &str, body: &str) -> Reply {
    post(url, &[JSON], body)
}

pub(super) fn sign(secret: &str, text: &str) -> String {
    hex::encode(Hmac::<Sha256>::new_from_slice(secret.as_bytes()).unwrap().chain_update(text).finalize().into_bytes())
}

/// The status of an event with GitHub's signature.
pub(crate) fn post_signed(url: &str, secret: &str) -> u16 {
    post(url, &[JSON, ("X-Hub-Signature-256", &format!("sha256={}", sign(secret, "{}")))], "{}").status
}

fn create(node: &TestNode, trigger: &str, parameters: &Value) -> (TestFeed, String) {
    let feed = TestFeed::new(node, trigger, "webhook/receive");
    let url = feed.succeeds("CREATE", parameters)["url"].as_str().unwrap().to_owned();
    (feed, url)
}

fn without_headers(mut payloads: Vec<Value>) -> Vec<Value> {
    payloads.iter_mut().for_each(|payload| _ = payload.as_object_mut().unwrap().remove("__ow_headers"));
    payloads
}

#[test]
fn json_and_forms_reach_the_action() {
    let node = start();
    let api = node.api();
    let (feed, url) = create(&node, "order", &json!({}));
    assert_eq!(feed.read()["config"]["url"], url);

    let sent = [JSON, ("Idempotency-Key", "order-1"), ("Authorization", "Bearer private")];
    let fire = post(&url, &sent, r#"{"item": "tea"}"#).activation_id();
    let action = &rule_activations(&api.record(&fire, TIMEOUT))["feed-handler"];
    let arguments = api.record(action, TIMEOUT)["response"]["result"].take();
    assert_eq!((&arguments["item"], &arguments["__ow_headers"]["idempotency-key"]), (&json!("tea"), &json!("order-1")));
    assert!(!arguments.to_string().contains("private"), "{arguments}");
    assert_eq!(post(&url, &sent, r#"{"item": "tea"}"#).expect(200), json!({ "duplicate": true }));

    // A listed header may be a credential, so it is stored encrypted and not in the trigger's record.
    feed.succeeds("UPDATE", &json!({ "headers": "x-signature" }));
    let fire =
        api.record(&post(&url, &[JSON, ("X-Signature", "private")], r#"{"item": "jam"}"#).activation_id(), TIMEOUT);
    assert_eq!(fire["response"]["result"], json!({ "item": "jam" }));
    let arguments = api.record(&rule_activations(&fire)["feed-handler"], TIMEOUT)["response"]["result"].take();
    assert_eq!((&arguments["item"], &arguments["__ow_headers"]["x-signature"]), (&json!("jam"), &json!("private")));

    let thanks = "https://shop.test/thanks?lang=en";
    assert_eq!(feed.succeeds("UPDATE", &json!({ "redirect": thanks }))["url"], url);
    let multipart = "--x\r\nContent-Disposition: form-data; name=\"item\"\r\n\r\nscone\r\n--x--\r\n";
    for (content_type, body) in
        [(FORM, "item=caf%C3%A9"), (("Content-Type", "multipart/form-data; boundary=x"), multipart)]
    {
        let reply = post(&url, &[content_type], body);
        assert_eq!((reply.status, reply.headers["location"].as_str()), (303, thanks));
    }
    let large = json!({ "item": "x".repeat(200_000) });
    post(&url, &[JSON], &large.to_string()).expect(202);

    post(&url, &[JSON], r#"{"__ow_headers": {}}"#).expect(400);
    post(&url, &[("Content-Type", "image/png")], "x").expect(415);
    post(&url, &[FORM], &format!("item={}", "\"".repeat(500_000))).expect(413);
    assert_eq!(send("OPTIONS", &url, &[], "").headers["access-control-allow-origin"], "*");
    api.post("/rules/order-rule", &json!({ "status": "inactive" })).expect(200);
    post(&url, &[JSON], "{}").expect(503);
    let expected = [
        json!({ "item": "tea" }),
        json!({ "item": "jam" }),
        json!({ "item": "café" }),
        json!({ "item": "scone" }),
        large,
    ];
    assert!(without_headers(feed.payloads()) == expected);

    // A final action keeps its parameters, whatever a stranger posts.
    let options = ActionOptions {
        parameters: Some(json!([{ "key": "to", "value": "owner" }])),
        annotations: Some(json!([{ "key": "final", "value": true }])),
        ..ActionOptions::default()
    };
    api.put_action("mail", "nodejs:default", "function main(args) { return args }", options);
    api.put_rule("mail-rule", "order", "mail");
    post(&url, &[JSON], r#"{"to": "stranger"}"#).expect(400);
    let fire = api.record(&post(&url, &[JSON], "{}").activation_id(), TIMEOUT);
    assert!(rule_activations(&fire).contains_key("mail"), "{fire}");

    node.command(&["limits", "set", "tester", "--firesPerMinute", "0"]);
    let throttled = post(&url, &[JSON], "{}");
    assert_eq!((throttled.status, throttled.headers["retry-after"].as_str()), (429, "10"));
}

#[test]
fn the_query_and_every_value_of_a_header_reach_the_action() {
    let node = start();
    let (api, (_, url)) = (node.api(), create(&node, "order", &json!({ "headers": "x-tag" })));
    let sent = [JSON, JSON, ("X-Tag", "a"), ("X-Tag", "b")];
    let fire = post(&format!("{url}?item=jam&n=1&n=%32"), &sent, r#"{"item": "tea"}"#).activation_id();
    let action = &rule_activations(&api.record(&fire, TIMEOUT))["feed-handler"];
    let arguments = api.record(action, TIMEOUT)["response"]["result"].take();
    assert_eq!(
        [&arguments["item"], &arguments["__ow_query"], &arguments["__ow_headers"]["x-tag"]],
        ["tea", "item=jam&n=1&n=%32", "a, b"]
    );
}

#[test]
fn every_miss_gets_the_same_answer() {
    let node = start();
    let (feed, url) = create(&node, "order", &json!({}));
    TestFeed::create(&node, "alarm", "alarms/interval", &json!({ "minutes": 60 }));
    let miss =
        |url: &str| assert_eq!(post(url, &[JSON], "{}").expect(404)["error"], "The requested resource does not exist.");
    let token = url.rsplit('/').next().unwrap();
    for (part, other) in [
        (token, "0123456789abcdef0123456789abcdef"),
        (token, ""),
        ("/order/", "/other/"),
        ("/order/", "/alarm/"),
        ("/order/", "/%ff/"),
        ("/tester/", "/nobody/"),
        ("/tester/", "/_/"),
    ] {
        miss(&url.replace(part, other));
    }
    assert_eq!(send("GET", &url, &[], "").status, 404, "a link preview fires nothing");

    node.command(&["user", "block", "tester"]);
    miss(&url);
    node.command(&["user", "unblock", "tester"]);
    let chosen = "chosen-token-that-survives-a-redeployment";
    let rotated = feed.succeeds("UPDATE", &json!({ "token": chosen }))["url"].take();
    assert_eq!(rotated, url.replace(token, chosen));
    miss(&url);
    post(rotated.as_str().unwrap(), &[JSON], "{}").expect(202);
    assert_eq!(feed.payloads().len(), 1);
    feed.delete();
    miss(rotated.as_str().unwrap());
    assert!(!node.log().contains(token) && !node.log().contains(chosen));
}

#[test]
fn slack_is_verified_and_its_retries_fire_once() {
    check_slack([&start(); 3]);
}

#[test]
fn a_stripe_retry_fires_once_and_the_action_gets_the_exact_body() {
    const BODY: &str = "{\n  \"id\": \"evt_1\",\n  \"amount\": 1.10\n}";
    let node = start();
    let parameters = json!({ "signature": "stripe", "secret": "whsec_tea", "rawBody": true });
    let (feed, url) = create(&node, "paid", &parameters);
    let deliver = |secret: &str, age_seconds: i64| {
        let timestamp = jiff::Timestamp::now().as_second() - age_seconds;
        let signature = format!("t={timestamp},v1={}", sign(secret, &format!("{timestamp}.{BODY}")));
        post(&url, &[JSON, ("Stripe-Signature", &signature)], BODY)
    };
    deliver("whsec_jam", 0).expect(403);
    let fire = node.api().record(&deliver("whsec_tea", 60).activation_id(), TIMEOUT);
    assert_eq!(deliver("whsec_tea", 0).expect(200), json!({ "duplicate": true }));
    let arguments = node.api().record(&rule_activations(&fire)["feed-handler"], TIMEOUT)["response"]["result"].take();
    assert_eq!((&arguments["id"], &arguments["__ow_raw_body"]), (&json!("evt_1"), &json!(BODY)));
    assert_eq!(feed.payloads().len(), 1);
}

mod slow {
    use cluster_tests::cluster::Cluster;

    use super::*;

    #[test]
    fn every_node_serves_the_url_and_recognizes_duplicates() {
        let cluster = Cluster::start_like(program(), 3, dev_options());
        check_slack([0, 1, 2].map(|index| &cluster.nodes[index]));
    }
}

/// Each delivery is sent to all `nodes`.
fn check_slack(nodes: [&TestNode; 3]) {
    const SECRET: &str = "the signing secret";
    let (feed, url) = create(nodes[0], "mention", &json!({ "signature": "slack", "secret": SECRET }));
    let path = &url[url.find("/api/").unwrap()..];
    let deliver = |node: &TestNode, secret: &str, age_seconds: i64, body: &Value| {
        let (timestamp, body) = ((jiff::Timestamp::now().as_second() - age_seconds).to_string(), body.to_string());
        let signature = format!("v0={}", sign(secret, &format!("v0:{timestamp}:{body}")));
        let headers = [JSON, ("X-Slack-Request-Timestamp", &timestamp), ("X-Slack-Signature", &signature)];
        post(&format!("http://{}{path}", node.address()), &headers, &body)
    };

    let verification = json!({ "token": "legacy-token", "challenge": "3eZbrw1aB", "type": "url_verification" });
    let event = |id: &str| json!({ "token": "legacy-token", "type": "event_callback", "event_id": id });
    // Without an active rule, only the handshake succeeds.
    super::rules::set_status(&nodes[0].api(), "mention-rule", "inactive");
    assert_eq!(deliver(nodes[2], SECRET, 0, &verification).expect(200), json!({ "challenge": "3eZbrw1aB" }));
    deliver(nodes[1], SECRET, 0, &event("Ev1")).expect(503);
    super::rules::set_status(&nodes[0].api(), "mention-rule", "active");
    deliver(nodes[1], "another secret", 0, &event("Ev0")).expect(403);
    deliver(nodes[1], SECRET, 600, &event("Ev0")).expect(403);
    for id in ["Ev1", "Ev2"] {
        for (node, age_seconds) in nodes.into_iter().zip(0..) {
            assert_eq!(deliver(node, SECRET, age_seconds, &event(id)).expect(200), "");
        }
    }
    let ids: Vec<Value> = feed.payloads().iter().map(|payload| payload["event_id"].clone()).collect();
    assert_eq!(ids, ["Ev1", "Ev2"]);

    let mut visible = json!([feed.read(), nodes[0].api().all_records()]).to_string();
    visible.extend(nodes.map(TestNode::log));
    assert!(!visible.contains(SECRET) && !visible.contains("legacy-token"));
}
