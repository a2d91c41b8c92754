//! A node frees disk space before it refuses work, and removes obsolete code without being short of space.

use std::{fs, process::Command};

use cluster_tests::{
    apps::{self, Visitor},
    archive::Zip,
    client::{ActionOptions, Api},
    machine,
    node::{Options, TestNode, program},
    wait,
};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use serde_json::{Value, json};

use super::{SOON, leave, resize};
use crate::state;

const CONFIG: &str = "min_free_disk = '96MB'\ncontainers.prewarm = []\ncontainers.pause_grace = '50ms'\n";
const STATE_LEVEL: u64 = 4 * (96 << 20);
const CODE_BYTES: u64 = 16 << 20;
const PAUSED: &str = "node_containers{state=\"paused\"}";

fn options() -> Options {
    Options { config: CONFIG.to_owned(), memory: "2GB", ..Options::default() }
}

fn archive(label: &str) -> String {
    let zip = Zip::default().file("index.js", 0o644, "let calls = 0; exports.main = () => ({ calls: ++calls })");
    zip.file("label", 0o644, label).file("data", 0o644, vec![0_u8; CODE_BYTES as usize]).code()
}

fn deploy(api: &Api, name: &str, label: &str) {
    api.put_action(name, "nodejs:default", &archive(label), ActionOptions::default());
    assert_eq!(call(api, name), 1);
}

/// Returns the number of calls that the container has served.
fn call(api: &Api, name: &str) -> Value {
    api.invoke(name, &json!({})).expect(200)["response"]["result"]["calls"].clone()
}

/// The labels of the archives in the code cache.
fn unpacked(node: &TestNode) -> Vec<String> {
    let entries = fs::read_dir(node.data_dir().join("containers/code")).unwrap().flatten();
    let mut labels: Vec<String> = entries.flat_map(|entry| fs::read_to_string(entry.path().join("label"))).collect();
    labels.sort();
    labels
}

#[test]
fn garbage_and_then_paused_containers_go_before_state_is_refused() {
    machine::own(|| {
        let mut node = TestNode::new(program(), options());
        let data = node.data_dir();
        fs::create_dir_all(&data).unwrap();
        mount("none", &data, "tmpfs", MountFlags::empty(), c"size=960m,mode=700").unwrap();
        node.start_again();
        let key = node.create_user("owner");
        node.use_key(&key);
        let api = node.api();
        let store = |key: &str| api.put(&state::at(key), &json!(1)).status;
        deploy(&api, "f", "replaced");
        deploy(&api, "f", "current");
        assert_eq!(unpacked(&node), ["current", "replaced"]);

        // Nothing that the node holds could make up for this, so only garbage goes.
        leave(&data, STATE_LEVEL - 6 * CODE_BYTES);
        wait::until(SOON, "the replaced code to go", || unpacked(&node) == ["current"]);
        assert_eq!(call(&api, "f"), 2, "the container is still there");

        resize(&data, 960 << 20);
        deploy(&api, "g", "other");
        wait::until(SOON, "both containers to pause", || node.metric(PAUSED) == 2.0);
        leave(&data, STATE_LEVEL - CODE_BYTES / 2);
        assert!(node.metric("node_disk_free_bytes") < STATE_LEVEL as f64);
        assert_eq!(store("a"), 200);
        assert_eq!(unpacked(&node).len(), 1, "one eviction is enough");

        leave(&data, STATE_LEVEL - 6 * CODE_BYTES);
        assert!(node.metric("node_disk_free_bytes") < STATE_LEVEL as f64);
        assert_eq!(store("b"), 503);
        assert_eq!(node.metric(PAUSED), 1.0, "another eviction would not help");

        leave(&data, (96 << 20) + 2 * CODE_BYTES);
        apps::deploy(&api, "shop", &apps::server(&[]));
        Visitor::new(node.address(), "shop").json("/");
        node.stop();
        unmount(&data, UnmountFlags::empty()).unwrap();
    });
}

#[test]
fn idle_containers_are_paused_when_another_needs_their_scratch_reservation() {
    const CODE: &str = "let calls = 0;
        const mounts = require('fs').readFileSync('/proc/mounts', 'utf8');
        const main = () => ({ calls: ++calls, hasDisk: mounts.includes(' /tmp ext4 ') });";
    // The disk has room for two of these quotas, and no container pauses by itself.
    const LARGE_QUOTAS: &str =
        "min_free_disk = '96MB'\n[containers]\nprewarm = []\npause_grace = '5m'\nscratch = '1GB'\n";
    const MOUNT_DISK: &str = "truncate -s 3300M image; mkfs.ext4 -q -m 0 image; mount -o loop image \"$PWD\"";
    machine::own_with_disks(|| {
        let mut node = TestNode::new(program(), Options { config: LARGE_QUOTAS.to_owned(), ..options() });
        let data = node.data_dir();
        fs::create_dir_all(&data).unwrap();
        assert!(Command::new("sh").args(["-ec", MOUNT_DISK]).current_dir(&data).status().unwrap().success());
        node.start_again();
        let key = node.create_user("owner");
        node.use_key(&key);
        let api = node.api();
        let names = ["a", "b", "c", "d"];
        for name in names {
            api.put_action(name, "nodejs:default", CODE, ActionOptions::default());
        }

        for calls in 1..=3 {
            for name in names {
                let record = api.invoke(name, &json!({})).expect(200);
                assert_eq!(record["response"]["result"], json!({ "calls": calls, "hasDisk": true }), "{name}");
            }
        }
        assert!(node.metric(PAUSED) > 0.0);
        node.stop();
        unmount(&data, UnmountFlags::DETACH).unwrap();
    });
}

mod slow {
    use super::*;

    #[test]
    fn obsolete_code_goes_without_a_low_disk_and_both_sides_of_a_canary_stay() {
        let mut node = TestNode::start(program(), options());
        let api = node.api();
        for (name, label) in [("f", "replaced"), ("f", "stable"), ("g", "deleted")] {
            deploy(&api, name, label);
        }
        let candidate = json!({ "exec": { "kind": "nodejs:default", "code": archive("candidate") } });
        api.put("/actions/f?overwrite=true&canary=100", &candidate).expect(200);
        assert_eq!(call(&api, "f"), 1);
        api.delete("/actions/g").expect(200);
        // After a restart, no container protects the code.
        node.stop();
        node.start_again();
        wait::until(3 * SOON, "obsolete code to go", || unpacked(&node).len() <= 2);
        assert_eq!(unpacked(&node), ["candidate", "stable"]);
    }
}
