//! Work without retries keeps its input, and each function has its own share of the dead letters.

use std::fs;

use cluster_tests::{
    client::{Api, annotation, logs},
    client_command::ClientCommand,
    wait,
};
use serde_json::{Value, json};

use super::fixture::{TIMEOUT, dead_letter, put, put_failing, redrive, result, start};

fn customers(letters: &Value) -> Vec<&str> {
    let letters = letters.as_array().unwrap().iter();
    let mut customers: Vec<&str> = letters.map(|it| it["payload"]["customer"].as_str().unwrap_or("(large)")).collect();
    customers.sort_unstable();
    customers
}

#[test]
fn failed_jobs_are_selected_by_function_time_and_text() {
    let node = start("");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    put(&api, "load", json!(null), json!({}));
    put_failing(&api, "bill", json!(null));
    put_failing(&api, "mail", json!(null));
    api.put_sequence("order", &["load", "bill"]);
    let fail = |name: &str, arguments: Value| api.record(&api.fire(name, &arguments), TIMEOUT);
    let first = fail("bill", json!({ "customer": "acme" }));
    let first = dead_letter(&api, annotation(&first, "deadLetter").unwrap().as_str().unwrap());
    assert_eq!(
        json!([first["payload"], first["attempts"], first["expires"]]),
        json!([{ "customer": "acme" }, 1, true])
    );
    fail("order", json!({ "customer": "Müller & Co" }));
    fail("mail", json!({ "customer": "initech" }));
    fail("mail", json!({ "customer": "acme", "text": "x".repeat(9000) }));

    // Whoever waits for the result still has the input.
    api.invoke_to_record("bill", &json!({ "customer": "blocking" }));
    for (header, name) in
        [("Idempotency-Key", "bill"), ("Idempotency-Key", "order"), (protocol::ordering::HEADER, "order")]
    {
        api.with_header(header, "k").invoke(name, &json!({ "customer": "blocking" })).expect(502);
    }

    let list = |flags: &[&str]| user.json(&[&["dlq", "list"], flags].concat());
    let failed = first["failed"].to_string();
    assert_eq!(customers(&list(&[])), ["(large)", "Müller & Co", "acme", "initech"]);
    assert_eq!(customers(&list(&["--action", "bill"])), ["Müller & Co", "acme"]);
    assert_eq!(customers(&list(&["--action", "order"])), ["Müller & Co"]);
    assert_eq!(customers(&list(&["--search", "ACME"])), ["(large)", "acme"]);
    assert_eq!(customers(&list(&["--search", "müller &"])), ["Müller & Co"]);
    assert_eq!(customers(&list(&["--since", &failed, "--until", &failed, "--action", "bill"])), ["acme"]);
    assert_eq!(list(&["--until", "1h"]), json!([]));
    assert_eq!(
        Api::new(node.address(), &node.create_user("other")).get("/dead-letters?search=acme").expect(200),
        json!([])
    );

    for query in ["search=", "name=", "action=mail", "since=today"] {
        api.delete(&format!("/dead-letters?{query}")).expect(400);
    }
    assert_eq!(user.json(&["dlq", "purge", "--action", "mail", "--search", "acme"]), json!({ "purged": 1 }));
    put(&api, "bill", json!(null), json!({ "fixed": true }));
    let redriven = user.json(&["dlq", "redrive", "--action", "order"]);
    let flow = api.record(redriven[0]["activationId"].as_str().unwrap(), TIMEOUT);
    assert_eq!(result(&flow), json!({ "customer": "Müller & Co", "fixed": true }));
    assert_eq!(customers(&list(&[])), ["acme", "initech"]);
}

#[test]
fn a_job_that_is_lost_with_its_node_or_lacks_its_step_keeps_its_input() {
    let (mut node, folder) = (start(""), tempfile::tempdir().unwrap());
    let (api, gate, runs) = (node.api(), folder.path().join("gate"), folder.path().join("runs"));
    put(&api, "first", json!(null), json!({}));
    put(&api, "second", json!(null), json!({}));
    api.put_sequence("both", &["first", "second"]);
    api.delete("/actions/second").expect(200);
    let flow = api.record(&api.fire("both", &json!({ "n": 1 })), TIMEOUT);
    // The container is warm, so the call starts with its acceptance.
    let arguments = json!({ "simulate": { "until": gate, "noted_in": runs } });
    let lost = api.fire("first", &arguments);
    wait::until(TIMEOUT, "the call to run", || runs.exists());
    node.kill();
    fs::write(&gate, "").unwrap();
    node.start_again();

    let api = node.api();
    let letter = dead_letter(&api, &lost);
    assert_eq!([&letter["status"], &letter["payload"]], [&json!("whisk internal error"), &arguments]);
    assert_eq!(fs::read_to_string(&runs).unwrap().lines().count(), 1, "it has run again by itself");
    assert_eq!(result(&api.record(&redrive(&api, &lost), TIMEOUT)), arguments);

    put(&api, "second", json!(null), json!({ "second": true }));
    assert_eq!(result(&api.record(&redrive(&api, logs(&flow)[1]), TIMEOUT)), json!({ "n": 1, "second": true }));
}

#[test]
fn a_full_share_drops_the_inputs_of_its_function_and_stops_nothing() {
    let node = start("[dead_letters]\nmax_count = 2\n");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    put_failing(&api, "noisy", json!(null));
    put_failing(&api, "quiet", json!({ "max": 0 }));
    let records: Vec<Value> = (0..5).map(|n| api.record(&api.fire("noisy", &json!({ "n": n })), TIMEOUT)).collect();
    assert_eq!(annotation(&records[4], "droppedLetters"), Some(&json!(3)));
    dead_letter(&api, &api.fire("quiet", &json!({})));

    let count = api.get("/dead-letters?count=true").expect(200);
    assert_eq!(json!([count["count"], count["expiring"], count["full"]]), json!([3, 2, false]));
    let incidents = api.get("/incidents").expect(200).to_string();
    assert!(incidents.contains("inputs are lost (3 so far)"), "{incidents}");
    let listed = user.run(&["dlq", "list"]);
    assert!(listed.stderr.contains("noisy has lost the input of 3 failed calls"), "{listed:?}");
}
