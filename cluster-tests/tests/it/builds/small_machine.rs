//! Builds on a machine with little memory or disk. A cgroup of v1 plays it here, and `systemd` has one with v2.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use cluster_tests::{proc, wait};
use tempfile::TempDir;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(300);
const READER: &str = "exports.main = () => ({ made: require('fs').readFileSync('made', 'utf8') });";

/// A memory cgroup below the test's own.
struct SmallMachine {
    group: PathBuf,
    folder: TempDir,
}

impl SmallMachine {
    /// `None` without root, and on a host without cgroup v1.
    fn new(megabytes: u64) -> Option<Self> {
        if !whisp_testkit::host::require_privileges() {
            return None;
        }
        let memberships = fs::read_to_string("/proc/self/cgroup").unwrap();
        let Some((_, own)) = memberships.lines().find_map(|line| line.split_once(":memory:/")) else {
            eprintln!("skipped: this host has no memory cgroup of v1");
            return None;
        };
        let folder = tempfile::Builder::new().prefix("small-machine-").tempdir().unwrap();
        let group = Path::new("/sys/fs/cgroup/memory").join(own).join(folder.path().file_name().unwrap());
        fs::create_dir(&group).unwrap();
        fs::write(group.join("memory.limit_in_bytes"), (megabytes << 20).to_string()).unwrap();
        Some(Self { group, folder })
    }

    fn start(&self, config: &str) -> TestNode {
        let (wrapper, procs) = (self.folder.path().join("whisp"), self.group.join("cgroup.procs"));
        fs::write(&wrapper, format!("#!/bin/sh -e\necho $$ > {procs:?}\nexec {:?} \"$@\"\n", program())).unwrap();
        fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();
        TestNode::start(wrapper, Options { memory: "512MB", config: config.to_owned(), ..Options::default() })
    }
}

impl Drop for SmallMachine {
    fn drop(&mut self) {
        if !thread::panicking() {
            wait::eventually(TIMEOUT, "the cgroup is empty", || fs::remove_dir(&self.group));
        }
    }
}

#[track_caller]
fn build(node: &TestNode, command: &str, status: u16) -> Value {
    let body = commanded(&zip(&[("index.js", READER)]), command, "");
    Api::with_timeout(node.address(), node.key(), TIMEOUT)
        .put("/actions/a?build=true&overwrite=true", &body)
        .expect(status)
}

#[track_caller]
fn assert_fails(node: &TestNode, command: &str, parts: &[&str]) {
    let failure = build(node, command, 400);
    assert!(parts.iter().all(|part| failure["error"].to_string().contains(part)), "{failure}");
}

/// Starts the action `holder`, which keeps `megabytes` and counts its container's calls.
fn start_holder(api: &Api, megabytes: u32) {
    let code = format!(
        "const held = Buffer.alloc({megabytes} << 20, 1); let calls = 0; function main() {{ return {{ calls: calls += held[0] }} }}"
    );
    let mut body = action("nodejs", &code);
    body["limits"] = json!({ "memory": 512 });
    api.put("/actions/holder", &body).expect(200);
    assert_eq!(result(api, "holder")["calls"], 1);
}

#[test]
fn a_build_is_sized_for_the_machine_and_ends_before_a_container_does() {
    let Some(machine) = SmallMachine::new(1024) else { return };
    let node = machine.start("[containers]\npause_grace = '1h'\nprewarm = []");
    let api = node.api();
    build(&node, "echo $(cat /proc/self/oom_score_adj) $NODE_OPTIONS > made", 200);
    assert_eq!(result(&api, "a")["made"], "1000 --max-old-space-size=480\n");
    assert_fails(&node, "tail /dev/zero", &["stopped at the memory limit", "builds.memory is 640 MB"]);

    // The container is larger than the build becomes.
    start_holder(&api, 460);
    assert_fails(&node, "tail /dev/zero", &["builds.memory", "larger machine"]);
    assert_eq!(result(&api, "holder")["calls"], 2);
}

mod slow {
    use cluster_tests::{
        cluster::{Cluster, RELAXED},
        machine::{self, Disk},
    };

    use super::*;

    /// Grows to 520 MB, more slowly than the node measures.
    const HUNGRY: &str = "node -e 'const held = []; \
        setInterval(() => held.push(Buffer.alloc(10 << 20, 1)) < 52 || process.exit(), 50)'";

    #[test]
    fn a_build_takes_the_memory_of_paused_containers_only() {
        let Some(machine) = SmallMachine::new(1024) else { return };
        let mut node = machine.start("[containers]\npause_grace = '1h'\nprewarm = []");
        start_holder(&node.api(), 450);
        assert_fails(&node, HUNGRY, &["the machine ran out of memory", "containers.memory"]);
        assert_eq!(result(&node.api(), "holder")["calls"], 2);
        node.stop();

        let node = machine.start("[containers]\npause_grace = '50ms'\nprewarm = []");
        start_holder(&node.api(), 450);
        build(&node, HUNGRY, 200);
        assert_eq!(result(&node.api(), "holder")["calls"], 1);
        // More files than it has memory.
        build(&node, "head -c 700M /dev/zero > large && rm large", 200);
    }

    #[test]
    fn a_build_that_the_disk_cannot_hold_leaves_it_to_the_store() {
        machine::own_with_disks(|| {
            let disk = Disk::new(900);
            let config = "[builds]\nmemory = '2GB'".to_owned();
            let node = TestNode::start(program(), Options { disk: Some(disk.path()), config, ..Options::default() });
            assert_fails(&node, "head -c 240M /dev/urandom > large", &["disk has no room", "min_free_disk"]);
            assert_fails(&node, "cat /dev/zero > large", &["files may take", "builds.scratch"]);
            build(&node, "echo small > made", 200);
            assert_eq!(result(&node.api(), "a")["made"], "small\n");
        });
    }

    #[test]
    fn no_node_holds_a_large_output_in_memory() {
        // The fourth node does not vote, so it fetches the code for its first container.
        let cluster = Cluster::start_like(program(), 4, Options { config: RELAXED.to_owned(), ..Options::default() });
        let memory = || cluster.nodes.iter().map(|node| proc::anonymous(node.pid()));
        let before: Vec<u64> = memory().collect();
        let mut growth = 0;
        thread::scope(|scope| {
            let deployment = scope.spawn(|| {
                build(&cluster.nodes[0], "head -c 120M /dev/urandom > large && echo done > made", 200);
                for node in &cluster.nodes {
                    assert_eq!(result(&node.api(), "a")["made"], "done\n");
                    node.api().get("/actions/a").expect(200);
                }
            });
            while !deployment.is_finished() {
                growth = memory().zip(&before).map(|(now, before)| now.saturating_sub(*before)).fold(growth, u64::max);
                thread::sleep(Duration::from_millis(5));
            }
        });
        assert!(growth < 80 << 20, "a node grew by {} MB", growth >> 20);
    }
}
