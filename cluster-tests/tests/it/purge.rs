//! `whisp user purge`, and what the next user of a name gets.

pub(crate) mod containers;
mod references;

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
    api.record(&keyed_call(&api), TIMEOUT);
    api.get(&format!("//api/{name}/site/page")).expect(200);
    wait::until(TIMEOUT, "the gateway's usage", || api.get("/apilogs").expect(200) != json!([]));
    api
}

/// Returns the activation's id.
fn keyed_call(api: &Api) -> String {
    api.with_header("Idempotency-Key", "once").fire("page", &json!({}))
}

/// What a user sees of the namespace.
fn contents(api: &Api) -> Vec<Value> {
    let paths = ["actions", "packages", "triggers", "rules", "dead-letters", "hosts", "secrets", "keys"];
    let get = |path| api.get(&format!("/{path}")).expect(200);
    let totals = ["usage", "apiusage"].map(|path| get(path).get("total").unwrap().clone());
    paths.into_iter().chain(["activations", "activations?count=true", "apilogs"]).map(get).chain(totals).collect()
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
fn a_purge_removes_one_namespace_and_its_name_is_refused_until_then() {
    let mut node = TestNode::start(program(), dev_options());
    let empty = contents(&node.api());
    let [leaver, neighbour] = ["alice", "alice2"].map(|name| populate(&node, name));
    for number in 0..FILLERS {
        leaver.put_action(&format!("a{number}"), "nodejs:20", "echo", ActionOptions::default());
    }
    let [leavers_id, neighbours_id] = [&leaver, &neighbour].map(keyed_call);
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
    node.command(&["user", "delete", "alice", "--force"]);

    let inventory = "1 dead letter, 1 earlier version, 1 gateway usage day, 1 host label, 1 idempotency key, \
                     1 limit setting, 1 package, 1 rule, 1 secret, 1 team setting, 1 trigger, \
                     1 unfinished activation";
    assert!(plan(&node, "alice").contains(inventory), "{}", plan(&node, "alice"));

    for creation in [&["user", "create", "alice"][..], &["user", "create", "colleague", "-n", "alice"]] {
        let (code, key, error) = run(&node, creation);
        assert_eq!((code, key.as_str()), (1, ""), "{error}");
        for part in ["106 actions", inventory, "`whisp user purge alice`", "--inherit"] {
            assert!(error.contains(part), "{part:?} is not in {error}");
        }
    }
    assert_eq!(run(&node, &["user", "list", "alice"]).0, 1, "a refused user exists");

    let (code, created, warnings) = run(&node, &["user", "create", "alice", "--inherit", "--json"]);
    let members = serde_json::from_str::<Value>(&created).unwrap().as_object().unwrap().len();
    assert_eq!((code, members), (0, 2), "{created}");
    for part in ["106 actions", inventory, "activation records", " usage day"] {
        assert!(warnings.contains(part), "{part:?} is not in {warnings}");
    }
    let (_, key, warnings) = run(&node, &["user", "create", "colleague", "-n", "alice"]);
    assert_eq!(warnings, "", "the namespace is in use");
    node.command(&["user", "delete", "alice", "--force"]);
    let (code, _, error) = run(&node, &["user", "create", "alice"]);
    assert!(code == 1 && error.contains("`--namespace alice`"), "a stranger joins the colleague: {error}");
    // The node buffers the usage of this call, both as an activation and as a gateway call.
    node.command(&["limits", "set", "alice", "--storeActivations", "false"]);
    let colleague = Api::new(node.address(), &key);
    crate::gateway::add(&colleague, "/site", "GET /page", "page", "json").expect(200);
    colleague.get("//api/alice/site/page").expect(200);
    node.command(&["user", "delete", "colleague", "--force"]);

    let purged: Value = serde_json::from_str(&node.command(&["user", "purge", "alice", "--yes", "--json"])).unwrap();
    assert_eq!((&purged["removed"]["actions"], &purged["kept"]), (&json!(106), &json!([])), "{purged}");
    // A shutdown commits whatever is still buffered.
    node.stop();
    node.start_again();
    assert_eq!(node.command(&["user", "purge", "alice"]), "The namespace alice has nothing to purge");

    let (_, key, warnings) = run(&node, &["user", "create", "alice"]);
    assert_eq!(warnings, "");
    let successor = Api::new(node.address(), &key);
    assert_eq!(contents(&successor), empty);
    assert_eq!(run(&node, &["limits", "get", "alice"]).0, 1);
    successor.put("/hosts/alice", &json!({ "action": "page" })).expect(200);
    assert_eq!(successor.get(&format!("/activations/{leavers_id}")).status, 404);
    successor.put_action("page", "nodejs:20", "echo", ActionOptions::default());
    assert_ne!(keyed_call(&successor), leavers_id);

    assert_eq!(keyed_call(&neighbour), neighbours_id);
    assert_eq!(contents(&neighbour), neighbours_contents);
    assert!(node.command(&["domain", "list"]).contains("alice2.test"));
    node.command(&["user", "delete", "alice2", "--force"]);
    let plan = plan(&node, "alice2");
    assert!(plan.contains(": 5 actions") && plan.contains(inventory), "{plan}");
}

mod slow {
    use cluster_tests::{
        apps::{self, Visitor},
        archive::Zip,
        cluster::{Cluster, RELAXED},
        node::Options,
    };

    use super::*;

    const SERVER: &str = "console.log('needle of ' + process.env.__OW_NAMESPACE + '.');
        require('http').createServer((_, response) => response.end()).listen(process.env.PORT);";
    /// More than one batch.
    const RECORDS: usize = 300;

    fn has_log_file(node: &TestNode, namespace: &str) -> bool {
        let mut files = std::fs::read_dir(node.data_dir().join("logs")).unwrap();
        files.any(|file| std::fs::read_to_string(file.unwrap().path()).unwrap().contains(&format!("of {namespace}.")))
    }

    #[test]
    fn a_node_that_is_down_is_reported_and_replicas_agree_after_a_purge() {
        let options = Options { config: format!("containers.prewarm = []\n{RELAXED}"), ..Options::default() };
        let mut cluster = Cluster::start_like(program(), 3, options);
        let holder = |cluster: &Cluster, name| cluster.nodes.iter().position(|node| has_log_file(node, name));
        let files = Zip::default().file("app.js", 0o644, SERVER);
        let app = apps::definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js" }));
        let [leaver, neighbour] = ["alice", "alice2"].map(|name| {
            let api = Api::new(cluster.nodes[0].address(), &cluster.nodes[0].create_user(name));
            apps::deploy(&api, name, &app);
            cluster.nodes.iter().for_each(|node| assert_eq!(Visitor::new(node.address(), name).get("/").status(), 200));
            wait::until(TIMEOUT, "the app's log", || holder(&cluster, name).is_some());
            let code = "function main({ lines }) { while (lines-- > 0) console.log('x'.repeat(1000)); return {} }";
            api.put_action("page", "nodejs:default", code, ActionOptions::default());
            api.record(&keyed_call(&api), TIMEOUT);
            // A log of several parts.
            api.invoke_to_record("page", &json!({ "lines": 700 }));
            api
        });
        (0..RECORDS).for_each(|_| drop(leaver.invoke("page", &json!({})).expect(200)));
        let neighbours_records = neighbour.all_records();
        cluster.nodes[0].command(&["user", "delete", "alice"]);

        let down = holder(&cluster, "alice").unwrap();
        let (up, missing) = ((down + 1) % 3, format!("node 'n{}'", down + 1));
        cluster.nodes[down].stop();
        let (code, out, error) = run(&cluster.nodes[up], &["user", "purge", "alice", "--yes"]);
        assert!(out.contains("activation records") && out.contains("2 app statistics"), "{out}\n{error}");
        assert!(code == 1 && error.contains("incomplete") && error.contains(&missing), "{error}");
        // The marker of the purge keeps that node's logs from the next user.
        cluster.nodes[up].create_user("alice");
        cluster.nodes[up].command(&["user", "delete", "alice"]);

        cluster.nodes[down].start_again();
        cluster.settle();
        let node = &cluster.nodes[up];
        wait::until(TIMEOUT, "the node to delete the log", || holder(&cluster, "alice").is_none());
        assert_eq!(node.command(&["user", "purge", "alice", "--yes"]), "The namespace alice has nothing to purge");
        assert_eq!(node.different_copies(), [Value::Null; 0]);
        assert_eq!(["alice", "alice2"].map(|name| holder(&cluster, name).is_some()), [false, true]);
        assert!(neighbour.all_records() == neighbours_records);
        let (_, key, warnings) = run(node, &["user", "create", "alice"]);
        let successor = Api::new(node.address(), &key);
        assert_eq!((contents(&successor), warnings.as_str()), (contents(&node.api()), ""));
        let finds = |api: &Api| api.get("/logsearch?q=needle").expect(200).to_string().contains("needle of");
        assert_eq!([&successor, &neighbour].map(finds), [false, true]);
    }
}
