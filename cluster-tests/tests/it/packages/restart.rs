//! The package's `preinst` and `postinst` during an upgrade, with real nodes and a stand-in for systemd.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    process::Command,
};

use cluster_tests::{
    cluster::{Cluster, with_config},
    node::{TestNode, program},
    servers::Signal,
};

use super::repository;

/// The stand-ins for the commands that manage the service.
const COMMANDS: [(&str, &str); 3] = [
    ("systemctl", r#"case $1 in show) echo "$NODE_PID" ;; esac"#),
    ("deb-systemd-helper", ":"),
    ("deb-systemd-invoke", r#"[ "$1" = restart ] && touch "$ROOT/restarted""#),
];

mod cluster {
    use super::*;

    #[test]
    fn an_upgrade_restarts_a_node_only_if_its_cluster_can_spare_it() {
        let mut cluster = Cluster::start(program(), 3);
        let upgrade = Upgrade::of(&cluster.nodes[0], 60);
        assert!(upgrade.has_restarted && upgrade.has_succeeded && !upgrade.output.contains("Warning"), "{upgrade:?}");
        assert!(Upgrade::prepare(&cluster.nodes[0]).has_succeeded);

        cluster.nodes[2].kill();
        let upgrade = Upgrade::of(&cluster.nodes[0], 1);
        assert!(!upgrade.has_restarted && !upgrade.has_succeeded, "{upgrade:?}");
        for expected in ["cannot stop safely", "was not restarted", "dpkg --configure whisp"] {
            assert!(upgrade.output.contains(expected), "{upgrade:?}");
        }

        // After a restart by hand, the node runs the installed binary, and the package's configuration can complete.
        let upgrade = Upgrade::run(cluster.nodes[0].pid(), "1", &program());
        assert!(!upgrade.has_restarted && upgrade.has_succeeded, "{upgrade:?}");

        cluster.nodes[2].launch();
        let upgrade = Upgrade::of(&cluster.nodes[0], 60);
        assert!(upgrade.has_restarted && upgrade.has_succeeded, "{upgrade:?}");
    }

    #[test]
    fn an_upgrade_does_not_wait_in_a_cluster_that_can_never_spare_a_node() {
        let (single, pair) = (TestNode::start(program(), with_config("")), Cluster::start(program(), 2));
        for node in [&single, &pair.nodes[0]] {
            let upgrade = Upgrade::of(node, 60);
            assert!(upgrade.has_restarted && upgrade.has_succeeded, "{upgrade:?}");
            assert!(upgrade.output.contains("fewer than three") && !upgrade.output.contains("Waiting"), "{upgrade:?}");
        }
    }
}

#[test]
fn an_upgrade_restarts_a_node_that_does_not_serve_but_not_one_that_is_too_slow_to_answer() {
    let mut without_store = Command::new("cat").stdin(std::process::Stdio::piped()).spawn().unwrap();
    let upgrade = Upgrade::run(without_store.id().cast_signed(), "60", Path::new("/nonexistent"));
    assert!(upgrade.has_restarted && upgrade.output.contains("Warning: the node does not serve"), "{upgrade:?}");
    without_store.wait().unwrap();

    let node = TestNode::start(program(), with_config(""));
    node.signal(Signal::STOP);
    let upgrade = Upgrade::of(&node, 0);
    node.signal(Signal::CONT);
    assert!(!upgrade.has_restarted && !upgrade.has_succeeded, "{upgrade:?}");
    assert!(upgrade.output.contains("did not answer"), "{upgrade:?}");
}

#[test]
fn an_upgrade_refuses_a_wait_that_is_not_a_number() {
    let upgrade = Upgrade::run(std::process::id().cast_signed(), "2m", Path::new("/nonexistent"));
    assert!(!upgrade.has_restarted && !upgrade.has_succeeded, "{upgrade:?}");
    assert!(upgrade.output.contains("WHISP_RESTART_WAIT must be a number of seconds"), "{upgrade:?}");
}

#[derive(Debug)]
pub(crate) struct Upgrade {
    pub has_succeeded: bool,
    has_restarted: bool,
    pub output: String,
}

impl Upgrade {
    fn of(node: &TestNode, wait_seconds: u32) -> Self {
        Self::run(node.pid(), &wait_seconds.to_string(), Path::new("/nonexistent"))
    }

    /// Runs `preinst`, while the release of `node` is installed.
    pub fn prepare(node: &TestNode) -> Self {
        Self::run_script(["preinst", "upgrade"], node.program(), node.pid(), "0", Path::new("/nonexistent"))
    }

    fn run(pid: i32, wait: &str, installed: &Path) -> Self {
        Self::run_script(["postinst", "configure"], &program(), pid, wait, installed)
    }

    /// Runs a copy of the script whose paths lie in a temporary directory, as if the service had the process `pid` and
    /// the package had installed the file `installed`.
    fn run_script([name, step]: [&str; 2], client: &Path, pid: i32, wait: &str, installed: &Path) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        for (name, body) in COMMANDS {
            let file = directory.path().join(name);
            fs::write(&file, format!("#!/bin/sh\n{body}\n")).unwrap();
            fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
        }
        symlink(client, directory.path().join("whisp")).unwrap();
        let script = fs::read_to_string(repository(&format!("deploy/debian/{name}.sh"))).unwrap();
        let script = script.replace("/run/systemd/system", root).replace("/var/lib/whisp", root);
        let script = script.replace("/usr/bin/whisp", installed.to_str().unwrap());

        let mut command = Command::new("sh");
        command.args(["-c", &script, name, step, "0.6.0"]).env_clear();
        command.env("PATH", format!("{root}:/usr/bin:/bin")).env("ROOT", root).env("NODE_PID", pid.to_string());
        let output = command.env("WHISP_RESTART_WAIT", wait).output().unwrap();
        Self {
            has_succeeded: output.status.success(),
            has_restarted: directory.path().join("restarted").exists(),
            output: String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        }
    }
}
