//! Nodes of an ordinary user, on hosts where pasta fails or cannot be used. `slow` boots real ones.

mod slow;

use std::{
    fs::{self, Permissions},
    os::unix::{fs::PermissionsExt, process::CommandExt},
    process::Command,
};

use cluster_tests::{
    client::ActionOptions,
    machine,
    node::{NO_DOWNLOADS, Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};
use whisp_testkit::node_process::TIMEOUT;

const NOBODY: u32 = 65534;

/// Tells whether its container has an interface besides loopback, and whether it reaches the node's API.
const PROBE: &str = "const main = async () => ({ \
    connected: Object.keys(require(`os`).networkInterfaces()).includes(`eth0`), \
    api: await (await fetch(process.env.__OW_API_HOST + `/ping`)).text() })";

const DENIAL: &str = "Cannot open the tap device: Permission denied";
const REMEDY: &str = "allow what AppArmor or SELinux denies pasta";

/// In the test's own `/run`.
const PASTA: &str = "/run/bin/pasta";
const PASTA_STARTS: &str = "/run/bin/starts";
const SEARCH_PATH: &str = "/run/bin:/usr/local/bin:/usr/bin:/bin";

#[test]
fn a_development_node_shows_why_pasta_fails_and_runs_functions_without_a_network() {
    machine::own(|| {
        let _outside = machine::outside();
        for ending in ["exit 1", "exec sleep 1000"] {
            install_pasta(&format!("echo '{DENIAL}' >&2; {ending}"));
            let mut node = node_of_nobody("dev = true");
            node.start_again();
            let starts = pasta_starts();
            assert_runs_without_a_network(&mut node, &[DENIAL, REMEDY]);
            assert_eq!(pasta_starts(), starts, "no further container waits for pasta");
        }
    });
}

#[test]
fn a_production_node_and_doctor_fail_with_pastas_message() {
    machine::own(|| {
        let _outside = machine::outside();
        install_pasta(&format!("echo '{DENIAL}' >&2; exit 1"));
        let mut node = node_of_nobody("");
        node.launch();
        assert!(!node.ended(TIMEOUT).success());
        assert_has_line(&node.log(), &[DENIAL, REMEDY]);

        let mut doctor = Command::new(node.program());
        doctor.arg("doctor").arg("--data-dir").arg(node.data_dir()).current_dir("/");
        doctor.uid(NOBODY).gid(NOBODY).env_clear().envs([("PATH", SEARCH_PATH), NO_DOWNLOADS]);
        let output = doctor.output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        assert_has_line(&String::from_utf8_lossy(&output.stdout), &["ERROR", DENIAL, REMEDY]);
    });
}

#[test]
fn pasta_is_not_started_without_a_default_route() {
    machine::own(|| {
        install_pasta("exec sleep 1000");
        let mut node = node_of_nobody("");
        node.start_again();
        assert_runs_without_a_network(&mut node, &["default route"]);
        assert_eq!(pasta_starts(), 0);
    });
}

/// Like Debian 12's profile, the script denies pasta the namespaces of another process.
#[test]
fn a_confined_pasta_connects_functions_and_ends_with_the_node() {
    machine::own(|| {
        let _outside = machine::outside();
        install_pasta(&format!(
            r#"case "$*" in *--userns\ /proc/[0-9]*) echo '{DENIAL}' >&2; exit 1 ;; esac
            PATH=${{PATH#*:}} exec pasta "$@""#
        ));
        let mut node = node_of_nobody("");
        node.start_again();
        assert_eq!(probe(&mut node), json!({ "connected": true, "api": "pong" }));

        machine::run("kill", &["-KILL", fs::read_to_string(PASTA_STARTS).unwrap().lines().nth(1).unwrap()]);
        wait::until(TIMEOUT, "the error in the log", || node.log().contains("a container has lost its network"));

        node.kill();
        wait::until(TIMEOUT, "the other pastas to end with the node", || node.orphans().is_empty());
    });
}

/// Puts a pasta on [`SEARCH_PATH`] that records its process ID and runs `script`, and lets all users open the tun device.
fn install_pasta(script: &str) {
    machine::run(
        "sh",
        &["-ec", "mount -t tmpfs none /dev/net; mknod -m 666 /dev/net/tun c 10 200; mkdir -pm 755 /run/bin"],
    );
    let script = format!("#!/bin/sh\n[ \"$1\" != --version ] || exit 0\necho $$ >>{PASTA_STARTS}\n{script}\n");
    for (path, content, mode) in [(PASTA, script.as_str(), 0o755), (PASTA_STARTS, "", 0o666)] {
        fs::write(path, content).unwrap();
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }
}

fn pasta_starts() -> usize {
    fs::read_to_string(PASTA_STARTS).unwrap().lines().count()
}

/// The node is not started yet.
fn node_of_nobody(config: &str) -> TestNode {
    let config = format!("{config}\ncontainers.prewarm = []");
    let environment = vec![("PATH", SEARCH_PATH.to_owned())];
    TestNode::new(program(), Options { user: Some(NOBODY), config, environment, ..Options::default() })
}

fn probe(node: &mut TestNode) -> Value {
    let key = node.create_user("tester");
    node.use_key(&key);
    node.api().put_action("probe", "nodejs:default", PROBE, ActionOptions::default());
    node.api().invoke("probe", &json!({})).expect(200)["response"]["result"].take()
}

/// Also checks that the log and the status give the reason, which contains `parts`, and stops the node.
fn assert_runs_without_a_network(node: &mut TestNode, parts: &[&str]) {
    assert_eq!(probe(node), json!({ "connected": false, "api": "pong" }));
    let parts = [&["containers have no network"][..], parts].concat();
    assert_has_line(&node.log(), &parts);
    assert_has_line(&node.status()["backend"]["warnings"].to_string(), &parts);
    node.stop();
}

#[track_caller]
fn assert_has_line(text: &str, parts: &[&str]) {
    assert!(text.lines().any(|line| parts.iter().all(|part| line.contains(part))), "no line has {parts:?}:\n{text}");
}
