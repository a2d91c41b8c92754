//! The records of one namespace cannot fill the disk that all share.

use cluster_tests::{
    client::{ActionOptions, Api, annotation, logs},
    client_command::ClientCommand,
    maps,
    node::TestNode,
    wait,
};
use rand::{
    SeedableRng,
    distr::{Alphanumeric, SampleString},
    rngs::StdRng,
};
use serde_json::{Value, json};

use super::{SOON, leave, on_a_small_disk, resize};

const CHATTY: &str = "
const random = (bytes) => require('crypto').randomBytes(bytes * 3 / 4).toString('base64')
function main() { for (let i = 0; i < 100; i++) console.log(random(8000)); return { page: random(200000) } }";
const REASON: &str = "exceed their share of a low disk";

#[test]
fn a_namespace_above_its_share_loses_only_its_own_output_until_it_deletes_records() {
    on_a_small_disk("min_free_disk = '64MB'\ncontainers.prewarm = []\n", "1GB", exceed_and_delete);
}

#[test]
fn queued_calls_above_the_share_are_refused_and_cancelling_them_returns_the_space() {
    on_a_small_disk("min_free_disk = '64MB'\ncontainers.prewarm = []\n", "1GB", queue_and_cancel);
}

fn queue_and_cancel(node: &mut TestNode) {
    resize(&node.data_dir(), 800 << 20);
    node.start_again();
    let (api, neighbour) = (node.api(), Api::new(node.address(), &node.create_user("neighbour")));
    let exec = json!({ "kind": "nodejs:default", "code": "const main = () => new Promise(() => {})" });
    api.put("/actions/stuck", &json!({ "exec": exec, "limits": { "timeout": 300_000, "instances": 1 } })).expect(200);
    let page: String = Alphanumeric.sample_string(&mut StdRng::seed_from_u64(1), 900_000);
    let mut replies = (0..700).map(|_| api.post("/actions/stuck", &json!({ "page": page })));
    let refusal = replies.find(|reply| reply.status != 202).expect("a refusal");
    assert!(refusal.status == 503 && refusal.text.contains("exceed their share"), "{}", refusal.text);
    neighbour.put_action("fix", "nodejs:default", "function main() {}", ActionOptions::default());
    neighbour.record(&neighbour.fire("fix", &json!({})), SOON);
    assert!(problem(node).expect("a problem").contains("cancel --all stuck"));

    let before_mb = free_mb(node);
    let cancelled = ClientCommand::new(node).json(&["activation", "cancel", "--all", "stuck"]);
    let freed_mb = cancelled.as_array().unwrap().len() as u64 / 2;
    wait::until(SOON, "the space to return", || free_mb(node) > before_mb + freed_mb && problem(node).is_none());
    node.stop();
}

fn problem(node: &TestNode) -> Option<String> {
    let problems = node.status()["problems"].take();
    problems.as_array()?.iter().find(|problem| problem["kind"] == "records_over_share").map(Value::to_string)
}

fn free_mb(node: &TestNode) -> u64 {
    node.status()["disk"]["free_bytes"].as_u64().unwrap() >> 20
}

fn exceed_and_delete(node: &mut TestNode) {
    resize(&node.data_dir(), 800 << 20);
    node.start_again();
    let (api, neighbour) = (node.api(), Api::new(node.address(), &node.create_user("neighbour")));
    for api in [&api, &neighbour] {
        api.put_action("chatty", "nodejs:default", CHATTY, ActionOptions::default());
    }
    api.put_action(
        "measure",
        "nodejs:default",
        "const main = ({ page }) => ({ n: page.length })",
        ActionOptions::default(),
    );
    api.put_sequence("pipeline", &["chatty", "measure"]);
    api.put("/triggers/event", &json!({})).expect(200);
    api.put_rule("on-event", "event", "measure");
    let keyed = api.with_header("Idempotency-Key", "once");
    let first = keyed.fire("chatty", &json!({}));
    let has_output = |record: &Value| logs(record).len() == 100 && record["response"]["result"]["page"].is_string();
    assert!(has_output(&api.record(&first, SOON)));

    // A blocking call gets its whole result, whatever its record keeps.
    let call = || {
        let reply = api.invoke("chatty", &json!({})).expect(200);
        assert_eq!(reply["response"]["result"]["page"].as_str().map(str::len), Some(200_000));
        reply["activationId"].as_str().unwrap().to_owned()
    };
    let restricted = (0..500).map(|_| api.record(&call(), SOON)).find(|record| !has_output(record)).expect("a share");
    let accepted = api.record(&api.fire("chatty", &json!({})), SOON);
    for record in [&restricted, &accepted] {
        assert!(logs(record)[0].contains(REASON), "{record}");
        assert!(record["response"]["result"]["truncated"].as_str().unwrap().contains(REASON), "{record}");
        assert_eq!(
            (annotation(record, "outputDropped"), &record["response"]["success"]),
            (Some(&json!(true)), &json!(true))
        );
    }
    // The next step and a rule get the whole result, which their causes' records lack.
    let flow = api.record(&api.fire("pipeline", &json!({})), SOON);
    let fire = api.record(&api.fire_trigger("event", &json!({ "page": "x".repeat(200_000) })), SOON);
    let of_rule = cluster_tests::client::rule_activations(&fire).into_values().next().unwrap();
    for (cause, effect) in [(api.record(logs(&flow)[0], SOON), flow.clone()), (fire, api.record(&of_rule, SOON))] {
        assert!(cause["response"]["result"]["truncated"].is_string(), "{cause}");
        assert_eq!(effect["response"]["result"], json!({ "n": 200_000 }));
    }
    let awaited = api.with_header("Idempotency-Key", "awaited").invoke("chatty", &json!({}));
    assert!(awaited.status == 502 && awaited.text.contains(REASON), "{}", awaited.text);
    // A reducer's record is the only copy of a map's result.
    let map = maps::start(&api, &json!({ "action": "measure", "inputs": [{ "page": "x" }], "then": "chatty" }));
    let reducer = wait::eventually(SOON, "the reducer", || {
        let map = api.get(&format!("/maps/{map}")).expect(200);
        map["thenActivationId"].as_str().map(str::to_owned).ok_or(map.to_string())
    });
    assert!(api.record(&reducer, SOON)["response"]["result"]["page"].is_string());
    neighbour.put("//api/v1/state/containers/_/data/key", &json!(1)).expect(200);
    assert!(has_output(&api.record(&first, SOON)), "a stored record has changed");
    assert!(has_output(&neighbour.invoke_to_record("chatty", &json!({}))));
    let named = problem(node).expect("a problem");
    assert!(named.contains("namespace tester") && named.contains("those of chatty"), "{named}");

    // Other files take more space. The namespace is refused before its neighbour is. A compaction that ends changes the
    // free space and the margin, so each poll sets the level again.
    wait::eventually(SOON, "a refusal", || {
        let disk = node.status()["disk"].take();
        leave(&node.data_dir(), disk["min_free_bytes"].as_u64().unwrap() / 10 * 14);
        let reply = api.post("/actions/measure", &json!({ "page": "" }));
        reply.text.contains("exceed their share").then_some(()).ok_or(format!("{} with {disk}", reply.text))
    });
    call();
    neighbour.put_action("fix", "nodejs:default", "function main() {}", ActionOptions::default());
    neighbour.record(&neighbour.fire("fix", &json!({})), SOON);

    let (before_mb, whisp) = (free_mb(node), ClientCommand::new(node));
    assert_eq!(whisp.json(&["activation", "delete", "chatty", "--older-than", "1h"])["deleted"], 0);
    let deleted = whisp.json(&["activation", "delete", "chatty", "--older-than", "0s"])["deleted"].as_u64().unwrap();
    let count =
        |api: &Api, name: &str| api.get(&format!("/activations?count=true&name={name}")).json()["activations"].take();
    assert_eq!([count(&api, "chatty"), count(&api, "pipeline"), count(&neighbour, "chatty")], [0, 1, 1]);
    wait::until(SOON, "the space to return", || free_mb(node) > before_mb + deleted / 2 && problem(node).is_none());
    assert!(has_output(&api.record(&call(), SOON)));
    assert_eq!(keyed.fire("chatty", &json!({})), first, "the key has outlived the record");
    let repeat = keyed.invoke("chatty", &json!({}));
    assert!(repeat.status == 502 && repeat.text.contains("its record was deleted"), "{}", repeat.text);
    assert_eq!(count(&api, "chatty"), 1);

    let done = node.command(&["user", "delete-records", "neighbour", "--all", "--older-than", "0s"]);
    assert!(done.contains("deleted 2 records") && count(&api, "pipeline") == 1, "{done}");
    for query in ["", "?name=chatty", "?upto=9999999999999&name=", "?upto=9999999999999&since=5"] {
        api.delete(&format!("/records{query}")).expect(400);
    }
    assert!(whisp.run(&["activation", "delete", "--all", "--older-than", "7"]).stderr.contains("needs a unit"));
    assert!(!node.try_command(&["user", "delete-records", "nobody", "--all", "--older-than", "0s"]).status.success());
    whisp.ok(&["logs", "--since", "1h", "--search", "a", "--tail", "1"]);
    assert!(whisp.fails(1, &["logs", "--since", "1h", "--tail", "1"]).contains("only with --search"));
    assert!(api.get("/audit").text.contains("delete the records of chatty"));
    node.stop();
}
