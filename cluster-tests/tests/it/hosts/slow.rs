//! An ordinary user on Debian's own kernels, with AppArmor enforced and cgroup v2.

use serde_json::{Value, json};

use super::{PROBE, assert_has_line};
use crate::vm::Vm;

const CLONE: &str = "/home/alice/whisp";
const BINARY: &str = "/home/alice/whisp/target/debug/whisp";
const LOG: &str = "/home/alice/log";

/// A node that starts only the sandboxes that it keeps prepared.
const START: &str = "target/debug/whisp start --dev --config /etc/whisp.toml";
const CONFIG: &str = "raft.shards = 1\ncontainers.prewarm = []";
const GUEST_KEY: &str =
    "23bc46b1-71f6-4ed5-8c54-816aa4f8c502:123zO3xZCLrMN6v2BKK1dXYFpXlPkccOFqm12CdAsMgRU4VrNZ9lyGVCGuMDGIwP";

const KILL_FAILED: &str = "failed to kill pasta";

#[test]
fn a_user_runs_a_function_and_three_nodes_on_debian_12() {
    let Some(host) = Host::boot("debian-12") else { return };
    dev_run_connects_functions(&host);
    dev_cluster_answers_on_each_node(&host);
}

#[test]
fn a_user_runs_a_function_and_three_nodes_on_debian_13() {
    let Some(host) = Host::boot("debian-13") else { return };
    dev_run_connects_functions(&host);
    dev_cluster_answers_on_each_node(&host);
}

/// Debian 13's pasta keeps running without a route.
#[test]
fn a_missing_route_delays_no_start() {
    let Some(host) = Host::boot("debian-13") else { return };
    host.vm.run("ip route delete default");
    host.vm.write("/usr/local/bin/pasta", "#!/bin/sh\necho \"$1\" >>/tmp/pasta\nexec /usr/bin/pasta \"$@\"");
    host.vm.run("chmod 755 /usr/local/bin/pasta");
    let node = host.start_node();
    assert_eq!(host.vm.run("sort -u /tmp/pasta"), "--version");
    assert_eq!(host.probe(), json!({ "connected": false, "api": "pong" }));
    assert_has_line(&node.stop(), &["containers have no network", "default route"]);
}

#[test]
fn a_node_under_its_own_profile_can_kill_pasta() {
    let Some(host) = Host::boot("debian-13") else { return };
    host.vm.run(&format!(
        "sed 's|/usr/local/bin/whisp|{BINARY}|' {CLONE}/deploy/apparmor/whisp >/etc/apparmor.d/whisp
        apparmor_parser --replace /etc/apparmor.d"
    ));
    assert_has_line(&start_and_stop_under(&host, "whisp"), &[KILL_FAILED, "Permission denied", "apparmor_parser"]);

    host.vm.run(&format!(
        "install -D -m 644 {CLONE}/deploy/apparmor/whisp-signals /etc/apparmor.d/abstractions/base.d/whisp
        apparmor_parser --replace /etc/apparmor.d"
    ));
    let log = start_and_stop_under(&host, "whisp");
    assert!(!log.contains(KILL_FAILED), "{log}");

    host.vm.run(
        "apparmor_parser --remove /etc/apparmor.d/whisp
        rm -r /etc/apparmor.d/whisp /etc/apparmor.d/abstractions/base.d
        apparmor_parser --replace /etc/apparmor.d",
    );
    host.vm.run(&format!("sudo() {{ \"$@\"; }}\n{}", command_advised_on_ubuntu(&host)));
    let log = start_and_stop_under(&host, "whisp-home-alice-whisp-target-debug-whisp");
    assert!(!log.contains(KILL_FAILED), "{log}");
}

fn dev_run_connects_functions(host: &Host) {
    // Nothing listens there, so a request through the proxy would fail.
    let run = host.start("http_proxy=http://127.0.0.1:9 ./dev run", "Ctrl-C stops the node");
    assert_eq!(host.probe(), json!({ "connected": true, "api": "pong" }), "{}", host.log());
    let profile = host.vm.run("cat /proc/$(pgrep -o '^pas(st|ta)')/attr/current");
    assert!(profile.ends_with("(enforce)"), "{profile}");
    assert_has_line(&run.stop(), &["answers", "Hello, Whisp!"]);
}

fn dev_cluster_answers_on_each_node(host: &Host) {
    let log = host.start("./dev cluster", "Ctrl-C stops all nodes").stop();
    for node in ["n1", "n2", "n3"] {
        assert_has_line(&log, &["answers", &format!("Hello, caller of {node}!")]);
    }
}

/// Returns the log of a node that runs under the AppArmor `profile`.
fn start_and_stop_under(host: &Host, profile: &str) -> String {
    let node = host.start_node();
    assert_eq!(host.vm.run(&format!("cat /proc/{}/attr/current", node.pid)), format!("{profile} (unconfined)"));
    host.vm.run("pgrep '^pasta'");
    node.stop()
}

/// Only Ubuntu's kernel has the restriction. Here Debian's own setting refuses the namespace, and Ubuntu's is a file.
fn command_advised_on_ubuntu(host: &Host) -> String {
    host.vm.run(
        "sysctl kernel.unprivileged_userns_clone=0
        mount -t tmpfs none /proc/sys/kernel
        echo 1 >/proc/sys/kernel/apparmor_restrict_unprivileged_userns",
    );
    let error = host.vm.run(&format!("! {}", as_alice(START)));
    host.vm.run("umount /proc/sys/kernel; sysctl kernel.unprivileged_userns_clone=1");
    let (_, advice) = error.split_once("allow them for this binary with `").unwrap_or_else(|| panic!("{error}"));
    advice.split_once('`').unwrap().0.to_owned()
}

struct Host {
    vm: Vm,
}

/// A command of the user's that runs in the background.
struct Job<'a> {
    host: &'a Host,
    pid: String,
}

impl Host {
    /// `None` if the test is skipped.
    fn boot(image: &'static str) -> Option<Self> {
        let vm = Vm::boot_host(image)?;
        if vm.run(&format!("{BINARY} --version || true")).contains("' not found (required by") {
            whisp_testkit::skip(format!("the binary needs newer libraries than {image} has"));
            return None;
        }
        vm.write("/etc/whisp.toml", CONFIG);
        // The build is the only step of `./dev run` and `./dev cluster` that is replaced.
        vm.run(&format!(
            "echo 'build_development_binary() {{ stop_if_host_problems; }}' >>{CLONE}/.ci/dev/binary.sh
            chown -R alice:alice /home/alice"
        ));
        Some(Self { vm })
    }

    fn start_node(&self) -> Job<'_> {
        self.start(START, " ready api=")
    }

    /// Returns once `command` has printed `text`.
    fn start(&self, command: &str, text: &str) -> Job<'_> {
        eprintln!("{:.0?} after boot: {command}", self.vm.booted.elapsed());
        let pid = self.vm.run(&format!(": >{LOG}; {} >>{LOG} 2>&1 & echo $!", as_alice(command)));
        self.vm.run(&format!(
            "for second in $(seq 180); do
                ! grep -q '{text}' {LOG} || exit 0
                test -e /proc/{pid} || break
                sleep 1
            done
            cat {LOG}; dmesg | grep DENIED; exit 1"
        ));
        Job { host: self, pid }
    }

    /// The result of [`PROBE`] on the node at the default address.
    fn probe(&self) -> Value {
        let action = json!({ "exec": { "kind": "nodejs:default", "code": PROBE } });
        let curl = format!("curl -sS --fail-with-body -u {GUEST_KEY} -H 'Content-Type: application/json'");
        let url = "http://127.0.0.1:3233/api/v1/namespaces/_/actions/probe";
        self.vm.run(&format!("{curl} -X PUT -d '{action}' {url}"));
        serde_json::from_str(&self.vm.run(&format!("{curl} -X POST '{url}?blocking=true&result=true'"))).unwrap()
    }

    fn log(&self) -> String {
        self.vm.run(&format!("cat {LOG}"))
    }
}

impl Job<'_> {
    /// Sends SIGTERM, waits until the user has no process left, and returns the output.
    fn stop(self) -> String {
        self.host.vm.run(&format!("kill {}", self.pid));
        self.host.vm.wait_for("sleep 1; ! pgrep -a -u alice");
        self.host.log()
    }
}

/// `command` may begin with variables.
fn as_alice(command: &str) -> String {
    format!("setpriv --reuid alice --regid alice --clear-groups --reset-env env --chdir {CLONE} {command}")
}
