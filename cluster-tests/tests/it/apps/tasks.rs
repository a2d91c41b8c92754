//! Tasks: `whisp app run`, and what happens to a command that outlasts its client, its app or its node.

mod slow;

use cluster_tests::{
    apps::{self, TIMEOUT},
    client::{Api, annotation, logs},
    client_command::{ClientCommand, Finished},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

/// Runs until SIGTERM, and then exits with 0.
const UNTIL_STOPPED: &str = "trap 'echo stopping; exit 0' TERM; echo ready; while :; do sleep 0.1; done";

/// An app with the variable `V` and the annotation `whisp-processes`.
fn shop(version: &str, processes: Value) -> Value {
    let mut app = apps::server(&[("V", version)]);
    annotate(&mut app, "whisp-processes", processes);
    app
}

fn annotate(app: &mut Value, key: &str, value: Value) {
    app["annotations"].as_array_mut().unwrap().push(json!({ "key": key, "value": value }));
}

fn run(user: &ClientCommand, arguments: &[&str]) -> Finished {
    user.run(&[&["app", "run", "shop"], arguments].concat())
}

/// Starts a task, and returns its id once it has written something.
#[track_caller]
fn start_task(api: &Api, command: &str, retries: u32) -> String {
    let accepted = api.post("/tasks", &json!({ "app": "shop", "command": command, "retries": retries })).expect(202);
    let id = accepted["id"].as_str().unwrap().to_owned();
    wait::until(TIMEOUT, "output", || api.get(&format!("/tasks/{id}/output")).expect(200)["offset"] != 0);
    id
}

#[track_caller]
fn wait_for_state(api: &Api, id: &str, state: &str) -> Value {
    wait::eventually(TIMEOUT, state, || {
        let task = api.get(&format!("/tasks/{id}")).json();
        if task["state"] == state { Ok(task) } else { Err(task) }
    })
}

#[test]
fn a_command_runs_in_its_app_beside_a_long_task_that_is_then_cancelled() {
    let node = TestNode::start(program(), Options::default());
    let (api, user) = (node.api(), ClientCommand::new(&node));
    api.put("/secrets/PASSWORD", &json!({ "value": "hunter22" })).expect(200);
    let mut app = shop("one", json!({}));
    annotate(&mut app, "whisp-secrets", json!(["PASSWORD"]));
    app["limits"] = json!({ "instances": 1 });
    apps::deploy(&api, "shop", &app);
    let long = start_task(&api, UNTIL_STOPPED, 2);

    let script = r#"cat; ls app.js; printf '<%s>' "$@"; echo $V $PASSWORD ${#PASSWORD} >&2; exit 7"#;
    let failed = run(&user, &["--", "sh", "-c", script, "sh", "a  b", "", "it's $V", "*"]);
    assert_eq!((failed.code, failed.stdout.as_str()), (7, "app.js\n<a  b><><it's $V><*>"), "{failed:#?}");
    assert!(failed.stderr.starts_with("one *** 8\n"), "{failed:#?}");

    let tasks = user.json(&["app", "tasks", "shop"]);
    assert_eq!([&tasks[0]["state"], &tasks[1]["state"], &tasks[1]["version"]], ["running", "failed", "0.0.1"]);
    let id = tasks[1]["id"].as_str().unwrap();
    let record = api.record(id, TIMEOUT);
    assert_eq!(annotation(&record, "exitCode"), Some(&json!(7)));
    assert!(logs(&record).iter().any(|line| line.ends_with("stderr: one *** 8")), "{record}");
    assert_eq!(api.get("/audit").expect(200)[0]["changes"], json!([format!("run task {id} in tester/shop: sh")]));
    assert!(run(&user, &["--", "forum"]).stderr.contains("needs its path"));

    user.ok(&["app", "cancel", "shop", &long]);
    assert_eq!(wait_for_state(&api, &long, "cancelled")["nextAttempt"], Value::Null);
    let attached = user.run(&["app", "attach", "shop", &long]);
    assert_eq!((attached.code, attached.stdout.as_str()), (125, "ready\nstopping\n"), "{attached:#?}");
}

#[test]
fn only_deployers_read_the_command_of_a_task() {
    let node = TestNode::start(program(), Options::default());
    let api = node.api();
    apps::deploy(&api, "shop", &shop("one", json!({})));
    let id = start_task(&api, "PASSWORD=hunter22 echo ready; exit 1", 0);
    api.record(&id, TIMEOUT);
    let keys =
        ["viewer", "invoker", "deployer"].map(|role| (role, Api::new(node.address(), &api.create_key(role, role))));
    for path in [
        "/tasks?app=shop".to_owned(),
        format!("/tasks/{id}"),
        format!("/tasks/{id}/output"),
        "/activations".to_owned(),
        "/activations?docs=true".to_owned(),
        format!("/activations/{id}"),
        "/activationsearch".to_owned(),
        format!("/lookup?id={id}"),
    ] {
        for (role, reader) in &keys {
            let shown = reader.get(&path).expect(200).to_string();
            assert_eq!(shown.contains("hunter22"), *role == "deployer", "{role} {path}: {shown}");
        }
    }
}

#[test]
fn only_the_key_that_started_a_task_gets_its_exact_stdout() {
    let node = TestNode::start(program(), Options::default());
    let (api, user) = (node.api(), ClientCommand::new(&node));
    api.put("/secrets/DB_USER", &json!({ "value": "shop" })).expect(200);
    let mut app = shop("one", json!({}));
    annotate(&mut app, "whisp-secrets", json!(["DB_USER"]));
    apps::deploy(&api, "shop", &app);

    let dump = run(&user, &["--", "echo work$DB_USER ticket; echo as $DB_USER >&2; printf $DB_USER"]);
    assert_eq!((dump.code, dump.stdout.as_str(), dump.stderr.as_str()), (0, "workshop ticket\nshop", "as ***\n"));
    let tasks = user.json(&["app", "tasks", "shop"]);
    let id = tasks[0]["id"].as_str().unwrap();
    assert_eq!(user.ok(&["app", "attach", "shop", id]), dump.stdout);

    for stored in [api.record(id, TIMEOUT).to_string(), user.ok(&["app", "logs", "shop"])] {
        assert!(stored.contains("work*** ticket") && !stored.contains("workshop"), "{stored}");
    }
    for role in ["viewer", "deployer"] {
        let other = user.run(&["app", "attach", "shop", id, "--auth", &api.create_key(role, role)]);
        assert_eq!((other.code, other.stdout.as_str()), (125, "work*** ticket\n***"), "{other:#?}");
        assert!(other.stderr.contains("the output is not exact"), "{other:#?}");
    }

    // It exceeds the node's buffer.
    let large = run(&user, &["--", "yes work$DB_USER | head -n 1200000"]);
    assert!(large.code == 0 && large.stdout == "workshop\n".repeat(1_200_000), "{}", large.stderr);
}

#[test]
fn a_file_gets_only_the_stdout_of_the_last_attempt() {
    let node = TestNode::start(program(), Options::default());
    let (api, user) = (node.api(), ClientCommand::new(&node));
    apps::deploy(&api, "shop", &shop("one", json!({})));
    let failed = run(&user, &["--retries", "1", "--", "echo $__OW_ACTIVATION_ID; echo tried >&2; exit 3"]);
    let tasks = user.json(&["app", "tasks", "shop"]);
    let [last, first] = [0, 1].map(|index| tasks[index]["id"].as_str().unwrap());
    assert_eq!((failed.code, failed.stdout.trim()), (3, last), "{failed:#?}");
    assert_eq!(failed.stderr.matches("tried\n").count(), 2, "{failed:#?}");
    assert_eq!(user.run(&["app", "attach", "shop", first]).stdout, failed.stdout);
}
