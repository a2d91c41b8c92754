//! A repeated `Idempotency-Key` returns the first activation and starts no other.

use std::{collections::BTreeSet, thread};

use cluster_tests::{
    client::{Api, Reply},
    client_command::ClientCommand,
    cluster::{Cluster, RELAXED, with_config},
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};

use crate::flows::fixture::{self, LARGE, SMALL, Steps, TIMEOUT, assert_records};

fn start_node(config: &str) -> TestNode {
    TestNode::start(program(), with_config(&format!("{RELAXED}{config}")))
}

fn post(api: &Api, path: &str, key: &str, payload: &Value) -> Reply {
    api.with_header("Idempotency-Key", key).post(path, payload)
}

fn is_replay(reply: &Reply) -> bool {
    reply.headers.get("idempotent-replayed").is_some_and(|value| value == "true")
}

/// Repeats a request while the cluster answers 503, as the documentation tells clients to.
fn post_until_confirmed(api: &Api, path: &str, key: &str) -> Reply {
    wait::eventually(TIMEOUT, "a keyed request to be confirmed", || {
        let reply = post(api, path, key, &json!({}));
        if reply.status == 503 { Err(reply.text) } else { Ok(reply) }
    })
}

#[test]
fn actions_sequences_and_fires_start_once_per_key() {
    let node = start_node("");
    let (api, steps, payload) = (node.api(), Steps::new(), json!({ "n": 1 }));
    for name in ["action", "step", "ruled"] {
        steps.put(&api, name, SMALL);
    }
    api.put_sequence("chain", &["step", "step"]);
    api.put("/triggers/event", &json!({})).expect(200);
    api.put_rule("rule", "event", "ruled");

    // One key serves all three, because its scope is the entity.
    for path in ["/actions/action", "/actions/chain", "/triggers/event"] {
        let first = post(&api, path, "k", &payload);
        let again = post(&api, path, "\"k\"", &payload);
        assert_eq!((first.status, again.status, is_replay(&first), is_replay(&again)), (202, 202, false, true));
        assert_eq!(again.activation_id(), first.activation_id());

        let other = post(&api, path, "k", &json!({ "n": 2 }));
        assert_eq!(other.headers["x-openwhisk-activation-id"], first.activation_id());
        assert!(other.expect(422)["error"].to_string().contains("different payload"));
        assert_eq!(post(&api, path, &"k".repeat(256), &payload).status, 400);
        api.record(&first.activation_id(), TIMEOUT);
    }
    let result = post(&api, "/actions/chain?blocking=true&result=true", "k", &payload).expect(200);
    assert_eq!(result, json!({ "n": 1, "step": true }));
    steps.wait_for_starts("ruled", 1);
    api.record(&steps.starts("ruled")[0], TIMEOUT);
    assert_records(&api, &[("action", 1), ("chain", 1), ("step", 2), ("event", 1), ("ruled", 1)]);

    // Another namespace has keys of its own, and a key outlasts its action.
    let other = Api::new(node.address(), &node.create_user("other"));
    steps.put(&other, "action", SMALL);
    assert!(!is_replay(&post(&other, "/actions/action?blocking=true", "k", &payload)));
    api.delete("/actions/action").expect(200);
    let replay = post(&api, "/actions/action?blocking=true", "k", &payload).expect(200);
    assert_eq!(replay["activationId"], steps.starts("action")[0]);
    assert_eq!(node.metric("whisp_idempotent_requests_total"), 12.0);

    let client = ClientCommand::new(&node);
    for command in [["action", "invoke", "step"], ["trigger", "fire", "event"]] {
        let run = || client.json(&[&command[..], &["--idempotency-key", "cli"]].concat());
        assert_eq!(run(), run());
    }

    let preflight = api.with_header("Access-Control-Request-Headers", "authorization, idempotency-key");
    let allowed = &preflight.request("OPTIONS", "/actions/step", None).unwrap().headers["access-control-allow-headers"];
    assert!(allowed.starts_with("Authorization, ") && allowed.ends_with(", Idempotency-Key"), "{allowed}");
}

#[test]
fn blocking_repeats_share_the_result_even_if_no_record_is_stored() {
    let node = start_node("[activations]\nstore_non_blocking_result_level = \"STORE_FAILURES\"\n");
    let (api, steps) = (node.api(), Steps::new());
    steps.put_held(&api, "held", SMALL);
    let call = |query: &str| post(&api, &format!("/actions/held?blocking=true{query}"), "k", &json!({}));

    let (unfinished, finished) = thread::scope(|scope| {
        let waiting = [scope.spawn(|| call("")), scope.spawn(|| call(""))];
        steps.wait_for_starts("held", 1);
        let unfinished = call("&timeout=1");
        steps.release("held");
        (unfinished, waiting.map(|caller| caller.join().unwrap().expect(200)))
    });
    let id = unfinished.activation_id();
    assert_eq!((unfinished.status, steps.starts("held")), (202, vec![id.clone()]));
    assert_eq!(
        (&finished[0]["activationId"], &finished[0]["response"]["result"]),
        (&json!(id), &json!({ "held": true }))
    );
    assert_eq!([&finished[1], &call("").expect(200)], [&finished[0]; 2]);
    api.get(&format!("/activations/{id}")).expect(404);
}

#[test]
fn a_refused_request_leaves_its_key_free_and_keys_are_bounded() {
    let node = start_node("[activations]\nbacklog = 1\n[idempotency]\nmax_keys = 2\n");
    let (api, steps) = (node.api(), Steps::new());
    let call = |key| post(&api, "/actions/held", key, &json!({}));
    call("a").expect(404);
    steps.put_held(&api, "held", SMALL);
    let first = call("a").activation_id();
    assert!(call("b").expect(429)["error"].to_string().contains("Too many accepted activations"));
    assert_eq!(call("a").activation_id(), first, "a repeat needs no place in the backlog");

    steps.release("held");
    api.record(&first, TIMEOUT);
    let second = call("b");
    assert!(second.status == 202 && !is_replay(&second), "{second:?}");
    api.record(&second.activation_id(), TIMEOUT);
    assert!(call("c").expect(429)["error"].to_string().contains("too many idempotency keys (allowed: 2)"));
    assert_eq!(steps.starts("held"), [first, second.activation_id()]);
}

#[test]
fn a_key_outlasts_the_binding_that_it_was_used_through() {
    let node = start_node("");
    let (api, code) = (node.api(), json!({ "exec": { "kind": "nodejs:20", "code": "echo" } }));
    api.put("/packages/shop", &json!({})).expect(200);
    api.put("/actions/shop/charge", &code).expect(200);
    api.put("/packages/bound", &json!({ "binding": { "namespace": "tester", "name": "shop" } })).expect(200);
    let call = |key| post(&api, "/actions/bound/charge", key, &json!({}));
    let first = call("k").expect(202);
    api.delete("/packages/bound").expect(200);
    assert_eq!(call("k").expect(202), first);
    call("other").expect(404);
}

#[test]
fn an_expired_key_starts_a_new_activation() {
    let node = start_node("[idempotency]\nttl = \"1s\"\n");
    let (api, steps) = (node.api(), Steps::new());
    steps.put(&api, "action", SMALL);
    let call = || post(&api, "/actions/action", "k", &json!({})).activation_id();
    let first = call();
    wait::until(TIMEOUT, "the key to expire", || call() != first);
    steps.wait_for_starts("action", 2);
}

mod cluster {
    use super::*;

    #[test]
    fn a_key_holds_across_concurrent_requests_and_the_loss_of_a_node() {
        let mut cluster = Cluster::start_like(program(), 3, fixture::small_node());
        let apis: Vec<Api> = cluster.nodes.iter().map(TestNode::api).collect();
        let steps = Steps::new();
        steps.put(&apis[0], "raced", SMALL);
        for round in 0..5 {
            let key = &format!("round {round}");
            let ids: BTreeSet<String> = thread::scope(|scope| {
                let call = |api| scope.spawn(move || post_until_confirmed(api, "/actions/raced?blocking=true", key));
                let callers: Vec<_> = apis.iter().cycle().take(9).map(call).collect();
                callers.into_iter().map(|caller| caller.join().unwrap().activation_id()).collect()
            });
            assert_eq!(Vec::from_iter(ids), steps.starts("raced")[round..]);
        }

        // Every node is full, so the keyed activation is still queued when its node is killed.
        steps.put_held(&apis[0], "blocker", LARGE);
        steps.put(&apis[0], "queued", LARGE);
        apis.iter().for_each(|api| drop(api.fire("blocker", &json!({}))));
        steps.wait_for_starts("blocker", 3);
        let id = post_until_confirmed(&apis[0], "/actions/queued", "k").activation_id();
        cluster.nodes[0].kill();
        assert_eq!(post_until_confirmed(&apis[1], "/actions/queued", "k").activation_id(), id);
        steps.release("blocker");
        let record = post_until_confirmed(&apis[2], "/actions/queued?blocking=true", "k").expect(200);
        assert_eq!((&record["activationId"], steps.starts("queued")), (&json!(id), vec![id]));
        cluster.nodes[1..].iter_mut().for_each(TestNode::kill);
    }
}
