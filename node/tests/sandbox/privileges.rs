//! A whole node that runs as root inside a container: without some capabilities, or with few uids.

use std::{
    fs::{self, File, Permissions},
    io::{Cursor, Write},
    os::unix::fs::PermissionsExt,
    process::{Child, Command},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use rustix::{
    mount::mount_bind,
    process::{Pid, Signal, kill_process},
};
use serde_json::{Value, json};
use zip::{ZipWriter, write::SimpleFileOptions};

use super::{
    escapes::NextDoor,
    support::{eventually, init_program, isolated, tool},
};

/// The test's `/tmp` is private.
const PROGRAM: &str = "/tmp/whisp";
const DATA: &str = "/tmp/data";
const LOG: &str = "/tmp/node.log";

/// The capabilities of a default Docker container.
const DOCKER: &str = "setpriv --bounding-set=-all,+chown,+dac_override,+fowner,+fsetid,+kill,+setgid,+setuid,+setpcap,\
                      +net_bind_service,+net_raw,+sys_chroot,+mknod,+audit_write,+setfcap";

/// The host uid and gid of root in an unprivileged container.
const CONTAINER_ROOT: u32 = 100_000;

/// The test covers this file, which sandboxes see, with one that only the container's root can read.
const ROOTS_FILE: &str = "/etc/protocols";

const PYTHON_ACTION: &str = r#"
import os, urllib.request
def main(args):
    os.chmod(__file__, 0o700)
    return {
        "uid": os.getuid(),
        "owns": [path for path in ("/dev/null", "/proc/version", "/proc/sys/kernel") if os.stat(path).st_uid == os.getuid()],
        "reads_roots_file": os.access(args["file"], os.R_OK),
        "api": urllib.request.urlopen(os.environ["__OW_API_HOST"] + "/ping").status,
    }
"#;
const NODEJS_ACTION: &str = "function main() { return { uid: process.getuid() }; }";

#[test]
fn the_hosts_root_without_capabilities_runs_actions_as_another_user() {
    isolated(|| async {
        let _network = prepare(0);
        let seen = Node::start(DOCKER).run_actions().await;
        assert_eq!(seen, json!({ "uid": 65533, "owns": [], "reads_roots_file": false, "api": 200 }));
    });
}

#[test]
fn root_with_65536_uids_runs_actions_as_another_user() {
    isolated(|| async {
        let _network = prepare(CONTAINER_ROOT);
        let mut holder = Command::new("unshare").args(["--user", "sleep", "1000"]).spawn().unwrap();
        let process = format!("/proc/{}", holder.id());
        eventually("the namespace exists", || fs::read(format!("{process}/uid_map")).unwrap().is_empty()).await;
        for map in ["uid_map", "gid_map"] {
            fs::write(format!("{process}/{map}"), format!("0 {CONTAINER_ROOT} 65536")).unwrap();
        }
        let seen = Node::start(&format!("nsenter --user={process}/ns/user")).run_actions().await;
        assert_eq!(seen, json!({ "uid": 65533, "owns": [], "reads_roots_file": false, "api": 200 }));
        holder.kill().unwrap();
        holder.wait().unwrap();
    });
}

#[test]
fn root_with_one_uid_runs_actions_with_a_warning() {
    isolated(|| async {
        let _network = prepare(CONTAINER_ROOT);
        let user = format!("setpriv --reuid={CONTAINER_ROOT} --regid={CONTAINER_ROOT} --clear-groups");
        let seen = Node::start(&format!("{user} unshare --map-root-user")).run_actions().await;
        assert_eq!(seen, json!({ "uid": 1000, "owns": [], "reads_roots_file": true, "api": 200 }));
        assert!(log().contains("give the container uids 0 to 65535"), "{}", log());
    });
}

#[test]
fn actions_never_run_as_the_hosts_root() {
    isolated(|| async {
        install(0);
        for wrapper in ["unshare --map-root-user", "setpriv --bounding-set=-all"] {
            let error = Node::start(wrapper).failure().await;
            assert!(error.contains("run the node as a user other than root"), "{wrapper}: {error}");
        }
    });
}

#[test]
fn a_masked_proc_is_reported_with_the_container_options() {
    isolated(|| async {
        let _network = prepare(0);
        // Container engines cover parts of `/proc`. The kernel then refuses a new one in a user namespace.
        mount_bind("/dev/null", "/proc/version").unwrap();
        let error = Node::start(DOCKER).failure().await;
        assert!(error.contains("mount /proc") && error.contains("systempaths=unconfined"), "{error}");
    });
}

/// Makes the program and a data directory available to the host user `root`.
fn install(root: u32) {
    File::create(PROGRAM).unwrap();
    mount_bind(init_program(), PROGRAM).unwrap();
    fs::create_dir(DATA).unwrap();
    std::os::unix::fs::chown(DATA, Some(root), Some(root)).unwrap();
}

/// Also provides [`ROOTS_FILE`], and the route and device that pasta needs.
fn prepare(root: u32) -> NextDoor {
    install(root);
    let private = "/tmp/private";
    fs::write(private, "").unwrap();
    fs::set_permissions(private, Permissions::from_mode(0o640)).unwrap();
    std::os::unix::fs::chown(private, Some(root), Some(root)).unwrap();
    mount_bind(private, ROOTS_FILE).unwrap();
    tool("mount", &["-t", "tmpfs", "none", "/dev/net"]);
    tool("mknod", &["-m", "666", "/dev/net/tun", "c", "10", "200"]);
    NextDoor::make()
}

fn log() -> String {
    fs::read_to_string(LOG).unwrap()
}

/// It ends with the test's PID namespace at the latest.
struct Node(Child);

impl Node {
    fn start(wrapper: &str) -> Self {
        fs::write("/tmp/whisp.toml", "raft.shards = 1\ncontainers.prewarm = []").unwrap();
        let command = format!("exec {wrapper} {PROGRAM} start --config /tmp/whisp.toml --data-dir {DATA} >{LOG} 2>&1");
        Self(
            Command::new("sh").args(["-c", &command]).env("PATH", "/usr/local/bin:/usr/bin:/usr/sbin").spawn().unwrap(),
        )
    }

    /// The log of a node that refuses to start.
    async fn failure(mut self) -> String {
        eventually("the node exits", || self.0.try_wait().unwrap().is_some()).await;
        assert_eq!(self.0.wait().unwrap().code(), Some(1), "{}", log());
        log()
    }

    /// Runs a zipped Python action, which joins its sandbox, and a Node.js action, which is spawned in it. Stops the node
    /// and returns the result of the first.
    async fn run_actions(mut self) -> Value {
        eventually("the node is ready", || {
            assert!(self.0.try_wait().unwrap().is_none(), "{}", log());
            Command::new("curl").args(["-sf", "http://127.0.0.1:3233/ready"]).output().unwrap().status.success()
        })
        .await;
        let key = tool(PROGRAM, &["user", "create", "tester", "--data-dir", DATA]);
        let request = |method: &str, path: &str, body: Value| -> Value {
            let url = format!("http://127.0.0.1:3233/api/v1/namespaces/_/actions/{path}");
            let arguments = ["-s", "-X", method, "-u", key.trim(), "-H", "Content-Type: application/json"];
            serde_json::from_str(&tool("curl", &[&arguments[..], &["-d", &body.to_string(), &url]].concat())).unwrap()
        };
        let run = |name: &str, code: &str| {
            request("PUT", name, json!({ "exec": { "kind": format!("{name}:default"), "code": code } }));
            let mut record = request("POST", &format!("{name}?blocking=true"), json!({ "file": ROOTS_FILE }));
            assert_eq!(record["response"]["success"], true, "{record}\n{}", log());
            record["response"]["result"].take()
        };
        let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
        zip.start_file("__main__.py", SimpleFileOptions::default()).unwrap();
        zip.write_all(PYTHON_ACTION.as_bytes()).unwrap();
        let seen = run("python", &STANDARD.encode(zip.finish().unwrap().into_inner()));
        assert_eq!(run("nodejs", NODEJS_ACTION)["uid"], seen["uid"]);
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        assert!(self.0.wait().unwrap().success(), "{}", log());
        seen
    }
}
