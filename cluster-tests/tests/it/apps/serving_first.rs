//! An app keeps answering beside its background work, on the default memory of a 1 GB server.

use cluster_tests::{
    apps::{self, TIMEOUT, Visitor, deploy},
    client::Api,
    node::{Options, TestNode, program},
    wait, workers,
};
use rustix::process::Signal;
use serde_json::{Value, json};

const IDLE: &str = "exec sleep 3600";

fn start(processes: Value) -> (TestNode, Api, Visitor) {
    let options = Options { memory: "576MB", config: "containers.prewarm = []\n".to_owned(), ..Options::default() };
    let node = TestNode::start(program(), options);
    let (api, visitor) = (node.api(), Visitor::new(node.address(), "shop"));
    deploy(&api, "shop", &shop(processes));
    api.put("/scales/shop", &json!({ "workers": { "worker": 1 } })).expect(200);
    workers::wait_until_settled(&api, "shop", 1);
    (node, api, visitor)
}

fn shop(mut processes: Value) -> Value {
    processes["workers"] = json!({ "worker": IDLE });
    let mut app = apps::server(&[]);
    app["annotations"].as_array_mut().unwrap().push(json!({ "key": "whisp-processes", "value": processes }));
    app
}

/// Returns the task's ID once it runs.
fn start_task(api: &Api) -> String {
    let task = api.post("/tasks", &json!({ "app": "shop", "command": format!("echo ready; {IDLE}") })).expect(202);
    let id = task["id"].as_str().unwrap().to_owned();
    wait::until(TIMEOUT, "the task", || api.get(&format!("/tasks/{id}/output")).expect(200)["offset"] != 0);
    id
}

#[test]
fn a_worker_stops_for_a_task_while_the_server_answers() {
    let (node, api, visitor) = start(json!({}));
    let task = start_task(&api);
    visitor.json("/");
    wait::eventually(TIMEOUT, "the worker's reason", || {
        let status = api.get("/apps/shop?status=true").text;
        if status.contains("a task or a nested call needs the memory") { Ok(()) } else { Err(status) }
    });
    node.command(&["limits", "set", "tester", "--concurrentInvocations", "1"]);
    visitor.json("/");

    api.post(&format!("/activations/{task}/cancel"), &json!({}));
    workers::wait_until_settled(&api, "shop", 1);
    assert_eq!(node.metric("node_container_evictions_total"), 0.0);
}

#[test]
fn smaller_workers_and_tasks_run_together_and_a_stopping_node_serves_meanwhile() {
    let (mut node, api, visitor) = start(json!({ "workerMemoryMb": 128, "taskMemoryMb": 128 }));
    let refused = api.put("/actions/shop?overwrite=true", &shop(json!({ "taskMemoryMb": 4096 }))).expect(400);
    assert!(refused["error"].as_str().unwrap().contains("app's tasks"), "{refused}");
    let task = start_task(&api);
    workers::wait_until_settled(&api, "shop", 1);

    node.signal(Signal::TERM);
    wait::until(TIMEOUT, "the worker to stop", || node.busy("shop") == 1);
    visitor.json("/");
    // The node may exit before it answers.
    let _ = api.request("POST", &format!("/activations/{task}/cancel"), Some(&json!({})));
    assert!(node.ended(TIMEOUT).success());
}
