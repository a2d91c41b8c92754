//! Forks on cgroup v2.

use serde_json::{Value, json};

use super::guest::GuestNode;
use crate::vm::Vm;

/// Leaves 100 MB of dirty pages in the page cache.
pub const DOWNLOAD: &str = r#"
with open("/tmp/model", "wb") as file:
    for _ in range(100):
        file.write(bytes(1 << 20))
"#;

/// The top level holds 100 MB. `load` differs each time that it runs.
const MODEL: &str = r#"
import os, subprocess, uuid
load, loader, model = uuid.uuid4().hex, os.getpid(), b"m" * (100 << 20)
def main(args):
    held = b"h" * (args.get("hold", 0) << 20)
    if "child" in args:
        subprocess.run(["python3", "-c", "b'c' * (300 << 20)"])
    return {"load": load, "isFork": os.getpid() != loader, "cgroup": open("/proc/self/cgroup").read().strip()[3:]}
"#;

/// Checks that a fork has its own memory limit, and is paused and killed alone. The top level begins with `prelude`.
pub fn assert_forks_keep_their_limits(vm: &Vm, node: &GuestNode<'_>, prelude: &str) {
    let action = json!({
        "exec": { "kind": "python:default", "code": format!("{prelude}{MODEL}") },
        "limits": { "memory": 256, "timeout": 120_000 },
        "annotations": [{ "key": "fork", "value": true }],
    });
    node.api.put("/actions/model", &action).expect(200);
    let call = |arguments: Value| node.respond("model", &arguments)["result"].take();

    let first = call(json!({ "hold": 110 }));
    assert_eq!(first["isFork"], true, "{first}");
    vm.wait_for(&format!("grep 'frozen 1' /sys/fs/cgroup{}/cgroup.events", first["cgroup"].as_str().unwrap()));
    for excess in [json!({ "hold": 180 }), json!({ "child": true })] {
        let killed = call(excess);
        assert!(killed["error"].to_string().contains("exhausted its memory"), "{killed}");
        let next = call(json!({}));
        assert_eq!((&next["load"], &next["isFork"]), (&first["load"], &json!(true)), "{next}");
        assert_ne!(next["cgroup"], first["cgroup"]);
    }
}
