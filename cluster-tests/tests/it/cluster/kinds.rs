//! Nodes that do not all run the same kinds, and kinds that stop being available.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, Api, rule_activations},
    cluster::{Cluster, RELAXED},
    gate,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};
use whisp_testkit::cache;

use crate::libraries::{default_runtime, text};

const TIMEOUT: Duration = Duration::from_secs(60);
/// A kind that a node has only if it is mapped.
const RARE: &str = "python:3.99";
const NO_NODE: &str = "No live node runs the kind 'python:3.99'";
const NO_PREWARM: &str = "[containers]\nprewarm = []\n";

/// The default interpreter of `family`.
fn interpreter(family: &str) -> PathBuf {
    text(&default_runtime("/nonexistent".as_ref(), family)["program"]).into()
}

fn mapping(program: &Path) -> String {
    format!("[runtimes.interpreters]\n'{RARE}' = {program:?}\n")
}

/// Stores the action `increment`, of the rare kind. It waits at the gate if its argument `hold` is set.
fn put_increment(api: &Api, options: ActionOptions) {
    let code = "def main(args):\n    if args.get('hold'):\n        gate()\n    return {'n': args['n'] + 1}\n";
    api.put_action("increment", RARE, &format!("{}{code}", gate::PYTHON), options);
}

fn result(mut record: Value) -> Value {
    record["response"]["result"].take()
}

fn warnings(node: &TestNode) -> String {
    node.status()["backend"]["warnings"].to_string()
}

fn restart_with(node: &mut TestNode, config: &str) {
    node.stop();
    node.configure(config);
    node.start_again();
}

/// Three nodes with memory for one container each. Only the last runs the rare kind.
fn mixed_cluster() -> Cluster {
    let config = format!("{RELAXED}{NO_PREWARM}");
    let like = Options { memory: "256MB", config: config.clone(), ..Options::default() };
    let mut cluster = Cluster::start_like(program(), 3, like);
    restart_with(&mut cluster.nodes[2], &(config + &mapping(&interpreter("python"))));
    cluster.settle();
    for node in &cluster.nodes {
        wait::until(TIMEOUT, "the kind to be listed", || node.api().get("//").text.contains(RARE));
    }
    put_increment(&cluster.nodes[0].api(), ActionOptions::default());
    cluster
}

#[test]
fn all_work_goes_to_the_node_that_runs_its_kind() {
    let cluster = mixed_cluster();
    let (api, runner) = (cluster.nodes[0].api(), &cluster.nodes[2]);
    let one = json!({ "n": 1 });
    assert_eq!(result(api.invoke("increment", &one).expect(200)), json!({ "n": 2 }));
    assert_eq!(result(api.record(&api.fire("increment", &one), TIMEOUT)), json!({ "n": 2 }));

    api.put_action("double", "nodejs:default", "const main = ({ n }) => ({ n: 2 * n })", ActionOptions::default());
    api.put_sequence("steps", &["increment", "double", "increment"]);
    assert_eq!(result(api.invoke("steps", &one).expect(200)), json!({ "n": 5 }));
    assert_eq!(result(api.record(&api.fire("steps", &one), TIMEOUT)), json!({ "n": 5 }));

    // A peer knows that its step is part of a web call.
    let code = "def main(args):\n    return {'error': {'statusCode': 401}}\n";
    api.put_action("guard", RARE, code, ActionOptions::default());
    let (exec, web) =
        (json!({ "kind": "sequence", "components": ["/_/guard"] }), json!({ "key": "web-export", "value": true }));
    api.put("/actions/site", &json!({ "exec": exec, "annotations": [web] })).expect(200);
    assert_eq!(api.get("//api/v1/web/tester/default/site").status, 401);
    let total = api.get("/activationstats?name=guard").expect(200)["total"].take();
    assert_eq!([&total["failures"], &total["errors"]], [1, 0]);

    api.put("/triggers/event", &json!({})).expect(200);
    api.put_rule("rule", "event", "increment");
    let fired = rule_activations(&api.record(&api.fire_trigger("event", &one), TIMEOUT));
    assert_eq!(result(api.record(&fired["increment"], TIMEOUT)), json!({ "n": 2 }));
    assert!(!warnings(&cluster.nodes[0]).contains(RARE), "a peer runs it");

    // Neither a full nor a drained node gives the work to one that cannot run it.
    let held = api.fire("increment", &json!({ "n": 1, "hold": true }));
    gate::wait_for(runner, 1);
    runner.command(&["node", "drain", "n3"]);
    let queued = [&api, &runner.api()].map(|api| api.fire("increment", &one));
    gate::open(runner);
    for id in queued.iter().chain([&held]) {
        assert_eq!(result(api.record(id, TIMEOUT)), json!({ "n": 2 }));
    }
    assert_eq!(result(api.invoke("increment", &one).expect(200)), json!({ "n": 2 }));

    // The only capable node can never fit this, so accepted work must end instead of being offered forever.
    put_increment(&api, ActionOptions { memory_mb: Some(512), ..ActionOptions::default() });
    assert_eq!(api.record(&api.fire("increment", &one), TIMEOUT)["response"]["status"], "whisk internal error");
}

#[test]
fn a_missing_kind_is_reported_while_the_stable_version_of_a_canary_has_it() {
    let config = format!("{NO_PREWARM}{}", mapping(&interpreter("python")));
    let mut node = TestNode::start(program(), Options { config, ..Options::default() });
    let action = |kind: &str| {
        let annotations = json!([{ "key": "keep-versions", "value": 5 }]);
        json!({ "exec": { "kind": kind, "code": "def main(args): return args" }, "annotations": annotations })
    };
    // On some hosts the rare kind, as the newest, is `python:default`.
    let installed = default_runtime("/nonexistent".as_ref(), "python");
    for (name, candidate) in [("a", text(&installed["kind"])), ("b", RARE)] {
        node.api().put(&format!("/actions/{name}"), &action(RARE)).expect(200);
        node.api().put(&format!("/actions/{name}?overwrite=true&canary=50"), &action(candidate)).expect(200);
    }

    restart_with(&mut node, NO_PREWARM);
    let both = "python:3.99, the kind of the action tester/a (in the stable version of its canary) and 1 more:";
    wait::until(TIMEOUT, "the warning about both actions", || warnings(&node).contains(both));
    // The stable version stays in the history, but is out of service.
    node.api().post("/canaries/a", &json!({ "decision": "promote" })).expect(200);
    wait::until(TIMEOUT, "the warning about one action", || warnings(&node).contains("of the action tester/b:"));
}

mod slow {
    use super::*;

    #[test]
    fn a_removed_interpreter_affects_only_its_kind_until_the_kind_is_mapped_again() {
        // Not in the temporary directory, which sandboxes cannot see.
        let prefix = tempfile::tempdir_in(cache::root()).expect("a directory");
        let (python, copy) = (interpreter("python"), prefix.path().join("bin/python"));
        fs::create_dir(prefix.path().join("bin")).expect("a directory");
        assert!(
            Command::new("cp").arg("--preserve=mode").args([&python, &copy]).status().expect("cp starts").success()
        );
        let mut node = TestNode::start(program(), Options { config: mapping(&copy), ..Options::default() });
        let (api, one) = (node.api(), json!({ "n": 1 }));
        put_increment(&api, ActionOptions::default());
        assert_eq!(result(api.invoke("increment", &one).expect(200)), json!({ "n": 2 }));

        prefix.close().expect("the interpreter is removed");
        wait::until(TIMEOUT, "the node to notice", || warnings(&node).contains("no live node runs python:3.99"));
        assert!(warnings(&node).contains("bin/python was removed: reinstall it"), "{}", warnings(&node));
        // A new revision needs a new container.
        api.put("/actions/increment?overwrite=true", &json!({})).expect(200);
        assert!(result(api.invoke("increment", &one).expect(502)).to_string().contains(NO_NODE));
        // More cold starts than there are prepared sandboxes.
        for _ in 0..6 {
            api.put_action("other", "python:default", "def main(args): return args", ActionOptions::default());
            assert_eq!(result(api.invoke("other", &one).expect(200)), one);
        }

        restart_with(&mut node, NO_PREWARM);
        let warning = "no live node runs python:3.99, the kind of the action tester/increment: install its runtime";
        wait::until(TIMEOUT, "the warning at start", || node.log().contains(warning));
        let error = result(node.api().record(&node.api().fire("increment", &one), TIMEOUT)).to_string();
        assert!(error.contains(NO_NODE) && error.contains("[runtimes.interpreters]"), "{error}");

        restart_with(&mut node, &mapping(&python));
        assert_eq!(result(node.api().invoke("increment", &one).expect(200)), json!({ "n": 2 }));
        assert!(!warnings(&node).contains(RARE));
    }

    /// Accepts more work on `owner` than it offers to peers at once, behind an activation that holds `runner`'s memory.
    fn backlog(owner: &TestNode, runner: &TestNode) -> Vec<String> {
        owner.api().fire("increment", &json!({ "n": 0, "hold": true }));
        gate::wait_for(runner, 1);
        (0..40).map(|n| owner.api().fire("increment", &json!({ "n": n }))).collect()
    }

    #[track_caller]
    fn assert_completes(api: &Api, backlog: &[String]) {
        for (n, id) in backlog.iter().enumerate() {
            assert_eq!(result(api.record(id, TIMEOUT)), json!({ "n": n + 1 }));
        }
    }

    #[test]
    fn reassigned_work_goes_to_the_node_that_runs_its_kind() {
        let mut cluster = mixed_cluster();
        let backlog = backlog(&cluster.nodes[0], &cluster.nodes[2]);
        cluster.nodes[0].kill();
        let sessions = || cluster.nodes[1].status()["sessions"].as_array().map(Vec::len);
        wait::until(TIMEOUT, "the owner's session to end", || sessions() == Some(2));
        gate::open(&cluster.nodes[2]);
        assert_completes(&cluster.nodes[1].api(), &backlog);
    }

    #[test]
    fn accepted_work_outlasts_a_restart_of_the_only_node_with_its_kind() {
        let mut cluster = mixed_cluster();
        let (api, one) = (cluster.nodes[0].api(), json!({ "n": 1 }));
        let backlog = backlog(&cluster.nodes[0], &cluster.nodes[2]);
        cluster.nodes[2].kill();
        wait::until(TIMEOUT, "the warning", || warnings(&cluster.nodes[0]).contains("no live node runs python:3.99"));
        assert!(result(api.invoke("increment", &one).expect(502)).to_string().contains(NO_NODE));
        cluster.nodes[2].start_again();
        assert_completes(&api, &backlog);

        restart_with(&mut cluster.nodes[2], &format!("{RELAXED}{NO_PREWARM}"));
        assert!(result(api.record(&api.fire("increment", &one), TIMEOUT)).to_string().contains(NO_NODE));
    }

    #[test]
    fn nodes_of_the_previous_release_get_the_work_that_an_upgraded_node_cannot_run() {
        let Some(previous) = std::env::var_os("WHISP_PREVIOUS_BIN").map(PathBuf::from).filter(|path| path.exists())
        else {
            return whisp_testkit::skip("the previous release is not built; run `./dev build --previous`");
        };
        let like = Options { unsafe_no_sandbox: true, config: format!("{RELAXED}{NO_PREWARM}"), ..Options::default() };
        let mut cluster = Cluster::start_like(previous, 3, like);
        let upgraded = &mut cluster.nodes[0];
        upgraded.api().put_action("echo", "nodejs:default", "const main = (args) => args", ActionOptions::default());
        upgraded.stop();
        upgraded.set_program(program());
        upgraded.set_environment(vec![("PATH", "/nonexistent".to_owned())]);
        upgraded.start_again();
        assert!(!upgraded.status()["backend"]["kinds"].to_string().contains("nodejs"));
        for node in &cluster.nodes {
            let (api, one) = (node.api(), json!({ "n": 1 }));
            assert_eq!(result(api.invoke("echo", &one).expect(200)), one);
            assert_eq!(result(api.record(&api.fire("echo", &one), TIMEOUT)), one);
        }
    }
}
