//! Work that gets its parameters at its start keeps the caller's arguments, also those that equalled a parameter.

use std::fs;

use cluster_tests::client::Api;
use serde_json::{Value, json};

use super::fixture::{TIMEOUT, dead_letter, put, redrive, result, start};

fn put_broken(api: &Api) {
    put(api, "pay", json!({ "max": 0 }), json!({ "currency": "EUR", "dry": true, "token": "old", "error": "no" }));
}

fn put_repaired(api: &Api) {
    put(api, "pay", json!({ "max": 0 }), json!({ "currency": "USD", "token": "new" }));
}

fn sent() -> Value {
    json!({ "currency": "EUR", "dry": true, "amount": 5 })
}

#[track_caller]
fn assert_ran_as_sent(api: &Api, id: &str) {
    let expected = json!({ "currency": "EUR", "dry": true, "amount": 5, "token": "new" });
    assert_eq!(result(&api.record(id, TIMEOUT)), expected);
}

pub fn assert_a_dead_letter_keeps_its_arguments(api: &Api) {
    put_broken(api);
    let id = api.fire("pay", &sent());
    assert_eq!(dead_letter(api, &id)["payload"], sent());
    put_repaired(api);
    assert_ran_as_sent(api, &redrive(api, &id));
}

#[test]
fn a_dead_letter_a_step_and_an_ordered_call_keep_arguments_that_equalled_parameters() {
    let (node, directory) = (start(""), tempfile::tempdir().unwrap());
    let (api, gate) = (node.api(), directory.path().join("gate"));
    assert_a_dead_letter_keeps_its_arguments(&api);

    put_broken(&api);
    api.put_sequence("checkout", &["pay"]);
    let step = api.record(&api.fire("checkout", &sent()), TIMEOUT)["logs"][0].take();
    let ordered = api.with_header(protocol::ordering::HEADER, "account");
    ordered.fire("pay", &json!({ "simulate": { "until": gate } }));
    let waiting = ordered.fire("pay", &sent());
    put_repaired(&api);
    fs::write(gate, "").unwrap();
    assert_ran_as_sent(&api, &waiting);
    assert_ran_as_sent(&api, &redrive(&api, step.as_str().unwrap()));
}

mod slow {
    use cluster_tests::{cluster::Cluster, node::program, wait};

    use super::*;
    use crate::retries::fixture::options;

    #[test]
    fn the_peer_that_accepts_a_forwarded_blocking_call_keeps_its_arguments() {
        let (cluster, directory) = (Cluster::start_like(program(), 2, options("")), tempfile::tempdir().unwrap());
        let (api, gate) = (cluster.nodes[0].api(), directory.path().join("gate"));
        put_broken(&api);
        wait::until(TIMEOUT, "gossip to list all nodes", || api.get("//invokers/ready").status == 200);
        cluster.nodes[0].command(&["node", "drain"]);
        let sent = json!({ "currency": "EUR", "simulate": { "until": gate } });
        let id = api.post("/actions/pay?blocking=true&timeout=2000", &sent).activation_id();
        wait::until(TIMEOUT, "the peer to run the call", || cluster.nodes[1].busy("pay") == 1);
        fs::write(gate, "").unwrap();
        assert_eq!(dead_letter(&api, &id)["payload"], sent);
    }
}
