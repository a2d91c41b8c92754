//! The audit trail, as owners and operators see it.

use cluster_tests::{
    client::{ActionOptions, Api},
    client_command::ClientCommand,
    feeds::{TestFeed, dev_options},
    node::{TestNode, program},
};
use serde_json::{Value, json};

const PASSWORD: &str = "correct-horse-battery-staple-0123";

/// Oldest first.
fn lines(entries: &Value) -> Vec<String> {
    let line = |entry: &Value| {
        let [who, key, from, request] =
            ["who", "key", "from", "request"].map(|name| entry[name].as_str().unwrap_or("-"));
        let changes: Vec<_> = entry["changes"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
        format!("{who} {key} {from} {request}: {}", changes.join(", "))
    };
    entries.as_array().unwrap().iter().rev().map(line).collect()
}

#[test]
fn changes_are_attributed_without_their_values() {
    let node = TestNode::start(program(), dev_options());
    let (whisp, other) = (ClientCommand::new(&node), Api::new(node.address(), &node.create_user("tester2")));
    let key = whisp.ok(&["key", "create", "ci", "--role", "deployer"]).trim().to_owned();
    let ci = Api::new(node.address(), &key);
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    ci.put_action("page", "nodejs:20", "echo", ActionOptions { annotations, ..ActionOptions::default() });
    ci.put("/secrets/DB", &json!({ "value": PASSWORD })).expect(200);
    ci.put("/packages/p", &json!({ "parameters": [{ "key": "password", "value": PASSWORD }] })).expect(200);
    ci.put("/packages/p", &json!({})).expect(409);
    ci.invoke("page", &json!({})).expect(200);
    crate::gateway::add(&ci, "/site", "GET /page", "page", "json").expect(200);
    TestFeed::as_user(&node, &key, "hook", "webhook/receive").succeeds("CREATE", &json!({ "token": PASSWORD }));
    ci.delete("/packages/p").expect(200);
    ci.get("/audit").expect(403);
    whisp.ok(&["key", "revoke", "ci"]);
    other.put("/packages/theirs", &json!({})).expect(200);
    node.command(&["user", "block", "tester2"]);

    let trail = whisp.json(&["audit", "--json"]);
    assert_eq!(
        lines(&trail),
        [
            "user:tester - 127.0.0.1 POST keys: set key tester/ci",
            "user:tester ci 127.0.0.1 PUT actions/page: set action tester/page",
            "user:tester ci 127.0.0.1 PUT secrets/DB: set secret tester/DB",
            "user:tester ci 127.0.0.1 PUT packages/p: set package tester/p",
            "user:tester ci 127.0.0.1 POST apimgmt/createApi: set API tester/site",
            "user:tester ci 127.0.0.1 PUT triggers/hook: set trigger tester/hook",
            "user:tester ci 127.0.0.1 PUT actions/feed-handler: set action tester/feed-handler",
            "user:tester ci 127.0.0.1 PUT rules/hook-rule: set trigger tester/hook, set rule tester/hook-rule",
            // Its first write only reserves the feed's release.
            "user:tester ci invocation CREATE webhook/receive: ",
            "user:tester ci invocation CREATE webhook/receive: set feed tester/hook",
            "user:tester ci 127.0.0.1 DELETE packages/p: delete entity tester/p",
            "user:tester - 127.0.0.1 DELETE keys/ci: delete key tester/ci",
        ]
    );
    let before = trail[1]["id"].to_string();
    assert_eq!(whisp.json(&["audit", "--json", "--limit", "2", "--before", &before]), json!([trail[2], trail[3]]));
    let table = whisp.ok(&["audit", "--limit", "2"]);
    assert!(table.contains("DELETE keys/ci") && table.trim_end().ends_with(&format!("--before {before}")), "{table}");
    for query in ["limit=0", "limit=1001", "before=x", "before="] {
        node.api().get(&format!("/audit?{query}")).expect(400);
    }

    let as_operator = |arguments: &[&str]| -> Value {
        serde_json::from_str(&node.command(&[&["cluster", "audit", "--json"], arguments].concat())).unwrap()
    };
    assert_eq!(as_operator(&["tester"]), trail);
    let uid = rustix::process::geteuid().as_raw();
    let blocked =
        format!(r#"uid:{uid} - socket POST /users/block {{"blocked":true,"subject":"tester2"}}: set user tester2"#);
    let operators = lines(&as_operator(&["--operators"]));
    assert!(
        operators.last() == Some(&blocked) && operators.iter().all(|line| line.starts_with("uid:")),
        "{operators:?}"
    );
    let all = as_operator(&[]);
    assert_eq!([&all[0]["namespace"], &all[1]["namespace"]], [&Value::Null, &json!("tester2")]);
    for secret in [PASSWORD, key.split_once(':').unwrap().1, node.key().split_once(':').unwrap().1] {
        assert!(!all.to_string().contains(secret), "{all}");
    }

    node.command(&["user", "delete", "tester2"]);
    assert_eq!(lines(&as_operator(&["tester2"])).len(), 1);
    node.command(&["user", "purge", "tester2", "--yes"]);
    assert_eq!([as_operator(&["tester2"]), as_operator(&["tester"])], [json!([]), trail]);
    assert!(lines(&as_operator(&["--limit", "1"]))[0].contains("/users/purge"));
}
