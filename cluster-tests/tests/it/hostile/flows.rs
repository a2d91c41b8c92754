//! Generated requests for triggers, rules, sequences and conductors. Names come from a small pool, so that cycles,
//! dangling references and names of the wrong type are frequent.

use std::{cell::RefCell, collections::BTreeSet};

use cluster_tests::{
    client::{ActionOptions, Api},
    wait,
};
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::{Value, json};

use super::{TIMEOUT, aimed::Aimed, answers, calm, for_all, node, put_actions, requests::json_value, send};

const COLLECTIONS: [&str; 3] = ["actions", "triggers", "rules"];
const COMPOSED: [&str; 4] = ["seq", "nested", "p/seq", "conductor"];

/// The entities that the requests start from. Needs [`put_actions`] first.
pub fn put_flows(api: &Api) {
    api.put_sequence("seq", &["echo", "p/echo"]);
    api.put_sequence("nested", &["seq", "fails"]);
    let annotations = json!([{ "key": "conductor", "value": true }]);
    let options = ActionOptions { annotations: Some(annotations), timeout_ms: Some(300), ..ActionOptions::default() };
    api.put_action("conductor", "nodejs:20", "{}", options);
    api.put("/triggers/t?overwrite=true", &json!({})).expect(200);
    api.put_rule("r", "t", "seq");
    api.post("/rules/r", &json!({ "status": "active" })).expect(200);
}

pub fn request() -> impl Strategy<Value = Aimed> {
    let trigger = || select(vec!["t", "t", "t", "t2", "echo"]).prop_map(|name| format!("triggers/{name}"));
    let rule = || select(vec!["r", "r", "r2", "r3", "t"]).prop_map(|name| format!("rules/{name}"));
    let composed = select(&COMPOSED[..]).prop_map(|name| format!("actions/{name}"));
    let sequence_name = select(vec!["seq", "nested", "p/seq", "t"]).prop_map(|name| format!("actions/{name}"));
    // `t` stays a trigger, so that `put_flows` can always restore its rule.
    let deleted = select(vec!["triggers/t2", "triggers/echo", "rules/r", "rules/r2", "actions/seq"]);
    let overwritten = |path: String| format!("{path}?overwrite=true");

    let components = prop_oneof![
        8 => vec(reference(), 0..4).prop_map(Value::from),
        1 => (reference(), 20..60_usize).prop_map(|(component, count)| vec![component; count].into()),
        1 => json_value(),
    ];
    let sequence =
        components.prop_map(|components| json!({ "exec": { "kind": "sequence", "components": components } }));
    let trigger_body = prop_oneof![
        Just(json!({})),
        json_value().prop_map(|value| json!({ "parameters": [{ "key": "action", "value": value }] })),
        reference().prop_map(|feed| json!({ "annotations": [{ "key": "feed", "value": feed }] })),
        json_value(),
    ];
    let rule_body = (prop_oneof![3 => Just(json!("/_/t")), 1 => Just(json!("/_/t2")), 1 => reference()], reference())
        .prop_map(|(trigger, action)| json!({ "trigger": trigger, "action": action }));
    let status = prop_oneof![2 => Just(json!("active")), 1 => Just(json!("inactive")), 1 => json_value()];
    let invoked = (composed, any::<bool>()).prop_map(|(path, blocking)| format!("{path}?blocking={blocking}"));

    let request = prop_oneof![
        6 => (Just("PUT"), sequence_name.prop_map(overwritten), sequence),
        2 => (Just("PUT"), trigger().prop_map(overwritten), trigger_body),
        5 => (Just("PUT"), rule().prop_map(overwritten), rule_body),
        2 => (Just("POST"), rule(), status.prop_map(|status| json!({ "status": status }))),
        4 => (Just("POST"), trigger(), payload()),
        6 => (Just("POST"), invoked, payload()),
        1 => (Just("DELETE"), deleted.prop_map(str::to_owned), Just(Value::Null)),
    ];
    request.prop_map(|(method, path, body)| Aimed {
        method,
        path: format!("/api/v1/namespaces/_/{path}"),
        content_type: "application/json",
        body: body.to_string().into_bytes(),
    })
}

/// A reference to an entity: usually one that exists, of whatever type.
fn reference() -> impl Strategy<Value = Value> {
    let action = select(vec!["echo", "p/echo", "fails", "list", "exits", "garbage"]);
    let other =
        select(vec!["/_/none", "/_/none/none", "/_/t", "/_/r", "/_/p", "/nobody/a", "/_/a/b/c", "echo", "/", ""]);
    prop_oneof![
        6 => action.prop_map(|name| json!(format!("/_/{name}"))),
        4 => select(&COMPOSED[..]).prop_map(|name| json!(format!("/_/{name}"))),
        2 => other.prop_map(Value::from),
        1 => json_value(),
    ]
}

/// The conductor returns its arguments, so the payload is also its first continuation, and `state` its second.
fn payload() -> impl Strategy<Value = Value> {
    let continuation = (reference(), json_value(), prop_oneof![json_value(), Just(json!({ "action": "conductor" }))]);
    prop_oneof![
        4 => Just(json!({})),
        8 => continuation.prop_map(|(action, params, state)| json!({ "action": action, "params": params, "state": state })),
        2 => json_value(),
        1 => (1_040_000..1_060_000_usize).prop_map(|length| json!({ "large": "x".repeat(length) })),
    ]
}

#[test]
fn a_refused_request_stores_nothing_and_an_accepted_one_gets_a_record() {
    send_flows(10);
}

mod slow {
    #[test]
    fn thousands_of_flow_requests_keep_these_rules() {
        super::send_flows(80);
    }
}

/// Each round starts from working entities, which its 25 requests may break.
fn send_flows(rounds: u64) {
    let node = node("");
    let api = node.api();
    put_actions(&api);
    let stored = || {
        let lists = COLLECTIONS.map(|collection| api.get(&format!("/{collection}?limit=200")).text);
        // Rule statuses are in the triggers, and in no list.
        (lists, ["t", "t2"].map(|name| api.get(&format!("/triggers/{name}")).json()["rules"].clone()))
    };
    let (outcomes, accepted) = (RefCell::new(BTreeSet::new()), RefCell::new(Vec::new()));
    let latest = RefCell::new(stored());
    let check = |request: Aimed| {
        let answers = answers::parse(&send(node.address(), &request.bytes(Some(node.key())))?)?;
        let [answer] = &answers[..] else { return Err(format!("not one response: {answers:?}")) };
        answer.check()?;
        let before = latest.replace(stored());
        if (400..500).contains(&answer.status) && *latest.borrow() != before {
            return Err(format!("something was stored: {answer:?}"));
        }
        let collection = COLLECTIONS.into_iter().find(|collection| request.path.contains(collection));
        outcomes.borrow_mut().insert((request.method, collection.unwrap_or_default(), answer.status));
        accepted.borrow_mut().extend(answer.header("x-openwhisk-activation-id").map(str::to_owned));
        Ok(())
    };
    let requests = request();
    for round in 0..rounds {
        put_flows(&api);
        latest.replace(stored());
        for_all(25, whisp_testkit::seed().wrapping_mul(rounds).wrapping_add(round), &requests, check);
    }
    for id in accepted.into_inner() {
        wait::until(TIMEOUT, &format!("the record of {id}"), || api.get(&format!("/activations/{id}")).status == 200);
    }
    let outcomes = outcomes.into_inner();
    for outcome in [
        ("PUT", "actions", 200),
        ("PUT", "actions", 400),
        ("PUT", "rules", 200),
        ("PUT", "rules", 400),
        ("POST", "actions", 200),
        ("POST", "actions", 202),
        ("POST", "actions", 502),
        ("POST", "triggers", 202),
    ] {
        assert!(outcomes.contains(&outcome), "the requests never produced {outcome:?}: {outcomes:?}");
    }
    calm(&node);
}
