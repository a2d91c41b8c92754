//! A node in the virtual machine, and the checks that several ways of starting it share.

use cluster_tests::{
    archive::Zip,
    client::{ActionOptions, Api},
    wait,
};
use serde_json::{Value, json};

use crate::vm::{TIMEOUT, Vm};

pub const START: &str = "/usr/local/bin/whisp start --config /etc/whisp.toml";

const CONFIG: &str = r#"
data_dir = "/var/lib/whisp"
http.api_addr = "0.0.0.0:3233"
raft.shards = 1
containers = { memory = "2GB", pause_grace = "1s", prewarm = [] }
"#;

/// Reports on its own process, and counts its container's activations.
const INSPECT: &str = r#"
import os
calls = 0
def main(args):
    global calls
    calls += 1
    status = dict(line.split(":\t", 1) for line in open("/proc/self/status").read().splitlines() if ":\t" in line)
    return {"calls": calls, "length": len(b"x" * (64 << 20)), "cgroup": open("/proc/self/cgroup").read().strip()[3:], "uid": os.getuid(),
            "seccomp": status["Seccomp"], "capabilities": status["CapEff"], "data": os.path.exists("/var/lib/whisp")}
"#;

/// Allocates 512 MB. Polling does not see the pages of a memfd, so only the kernel can stop that variant.
const HOG: &str = r#"
import os, time
def main(args):
    if args["memfd"]:
        os.posix_fallocate(os.memfd_create("hog"), 0, 512 << 20)
    else:
        held = [b"x" * (1 << 20) for _ in range(512)]
        time.sleep(100)
    return {}
"#;

const ZIPPED_PYTHON: &str = r#"
import os
def main(args):
    path = os.path.join(os.path.dirname(__file__), "data.txt")
    with open(path, "a") as file:
        file.write(" appended")
    os.chmod(path, 0o700)
    with open(path + ".new", "w") as file:
        file.write(open(path).read())
    return {"text": open(path + ".new").read(), "mode": os.stat(path).st_mode & 0o777}
"#;

const ZIPPED_NODEJS: &str = r#"
const fs = require("fs");
exports.main = () => {
  const path = `${__dirname}/data.txt`;
  fs.appendFileSync(path, " appended");
  fs.chmodSync(path, 0o700);
  fs.writeFileSync(`${path}.new`, fs.readFileSync(path));
  return { text: fs.readFileSync(`${path}.new`, "utf8"), mode: fs.statSync(path).mode & 0o777 };
};
"#;

pub struct GuestNode<'a> {
    vm: &'a Vm,
    pub api: Api,
    user: &'a str,
    key: String,
}

impl<'a> GuestNode<'a> {
    /// Runs `script`, which starts a node as `user` in the background, on an empty data directory.
    pub fn start(vm: &'a Vm, user: &'a str, script: &str) -> Self {
        eprintln!("{:.0?} after boot, as {user}: {script}", vm.booted.elapsed());
        vm.write("/etc/whisp.toml", CONFIG);
        vm.run(&format!("rm -rf /var/lib/whisp; install -d -m 700 -o {user} -g {user} /var/lib/whisp\n{script}"));
        let mut node = Self { vm, api: Api::new(vm.api_address, ""), user, key: String::new() };
        node.connect();
        node.key = node.admin("user create tester");
        node.connect();
        node.put("inspect", "python:default", INSPECT, 256);
        node
    }

    /// Replaces the client's connections, and waits until the node is ready.
    pub fn connect(&mut self) {
        self.api = Api::with_timeout(self.vm.api_address, &self.key, TIMEOUT);
        wait::eventually(TIMEOUT, "the node to be ready", || {
            let reply = self.api.request("GET", "//ready", None).map_err(|error| error.to_string())?;
            if reply.status == 200 { Ok(()) } else { Err(reply.text) }
        });
    }

    fn admin(&self, arguments: &str) -> String {
        self.vm.run(&format!("setpriv --reuid {} whisp {arguments} --data-dir /var/lib/whisp", self.user))
    }

    pub fn status(&self) -> Value {
        serde_json::from_str(&self.admin("status --json")).unwrap()
    }

    /// The warnings that contain `topic`.
    pub fn warnings(&self, topic: &str) -> Vec<String> {
        let all: Vec<String> = serde_json::from_value(self.status()["backend"]["warnings"].take()).unwrap();
        all.into_iter().filter(|warning| warning.contains(topic)).collect()
    }

    pub fn put(&self, name: &str, kind: &str, code: &str, memory_mb: u64) {
        let options = ActionOptions { timeout_ms: Some(120_000), memory_mb: Some(memory_mb), ..Default::default() };
        self.api.put_action(name, kind, code, options);
    }

    /// The response in the activation's record.
    pub fn respond(&self, name: &str, arguments: &Value) -> Value {
        let mut record = self.api.invoke(name, arguments).json();
        assert!(record["response"].is_object(), "{name}: {record}");
        record["response"].take()
    }

    #[track_caller]
    pub fn call(&self, name: &str) -> Value {
        let mut response = self.respond(name, &json!({}));
        assert_eq!(response["success"], true, "{name}: {response}");
        response["result"].take()
    }

    pub fn assert_plain_and_zipped_actions_run(&self) {
        let zip = |name, code| Zip::default().file(name, 0o644, code).file("data.txt", 0o644, "packed").code();
        let changed = json!({ "text": "packed appended", "mode": 0o700 });
        let hosts =
            "function main() { return { hosts: require('fs').readFileSync('/etc/hosts').includes('localhost') }; }";
        let resolver = "def main(args): return {'resolver': 'nameserver' in open('/etc/resolv.conf').read()}";
        for (name, kind, code, expected) in [
            ("python", "python:default", resolver.to_owned(), json!({ "resolver": true })),
            ("nodejs", "nodejs:default", hosts.to_owned(), json!({ "hosts": true })),
            ("python-zip", "python:default", zip("__main__.py", ZIPPED_PYTHON), changed.clone()),
            ("nodejs-zip", "nodejs:default", zip("index.js", ZIPPED_NODEJS), changed),
        ] {
            self.put(name, kind, &code, 128);
            assert_eq!(self.call(name), expected, "{name}");
        }
    }

    /// Checks that an idle container below `group` is frozen and shrunk, and can then allocate again. Returns its group.
    pub fn assert_pauses_and_resumes_below(&self, group: &str) -> String {
        let first = self.call("inspect");
        let own = format!("/sys/fs/cgroup{}", first["cgroup"].as_str().unwrap());
        assert!(own.starts_with(&format!("{group}/whisp-w")), "{own} is not below {group}");
        self.vm.wait_for(&format!("grep 'frozen 1' {own}/cgroup.events"));
        self.vm.wait_for(&format!("[ $(cat {own}/memory.max) -lt {} ]", 48 << 20));
        assert_eq!(self.call("inspect")["calls"], first["calls"].as_u64().unwrap() + 1);
        own
    }

    /// Checks the groups below the delegated `group`, and that the kernel kills a hog but not the node.
    pub fn assert_kernel_limits_below(&self, group: &str) {
        let own = self.assert_pauses_and_resumes_below(group);
        let pid = self.status()["pid"].clone();
        let read = |files: &str| self.vm.run(&format!("cd {own}; cat {files}")).replace('\n', " ");
        assert_eq!(read("memory.swap.max cpu.weight"), "0 100");
        assert_eq!(read("../cpu.weight ../../whisp_node/cpu.weight"), "100 100");
        assert_eq!(read("cgroup.type ../cgroup.type ../../cgroup.type"), "domain domain domain");
        self.vm.run(&format!("grep -x {pid} {group}/whisp_node/cgroup.procs"));
        self.assert_hog_is_killed(true);
        assert_ne!(self.vm.run(&format!("grep '^oom_kill ' {group}/memory.events")), "oom_kill 0");
        self.call("inspect");
        assert_eq!(self.status()["pid"], pid);
    }

    /// Checks that the node has left the undelegated or shared `group` as it was, and that its warning contains `remedy`.
    pub fn assert_only_polls_in(&self, group: &str, remedy: &str) {
        let warnings = self.warnings("cgroup");
        assert!(matches!(&warnings[..], [only] if only.contains("polling") && only.contains(remedy)), "{warnings:?}");
        assert_eq!(self.vm.run(&format!("cd {group}; cat cgroup.type cgroup.subtree_control")), "domain");
        let outside = format!("find /sys/fs/cgroup -name whisp_node -o -name 'whisp-w*' ! -path '{group}/*'");
        assert_eq!(self.vm.run(&outside), "");
    }

    pub fn assert_hog_is_killed(&self, memfd: bool) {
        self.put("hog", "python:default", HOG, 128);
        let response = self.respond("hog", &json!({ "memfd": memfd }));
        assert!(response["result"]["error"].to_string().contains("exhausted its memory"), "{response}");
    }

    /// Sends SIGTERM to a node that systemd does not supervise, and waits for its exit.
    pub fn terminate(self) {
        let pid = self.status()["pid"].clone();
        self.vm.run(&format!("kill {pid}"));
        self.vm.wait_for(&format!("test ! -e /proc/{pid}"));
        self.assert_nothing_is_left();
    }

    pub fn assert_nothing_is_left(self) {
        let left = self.vm.run(
            "find /sys/fs/cgroup -name 'whisp-w*' -o -name whisp_node
            ps -e -o comm= | grep -E '^(whisp|exe|python|node|pasta|passt)' || true
            { ip -o address; ip -o link; iptables-save; } | grep -E 'w(sk)?[0-9a-f]{6}' || true
            grep /var/lib/whisp /proc/mounts || true",
        );
        assert_eq!(left, "");
    }
}
