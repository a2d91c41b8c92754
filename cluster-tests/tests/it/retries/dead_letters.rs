//! The list of dead letters: its limit, its pages, what it shows, and `whisp dlq`.

use cluster_tests::{
    client::Api,
    client_command::ClientCommand,
    feeds::{HANDLER, TestFeed},
    wait,
};
use serde_json::{Value, json};

use super::fixture::{TIMEOUT, dead_letter, put, put_failing, redrive, result, start};

fn ids(letters: &Value) -> Vec<&str> {
    letters.as_array().unwrap().iter().map(|letter| letter["activationId"].as_str().unwrap()).collect()
}

#[test]
fn a_full_share_refuses_the_work_of_its_function_and_pauses_its_feeds() {
    let node = start("[dead_letters]\nmax_count = 1\n");
    let api = node.api();
    let feed = TestFeed::new(&node, "tick", "alarms/alarm");
    put(&api, HANDLER, json!({ "max": 0 }), json!({}));
    put(&api, "plain", json!(null), json!({}));
    api.put_sequence("flow", &["plain", HANDLER]);
    let letter = api.fire(HANDLER, &json!({ "error": "no" }));
    dead_letter(&api, &letter);
    // A flow has a share of its own, which its steps fill. The first succeeds, and makes the second fail.
    let answer = json!({ "status": 200, "body": { "simulate": { "then": "exit" } } });
    put(&api, "other", json!({ "max": 0 }), json!({}));
    api.put_sequence("flow-of-other", &["other"]);
    api.record(&api.fire("flow", &json!({ "simulate": { "then": { "answer": answer } } })), TIMEOUT);

    for path in [&format!("/actions/{HANDLER}"), "/actions/flow", "/triggers/tick"] {
        let refusal = api.post(path, &json!({})).expect(429);
        assert!(refusal["error"].to_string().contains("too many dead letters (count: 1 of 1"), "{path}: {refusal}");
    }
    api.put_sequence("plain-flow", &["plain", "plain"]);
    api.put("/triggers/plain-event", &json!({})).expect(200);
    api.put_rule("to-plain-flow", "plain-event", "plain-flow");
    api.post("/triggers/plain-event", &json!({})).expect(202);
    for name in ["plain", "plain-flow", "other", "flow-of-other"] {
        assert_eq!(api.record(&api.fire(name, &json!({})), TIMEOUT)["response"]["success"], true);
    }
    api.invoke(HANDLER, &json!({})).expect(200);
    assert_eq!(api.get("/dead-letters?count=true").expect(200)["full"], true);
    let metrics = ["whisp_dead_letters", "whisp_dead_letter_full_namespaces", "whisp_dead_letter_refusals_total"];
    assert_eq!(metrics.map(|name| node.metric(name)), [2.0, 1.0, 3.0]);

    feed.succeeds("CREATE", &json!({ "cron": "* * * * * *", "maxTriggers": 1 }));
    let status = feed.wait_for_state("paused");
    assert!(status.to_string().contains("too many dead letters"), "{status}");
    assert_eq!(feed.records().len(), 0);
    api.delete(&format!("/dead-letters/{letter}")).expect(200);
    feed.wait_for_fires(1);
}

#[test]
fn dead_letters_show_no_stored_secret() {
    const SECRET: &str = "kQ7vX2m9LpTz4RwB";
    let node =
        start("[parameter_storage]\ncurrent = \"aes-128\"\nkeys = { \"aes-128\" = \"BwcHBwcHBwcHBwcHBwcHBw==\" }\n");
    let api = node.api().with_header("X-Private", SECRET);
    put(&api, "charge", json!({ "max": 0 }), json!({ "error": "declined", "password": SECRET }));
    api.put_sequence("flow", &["charge"]);
    api.put("/triggers/sale", &json!({})).expect(200);
    api.put_rule("to-action", "sale", "charge");
    api.put_rule("to-flow", "sale", "flow");
    let annotations = json!([{ "key": "feed", "value": true }]);
    api.put("/actions/feed", &json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": annotations }))
        .expect(200);
    put_failing(&api, "feed", json!({ "max": 0 }));

    let direct = api.fire("charge", &json!({ "n": 1 }));
    api.fire_trigger("sale", &json!({ "n": 2 }));
    let sealed = api.fire("feed", &json!({ "authKey": SECRET, "n": 3 }));
    let letters = wait::eventually(TIMEOUT, "four dead letters", || match api.get("/dead-letters").expect(200) {
        letters if ids(&letters).len() == 4 => Ok(letters),
        letters => Err(letters),
    });
    let shown: Vec<Value> = ids(&letters).into_iter().map(|id| dead_letter(&api, id)).collect();
    assert_eq!(letters, json!(shown));
    assert!(!letters.to_string().contains(SECRET) && !letters.to_string().contains("__ow_headers"), "{letters}");
    assert_eq!(dead_letter(&api, &sealed)["payload"], json!({ "n": 3 }));

    // The secrets still reach the action.
    put(&api, "charge", json!(null), json!({ "password": SECRET }));
    put(&api, "feed", json!(null), json!({}));
    assert_eq!(result(&api.record(&redrive(&api, &direct), TIMEOUT)), json!({ "n": 1, "password": SECRET }));
    assert_eq!(result(&api.record(&redrive(&api, &sealed), TIMEOUT)), json!({ "authKey": SECRET, "n": 3 }));
}

#[test]
fn a_redrive_needs_an_action_that_the_namespace_may_still_invoke() {
    let node = start("");
    let (owner, user) = (node.api(), Api::new(node.address(), &node.create_user("customer")));
    owner.put("/packages/shop", &json!({ "publish": true })).expect(200);
    put_failing(&owner, "shop/charge", json!({ "max": 0 }));
    let id = user.post("//api/v1/namespaces/tester/actions/shop/charge", &json!({})).activation_id();
    let (letter, path) = (dead_letter(&user, &id), format!("/dead-letters/{id}/redrive"));
    owner.post(&path, &json!({})).expect(404);
    assert_eq!(owner.delete("/dead-letters").expect(200), json!({ "purged": 0 }));

    owner.put("/packages/shop?overwrite=true", &json!({ "publish": false })).expect(200);
    user.post(&path, &json!({})).expect(403);
    owner.put("/packages/shop?overwrite=true", &json!({ "publish": true })).expect(200);
    owner.delete("/actions/shop/charge").expect(200);
    user.post(&path, &json!({})).expect(409);
    assert_eq!(dead_letter(&user, &id), letter);
}

#[test]
fn the_client_lists_shows_redrives_and_purges_more_than_a_page() {
    const COUNT: usize = 205;
    let node = start("");
    let (api, client) = (node.api(), ClientCommand::new(&node));
    put(&api, "charge", json!({ "max": 0 }), json!({ "error": "\u{1b}[2J" }));
    let text = "x".repeat(9000);
    let large = api.fire("charge", &json!({ "text": text }));
    let mut sent: Vec<String> = (1..COUNT).map(|n| api.fire("charge", &json!({ "n": n }))).collect();
    let (redriven, purged) = (sent[0].clone(), sent[1].clone());
    sent.push(large.clone());
    sent.sort();
    wait::until(TIMEOUT, "all dead letters", || api.get("/dead-letters?count=true").expect(200)["count"] == COUNT);

    let letters = client.json(&["dlq", "list"]);
    assert_eq!(ids(&letters), sent);
    assert_eq!(ids(&client.json(&["dlq", "list", "--after", &sent[1], "--limit", "201"])), sent[2..203]);
    let table = client.ok(&["dlq", "list", "-l", "1"]);
    assert!(table.contains(&sent[0]) && table.ends_with("tester/charge  1         \\u{1b}[2J\n"), "{table}");
    assert_eq!(letters[sent.binary_search(&large).unwrap()]["payloadOmitted"], "large");
    assert_eq!(client.json(&["dlq", "show", &large])["payload"], json!({ "text": text }));
    for query in ["limit=-1", "after=x", "count=maybe"] {
        api.get(&format!("/dead-letters?{query}")).expect(400);
    }

    put(&api, "charge", json!(null), json!({}));
    assert_eq!(client.ok(&["dlq", "purge", &purged]), format!("ok: purged {purged}\n"));
    let partly = client.run(&["dlq", "redrive", &purged, &redriven, "--json"]);
    assert!(partly.code == 148 && partly.stderr.contains(&purged), "{partly:?}");
    let new = serde_json::from_str::<Value>(&partly.stdout).unwrap()[0]["activationId"].take();
    assert_eq!(result(&api.record(new.as_str().unwrap(), TIMEOUT)), json!({ "n": 1 }));

    for arguments in [&["dlq", "purge"][..], &["dlq", "purge", "."], &["dlq", "purge", ""]] {
        assert_ne!(client.run(arguments).code, 0, "{arguments:?}");
    }
    assert_eq!(client.json(&["dlq", "purge", "--all"]), json!({ "purged": COUNT - 2 }));
    assert_eq!(client.json(&["dlq", "list"]), json!([]));
}
