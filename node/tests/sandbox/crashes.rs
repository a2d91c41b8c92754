//! What remains of a node that is killed.

use std::{fs, path::Path};

use protocol::ByteSize;
use whisp_sandbox::NetworkOptions;

use super::{
    firewall::forwarding_state,
    lan::{Lan, sh},
    support::{
        World, cgroups_of, eventually, hide_cgroup_v2, isolated, kill_reapers, node_name, processes_with, python,
    },
};

/// Starts a running and a paused container. Then does what SIGKILL does to a node: its descriptors close, and none of its
/// code runs. Returns the data directory, whose path the containers have in their environment.
async fn crash(world: World, with_reaper: bool) -> tempfile::TempDir {
    let marker = world.data.path().display().to_string();
    for (name, is_paused) in [("running", false), ("paused", true)] {
        let mut sandbox = world.create(name, ByteSize::mib(64)).await;
        let program = "import time\nprint(flush=True)\ntime.sleep(1000)";
        python(&mut sandbox, program, &[], &[("MARKER", &marker)]).await.line().await;
        if is_paused {
            sandbox.freeze().await.unwrap();
        }
        sandbox.abandon();
    }
    if with_reaper {
        kill_reapers();
    }
    world.data
}

fn containers(data: &Path) -> Vec<i32> {
    processes_with(&data.display().to_string())
}

#[test]
fn nothing_outlives_a_killed_node() {
    isolated(|| async {
        let _lan = Lan::make();
        let host_state =
            || forwarding_state() + &sh("ip -4 -o address; ip -4 route; iptables-save | grep '^-A' || true");
        let original = host_state();
        let world = World::start(|_| {}).await;
        let name = node_name(world.data.path());
        // The node replaces a reaper that is killed before it.
        let reapers = || processes_with("sandbox-init\0reaper");
        let first = reapers();
        kill_reapers();
        eventually("another reaper", || !reapers().is_empty() && reapers() != first).await;
        let data = crash(world, false).await;
        eventually("the reaper has finished", || reapers().is_empty()).await;
        assert_eq!((containers(data.path()), cgroups_of(&name)), (vec![], vec![]));
        assert_eq!(host_state(), original);
    });
}

/// As when a pod or a unit is killed.
#[test]
fn without_the_reaper_paused_containers_end_on_version_1_and_the_next_start_removes_the_rest() {
    isolated(|| async {
        let data = crash(World::start(|_| {}).await, true).await;
        World::start_in(data, |_| {}, NetworkOptions::default()).await.end().await;

        hide_cgroup_v2();
        let data = crash(World::start(|_| {}).await, true).await;
        eventually("no container is left", || containers(data.path()).is_empty()).await;
        assert!(fs::exists(data.path().join("sandbox/rootfs")).unwrap(), "the node did not stop cleanly");
        World::start_in(data, |_| {}, NetworkOptions::default()).await.end().await;
    });
}
