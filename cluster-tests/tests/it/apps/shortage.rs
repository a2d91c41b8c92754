//! What visitors, tenants and operators are told when a node lacks memory or disk space.

use std::net::TcpStream;

use cluster_tests::{
    apps::{TIMEOUT, Visitor, deploy, roll_out, server},
    background::Background,
    client::{ActionOptions, Api},
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

use super::http::open_socket;

/// What `tester` is told after [`fill`].
const EXPLANATION: &str = "needs 256 MB of memory, but the node has 512 MB and uses 256 MB for tester/chat (open streams), \
    256 MB for other namespaces. Lower the memory limits of apps and actions, or have an operator raise the node's --memory.";

fn options(memory: &'static str, containers: &str) -> Options {
    Options { memory, config: format!("[containers]\nprewarm = []\n{containers}"), ..Options::default() }
}

/// Deploys `shop` and the web action `f`, and then holds 512 MB with a WebSocket in each of two namespaces.
fn fill(node: &TestNode) -> [TcpStream; 2] {
    let (api, other) = (node.api(), Api::new(node.address(), &node.create_user("neighbour")));
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    api.put_action("f", "nodejs:default", "main = () => ({})", ActionOptions { annotations, ..Default::default() });
    deploy(&api, "shop", &server(&[]));
    [(api, "chat"), (other, "hidden")].map(|(api, name)| {
        deploy(&api, name, &server(&[]));
        open_socket(&Visitor::new(node.address(), name))
    })
}

#[track_caller]
fn wait_for_text(wanted: &str, read: impl Fn() -> String) {
    wait::eventually(TIMEOUT, wanted, || {
        let text = read();
        if text.contains(wanted) { Ok(()) } else { Err(text) }
    });
}

#[track_caller]
fn assert_contains(text: &Value, wanted: &str) {
    assert!(text.as_str().is_some_and(|text| text.contains(wanted)), "{text}");
}

#[test]
fn work_that_waits_for_memory_says_what_holds_it() {
    let node = TestNode::start(program(), options("512MB", ""));
    let (api, user, sockets) = (node.api(), ClientCommand::new(&node), fill(&node));
    let _request = Visitor::new(node.address(), "shop").send_head("GET", "/", "");
    let mut task = Background::start(&mut user.command(&["app", "run", "shop", "--", "true"]));
    task.wait_for(&format!("The task {EXPLANATION}"));
    assert_contains(&json!(user.run(&["app", "tasks", "shop"]).stderr), &format!("The task {EXPLANATION}"));
    let call = api.post("/actions/f?blocking=true&timeout=500", &json!({}));
    assert_eq!(call.status, 202);
    assert_contains(&json!(call.headers["x-whisp-wait-reason"]), &format!("The action {EXPLANATION}"));
    wait_for_text(&format!("The app {EXPLANATION}"), || user.ok(&["app", "get", "shop"]));
    Visitor::new(node.address(), "hidden").json("/");
    api.put("/actions/chat?overwrite=true&rollout=true", &server(&[])).expect(200);
    wait_for_text(&format!("The app {EXPLANATION}"), || api.get("/rollouts/chat").text);

    let holders = "uses 256 MB for neighbour/hidden (open streams), 256 MB for tester/chat (open streams)";
    wait_for_text(holders, || node.command(&["status"]));
    wait_for_text("whisp_problems{kind=\"memory_short\"} 1", || api.get("//metrics").text);
    drop(sockets);
    assert!(task.wait().success());
}

#[test]
fn a_refusal_for_lack_of_memory_is_explained_to_its_tenant_but_not_to_visitors() {
    let node = TestNode::start(program(), options("512MB", "run_buffer = 1"));
    let (api, sockets, caller) = (node.api(), fill(&node), node.api());
    let waiting = std::thread::spawn(move || caller.invoke("f", &json!({})));
    // The reason of a long wait shows that the queue is full, and that the node has seen the sockets.
    wait_for_text("lack of memory: tester/f needs", || node.command(&["status"]));

    assert_contains(&api.invoke("f", &json!({})).expect(503)["error"], EXPLANATION);
    let web = api.get("//api/v1/web/tester/default/f.json").expect(503).to_string();
    let page = Visitor::new(node.address(), "shop").get("/");
    assert_eq!(page.status(), 503);
    for text in [web, page.text().unwrap()] {
        assert!(!text.contains("chat") && !text.contains("memory"), "{text}");
    }
    wait_for_text(EXPLANATION, || api.get("/apps/shop?status=true").text);
    assert_contains(&roll_out(&api, "shop", &server(&[])).expect(503)["error"], EXPLANATION);
    drop(sockets);
    waiting.join().unwrap().expect(200);
}

#[test]
fn a_limit_above_the_nodes_memory_is_explained() {
    const TOO_LARGE: &str = "needs 512 MB of memory, but the node has at most 256 MB for a container";
    let node = TestNode::start(program(), options("256MB", ""));
    let api = node.api();
    api.put_action(
        "f",
        "nodejs:default",
        "main = () => ({})",
        ActionOptions { memory_mb: Some(512), ..Default::default() },
    );
    assert_eq!(node.status()["problems"], json!([]));
    assert_contains(&api.record(&api.fire("f", &json!({})), TIMEOUT)["response"]["result"]["error"], TOO_LARGE);
    assert_contains(&node.status()["problems"][0]["message"], TOO_LARGE);
}

#[test]
fn a_disk_too_low_for_state_is_a_problem_and_its_use_is_shown() {
    let mut node = TestNode::start(program(), options("256MB", ""));
    let free_mb = node.status()["disk"]["free_bytes"].as_u64().unwrap() >> 20;
    node.stop();
    node.configure(&format!("min_free_disk = '{}MB'", free_mb / 2));
    node.start_again();
    wait_for_text("refuses new state because its disk is low", || node.command(&["status"]));
    assert!(node.status()["disk_usage"]["store_bytes"].as_u64() > Some(0));
    wait_for_text("node_disk_used_bytes{category=\"store\"}", || node.api().get("//metrics").text);
}

mod slow {
    use cluster_tests::cluster::{Cluster, RELAXED};

    use super::*;

    #[test]
    fn a_shortage_is_seen_from_every_node_and_clears_by_itself() {
        let mut options = options("256MB", "");
        options.config.insert_str(0, &format!("{RELAXED}\n"));
        let cluster = Cluster::start_like(program(), 2, options);
        let api = cluster.nodes[0].api();
        deploy(&api, "shop", &server(&[]));
        // Each node has room for one task.
        let submit = || api.post("/tasks", &json!({ "app": "shop", "command": "sleep 3600" })).expect(202);
        let path = |task: Value| format!("/tasks/{}", task["id"].as_str().unwrap());
        for _ in 0..2 {
            let task = path(submit());
            wait::until(TIMEOUT, "the task to run", || api.get(&task).json()["state"] == "running");
        }
        let queued = path(submit());
        for node in &cluster.nodes {
            wait_for_text("256 MB for tester/shop (workers or tasks)", || node.api().get(&queued).text);
            wait_for_text("has refused or delayed work for lack of memory", || node.command(&["status"]));
        }
        api.delete("/actions/shop").expect(200);
        for node in &cluster.nodes {
            wait::until(TIMEOUT, "the problem to end", || node.status()["problems"] == json!([]));
        }
    }
}
