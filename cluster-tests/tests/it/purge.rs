//! `whisp user purge`, and the warning about what a name inherits.

use std::time::Duration;

use cluster_tests::{
    client::{ActionOptions, Api},
    feeds::{TestFeed, dev_options},
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(90);
/// More than one batch.
const FILLERS: usize = 101;

/// Exit code, stdout and stderr.
fn run(node: &TestNode, arguments: &[&str]) -> (i32, String, String) {
    let output = node.try_command(arguments);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
}

/// Creates the user `name` with one or more of everything.
fn populate(node: &TestNode, name: &str) -> Api {
    node.command(&["limits", "set", name, "--maxActionMemory", "300"]);
    let (code, key, warnings) = run(node, &["user", "create", name]);
    assert_eq!((code, warnings.as_str()), (0, ""), "limits for a new name are no inheritance");
    let api = Api::new(node.address(), &key);
    let put = |action: &str, annotation: &str, value: Value| {
        let annotations = Some(json!([{ "key": annotation, "value": value }]));
        api.put_action(action, "nodejs:20", "echo", ActionOptions { annotations, ..ActionOptions::default() });
    };
    api.put("/secrets/TOKEN", &json!({ "value": "hunter2" })).expect(200);
    api.post("/keys", &json!({ "name": "ci", "role": "deployer" })).expect(200);
    api.put("/packages/tools", &json!({})).expect(200);
    (0..2).for_each(|_| put("tools/kept", "keep-versions", json!(3)));
    put("page", "web-export", json!(true));
    crate::gateway::add(&api, "/site", "GET /page", "page", "json").expect(200);
    api.put(&format!("/hosts/{name}"), &json!({ "action": "page" })).expect(200);
    node.command(&["domain", "grant", &format!("{name}.test"), name]);
    TestFeed::as_user(node, &key, "tick", "alarms/alarm").succeeds("CREATE", &json!({ "cron": "0 0 29 2 *" }));

    put("once", "retry", json!({ "max": 0 }));
    let failed = api.fire("once", &json!({ "error": "no" }));
    wait::until(TIMEOUT, "the dead letter", || api.get(&format!("/dead-letters/{failed}")).status == 200);
    put("later", "retry", json!({ "max": 1, "backoff": "1h" }));
    api.record(&api.fire("later", &json!({ "error": "no" })), TIMEOUT);
    api
}

/// What a user sees of the namespace.
fn contents(api: &Api) -> Vec<Value> {
    let paths = ["actions", "packages", "triggers", "rules", "dead-letters", "hosts", "secrets", "keys"];
    paths.map(|path| api.get(&format!("/{path}")).expect(200)).into()
}

/// What a purge without `--yes` prints, once the feed that goes with the deleted user is released.
fn plan(node: &TestNode, name: &str) -> String {
    wait::eventually(TIMEOUT, "the feed's release", || {
        let (code, plan, error) = run(node, &["user", "purge", name]);
        assert!(code == 1 && error.contains("--yes"), "{plan}\n{error}");
        if plan.contains("feed") { Err(plan) } else { Ok(plan) }
    })
}

#[test]
fn a_purge_removes_one_namespace_and_a_reused_name_is_warned() {
    let node = TestNode::start(program(), dev_options());
    let empty = contents(&node.api());
    let [leaver, neighbour] = ["alice", "alice2"].map(|name| populate(&node, name));
    for number in 0..FILLERS {
        leaver.put_action(&format!("a{number}"), "nodejs:20", "echo", ActionOptions::default());
    }
    let neighbours_contents = contents(&neighbour);

    let refused = |name: &str, cause: &str| {
        let (code, out, error) = run(&node, &["user", "purge", name, "--yes"]);
        assert!(code == 1 && out.is_empty() && error.contains(cause), "{name}: {out}{error}");
    };
    refused("whisk.system", "built-in packages");
    ["_", "", "alice/tools", "a&namespace=b#"].into_iter().for_each(|name| refused(name, "is not valid"));
    refused("alice", "still has a user");
    node.command(&["user", "block", "alice"]);
    refused("alice", "still has a user");
    node.command(&["user", "delete", "alice"]);

    let inventory = "1 dead letter, 1 earlier version, 1 host label, 1 limit setting, 1 package, \
                     1 rule, 1 secret, 1 team setting, 1 trigger, 1 unfinished activation";
    assert!(plan(&node, "alice").contains(inventory), "{}", plan(&node, "alice"));

    let (code, created, warnings) = run(&node, &["user", "create", "alice", "--json"]);
    let members = serde_json::from_str::<Value>(&created).unwrap().as_object().unwrap().len();
    assert_eq!((code, members), (0, 2), "{created}");
    for part in [
        "106 actions",
        inventory,
        "`whisp user purge alice`",
        "activation records: deleted within 8 days",
        "usage totals",
    ] {
        assert!(warnings.contains(part), "{part:?} is not in {warnings}");
    }
    assert_eq!(run(&node, &["user", "create", "colleague", "-n", "alice"]).2, "", "the namespace is in use");
    node.command(&["user", "delete", "alice"]);
    node.command(&["user", "delete", "colleague"]);

    let purged: Value = serde_json::from_str(&node.command(&["user", "purge", "alice", "--yes", "--json"])).unwrap();
    assert_eq!(purged["removed"]["actions"], 106, "{purged}");
    assert_eq!(
        node.command(&["user", "purge", "alice"]),
        "The namespace alice has nothing to purge\nKept, and inherited by a later user of the name:\n  \
         4 activation records: deleted within 8 days (activations.retention)\n  usage totals: deleted within 1108 days"
    );

    let (_, key, warnings) = run(&node, &["user", "create", "alice"]);
    assert!(warnings.lines().count() == 1 && warnings.contains("no purge removes: 4 activation records"), "{warnings}");
    let successor = Api::new(node.address(), &key);
    assert_eq!(contents(&successor), empty);
    assert_eq!(run(&node, &["limits", "get", "alice"]).0, 1);
    successor.put("/hosts/alice", &json!({ "action": "page" })).expect(200);

    assert_eq!(contents(&neighbour), neighbours_contents);
    assert!(node.command(&["domain", "list"]).contains("alice2.test"));
    node.command(&["user", "delete", "alice2"]);
    let plan = plan(&node, "alice2");
    assert!(plan.contains(": 5 actions") && plan.contains(inventory), "{plan}");
}
