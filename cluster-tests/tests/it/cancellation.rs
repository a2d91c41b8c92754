//! Queued and running activations are listed and cancelled through any node.

use std::thread;

use cluster_tests::{
    client::{ActionOptions, Api, Reply, annotation, logs},
    client_command::ClientCommand,
    cluster::Cluster,
    gate,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

use crate::flows::fixture::{self, LARGE, SMALL, Steps, TIMEOUT, assert_records};

fn start_node(options: Options) -> TestNode {
    TestNode::start(program(), options)
}

/// Waits until the action `name` has exactly one active activation, in `state`, and returns its item.
#[track_caller]
fn wait_for(api: &Api, name: &str, state: &str) -> Value {
    wait::eventually(TIMEOUT, &format!("{name} to be {state}"), || {
        let listed = api.get(&format!("/active-activations?name={name}")).json();
        match listed.as_array().map(Vec::as_slice) {
            Some([item]) if item["state"] == state => Ok(item.clone()),
            _ => Err(listed),
        }
    })
}

fn id_of(item: &Value) -> &str {
    item["activationId"].as_str().expect("an activation id")
}

fn request_cancel(api: &Api, id: &str) -> Reply {
    api.post(&format!("/activations/{id}/cancel"), &json!({}))
}

/// Cancels `id` and returns the record. On a busy machine the confirmation can take longer than the request waits.
#[track_caller]
fn cancel(api: &Api, id: &str, recorded_as: &str) -> Value {
    let reply = request_cancel(api, id);
    assert!(matches!(reply.status, 200 | 202), "{reply:?}");
    if reply.status == 200 {
        assert_eq!(reply.json(), json!({ "activationId": recorded_as, "confirmed": true }));
        api.get(&format!("/activations/{recorded_as}")).expect(200);
    }
    let record = api.record(recorded_as, TIMEOUT);
    assert_cancelled(&record);
    record
}

#[track_caller]
fn assert_cancelled(record: &Value) {
    assert_eq!(record["response"]["status"], "action developer error", "{record}");
    assert_eq!(record["response"]["result"], json!({ "error": "The activation was cancelled." }));
    assert_eq!(annotation(record, "cancelled"), Some(&json!(true)), "{record}");
}

/// Makes a blocking call of `name` through `caller`, and cancels it through `canceller` once it is in `state`.
#[track_caller]
fn cancel_blocking(caller: &Api, canceller: &Api, name: &str, state: &str, ready: impl FnOnce()) -> Value {
    thread::scope(|scope| {
        let call = scope.spawn(|| caller.post(&format!("/actions/{name}?blocking=true"), &json!({})));
        ready();
        let item = wait_for(canceller, name, state);
        let record = cancel(canceller, id_of(&item), id_of(&item));
        let answer = call.join().unwrap().expect(502);
        assert_eq!((&answer["activationId"], &answer["response"]), (&record["activationId"], &record["response"]));
        record
    })
}

#[track_caller]
fn assert_idle(api: &Api) {
    wait::eventually(TIMEOUT, "no activation to be active", || {
        let listed = api.get("/active-activations").json();
        if listed == json!([]) { Ok(()) } else { Err(listed) }
    });
}

#[test]
fn queued_and_running_calls_end_in_one_record_each() {
    let node = start_node(fixture::small_node());
    let (api, steps) = (node.api(), Steps::new());
    steps.put_held(&api, "blocker", LARGE);
    steps.put(&api, "queued", LARGE);
    let blocker = api.fire("blocker", &json!({}));
    steps.wait_for_starts("blocker", 1);
    assert!(wait_for(&api, "blocker", "running")["start"].is_u64());

    let queued = api.fire("queued", &json!({}));
    let ids = |query: &str| -> Vec<String> {
        let listed = api.get(&format!("/active-activations{query}")).expect(200);
        listed.as_array().unwrap().iter().map(|item| id_of(item).to_owned()).collect()
    };
    assert_eq!(ids(""), [blocker.as_str(), &queued]);
    assert_eq!((ids("?limit=1"), ids("?skip=1")), (vec![blocker.clone()], vec![queued.clone()]));
    assert_eq!(api.get("/active-activations?count=true").expect(200), json!({ "activations": 2 }));
    let table = ClientCommand::new(&node).ok(&["activation", "active"]);
    assert!(table.contains(&format!("{blocker} running blocker\n")) && table.contains(&format!("{queued} queued ")));

    let stranger = Api::new(node.address(), &node.create_user("stranger"));
    assert_eq!(stranger.get("/active-activations").expect(200), json!([]));
    for id in [&blocker, &queued] {
        request_cancel(&stranger, id).expect(404);
    }

    assert_eq!(cancel(&api, &queued, &queued)["duration"], 0);
    request_cancel(&api, &queued).expect(200);
    request_cancel(&stranger, &queued).expect(404);
    cancel_blocking(&api, &api, "queued", "queued", || {});
    cancel(&api, &blocker, &blocker);

    // This needs the blocker's memory, and is the first run of its action.
    let finished = api.invoke_to_record("queued", &json!({}));
    assert_eq!(steps.starts("queued"), [id_of(&finished)]);
    request_cancel(&api, id_of(&finished)).expect(409);
    request_cancel(&api, "nonsense").expect(400);
    assert_idle(&api);
    assert_records(&api, &[("blocker", 1), ("queued", 3)]);
}

#[test]
fn cancelled_flows_start_no_further_step_and_cancelled_work_is_not_retried() {
    let node = start_node(fixture::node());
    let (api, steps) = (node.api(), Steps::new());
    steps.put_held(&api, "held", SMALL);
    steps.put(&api, "last", SMALL);
    api.put_sequence("inner", &["held", "last"]);
    api.put_sequence("chain", &["inner", "last"]);
    // This conductor would call `held` again whatever its result.
    let answer =
        |status, body| json!({ "run": { "then": { "answer": { "status": status, "body": body } } } }).to_string();
    let annotated = |key: &str, value: Value| ActionOptions {
        annotations: Some(json!([{ "key": key, "value": value }])),
        ..ActionOptions::default()
    };
    let conductor = answer(200, json!({ "action": "held" }));
    api.put_action("loop", "nodejs:20", &conductor, annotated("conductor", json!(true)));

    let mut starts = 0;
    for name in ["chain", "loop"] {
        let id = api.fire(name, &json!({}));
        steps.wait_for_starts("held", starts + 1);
        let item = wait_for(&api, name, "running");
        assert_eq!((id_of(&item), &item["current"]["name"]), (id.as_str(), &json!("held")));
        cancel(&api, id_of(&item["current"]), &id);
        assert_cancelled(&api.record(id_of(&item["current"]), TIMEOUT));

        starts += 2;
        cancel_blocking(&api, &api, name, "running", || steps.wait_for_starts("held", starts));
    }
    assert_idle(&api);
    assert_eq!((steps.starts("held").len(), steps.starts("last").len()), (starts, 0));

    let retry = || annotated("retry", json!({ "max": 3, "backoff": "5m" }));
    api.put_action("failing", "nodejs:20", &answer(200, json!({ "error": "no" })), retry());
    let first = api.fire("failing", &json!({}));
    let item = wait_for(&api, "failing", "backoff");
    assert!(id_of(&item) == first && item["due"].as_u64() > item["created"].as_u64(), "{item}");
    cancel(&api, &first, id_of(&item["current"]));
    assert_eq!(request_cancel(&api, &first).expect(200)["activationId"], item["current"]["activationId"]);

    api.put_action("hanging", "nodejs:20", &json!({ "run": { "then": "hang" } }).to_string(), retry());
    let hanging = api.fire("hanging", &json!({}));
    wait_for(&api, "hanging", "running");
    cancel(&api, &hanging, &hanging);
    assert_idle(&api);
    assert_eq!(api.get("/dead-letters").expect(200), json!([]));
}

#[test]
fn a_cancelled_process_is_stopped_once_its_container_has_no_other_activation() {
    let node = start_node(Options { backend: "process", ..fixture::node() });
    let api = node.api();
    let code = format!("{}async function main() {{ console.log('begun'); await gate(); return {{}} }}", gate::NODEJS);
    api.put_action("alone", "nodejs:20", &code, ActionOptions::default());
    let record = cancel_blocking(&api, &api, "alone", "running", || gate::wait_for(&node, 1));
    assert!(logs(&record)[0].ends_with("stdout: begun"), "{record}");
    gate::wait_for(&node, 0);

    let shared = json!({ "exec": { "kind": "nodejs:20", "code": code }, "limits": { "concurrency": 2 } });
    api.put("/actions/shared", &shared).expect(200);
    let cancelled = api.fire("shared", &json!({}));
    gate::wait_for(&node, 1);
    let neighbour = api.fire("shared", &json!({}));
    gate::wait_for(&node, 2);
    assert_eq!(node.busy("shared"), 1, "both are in one container");
    cancel(&api, &cancelled, &cancelled);
    gate::open(&node);
    assert_eq!(api.record(&neighbour, TIMEOUT)["response"]["status"], "success");
    assert_cancelled(&api.record(&cancelled, TIMEOUT));
}

mod cluster {
    use super::*;

    #[test]
    fn forwarded_calls_and_accepted_flows_are_cancelled_through_another_node() {
        let mut cluster = Cluster::start_like(program(), 3, fixture::small_node());
        let apis: Vec<Api> = cluster.nodes.iter().map(TestNode::api).collect();
        let steps = Steps::new();
        steps.put_held(&apis[0], "held", LARGE);
        steps.put(&apis[0], "last", LARGE);
        apis[0].put_sequence("chain", &["held", "last"]);
        for node in &cluster.nodes {
            wait::until(TIMEOUT, "gossip to list all nodes", || node.metric("whisp_gossip_members") == 2.0);
        }

        // A drained node forwards its calls, so each of the three nodes cancels a call that it may know nothing about.
        cluster.drain(0);
        for (n, name) in ["held", "chain", "chain"].into_iter().enumerate() {
            cancel_blocking(&apis[0], &apis[n], name, "running", || {
                steps.wait_for_starts("held", n + 1);
                assert_eq!(cluster.nodes[0].busy("held"), 0, "the call was forwarded");
            });
        }

        let running = [1, 2].map(|n| apis[n].fire("chain", &json!({})));
        steps.wait_for_starts("held", 5);
        let lists = || apis.iter().map(|api| api.get("/active-activations?count=true").json()).collect::<Vec<_>>();
        assert_eq!(lists(), vec![json!({ "activations": 2 }); 3]);
        running.iter().for_each(|id| drop(cancel(&apis[0], id, id)));
        apis.iter().for_each(assert_idle);
        assert_eq!(steps.starts("last"), [""; 0]);
        steps.starts("held").iter().for_each(|id| assert_cancelled(&apis[1].record(id, TIMEOUT)));
        assert_records(&apis[1], &[("held", 5), ("chain", 4)]);
        assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);
        cluster.nodes.iter_mut().for_each(TestNode::kill);
    }
}
