//! Nodes that share a host, and the path of their data directory.

use std::{fs, io::Write, path::PathBuf};

use protocol::ByteSize;
use whisp_sandbox::{NetworkOptions, SandboxConfig, SandboxHost};

use super::{
    lan::{INTERNET, Lan, METADATA, Prober, sh},
    support::{API_PORT, World, cgroups_of, init_program, isolated, name_from, node_name, python},
};

#[test]
fn a_copy_of_the_directory_at_the_same_path_leaves_the_original_alone() {
    isolated(|| async {
        let _lan = Lan::make();
        let original = World::start(|_| {}).await;
        let mut action = Prober::start(&original, "action").await;
        let (path, name) = (original.data.path().display(), node_name(original.data.path()));
        sh(&format!("cp -a {path} /tmp/copy; mount --bind /tmp/copy {path}"));
        let mut config = SandboxConfig::new(original.data.path().join("sandbox"), API_PORT);
        config.init_program = init_program();
        SandboxHost::start(config).await.unwrap().shutdown().await;
        sh(&format!("umount {path}"));

        action.assert_reaches_only(&[INTERNET], &[METADATA]).await;
        assert!(sh("iptables-save").contains(&name));
        action.end().await;
        Prober::start(&original, "later").await.end().await;
        original.end().await;
    });
}

#[test]
fn parent_cgroups_that_were_removed_are_recreated_with_their_limits() {
    isolated(|| async {
        let world = World::start(|config| config.ready = 0).await;
        world.create("prepared", ByteSize::mib(64)).await.destroy().await;
        let parents = cgroups_of(&node_name(world.data.path()));
        let limits = || -> Vec<_> {
            parents.iter().filter_map(|parent| fs::read_to_string(parent.join("pids.max")).ok()).collect()
        };
        let before = limits();
        parents.iter().for_each(|parent| fs::remove_dir(parent).unwrap());

        let mut sandbox = world.create("later", ByteSize::mib(64)).await;
        let mut running = python(&mut sandbox, "import os; os.read(3, 1); b'x' * 200_000_000", &[], &[]).await;
        assert_eq!(limits(), before);
        running.connection.write_all(b".").unwrap();
        sandbox.exited().await;
        assert!(sandbox.killed_for_memory());
        sandbox.destroy().await;
        world.end().await;
    });
}

#[test]
fn what_an_earlier_release_named_by_path_is_removed_only_after_its_crash_in_this_directory() {
    isolated(|| async {
        let world = World::start(|_| {}).await;
        let state_dir = world.data.path().join("sandbox").canonicalize().unwrap();
        let former = name_from(state_dir.to_str().unwrap());
        let home = cgroups_of(&node_name(world.data.path()))[0].parent().unwrap().to_owned();
        let other_pod = home.join(format!("pod-{former}"));
        let [own, foreign]: [PathBuf; 2] = [&home, &other_pod].map(|it| it.join(format!("whisp-{former}/s0")));
        [&own, &foreign].into_iter().for_each(|group| fs::create_dir_all(group).unwrap());
        sh(&format!("iptables -N {former}-IN; ip address add 192.0.2.7/32 dev lo label lo:{former}"));
        let network_traces = || sh("iptables-save; ip address").matches(&former).count();

        world.host.shutdown().await;
        let world = World::start_in(world.data, |_| {}, NetworkOptions::default()).await;
        assert_eq!((own.exists(), network_traces()), (true, 2));

        world.host.shutdown().await;
        fs::create_dir(state_dir.join("root")).unwrap();
        let world = World::start_in(world.data, |_| {}, NetworkOptions::default()).await;
        assert_eq!((own.parent().unwrap().exists(), network_traces()), (false, 0));
        foreign.ancestors().take(3).for_each(|group| fs::remove_dir(group).expect("the other pod's group is intact"));
        world.end().await;
    });
}
