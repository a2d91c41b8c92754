//! Apps and actions that the client builds from Dockerfiles. Base images are made locally, so the builder pulls nothing.

mod slow;

use std::{fs, path::PathBuf};

use cluster_tests::{
    apps::Visitor,
    client_command::ClientCommand,
    cluster::RELAXED,
    node::{Options, TestNode, program},
};
use whisp_testkit::images::Engine;

use crate::apps::images::compile_server;

/// A node without `[images]`.
fn options(backend: &'static str) -> Options {
    let config = format!("containers.prewarm = []\n{RELAXED}");
    Options { backend, config, ..Options::default() }
}

fn developer(node: &TestNode) -> ClientCommand {
    let mut user = ClientCommand::new(node);
    user.set_variable("WHISP_BUILDER", "docker");
    user
}

/// Runs a command, and returns how many chunks it has sent.
#[track_caller]
fn chunks_sent(user: &ClientCommand, arguments: &[&str]) -> usize {
    let finished = user.run(&[arguments, &["-v"]].concat());
    assert_eq!(finished.code, 0, "{finished:#?}");
    finished.stderr.lines().filter(|line| line.starts_with("PUT") && line.contains("/uploads/")).count()
}

fn page(node: &TestNode, app: &str) -> String {
    Visitor::new(node.address(), app).get("/").text().unwrap()
}

fn back_up(node: &TestNode, user: &ClientCommand, name: &str) -> PathBuf {
    let file = user.home().join(name);
    node.command(&["cluster", "backup", file.to_str().unwrap()]);
    file
}

#[test]
fn an_app_serves_on_its_exposed_port_and_a_change_sends_and_stores_one_layer() {
    let (Some(_engine), Some(folder)) = (Engine::find(), compile_server()) else { return };
    let node = TestNode::start(program(), options("process"));
    let user = developer(&node);
    let deploy = |greeting: &str, flags: &[&str]| {
        // Without EXPOSE, the node would never choose this port.
        let recipe = format!(
            "FROM scratch\nCOPY server /\nEXPOSE 9100\nCMD [\"/server\"]\nCOPY Dockerfile /\n\
             ENV FIXED_PORT=9100 GREETING={greeting}\n"
        );
        fs::write(folder.path().join("Dockerfile"), recipe).unwrap();
        let sent = chunks_sent(&user, &[&["app", "deploy", "shop", folder.path().to_str().unwrap()], flags].concat());
        assert_eq!(page(&node, "shop"), format!("{greeting} on 9100"));
        (sent, back_up(&node, &user, greeting).metadata().unwrap().len())
    };

    let (sent, stored) = deploy("hello", &["--dockerfile"]);
    assert!(sent > 2 && stored > 1 << 20, "{sent} chunks, {stored} bytes");

    assert!(node.api().get("/actions/shop").expect(200).to_string().contains(r#""sticky":true"#));

    let (sent, stored_with_change) = deploy("welcome", &[]);
    assert_eq!(sent, 2, "the configuration and the last layer");
    assert!(stored_with_change < stored + (100 << 10), "from {stored} to {stored_with_change} bytes");

    user.ok(&["app", "rollback", "shop"]);
    assert_eq!(page(&node, "shop"), "hello on 9100");
}
