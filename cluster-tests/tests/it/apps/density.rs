//! Paused apps are charged what they use, and garbage gives up its memory before anything live.

use std::fs;

use cluster_tests::{
    apps::{TIMEOUT, Visitor, definition, deploy, read_until, server},
    archive::Zip,
    client::ActionOptions,
    node::{Options, TestNode, program},
    proc, wait,
};
use serde_json::{Value, json};

use super::{
    http::{assert_echoes, open_socket},
    stopping::{containers, wait_for_log},
};

pub const SOURCE: &str = include_str!("../../../inputs/allocating-app.js");
/// More apps than the two whose limits fit into 512 MB.
const NAMES: [&str; 5] = ["a", "b", "c", "d", "stubborn"];
const EVICTIONS: &str = "node_container_evictions_total";

/// `None`, after a skip, without cgroups.
fn start(memory: &'static str) -> Option<TestNode> {
    whisp_testkit::host::require_privileges()
        .then(|| TestNode::start(program(), Options { memory, ..Options::default() }))
}

pub fn app(name: &str) -> Value {
    let files = Zip::default().file("app.js", 0o644, SOURCE);
    let mut app = definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js" }));
    app["parameters"] = json!([{ "key": "V", "value": name }]);
    app
}

fn instance(node: &TestNode, name: &str, path: &str) -> Value {
    Visitor::new(node.address(), name).json(path)["instance"].take()
}

/// The memory limits of the node's cgroups.
fn kernel_limits(node: &TestNode) -> Vec<u64> {
    let limit = |group: &String| {
        let read = |file| fs::read_to_string(format!("{group}/{file}")).ok()?.trim().parse::<u64>().ok();
        // The parent group and prepared sandboxes have no limit.
        read("memory.limit_in_bytes").or_else(|| read("memory.max")).filter(|bytes| *bytes < 1 << 40)
    };
    proc::cgroups(&proc::cgroup_label(node.pid()).unwrap()).iter().filter_map(limit).collect()
}

/// `node` has 512 MB. `limits` reads the memory limits of its containers.
pub fn check_shrinking(node: &TestNode, app: impl Fn(&str) -> Value, limits: impl Fn() -> Vec<u64>) {
    let api = node.api();
    let visit = |name: &str, path: &str| {
        let instance = instance(node, name, path);
        // The limits are read one by one, so only a repeated reading is consistent.
        let limits = wait::eventually(TIMEOUT, "stable limits", || {
            Some(limits()).filter(|first| *first == limits()).ok_or("they changed")
        });
        assert!(!limits.is_empty() && limits.iter().sum::<u64>() <= 512 << 20, "{limits:?}");
        instance
    };
    let instances = NAMES.map(|name| {
        deploy(&api, name, &app(name));
        visit(name, "/")
    });
    assert_eq!(NAMES.map(|name| visit(name, "/")), instances, "every app keeps its process");
    assert_eq!(visit("a", "/allocate"), instances[0], "a resumed app has its whole limit");

    // Two running apps need all the memory, so the paused ones are evicted.
    let mut long = Visitor::new(node.address(), "a").send_head("GET", "/long", "");
    read_until(&mut long, "open");
    visit("b", "/");
    for name in &NAMES[2..] {
        wait_for_log(&api, &format!("{name} handled SIGTERM"));
    }
    wait_for_log(&api, "because another container needs the memory");
    assert_eq!(limits(), [256 << 20; 2], "the stubborn app is gone too");
}

#[test]
fn idle_apps_shrink_get_their_limit_back_and_handle_sigterm_when_evicted() {
    let Some(node) = start("512MB") else { return };
    check_shrinking(&node, app, || kernel_limits(&node));
}

#[test]
fn apps_with_open_streams_keep_running_while_others_are_paused() {
    let Some(node) = start("900MB") else { return };
    let api = node.api();
    let [chat, events] = ["chat", "events"].map(|name| {
        deploy(&api, name, &server(&[]));
        Visitor::new(node.address(), name)
    });
    let (mut socket, mut stream) = (open_socket(&chat), events.send_head("GET", "/events", ""));
    read_until(&mut stream, "data: first");
    ["a", "b"].into_iter().for_each(|name| deploy(&api, name, &app(name)));
    assert_eq!(["chat", "events", "a"].map(|name| containers(&node, name, "paused")), [0, 0, 1]);
    assert_echoes(&mut socket);
    events.json("/release");
    read_until(&mut stream, "data: last");
}

#[test]
fn a_node_full_of_idle_apps_redeploys_without_stopping_the_others() {
    let Some(node) = start("512MB") else { return };
    let (api, mut warm) = (node.api(), app("warm"));
    warm["annotations"].as_array_mut().unwrap().push(json!({ "key": "min-warm", "value": 1 }));
    let apps = [("a", app("a")), ("b", app("b")), ("warm", warm)];
    apps.iter().for_each(|(name, app)| deploy(&api, name, app));
    let untouched = instance(&node, "a", "/");
    for (name, app) in &apps[1..] {
        let old = instance(&node, name, "/");
        deploy(&api, name, app);
        assert_ne!(instance(&node, name, "/"), old);
        wait_for_log(&api, &format!("{name} handled SIGTERM"));
    }
    assert_eq!(instance(&node, "a", "/"), untouched);
}

#[test]
fn replaced_versions_go_before_a_live_function() {
    const COUNT: &str =
        "const kept = Buffer.alloc(60 << 20, 1); let calls = 0; main = () => ({ calls: calls += kept[0] })";
    let Some(node) = start("512MB") else { return };
    let api = node.api();
    let put = |name: &str| api.put_action(name, "nodejs:default", COUNT, ActionOptions::default());
    let call = |name: &str| api.invoke_to_record(name, &json!({}))["response"]["result"]["calls"].take();
    put("live");
    call("live");
    // These versions would not all fit, and `live` is the least recently used.
    for _ in 0..4 {
        put("changing");
        call("changing");
        deploy(&api, "shop", &app("shop"));
    }
    assert_eq!(call("live"), 2, "after {} evictions", node.metric(EVICTIONS));
}
