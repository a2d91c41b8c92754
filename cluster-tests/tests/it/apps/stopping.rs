//! When an app's containers pause and stop, and how much time they get.

use cluster_tests::{
    apps::{TIMEOUT, Visitor, definition, deploy, read_until, roll_out, server},
    archive::Zip,
    client::Api,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

use super::http::{assert_closes, assert_echoes, open_socket};

pub const SOURCE: &str = include_str!("../../../inputs/stopping-app.js");
/// Longer than any test waits.
const HOUR_MS: u64 = 3_600_000;

fn options() -> Options {
    Options { config: "[containers]\nprewarm = []\npause_grace = '200ms'\n".to_owned(), ..Options::default() }
}

fn start(options: Options) -> (TestNode, Api, Visitor) {
    let node = TestNode::start(program(), options);
    let (api, visitor) = (node.api(), Visitor::new(node.address(), "shop"));
    (node, api, visitor)
}

/// The server of [`SOURCE`], behind a shell.
pub fn app(version: &str, flush_ms: u64) -> Value {
    let package = r#"{"scripts": {"start": "node app.js && true"}}"#;
    let files = Zip::default().file("app.js", 0o644, SOURCE).file("package.json", 0o644, package);
    let mut app = definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js; true" }));
    app["parameters"] = json!([{ "key": "V", "value": version }, { "key": "FLUSH_MS", "value": flush_ms.to_string() }]);
    app
}

fn annotated(mut app: Value, key: &str, value: Value) -> Value {
    app["annotations"].as_array_mut().unwrap().push(json!({ "key": key, "value": value }));
    app
}

pub fn with_grace(app: Value, grace_ms: u64) -> Value {
    annotated(app, "whisp-processes", json!({ "stopGraceMs": grace_ms }))
}

fn log(api: &Api) -> String {
    api.get("/livelogs?source=apps&tail=1000").expect(200)["lines"].to_string()
}

#[track_caller]
pub fn wait_for_log(api: &Api, text: &str) {
    wait::eventually(TIMEOUT, text, || {
        let log = log(api);
        if log.contains(text) { Ok(()) } else { Err(log) }
    });
}

/// The containers of the app `name` that are in `state`.
pub fn containers(node: &TestNode, name: &str, state: &str) -> u64 {
    let status = node.status();
    let pools = status["containers"]["actions"].as_array().unwrap().iter();
    pools.filter(|pool| pool["action"] == format!("tester/{name}")).map(|pool| pool[state].as_u64().unwrap()).sum()
}

#[track_caller]
fn wait_for_pause(node: &TestNode, name: &str) {
    wait::until(TIMEOUT, "a pause", || containers(node, name, "paused") == 1);
}

#[test]
fn a_replaced_or_deleted_server_stops_after_its_requests_and_gets_its_grace_period() {
    let (node, api, visitor) = start(options());
    deploy(&api, "shop", &app("one", 2500));
    let mut stream = visitor.send_head("GET", "/stream", "");
    read_until(&mut stream, "open");
    deploy(&api, "shop", &with_grace(app("two", HOUR_MS), 1000));
    wait_for_pause(&node, "shop");
    deploy(&api, "shop", &app("three", 0));
    wait_for_log(&api, "two got SIGTERM");
    assert!(!log(&api).contains("one got SIGTERM"), "the first version still has a request");
    drop(stream);
    wait_for_log(&api, "sending SIGKILL");
    wait_for_log(&api, "one flushed after 1 signal, helper running");
    assert!(!log(&api).contains("three got SIGTERM"));
    api.delete("/actions/shop").expect(200);
    wait::until(TIMEOUT, "all memory to be free", || node.status()["containers"]["memory_used"] == 0);
}

#[test]
fn an_app_that_is_always_on_runs_and_restarts_without_requests() {
    let (node, api, visitor) = start(options());
    api.put("/actions/shop", &annotated(app("on", 0), "whisp-processes", json!({ "alwaysOn": true }))).expect(200);
    api.put("/hosts/shop", &json!({ "action": "shop" })).expect(200);
    wait_for_log(&api, "on listens");
    visitor.json("/crash-later");
    wait::until(TIMEOUT, "a restart", || log(&api).matches("on listens").count() == 2);
    assert_eq!(containers(&node, "shop", "paused"), 0);
    wait::eventually(TIMEOUT, "its time to be billed", || {
        let usage = api.get("/usage").expect(200);
        if usage["total"]["billedMs"].as_u64() >= Some(1500) { Ok(()) } else { Err(usage) }
    });
}

mod slow {
    use std::time::Duration;

    use cluster_tests::{
        client_command::ClientCommand,
        cluster::{Cluster, RELAXED},
    };

    use super::*;

    #[test]
    fn a_server_behind_npm_gets_one_signal_and_outlives_its_parents() {
        for unsafe_no_sandbox in [false, true] {
            let (_node, api, _) = start(Options { unsafe_no_sandbox, ..options() });
            let mut behind_npm = app("one", 2500);
            behind_npm["annotations"][0]["value"]["command"] = "npm --no-update-notifier start".into();
            deploy(&api, "shop", &behind_npm);
            deploy(&api, "shop", &app("two", 0));
            wait_for_log(&api, "one flushed after 1 signal, helper running");
        }
    }

    #[test]
    fn servers_stop_after_a_rotation_an_aborted_canary_and_the_deletion_of_their_user() {
        let (node, api, visitor) = start(options());
        let set_secret = |value: &str| api.put("/secrets/TOKEN?force=true", &json!({ "value": value })).expect(200);
        set_secret("the first value");
        deploy(&api, "shop", &annotated(app("one", 0), "whisp-secrets", json!(["TOKEN"])));
        set_secret("the second value");
        wait_for_log(&api, "one flushed");

        api.put("/actions/shop?overwrite=true&canary=0", &app("two", 0)).expect(200);
        api.post("/rollouts/shop?version=0.0.2&weight=50", &json!({})).expect(200);
        ClientCommand::new(&node).ok(&["action", "canary", "abort", "shop"]);
        wait_for_log(&api, "two flushed");

        visitor.json("/");
        node.command(&["user", "delete", "tester"]);
        wait::until(TIMEOUT, "all memory to be free", || node.status()["containers"]["memory_used"] == 0);
    }

    #[test]
    fn a_server_that_ignores_sigterm_delays_neither_a_start_nor_a_shutdown() {
        let (mut node, api, _) = start(Options { memory: "512MB", ..options() });
        let stubborn = |version| with_grace(app(version, HOUR_MS), HOUR_MS);
        deploy(&api, "shop", &stubborn("one"));
        deploy(&api, "shop", &stubborn("two"));
        wait_for_log(&api, "one got SIGTERM");
        deploy(&api, "other", &app("other", 3000));
        wait_for_log(&api, "because another container needs the memory");
        assert!(!log(&api).contains("two got SIGTERM"), "a current version was evicted");
        node.stop();
        node.start_again();
        wait_for_log(&node.api(), "other flushed");
        wait_for_log(&node.api(), "because the node shuts down");
    }

    #[test]
    fn the_streams_of_a_replaced_version_close_only_if_the_app_asks() {
        let (node, api, _) = start(options());
        let mut sticky = with_grace(server(&[]), 1000);
        sticky["annotations"][0]["value"]["sticky"] = true.into();
        let asking = annotated(server(&[]), "whisp-processes", json!({ "closeStreams": true, "stopGraceMs": 1000 }));
        let [mut plain, mut sticky, mut asking] =
            [("plain", with_grace(server(&[]), 0)), ("sticky", sticky), ("asking", asking)].map(|(name, app)| {
                deploy(&api, name, &app);
                let socket = open_socket(&Visitor::new(node.address(), name));
                roll_out(&api, name, &app).expect(200);
                socket
            });
        let mut current = open_socket(&Visitor::new(node.address(), "sticky"));
        assert_closes(&mut sticky);
        assert_closes(&mut asking);
        assert_echoes(&mut plain);
        assert_echoes(&mut current);
    }

    #[test]
    fn a_stream_follows_a_sticky_app_back_to_its_home() {
        let mut cluster =
            Cluster::start_like(program(), 3, Options { config: RELAXED.to_owned(), ..Options::default() });
        let mut sticky = with_grace(server(&[]), HOUR_MS);
        sticky["annotations"][0]["value"]["sticky"] = true.into();
        deploy(&cluster.nodes[0].api(), "shop", &sticky);
        let _at_home = open_socket(&Visitor::new(cluster.nodes[0].address(), "shop"));
        let home = cluster.nodes.iter().position(|node| node.busy("shop") > 0).unwrap();
        cluster.nodes[home].kill();
        let mut at_substitute = open_socket(&Visitor::new(cluster.nodes[(home + 1) % 3].address(), "shop"));
        cluster.nodes[home].start_again();
        // The app's visitors reach the home, even if it was back before the others had noticed its failure.
        let visitors: Vec<_> = cluster.nodes.iter().map(|node| Visitor::new(node.address(), "shop")).collect();
        wait::until(TIMEOUT, "all nodes to use the server at home", || {
            let instance = visitors[home].json("/")["instance"].take();
            visitors.iter().all(|visitor| visitor.json("/")["instance"] == instance)
        });
        let mut reconnected = open_socket(&visitors[(home + 1) % 3]);
        assert_closes(&mut at_substitute);
        assert_echoes(&mut reconnected);
    }

    #[test]
    fn gunicorn_keeps_its_worker_through_a_pause_beyond_its_timeout() {
        const WSGI: &str = "import os, time\ndef app(environ, start):\n    start('200 OK', [])\n    \
                            time.sleep(1.2)\n    return [str(os.getpid()).encode()]\n";
        let (node, api, _) = start(options());
        let user = ClientCommand::new(&node);
        // The two differ in the clock and the file time that they compare.
        for (name, release) in [("old", "gunicorn==21.2.0"), ("new", "gunicorn==27.0.1")] {
            user.write(&format!("{name}/app.py"), WSGI);
            user.write(&format!("{name}/requirements.txt"), release);
            user.ok(&["app", "deploy", name, name, "--command", "gunicorn --timeout 6 -b :$PORT app:app"]);
        }
        let workers = || ["old", "new"].map(|name| Visitor::new(node.address(), name).json("/"));
        let before = workers();
        for _ in 0..3 {
            wait_for_pause(&node, "new");
            // The length of the pause is the input.
            std::thread::sleep(Duration::from_secs(7));
            assert_eq!(workers(), before, "{}", log(&api));
        }
    }
}
