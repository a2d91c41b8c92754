//! Direct calls with `x-whisp-ordering-key`, on one node.

use std::{fs, thread};

use cluster_tests::{
    client::{ActionOptions, Api, annotation, logs},
    client_command::ClientCommand,
    cluster::{RELAXED, with_config},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

use crate::flows::fixture::{SMALL, Steps, TIMEOUT};

fn start_node(config: &str) -> TestNode {
    TestNode::start(program(), with_config(&format!("{RELAXED}{config}")))
}

pub fn with_key(api: &Api, key: &str) -> Api {
    api.with_header("x-whisp-ordering-key", key)
}

/// The arguments with which a simulated action runs until it is cancelled.
fn hang() -> Value {
    json!({ "simulate": { "then": "hang" } })
}

fn cancel(api: &Api, id: &str) {
    api.post(&format!("/activations/{id}/cancel"), &json!({})).expect(200);
}

fn set_retry(api: &Api, name: &str, policy: Value) {
    let update = json!({ "annotations": [{ "key": "retry", "value": policy }] });
    api.put(&format!("/actions/{name}?overwrite=true"), &update).expect(200);
}

#[track_caller]
fn assert_waits_for(api: &Api, id: &str, predecessor: &str) {
    let active = api.get("/active-activations").expect(200);
    let item = active.as_array().unwrap().iter().find(|item| item["activationId"] == id);
    assert!(item.is_some_and(|item| item["waitsFor"]["activationId"] == predecessor), "{id} in {active}");
}

#[track_caller]
pub fn wait_until_idle(api: &Api) {
    wait::eventually(TIMEOUT, "all keys to be idle", || {
        let keys = api.get("/ordering-keys").expect(200);
        if keys == json!([]) { Ok(()) } else { Err(keys) }
    });
}

#[test]
fn calls_of_one_key_run_in_order_and_delay_no_others() {
    let node = start_node("");
    let (api, steps) = (node.api(), Steps::new());
    api.put("/packages/shop", &json!({ "publish": true })).expect(200);
    api.put("/packages/bound", &json!({ "binding": { "namespace": "tester", "name": "shop" } })).expect(200);
    api.put_action("shop/order", "nodejs:20", "echo", ActionOptions::default());
    let keyed = with_key(&api, "k");
    let head = keyed.fire("shop/order", &hang());
    assert_waits_for(&api, &keyed.fire("bound/order", &json!({})), &head);

    // The scope of a key is one calling namespace and one action.
    let other = with_key(&Api::new(node.address(), &node.create_user("other")), "k");
    other.post("//api/v1/namespaces/tester/actions/shop/order?blocking=true", &json!({})).expect(200);
    with_key(&api, "K").invoke("shop/order", &json!({})).expect(200);
    api.invoke("shop/order", &json!({})).expect(200);

    steps.put_held(&api, "held", SMALL);
    let mut ids: Vec<String> = (0..20).map(|_| keyed.fire("held", &json!({}))).collect();
    let timed_out = keyed.post("/actions/held?blocking=true&timeout=1", &json!({}));
    assert_eq!(timed_out.status, 202);
    ids.push(timed_out.activation_id());
    steps.wait_for_starts("held", 1);
    steps.release("held");
    let last = keyed.invoke("held", &json!({ "n": 1 }));
    ids.push(last.activation_id());
    assert_eq!(last.expect(200)["response"]["result"], json!({ "n": 1, "held": true }));
    assert_eq!(steps.starts("held"), ids);
    cancel(&api, &head);
    wait_until_idle(&api);
}

#[test]
fn a_successor_starts_in_the_log_entry_that_ends_its_predecessor() {
    const CALLS: usize = 200;
    let node = start_node("");
    let keyed = with_key(&node.api(), "k");
    node.api().put_action("order", "nodejs:20", "echo", ActionOptions::default());
    let head = keyed.fire("order", &hang());
    let ids = [(); CALLS].map(|()| keyed.fire("order", &json!({})));
    let before = node.metric("raft_log_flushed_entries_total");
    cancel(&node.api(), &head);
    node.api().record(&ids[CALLS - 1], TIMEOUT);
    // Separate commits would take two entries for every call.
    let entries = node.metric("raft_log_flushed_entries_total") - before;
    assert!(entries < 1.9 * CALLS as f64, "{entries} entries");
}

#[test]
fn the_header_is_validated_and_combines_with_an_idempotency_key() {
    let node = start_node("");
    let (api, client) = (node.api(), ClientCommand::new(&node));
    let steps = Steps::new();
    steps.put_held(&api, "held", SMALL);
    let keyed = with_key(&api, "k");
    for wrong in [with_key(&api, ""), with_key(&api, &"k".repeat(257)), with_key(&keyed, "k")] {
        assert!(wrong.post("/actions/held", &json!({})).expect(400).to_string().contains("1 to 256 bytes"));
    }
    for path in ["/triggers/event", "/tasks", &format!("/dead-letters/{}/redrive", "0".repeat(32))] {
        assert!(keyed.post(path, &json!({})).expect(400).to_string().contains("only for invocations"), "{path}");
    }
    let preflight = api.with_header("Access-Control-Request-Headers", "X-Whisp-Ordering-Key, idempotency-key");
    let allowed = &preflight.request("OPTIONS", "/actions/held", None).unwrap().headers["access-control-allow-headers"];
    assert!(allowed.ends_with(", Idempotency-Key, x-whisp-ordering-key"), "{allowed}");

    let invoke = || client.json(&["action", "invoke", "held", "--ordering-key", "Zoë 7", "--idempotency-key", "once"]);
    assert_eq!(invoke(), invoke());
    for changed in [&api, &keyed] {
        changed.with_header("Idempotency-Key", "once").post("/actions/held", &json!({})).expect(422);
    }
    let keys = api.get("/ordering-keys").expect(200);
    assert_eq!(json!([keys[0]["key"], keys[0]["count"], keys[1]]), json!(["Zoë 7", 1, null]));
    for wrong in ["", " k", "a\nb"] {
        let refused = client.run(&["action", "invoke", "held", "--ordering-key", wrong]);
        assert!(refused.code == 1 && refused.stderr.contains("1 to 256 bytes"), "{refused:?}");
    }
}

#[test]
fn a_blocking_call_gets_its_result_even_if_no_record_is_stored() {
    let node = start_node("[activations]\nstore_non_blocking_result_level = \"STORE_FAILURES\"\n");
    let (api, steps) = (node.api(), Steps::new());
    steps.put(&api, "step", SMALL);
    api.put_sequence("chain", &["step", "step"]);
    for name in ["step", "chain"] {
        let reply = with_key(&api, "k").invoke(name, &json!({}));
        api.get(&format!("/activations/{}", reply.activation_id())).expect(404);
        assert_eq!(reply.expect(200)["response"]["result"], json!({ "step": true }));
    }
}

#[test]
fn sequences_and_compositions_hold_their_key_to_their_end() {
    let node = start_node("");
    let (api, steps) = (node.api(), Steps::new());
    steps.put(&api, "first", SMALL);
    steps.put_held(&api, "last", SMALL);
    // An argument that equals a parameter of the sequence's package must still reach the steps.
    let input = json!({ "n": 1 });
    api.put("/packages/shop", &json!({ "parameters": [{ "key": "n", "value": 1 }] })).expect(200);
    api.put_sequence("shop/chain", &["first", "last"]);
    let annotations = Some(json!([{ "key": "conductor", "value": true }]));
    api.put_action("conductor", "nodejs:20", "echo", ActionOptions { annotations, ..ActionOptions::default() });

    let keyed = with_key(&api, "k");
    let sequences = [(); 2].map(|()| keyed.fire("shop/chain", &input));
    let compositions = [(); 2].map(|()| keyed.fire("conductor", &json!({ "action": "last", "params": input })));
    steps.wait_for_starts("last", 2);
    assert_waits_for(&api, &sequences[1], &sequences[0]);
    assert_waits_for(&api, &compositions[1], &compositions[0]);
    assert_eq!(steps.starts("first").len(), 1);

    steps.release("last");
    sequences.iter().for_each(|id| steps.assert_completes(&api, id, &["first", "last"], &input));
    assert_eq!(api.record(&compositions[1], TIMEOUT)["response"]["result"], json!({ "n": 1, "last": true }));
    wait_until_idle(&api);
}

#[test]
fn a_retry_keeps_its_place_and_a_failure_or_cancellation_releases_the_key() {
    let node = start_node("[dead_letters]\nmax_count = 1\n");
    let (api, steps) = (node.api(), Steps::new());
    let (keyed, failure) = (with_key(&api, "k"), json!({ "error": "no" }));
    steps.put(&api, "work", SMALL);
    set_retry(&api, "work", json!({ "max": 1, "backoff": "1h" }));
    let in_backoff = keyed.fire("work", &failure);
    api.record(&in_backoff, TIMEOUT);
    set_retry(&api, "work", json!({ "max": 1, "backoff": "50ms" }));
    let [skipped, failing, last] = [json!({}), failure, json!({})].map(|arguments| keyed.fire("work", &arguments));

    cancel(&api, &skipped);
    assert_waits_for(&api, &failing, &in_backoff);
    cancel(&api, &in_backoff);
    api.record(&last, TIMEOUT);
    let retry = annotation(&api.record(&failing, TIMEOUT), "nextAttempt").cloned();
    assert_eq!(json!(steps.starts("work")), json!([in_backoff, failing, retry, last]));

    // A flow that is expanded later must be refused now if its steps could add to its full share.
    api.put_sequence("chain", &["work"]);
    api.record(&keyed.fire("chain", &json!({ "error": "no" })), TIMEOUT);
    assert!(keyed.post("/actions/chain", &json!({})).expect(429).to_string().contains("too many dead letters"));
}

#[test]
fn a_full_key_gets_429_and_a_redrive_goes_to_the_back() {
    let node = start_node("[activations]\nbacklog = 30\n");
    let (api, steps) = (node.api(), Steps::new());
    let keyed = with_key(&api, "k");
    steps.put(&api, "work", SMALL);
    set_retry(&api, "work", json!({ "max": 0 }));
    let letter = keyed.invoke("work", &json!({ "error": "no" })).activation_id();
    let [head, second, third] = [hang(), json!({}), json!({})].map(|arguments| keyed.fire("work", &arguments));

    let redrive = || api.post(&format!("/dead-letters/{letter}/redrive"), &json!({}));
    for refused in [keyed.post("/actions/work", &json!({})), keyed.invoke("work", &json!({})), redrive()] {
        assert!(refused.expect(429).to_string().contains("(count: 3, allowed: 3)"));
    }
    let unrelated = with_key(&api, "other").invoke("work", &json!({})).activation_id();
    cancel(&api, &third);
    let redriven = redrive().activation_id();
    assert_waits_for(&api, &redriven, &second);
    cancel(&api, &head);
    wait_until_idle(&api);
    assert_eq!(steps.starts("work"), [letter, unrelated, second, redriven]);
}

#[test]
fn redriving_all_dead_letters_keeps_their_order() {
    let node = start_node("");
    let (api, steps) = (node.api(), Steps::new());
    steps.put_held(&api, "work", SMALL);
    set_retry(&api, "work", json!({ "max": 0 }));
    // Concurrent calls are not accepted in the order of their IDs.
    thread::scope(|scope| {
        for _ in 0..24 {
            scope.spawn(|| with_key(&api, "k").fire("work", &json!({ "error": "no" })));
        }
    });
    steps.release("work");
    wait_until_idle(&api);
    let letters = steps.starts("work");
    ClientCommand::new(&node).ok(&["dlq", "redrive", "--all"]);
    wait_until_idle(&api);
    let letter_of = |id: &String| annotation(&api.record(id, TIMEOUT), "redriveOf").cloned();
    let redriven: Vec<Option<Value>> = steps.starts("work")[24..].iter().map(letter_of).collect();
    assert_eq!(json!(redriven), json!(letters));
}

#[test]
fn waiting_calls_follow_an_update_and_end_with_their_action_or_user() {
    let node = start_node("");
    let (api, steps) = (node.api(), Steps::new());
    let queue = |api: &Api, name: &str| {
        steps.put_held(api, name, SMALL);
        let [_, _, last] = [(); 3].map(|()| with_key(api, "k").fire(name, &json!({})));
        steps.wait_for_starts(name, 1);
        last
    };
    let (updated, deleted) = (queue(&api, "updated"), queue(&api, "deleted"));
    api.put("/actions/updated?overwrite=true", &json!({ "parameters": [{ "key": "new", "value": 1 }] })).expect(200);
    api.delete("/actions/deleted").expect(200);
    ["updated", "deleted"].into_iter().for_each(|name| steps.release(name));
    assert_eq!(api.record(&updated, TIMEOUT)["response"]["result"], json!({ "new": 1 }));
    assert_eq!(api.record(&deleted, TIMEOUT)["response"]["status"], "application error");
    wait_until_idle(&api);

    for name in ["leaver", "purged"] {
        queue(&Api::new(node.address(), &node.create_user(name)), name);
        node.command(&["user", "delete", name, "--force"]);
    }
    steps.release("leaver");
    node.command(&["user", "purge", "purged", "--yes"]);
    for name in ["leaver", "purged"] {
        let successor = Api::new(node.address(), &node.command(&["user", "create", name, "--inherit"]));
        steps.put(&successor, name, SMALL);
        with_key(&successor, "k").invoke(name, &json!({})).expect(200);
        assert_eq!(steps.starts(name).len(), 2, "{name}");
        wait_until_idle(&successor);
    }
}

#[test]
fn code_that_is_cancelled_or_times_out_stops_before_its_successor_starts() {
    const APPEND: &str = "function main({ file, text, forever }) {
      require('fs').writeSync(1, 'began\\n')
      do require('fs').appendFileSync(file, text); while (forever)
    }";
    let node = TestNode::start(program(), Options { unsafe_no_sandbox: true, ..Options::default() });
    let (api, folder) = (node.api(), tempfile::tempdir().unwrap());
    for (name, timeout_ms) in [("cancelled", 60_000), ("timed-out", 3000)] {
        let options = ActionOptions { timeout_ms: Some(timeout_ms), ..ActionOptions::default() };
        api.put_action(name, "nodejs:default", APPEND, options);
        let (keyed, file) = (with_key(&api, "k"), folder.path().join(name));
        let head = keyed.fire(name, &json!({ "file": file, "text": "a", "forever": true }));
        wait::until(TIMEOUT, "the first write", || file.exists());
        // A second, warm container lets the successor start at once.
        api.invoke(name, &json!({ "file": file, "text": "" })).expect(200);
        let successor = keyed.fire(name, &json!({ "file": file, "text": "b" }));
        if name == "cancelled" {
            cancel(&api, &head);
        }
        api.record(&successor, TIMEOUT);
        assert!(fs::read_to_string(&file).unwrap().ends_with("ab"), "{name}");
        let record = api.record(&head, TIMEOUT);
        assert!(logs(&record).iter().any(|line| line.ends_with("began")), "{record}");
    }
}

mod slow {
    use cluster_tests::cluster::Cluster;

    use super::*;

    #[test]
    fn an_unconfirmed_call_is_told_that_it_may_still_run() {
        let mut cluster = Cluster::start_like(program(), 3, with_config(RELAXED));
        let keyed = with_key(&cluster.nodes[0].api(), "k");
        keyed.put_action("echo", "nodejs:20", "echo", ActionOptions::default());
        keyed.invoke("echo", &json!({})).expect(200);
        cluster.nodes[1..].iter_mut().for_each(TestNode::kill);
        let refusal = keyed.post("/actions/echo", &json!({})).expect(503);
        assert!(refusal.to_string().contains("may still run"), "{refusal}");
    }
}
