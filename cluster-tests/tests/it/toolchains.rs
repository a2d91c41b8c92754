//! Toolchains on one node, from a local channel. `toolchains/slow.rs` uses conda-forge.

mod programs;
mod replacements;
mod slow;

use std::{fs, process::Command, time::Duration};

use cluster_tests::{
    apps::Visitor,
    background::Background,
    client_command::{ClientCommand, Finished},
    node::{Options, TestNode, program},
    proc, wait,
};
use serde_json::{Value, json};
use whisp_testkit::channel::Channel;

const TIMEOUT: Duration = Duration::from_secs(120);

const SERVER: &str = "
const fs = require('fs');
require('http').createServer((request, response) => {
  let write = 'allowed';
  try { fs.writeFileSync('/whisp/toolchains/new', ''); } catch (error) { write = error.code; }
  response.end(JSON.stringify({ version: process.env.TOOLCHAIN_VERSION ?? 'host', write }));
}).listen(process.env.PORT);
";

fn start(config: String) -> TestNode {
    TestNode::start(program(), Options { config, ..Options::default() })
}

/// Deploys an app that declares Node.js `range`.
fn try_deploy(node: &TestNode, name: &str, range: &str) -> Finished {
    let client = ClientCommand::new(node);
    client.write("app/package.json", json!({ "engines": { "node": range } }).to_string());
    client.write("app/server.js", format!("{SERVER}// {}", rand::random::<u64>()));
    client.run(&["app", "deploy", name, "app"])
}

fn deploy(node: &TestNode, name: &str, range: &str) -> Finished {
    let finished = try_deploy(node, name, range);
    assert_eq!(finished.code, 0, "{finished:#?}");
    finished
}

#[track_caller]
fn assert_runs_on(node: &TestNode, name: &str, version: &str) {
    assert_eq!(Visitor::new(node.address(), name).json("/"), json!({ "version": version, "write": "EROFS" }));
}

fn downloaded(node: &TestNode) -> Vec<Value> {
    let report: Value = serde_json::from_str(&node.command(&["toolchain", "list", "--json"])).unwrap();
    report["toolchains"].as_array().unwrap().iter().filter(|it| it["origin"] == "downloaded").cloned().collect()
}

#[track_caller]
fn assert_install_fails(node: &TestNode, toolchain: &str, reason: &str) {
    let output = node.try_command(&["toolchain", "install", toolchain]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(reason) && !error.contains("opensesame"), "{error}");
}

#[test]
fn a_build_takes_the_hosts_toolchain_or_downloads_one_and_stays_on_it() {
    let channel = Channel::start();
    let node = start(channel.config());
    deploy(&node, "open", ">=10");
    assert_runs_on(&node, "open", "host");
    assert_eq!(channel.downloads(), 0);

    deploy(&node, "shop", "98.1");
    assert_runs_on(&node, "shop", "98.1.0");
    deploy(&node, "open", "98.2");
    assert_eq!(channel.downloads(), 3, "their common package is downloaded once");
    deploy(&node, "shop", "98");
    assert_runs_on(&node, "shop", "98.1.0");

    // An update that the operator installs reaches the next build, also without the channel.
    channel.publish_node("98.3.0");
    assert_eq!(node.command(&["toolchain", "install", "nodejs:98"]), "nodejs 98.3.0 is installed");
    channel.set_online(false);
    deploy(&node, "shop", "98");
    assert_runs_on(&node, "shop", "98.3.0");

    let Finished { stdout, stderr, .. } = deploy(&node, "shop", "98.0.7");
    assert!(format!("{stdout}{stderr}").contains("but it gets 98.3.0"), "{stdout}{stderr}");
    assert_eq!(node.metric("node_toolchain_installs_total"), 3.0);
}

#[test]
fn neither_an_outage_nor_a_host_that_fits_too_downgrades_an_app() {
    let channel = Channel::start();
    channel.publish_node("99.1.0");
    let node = start(channel.config());
    deploy(&node, "shop", "98");
    channel.set_online(false);

    let failed = try_deploy(&node, "shop", "99");
    assert!(failed.code != 0 && failed.stderr.contains("the channel answered 503"), "{failed:#?}");
    assert_runs_on(&node, "shop", "98.2.0");
    deploy(&node, "shop", ">=18");
    assert_runs_on(&node, "shop", "98.2.0");
}

#[test]
fn an_app_never_runs_on_another_series_than_it_declares() {
    let channel = Channel::start();
    channel.publish_node("17.1.0");
    let mut node = start(format!("{}download = false", channel.config()));
    let failed = try_deploy(&node, "shop", "17");
    assert!(failed.code != 0 && failed.stderr.contains("Declare another version"), "{failed:#?}");
    node.stop();
    node.configure(&channel.config());
    node.start_again();

    deploy(&node, "shop", "17");
    assert_runs_on(&node, "shop", "17.1.0");
}

#[test]
fn a_failed_installation_says_why_and_installs_nothing() {
    let channel = Channel::start();
    let config = channel.config().replace("http://", "http://alice:opensesame@");
    let node = start(format!("{config}max_size = '1MB'"));
    assert_install_fails(&node, "gcc", "`gcc` is not one of nodejs, bun");
    assert_install_fails(&node, "swift", "apt install swiftlang");
    assert_install_fails(&node, "nodejs:lts", "must be a number");
    assert_install_fails(&node, "nodejs:97", "it has releases of 98");
    channel.corrupt_node("98.2.0");
    assert_install_fails(&node, "nodejs", "nodejs-98.2.0-0.conda does not have the recorded SHA-256");
    channel.publish_node_with("98.3.0", &[("lib/large", &"0".repeat(1 << 20))]);
    assert_install_fails(&node, "nodejs", "toolchains.max_size");
    channel.set_online(false);
    assert_install_fails(&node, "nodejs", "the channel answered 503");
    assert_eq!(downloaded(&node), Vec::<Value>::new());
    assert!(!node.log().contains("opensesame"));
}

#[test]
fn an_installation_survives_crashes_runs_no_script_and_can_be_removed() {
    let (channel, outside) = (Channel::start(), tempfile::tempdir().unwrap());
    let script = format!("#!/bin/sh\ntouch {}/ran\n", outside.path().display());
    channel.publish_node_with("98.3.0", &[("bin/.nodejs-post-link.sh", &script)]);
    let mut node = start(channel.config());
    let directory = node.data_dir().join("toolchains");
    let is_empty = |name| fs::read_dir(directory.join(name)).unwrap().count() == 0;

    channel.set_stalled(true);
    let mut install = Command::new(program());
    let _install =
        Background::start(install.args(["toolchain", "install", "nodejs", "--data-dir"]).arg(node.data_dir()));
    wait::until(TIMEOUT, "the download to begin", || channel.downloads() > 0);
    let worker = proc::descendants(node.pid()).into_iter().find(|it| it.command_line().contains("toolchain-worker"));
    let worker = worker.expect("a child process downloads");
    node.kill();
    // By itself, the worker would wait a minute for the channel.
    wait::until(Duration::from_secs(40), "the worker to exit", || !worker.is_alive());
    channel.set_stalled(false);
    node.start_again();
    wait::until(TIMEOUT, "the leftovers to be removed", || is_empty("tmp"));
    node.command(&["toolchain", "install", "nodejs"]);

    node.kill();
    node.configure(&format!("{}download = false\nkeep_unused = '0s'", channel.config()));
    node.start_again();
    assert_install_fails(&node, "nodejs", "toolchains.download = true");
    let [kept] = &downloaded(&node)[..] else { panic!("one is installed") };
    assert_eq!((&kept["version"], &kept["kept"]), (&json!("98.3.0"), &json!(true)));
    node.command(&["toolchain", "remove", kept["id"].as_str().unwrap()]);
    wait::until(TIMEOUT, "its files to be removed", || is_empty("packages") && downloaded(&node).is_empty());
    assert!(!outside.path().join("ran").exists());
}
