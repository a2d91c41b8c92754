//! One ID leads to the story of a request or a job.

use std::fs;

use cluster_tests::{
    apps::{self, Visitor},
    archive::Zip,
    client::{ActionOptions, Api, annotation},
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

use crate::retries::fixture::{TIMEOUT, attempts, dead_letter, put, put_failing, redrive, start};

const SERVER: &str = r#"require("http").createServer((request, response) => {
    console.log("serving", request.url.split("?")[0]);
    setTimeout(() => response.end("ok"), request.url.startsWith("/report") ? 1500 : 0);
}).listen(process.env.PORT);"#;
const THROWS: &str = "function main() { console.log('charging'); throw new Error('no card'); }";

/// Waits until `whisp lookup` prints all of `parts`.
#[track_caller]
fn wait_for_story(user: &ClientCommand, id: &str, parts: &[&str]) -> String {
    wait::eventually(TIMEOUT, &format!("{parts:?}"), || {
        let found = user.run(&["lookup", id]);
        if parts.iter().all(|part| found.stdout.contains(part)) {
            Ok(found.stdout)
        } else {
            Err(found.stdout + &found.stderr)
        }
    })
}

#[test]
fn a_job_is_followed_through_its_steps_and_attempts() {
    let (node, folder) = (start(""), tempfile::tempdir().unwrap());
    let (api, user, gate) = (node.api(), ClientCommand::new(&node), folder.path().join("gate"));
    put_failing(&api, "charge", json!({ "max": 2, "backoff": "1h" }));
    let id = api.fire("charge", &json!({}));
    wait_for_story(&user, &id, &["charge is waiting for attempt 2"]);
    put(&api, "charge", json!({ "max": 2 }), json!({ "simulate": { "until": gate } }));
    user.ok(&["activation", "retry", &id]);
    wait_for_story(&user, &id, &["charge is running in attempt 2", "\n\nTo see its output"]);
    fs::write(&gate, "").unwrap();
    assert!(user.ok(&["lookup", &id, "--wait"]).contains("charge succeeded in attempt 2"));

    let first = user.run(&["activation", "result", &id]);
    assert_eq!((first.code, first.stdout.contains("declined")), (0, true), "the output stays as released");
    assert!(first.stderr.contains("succeeded in attempt 2"), "{}", first.stderr);
    assert!(!user.ok(&["activation", "result", &id, "--wait"]).contains("declined"));

    put_failing(&api, "ship", json!({ "max": 1, "backoff": "1ms" }));
    api.put_sequence("order", &["charge", "ship"]);
    let failed = user.run(&["lookup", &api.fire("order", &json!({})), "--wait"]);
    assert_eq!((failed.code, failed.stdout.matches(" ship ").count()), (246, 2), "{}", failed.stdout);

    api.put_sequence("checkout", &["order"]);
    let nested = user.run(&["lookup", &api.fire("checkout", &json!({})), "--wait"]);
    assert_eq!(nested.stdout.matches(" ship ").count(), 2, "{}", nested.stdout);

    put_failing(&api, "mail", json!({ "max": 1, "backoff": "1ms" }));
    let records = attempts(&api, &api.fire("mail", &json!({})));
    let letter = annotation(&records[1], "deadLetter").unwrap().as_str().unwrap().to_owned();
    assert!(!user.ok(&["lookup", &letter]).contains("redriven"));
    let second = redrive(&api, &letter);
    assert!(user.ok(&["lookup", &letter]).contains("redriven as a new job"));
    dead_letter(&api, &second);
    user.ok(&["activation", "delete", "mail", "--upto", "0s"]);
    assert!(user.ok(&["lookup", &second]).contains("whisp dlq show"));

    api.put("/triggers/sale", &json!({})).expect(200);
    api.put_rule("on-sale", "sale", "charge");
    wait_for_story(&user, &api.fire_trigger("sale", &json!({})), &["sale has fired", "charge succeeded"]);
    api.put_rule("on-sale-too", "sale", "ship");
    let fire = user.run(&["lookup", &api.fire_trigger("sale", &json!({})), "--wait"]);
    assert_eq!((fire.code, fire.stdout.contains("ship failed in attempt 2")), (246, true), "{}", fire.stdout);
    let map = api.post("/maps", &json!({ "action": "charge", "inputs": [{}] })).expect(202);
    wait_for_story(&user, map["id"].as_str().unwrap(), &["This is a map"]);
    assert!(user.fails(148, &["lookup", "unknown"]).contains("A request is kept if"));
}

#[test]
fn the_id_of_a_failed_or_slow_request_finds_it_in_its_own_namespace() {
    let node = TestNode::start(program(), Options::default());
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let files = Zip::default().file("app.js", 0o644, SERVER);
    let app = apps::definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js" }));
    apps::deploy(&api, "shop", &app);
    let shop = Visitor::new(node.address(), "shop");
    shop.get("/").text().unwrap();
    let slow = shop.get("/report?token=private");
    let id = slow.headers()["x-request-id"].to_str().unwrap().to_owned();
    let story = wait_for_story(&user, &id, &["GET /report", "HTTP status  200", "Waited", "Node", "serving /report"]);
    assert!(!story.contains("private"), "{story}");

    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    api.put_action("pay", "nodejs:default", THROWS, ActionOptions { annotations, ..ActionOptions::default() });
    let error: Value = api.get("//api/v1/web/tester/default/pay.json/cart/7?card=private").json();
    let code = error["code"].as_str().unwrap();
    let story = wait_for_story(&user, code, &["pay failed", "GET /cart/7", "charging", "no card"]);
    assert!(!story.contains("private"), "{story}");
    assert!(user.ok(&["activation", "logs", code]).contains("charging"));
    Api::new(node.address(), &node.create_user("stranger")).get(&format!("/lookup?id={code}")).expect(404);

    user.ok(&["api", "create", "/shop", "/orders", "get", "pay", "--response-type", "json"]);
    let through_gateway = api.get("//api/tester/shop/orders?card=private");
    let story =
        wait_for_story(&user, through_gateway.json()["code"].as_str().unwrap(), &["GET /api/tester/shop/orders"]);
    assert!(!story.contains("private"), "{story}");

    let logs = user.ok(&["logs", "--since", "10m"]);
    assert!(logs.find("serving /report").unwrap() < logs.find("charging").unwrap(), "{logs}");
}
