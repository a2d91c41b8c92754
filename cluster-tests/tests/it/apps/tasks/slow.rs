use std::fs::File;

use cluster_tests::{
    background::Background,
    cluster::{Cluster, RELAXED},
    rollouts,
};
use rustix::process::Signal;

use super::*;

const IGNORES_SIGTERM: &str = "trap 'echo ignored' TERM; echo ready; while :; do sleep 0.1; done";

fn start(config: &str, app: &Value) -> (TestNode, Api, ClientCommand) {
    let node = TestNode::start(program(), Options { config: config.to_owned(), ..Options::default() });
    let (api, user) = (node.api(), ClientCommand::new(&node));
    apps::deploy(&api, "shop", app);
    (node, api, user)
}

/// Three nodes, of which the first is drained, so that it passes its tasks on.
fn start_cluster() -> Cluster {
    let cluster = Cluster::start_like(program(), 3, Options { config: RELAXED.to_owned(), ..Options::default() });
    apps::deploy(&cluster.nodes[0].api(), "shop", &shop("one", json!({})));
    cluster.drain(0);
    cluster
}

fn node_of(cluster: &Cluster, task: &Value) -> usize {
    let index = cluster.nodes.iter().position(|node| node.runs() && node.status()["node"] == task["node"]).unwrap();
    assert_ne!(index, 0, "the drained node runs {task}");
    index
}

fn newest(api: &Api) -> Value {
    api.get("/tasks?app=shop").expect(200)[0].take()
}

#[test]
fn a_task_has_its_own_time_limit_and_is_billed_for_its_time() {
    let mut app = shop("one", json!({ "stopGraceMs": 2000 }));
    app["limits"] = json!({ "timeout": 1000 });
    let (_node, api, user) = start("", &app);
    let long = run(&user, &["--", "sleep 2; echo done"]);
    assert_eq!((long.code, long.stdout.as_str(), long.stderr.as_str()), (0, "done\n", ""));
    assert_eq!(newest(&api)["timeoutMs"], 3_600_000);
    let usage = api.get("/usage").expect(200);
    assert!(usage["total"]["durationMs"].as_u64() >= Some(2000), "{usage}");

    let killed = run(&user, &["--timeout", "3s", "--", IGNORES_SIGTERM]);
    assert_eq!((killed.code, killed.stdout.as_str()), (124, "ready\nignored\n"), "{killed:#?}");
    let task = newest(&api);
    assert_eq!((&task["state"], &task["exitCode"]), (&json!("timed-out"), &json!(137)));
}

#[test]
fn a_cancelled_task_stays_unfinished_and_keeps_its_output_during_its_grace() {
    let (_node, api, _user) = start("", &shop("one", json!({ "stopGraceMs": 7000 })));
    let id = start_task(&api, IGNORES_SIGTERM, 0);
    assert!(api.post(&format!("/activations/{id}/cancel"), &json!({})).status < 300);
    assert_eq!(wait_for_state(&api, &id, "cancelled")["exitCode"], 137);
    let record = api.record(&id, TIMEOUT);
    assert!(record["duration"].as_u64() >= Some(7000) && record["logs"].to_string().contains("ignored"), "{record}");
}

#[test]
fn retries_end_in_a_dead_letter_that_a_deployer_redrives_in_the_fixed_version() {
    let (node, api, user) = start("", &shop("broken", json!({})));
    let failed = run(&user, &["--retries", "1", "--", "echo $V; test $V = fixed || exit 3"]);
    assert_eq!((failed.code, failed.stdout.as_str()), (3, "broken\n"), "{failed:#?}");
    let letter = api.get("/dead-letters").expect(200)[0].take();
    assert_eq!((&letter["attempts"], &letter["payload"]["process"]), (&json!(2), &json!("run")));

    apps::deploy(&api, "shop", &shop("fixed", json!({})));
    let redrive = format!("/dead-letters/{}/redrive", letter["activationId"].as_str().unwrap());
    let with_role = |role| Api::new(node.address(), &api.create_key(role, role));
    with_role("invoker").post(&redrive, &json!({})).expect(403);
    let id = with_role("deployer").post(&redrive, &json!({})).activation_id();
    assert_eq!(user.ok(&["app", "attach", "shop", &id]), "fixed\n");
    let entry = api.get("/audit").expect(200)[0].take();
    assert!(entry["key"] == "deployer" && entry["changes"].to_string().contains(&id), "{entry}");
}

#[test]
fn a_release_passes_a_long_task_and_has_an_outcome_without_stored_records() {
    let (node, api, user) = start("", &shop("one", json!({})));
    node.command(&["limits", "set", "tester", "--storeActivations", "false"]);
    let long = start_task(&api, UNTIL_STOPPED, 0);
    for (command, state) in [("exit 3", "failed"), ("echo migrated", "succeeded")] {
        rollouts::begin(&api, "shop", &shop("two", json!({ "release": command })));
        rollouts::wait_for_state(&api, "shop", state);
    }
    let releases = user.json(&["app", "tasks", "shop", "--process", "release"]);
    assert_eq!(releases.as_array().unwrap().iter().map(|task| &task["exitCode"]).collect::<Vec<_>>(), [0, 3]);
    assert_eq!(api.record(releases[0]["id"].as_str().unwrap(), TIMEOUT)["logs"], json!([]));
    assert_eq!(run(&user, &["--", "echo $V"]).stdout, "two\n");

    // The task has outlived its version, but does not outlive its app.
    wait_for_state(&api, &long, "running");
    api.delete("/actions/shop").expect(200);
    api.put("/actions/shop", &shop("another", json!({}))).expect(200);
    assert!(wait_for_state(&api, &long, "failed")["error"].to_string().contains("its app was deleted"));
}

#[test]
fn a_task_outlives_its_client_and_counts_toward_the_limits_but_ends_with_its_user() {
    let (node, api, user) = start("", &shop("one", json!({})));
    let mut client = Background::start(&mut user.command(&["app", "run", "shop", "--", UNTIL_STOPPED]));
    client.wait_for("ready");
    assert_eq!(client.end_with(Signal::INT).code(), Some(130));
    let id = newest(&api)["id"].as_str().unwrap().to_owned();
    assert!(client.output().contains(&format!("whisp app cancel shop {id}")), "{}", client.output());

    node.command(&["limits", "set", "tester", "--concurrentInvocations", "1"]);
    assert!(run(&user, &["--", "true"]).stderr.contains("Too many concurrent requests"));
    let stranger = Api::new(node.address(), &node.create_user("other"));
    stranger.get(&format!("/tasks/{id}/output")).expect(404);

    assert_eq!(node.busy("shop"), 1);
    node.command(&["user", "block", "tester"]);
    wait::until(TIMEOUT, "the command to stop", || node.busy("shop") == 0);
    node.command(&["user", "unblock", "tester"]);
    assert!(wait_for_state(&api, &id, "failed")["error"].to_string().contains("blocked"));
}

#[test]
fn wrong_requests_start_nothing_and_a_repeated_one_starts_one_task() {
    let (_node, api, user) = start("", &shop("one", json!({})));
    api.put_action("plain", "nodejs:default", "function main() {}", Default::default());
    for (member, value, status) in [
        ("command", json!(" "), 400),
        ("command", json!("x".repeat(4097)), 400),
        ("timeoutMs", json!(0), 400),
        ("timeoutMs", json!(86_400_001), 400),
        ("retries", json!(101), 400),
        ("process", json!("release"), 400),
        ("app", json!("plain"), 400),
        ("app", json!("/tester/shop"), 400),
        ("app", json!("absent"), 404),
    ] {
        let mut body = json!({ "app": "shop", "command": "true" });
        body[member] = value;
        assert_eq!(api.post("/tasks", &body).status, status, "{body}");
    }
    let keyed = api.with_header("Idempotency-Key", "once");
    let [first, second] =
        [(); 2].map(|()| keyed.post("/tasks", &json!({ "app": "shop", "command": "true" })).expect(202));
    assert_eq!(first, second);
    assert_eq!(user.json(&["app", "tasks", "shop"]).as_array().unwrap().len(), 1);

    let input = File::open(user.write("input", "data")).unwrap();
    let piped = user.command(&["app", "run", "shop", "--", "cat"]).stdin(input).output().unwrap();
    let is_refused = String::from_utf8_lossy(&piped.stderr).contains("stdin does not reach a task");
    assert!(is_refused && !piped.status.success(), "{piped:?}");
    assert_eq!(user.json(&["app", "tasks", "shop"]).as_array().unwrap().len(), 1);

    // The input of a loop is not meant for the commands in it.
    let template = user.command(&[]);
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", r#"printf 'a\nb\n' | while read -r name; do "$0" app run shop -- echo "$name"; done"#]);
    shell.arg(template.get_program()).envs(template.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let looped = shell.output().unwrap();
    assert_eq!(looped.stdout, b"a\nb\n", "{looped:?}");
}

#[test]
fn a_shutdown_sends_sigterm_in_time_and_records_the_interruption() {
    let (mut node, api, _user) = start("drain_timeout = \"8s\"\n", &shop("one", json!({})));
    let (polite, stubborn) = (start_task(&api, UNTIL_STOPPED, 1), start_task(&api, IGNORES_SIGTERM, 0));
    node.stop();
    node.start_again();
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let interrupted = wait_for_state(&api, &polite, "interrupted");
    assert_eq!(interrupted["exitCode"], 0);
    wait_for_state(&api, interrupted["nextAttempt"].as_str().unwrap(), "running");

    // The output now comes from the record.
    let attached = user.run(&["app", "attach", "shop", &stubborn]);
    assert_eq!((attached.code, attached.stdout.as_str()), (137, "ready\nignored\n"), "{attached:#?}");
    assert!(attached.stderr.contains("its node shut down"), "{attached:#?}");
    node.kill();
}

#[test]
fn any_node_passes_on_all_output_and_a_drain_names_and_awaits_a_task() {
    let cluster = start_cluster();
    let (api, user) = (cluster.nodes[0].api(), ClientCommand::new(&cluster.nodes[0]));
    // More than the node buffers, than a record holds, and than the app's log takes in this time.
    let flood = r"seq 200000 >&2; head -c 20000000 /dev/zero; printf '\377\r\nend'";
    let output = user.command(&["app", "run", "shop", "--", flood]).output().unwrap();
    assert_eq!((output.status.code(), output.stdout.len()), (Some(0), 20_000_006));
    assert!(output.stdout.ends_with(b"\0\xff\r\nend"));
    assert!(output.stderr == (1..=200_000).map(|n| n.to_string() + "\n").collect::<String>().as_bytes());
    node_of(&cluster, &newest(&api));

    let id = run(&user, &["--detach", "--", UNTIL_STOPPED]).stdout.trim().to_owned();
    wait::until(TIMEOUT, "output", || api.get(&format!("/tasks/{id}/output")).expect(200)["offset"] != 0);
    let name = format!("n{}", node_of(&cluster, &newest(&api)) + 1);
    let waited = cluster.nodes[0].try_command(&["node", "drain", &name, "--wait", "--timeout", "3"]);
    let said = String::from_utf8_lossy(&waited.stderr);
    assert!(!waited.status.success() && said.contains(&format!("task {id} (run of tester/shop)")), "{said}");
    wait_for_state(&api, &id, "running");
    user.ok(&["app", "cancel", "shop", &id]);
    cluster.nodes[0].command(&["node", "drain", &name, "--wait"]);
}

#[test]
fn the_exact_stdout_passes_between_nodes_only_for_its_key() {
    let cluster = start_cluster();
    let (api, user) = (cluster.nodes[0].api(), ClientCommand::new(&cluster.nodes[0]));
    api.put("/secrets/DB_USER", &json!({ "value": "shop" })).expect(200);
    let mut app = shop("one", json!({}));
    annotate(&mut app, "whisp-secrets", json!(["DB_USER"]));
    apps::deploy(&api, "shop", &app);

    let dump = run(&user, &["--", "yes work$DB_USER | head -n 300000; echo as $DB_USER >&2; printf '***'"]);
    assert_eq!((dump.code, dump.stderr.as_str()), (0, "as ***\n"));
    assert!(dump.stdout == "workshop\n".repeat(300_000) + "***");
    let task = newest(&api);
    node_of(&cluster, &task);
    let key = api.create_key("other", "deployer");
    let other = user.run(&["app", "attach", "shop", task["id"].as_str().unwrap(), "--auth", &key]);
    assert!(other.code == 125 && other.stdout == "work***\n".repeat(300_000) + "***", "{}", other.stderr);
}

#[test]
fn a_task_on_a_killed_node_is_lost_and_runs_again_only_with_retries() {
    let mut cluster = start_cluster();
    let (api, user) = (cluster.nodes[0].api(), ClientCommand::new(&cluster.nodes[0]));
    cluster.drain(2);
    let mut client = Background::start(&mut user.command(&["app", "run", "shop", "--", UNTIL_STOPPED]));
    client.wait_for("ready");
    let once = newest(&api);
    let retried = start_task(&api, UNTIL_STOPPED, 1);
    assert_eq!([node_of(&cluster, &once), node_of(&cluster, &newest(&api))], [1, 1]);
    cluster.nodes[2].command(&["node", "undrain"]);
    cluster.nodes[1].kill();

    assert_eq!(client.wait().code(), Some(125));
    assert!(client.output().contains("The node 'n2' was lost"), "{}", client.output());
    assert_eq!(wait_for_state(&api, once["id"].as_str().unwrap(), "lost")["nextAttempt"], Value::Null);
    let second = wait_for_state(&api, &retried, "lost")["nextAttempt"].take();
    wait_for_state(&api, second.as_str().unwrap(), "running");

    cluster.nodes[1].start_again();
    cluster.settle();
    user.ok(&["app", "cancel", "shop", &retried]);
    wait_for_state(&api, second.as_str().unwrap(), "cancelled");
    assert_eq!(user.json(&["app", "tasks", "shop"]).as_array().unwrap().len(), 3);
    assert_eq!(cluster.nodes[0].different_copies(), Vec::<Value>::new());
}
