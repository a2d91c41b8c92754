//! Fires and sequences that were answered with 202 outlive their nodes, and no step runs twice.

pub mod fixture;

use std::{slice, thread};

use cluster_tests::{
    chaos::lost_with,
    client::{Api, logs},
    cluster::Cluster,
    node::{Options, TestNode, program},
    wait,
};
use fixture::{Backlog, SMALL, Steps, TIMEOUT, assert_records, time_out};
use rustix::process::Signal;
use serde_json::{Value, json};

/// The components of the sequence `chain`. The test decides when `held` ends.
const CHAIN: &[&str] = &["first", "held", "last"];

fn start_node(options: Options) -> TestNode {
    TestNode::start(program(), Options { name: "n1".to_owned(), ..options })
}

fn start_cluster(options: Options) -> Cluster {
    Cluster::start_like(program(), 3, options)
}

fn put_chain(api: &Api) -> Steps {
    let steps = Steps::new();
    steps.put(api, "first", SMALL);
    steps.put_held(api, "held", SMALL);
    steps.put(api, "last", SMALL);
    api.put_sequence("chain", CHAIN);
    steps
}

/// Waits for the runs `ids` of `chain`, whose inputs were numbered from 0, and asserts that nothing else ran.
#[track_caller]
fn assert_chains_complete(steps: &Steps, api: &Api, ids: &[String]) {
    for (n, id) in ids.iter().enumerate() {
        steps.assert_completes(api, id, CHAIN, &json!({ "n": n }));
    }
    for name in CHAIN {
        assert_eq!(steps.starts(name).len(), ids.len(), "starts of {name}");
    }
    assert_records(api, &["chain", "first", "held", "last"].map(|name| (name, ids.len())));
}

/// Drains the `drained` nodes, and waits until `observer` knows the state of every member.
fn drain(observer: &TestNode, drained: &[&str]) {
    for name in drained {
        observer.command(&["node", "drain", name]);
    }
    wait::eventually(TIMEOUT, "the drain to be known", || {
        let text = observer.command(&["node", "list", "--json"]);
        let members: Vec<Value> = serde_json::from_str(&text).expect("a list");
        let is_known = |member: &Value| {
            let is_drained = drained.iter().any(|name| member["name"] == *name);
            member["api_addr"] != "" && (member["state"] == "draining") == is_drained
        };
        if members.iter().all(is_known) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn queued_fires_and_steps_run_after_a_kill_and_restart() {
    let mut node = start_node(fixture::small_node());
    let (backlog, _) = Backlog::create(slice::from_ref(&node));
    node.kill();
    node.start_again();
    backlog.assert_completes(&node.api());
}

#[test]
fn a_blocking_sequence_that_turned_into_a_202_finishes_with_one_record() {
    let node = start_node(fixture::node());
    let api = node.api();
    let steps = put_chain(&api);
    let id = time_out(&api, "chain", &json!({ "n": 0 }));
    steps.wait_for_starts("held", 1);
    assert_eq!(api.get(&format!("/activations/{id}")).status, 404);
    steps.release("held");
    assert_chains_complete(&steps, &api, &[id]);
}

#[test]
fn a_step_lost_while_running_fails_every_sequence_and_composition_around_it() {
    let mut node = start_node(fixture::node());
    let api = node.api();
    let steps = put_chain(&api);
    api.put_sequence("nested", &["first", "chain", "last"]);
    // This conductor echoes its input, so the caller chooses the component.
    steps.put(&api, "conductor", SMALL);
    let annotations = json!({ "annotations": [{ "key": "conductor", "value": true }] });
    api.put("/actions/conductor?overwrite=true", &annotations).expect(200);

    let flat = api.fire("chain", &json!({}));
    let timed_out = time_out(&api, "chain", &json!({}));
    let nested = api.fire("nested", &json!({}));
    let composition = api.fire("conductor", &json!({ "action": "held" }));
    steps.wait_for_starts("held", 4);
    // A blocking step's record is committed in the background.
    steps.starts("first").iter().for_each(|id| drop(api.record(id, TIMEOUT)));
    node.kill();
    steps.release("held");
    node.start_again();

    // Asserts that `id` was lost after the steps `names`, and returns the id of the last.
    let api = node.api();
    let lost_after = |id: &str, names: &[&str]| {
        let record = api.record(id, TIMEOUT);
        assert_eq!(record["response"]["status"], "whisk internal error", "{record}");
        assert_eq!(record["response"]["result"]["error"], lost_with(0), "{record}");
        assert_eq!(logs(&record).len(), names.len(), "{record}");
        for (step, name) in logs(&record).into_iter().zip(names) {
            let step = api.record(step, TIMEOUT);
            assert_eq!([&step["name"], &step["cause"]], [name, &id], "{step}");
        }
        logs(&record).last().map(|&step| step.to_owned()).unwrap_or_default()
    };
    let inner = lost_after(&nested, &["first", "chain"]);
    for (id, before) in [(flat, "first"), (timed_out, "first"), (inner, "first"), (composition, "conductor")] {
        let step = lost_after(&id, &[before, "held"]);
        lost_after(&step, &[]);
        assert!(steps.starts("held").contains(&step), "{step} is not the step that ran");
    }

    // A sequence accepted now queues behind anything that the restart resumed.
    steps.assert_completes(&api, &api.fire("chain", &json!({})), CHAIN, &json!({}));
    assert_eq!(["first", "held", "last", "conductor"].map(|name| steps.starts(name).len()), [5, 5, 1, 1]);
    // The composition and the run of its conductor have one record each.
    assert_records(&api, &[("chain", 4), ("nested", 1), ("conductor", 2), ("first", 5), ("held", 5), ("last", 1)]);
}

/// Sends SIGTERM to `node` while it runs the middle step of an accepted, a timed-out and a blocking sequence. Returns their ids
/// and the status of the blocking call.
fn stop_during_chains(node: &mut TestNode, steps: &Steps, before_signal: impl FnOnce(&TestNode)) -> ([String; 3], u16) {
    let api = node.api();
    let (accepted, timed_out) = (api.fire("chain", &json!({ "n": 0 })), time_out(&api, "chain", &json!({ "n": 1 })));
    let caller = api.clone();
    let blocking = thread::spawn(move || caller.invoke("chain", &json!({ "n": 2 })));
    steps.wait_for_starts("held", 3);
    assert_eq!(node.busy("held"), 3);
    before_signal(node);
    node.signal(Signal::TERM);
    wait::until(TIMEOUT, "the node to begin stopping", || {
        !api.request("GET", "//ready", None).is_ok_and(|reply| reply.status == 200)
    });
    steps.release("held");
    let reply = blocking.join().expect("the blocking call is answered");
    assert!(node.ended(TIMEOUT).success(), "{}", node.log());
    assert!(!node.log().contains("drain timed out"), "{}", node.log());
    ([accepted, timed_out, reply.activation_id()], reply.status)
}

#[test]
fn a_graceful_stop_of_a_single_node_keeps_sequences_for_its_restart() {
    let mut node = start_node(fixture::node());
    let steps = put_chain(&node.api());
    let (ids, status) = stop_during_chains(&mut node, &steps, |_| {});
    // The node either finishes the blocking call or stores its position.
    assert!(matches!(status, 200 | 202), "{status}");
    node.start_again();
    assert_chains_complete(&steps, &node.api(), &ids);
}

mod cluster {
    use super::*;

    #[test]
    fn queued_fires_and_steps_of_a_killed_node_run_on_the_others() {
        let mut cluster = start_cluster(fixture::small_node());
        let (backlog, owner) = Backlog::create(&cluster.nodes);
        cluster.nodes[owner].kill();
        let api = cluster.nodes[(owner + 1) % 3].api();
        // Only the fence of the killed node can end a blocker, and it reassigns the backlog too.
        wait::until(TIMEOUT, "the killed node to be fenced", || {
            backlog.blockers.iter().any(|id| api.get(&format!("/activations/{id}")).status == 200)
        });
        backlog.assert_completes(&api);
    }

    #[test]
    fn sequences_whose_steps_run_on_peers_survive_the_node_that_answered_202() {
        let mut cluster = start_cluster(fixture::node());
        let entry = cluster.nodes[0].api();
        let steps = put_chain(&entry);
        drain(&cluster.nodes[0], &["n1"]);
        let ids = [entry.fire("chain", &json!({ "n": 0 })), time_out(&entry, "chain", &json!({ "n": 1 }))];
        steps.wait_for_starts("held", 2);
        assert_eq!(cluster.nodes[0].busy("held"), 0, "a drained node forwards its work");

        let fences = |cluster: &Cluster| cluster.nodes[1..].iter().map(|node| node.metric("whisp_fences_total")).sum();
        let before: f64 = fences(&cluster);
        cluster.nodes[0].kill();
        wait::until(TIMEOUT, "all four shards to fence the killed node", || fences(&cluster) >= before + 4.0);
        steps.release("held");
        assert_chains_complete(&steps, &cluster.nodes[1].api(), &ids);
    }

    #[test]
    fn a_graceful_stop_hands_sequences_to_the_other_nodes() {
        let mut cluster = start_cluster(fixture::node());
        let steps = put_chain(&cluster.nodes[0].api());
        drain(&cluster.nodes[0], &["n2", "n3"]);
        let (ids, status) = stop_during_chains(&mut cluster.nodes[0], &steps, |node| {
            for name in ["n2", "n3"] {
                node.command(&["node", "undrain", name]);
            }
            drain(node, &[]);
        });
        assert_eq!(status, 200);
        assert_chains_complete(&steps, &cluster.nodes[1].api(), &ids);
    }
}
