//! Scratch space on disk.

use std::{fs, path::Path};

use node::containers::backend::sandbox::{NetworkOptions, SandboxConfig, SandboxHost};
use protocol::ByteSize;
use whisp_sandbox::DiskOptions;

use super::{
    lan::sh,
    support::{API_PORT, World, eventually, init_program, isolated, python},
};

/// Prints the file system types of the writable directories.
const TYPES: &str = "
mounts = {line.split()[1]: line.split()[2] for line in open('/proc/mounts')}
print(*[mounts[path] for path in ('/action', '/tmp', '/dev/shm')], end='')
";

/// A data directory on a disk, because the test's `/tmp` is in memory.
fn on_disk() -> tempfile::TempDir {
    fs::create_dir_all(env!("CARGO_TARGET_TMPDIR")).unwrap();
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

async fn start(data: tempfile::TempDir, size: ByteSize, reserve: ByteSize) -> World {
    let mut config = SandboxConfig::new(data.path().join("sandbox"), API_PORT);
    (config.init_program, config.ready) = (init_program(), 0);
    let disks = Some(DiskOptions { size, reserve, memory: Some(ByteSize::mib(64)), is_expected: true });
    World { host: SandboxHost::start_with_disks(config, NetworkOptions::default(), disks).await.unwrap(), data }
}

async fn output(world: &World, memory_mib: u64, program: &str) -> String {
    let mut sandbox = world.create("test", ByteSize::mib(memory_mib)).await;
    let output = python(&mut sandbox, program, &[], &[]).await.output().await;
    assert!(!sandbox.killed_for_memory());
    sandbox.destroy().await;
    output
}

fn loop_devices(data: &Path) -> usize {
    let files = fs::read_dir("/sys/block").unwrap().map(|entry| entry.unwrap().path().join("loop/backing_file"));
    files.filter(|file| fs::read_to_string(file).is_ok_and(|path| Path::new(&path).starts_with(data))).count()
}

#[test]
fn files_may_exceed_the_memory_but_not_the_quota() {
    const FILL: &str = "
import os
block, total = b'x' * 2**20, 0
try:
    with open('/action/half', 'wb', buffering=0) as half, open('/tmp/rest', 'wb', buffering=0) as rest:
        while total < 2**30:
            total += half.write(block) + rest.write(block)
except OSError as error:
    print(error.strerror, 158 <= total >> 20 <= 176, os.statvfs('/tmp').f_flag & (os.ST_NOSUID | os.ST_NODEV), end='')
";
    isolated(|| async {
        let world = start(on_disk(), ByteSize::mib(160), ByteSize(0)).await;
        assert_eq!(output(&world, 64, FILL).await, "No space left on device True 6");
        assert_eq!(output(&world, 64, "import os; print(os.listdir('/tmp'), os.listdir('/action'))").await, "[] []\n");
        assert_eq!(output(&world, 320, TYPES).await, "ext4 ext4 tmpfs");
        assert_eq!(output(&world, 322, TYPES).await, "tmpfs tmpfs tmpfs", "half of its memory is more");
        world.end().await;
    });
}

#[test]
fn paused_containers_reserve_no_space_if_the_disk_could_hold_all_that_run() {
    isolated(|| async {
        // Disks with room for one quota and for six.
        for (megabytes, is_released) in [(128, false), (512, true)] {
            let data = on_disk();
            let path = data.path().display().to_string();
            sh(&format!(
                "cd {path}; truncate -s {megabytes}M image; mkfs.ext4 -q -m 0 image; mount -o loop image {path}"
            ));
            let world = start(data, ByteSize::mib(64), ByteSize(0)).await;
            let mut paused = Vec::new();
            for number in 0..8 {
                let mut sandbox = world.create(&format!("paused{number}"), ByteSize::mib(64)).await;
                let program = format!("{TYPES}import time; print(flush=True); time.sleep(1000)");
                let types = python(&mut sandbox, &program, &[], &[]).await.line().await;
                assert_eq!(types.starts_with("ext4"), number == 0 || is_released, "{number}: {types}");
                sandbox.freeze().await.unwrap();
                paused.push(sandbox);
            }
            // More than the memory would admit.
            let mut resumed = 0;
            for sandbox in &paused {
                resumed += usize::from(sandbox.thaw().await.is_ok());
            }
            assert_eq!((resumed == 8, resumed >= 5), (!is_released, true));
            for sandbox in paused {
                sandbox.destroy().await;
            }
            world.host.shutdown().await;
            sh(&format!("umount -l {path}"));
        }
    });
}

#[test]
fn a_killed_node_leaves_no_disk() {
    isolated(|| async {
        let world = start(on_disk(), ByteSize::mib(64), ByteSize(0)).await;
        let mut sandbox = world.create("test", ByteSize::mib(64)).await;
        let program = "import time; open('/tmp/file', 'w').write('x'); print(flush=True); time.sleep(1000)";
        python(&mut sandbox, program, &[], &[]).await.line().await;
        sandbox.freeze().await.unwrap();
        assert_eq!(loop_devices(world.data.path()), 1);
        let World { data, host } = world;
        sandbox.abandon();
        drop(host);
        eventually("the disk is detached", || loop_devices(data.path()) == 0).await;
        assert_eq!(sh(&format!("find {} -type f -printf %f", data.path().display())), "identity");
    });
}

#[test]
fn without_a_disk_or_room_on_it_files_stay_in_memory_with_a_warning() {
    isolated(|| async {
        let assert_falls_back = async |data, reserve, reason: &str| {
            let world = start(data, ByteSize::mib(64), reserve).await;
            assert_eq!(output(&world, 64, TYPES).await, "tmpfs tmpfs tmpfs");
            let warnings = world.host.warnings();
            assert!(warnings.iter().any(|warning| warning.contains(reason)), "{warnings:?}");
            world.end().await;
        };
        assert_falls_back(tempfile::tempdir().unwrap(), ByteSize(0), "itself in memory").await;
        assert_falls_back(on_disk(), ByteSize(u64::MAX), "no room for 64 MB per container").await;
        sh("mount --bind /dev/null /dev/loop-control");
        assert_falls_back(on_disk(), ByteSize(0), "allow the node loop devices").await;
    });
}
