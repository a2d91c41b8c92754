//! Scratch space on disk.

use std::{
    fs,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
};

use protocol::ByteSize;
use whisp_sandbox::{DiskOptions, NetworkOptions, Sandbox, SandboxConfig, SandboxHost, SandboxSpec};

use super::{
    lan::sh,
    support::{API_PORT, Running, World, eventually, init_program, isolated, python},
};

/// Prints the file system types of the writable directories.
const TYPES: &str = "
mounts = {line.split()[1]: line.split()[2] for line in open('/proc/mounts')}
print(*[mounts[path] for path in ('/action', '/tmp', '/dev/shm')], end='')
";

fn with_loop_devices<F: Future<Output = ()>>(test: impl FnOnce() -> F) {
    if whisp_testkit::host::require_loop_devices() {
        isolated(test);
    }
}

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

/// The names of the devices whose files are in `data`.
fn loop_devices(data: &Path) -> Vec<PathBuf> {
    let devices = fs::read_dir("/sys/block").unwrap().map(Result::unwrap);
    let is_ours = |device: &fs::DirEntry| {
        fs::read_to_string(device.path().join("loop/backing_file")).is_ok_and(|path| Path::new(&path).starts_with(data))
    };
    devices.filter(is_ours).map(|device| device.file_name().into()).collect()
}

/// A host whose disk has room for two quotas of 64 MB. Without a journal, it shows freed space at once.
async fn start_on_small_disk() -> World {
    let data = on_disk();
    let path = data.path().display();
    sh(&format!("cd {path}; truncate -s 180M image; mkfs.ext4 -q -m 0 -b 4096 -O ^has_journal image"));
    sh(&format!("mount -o loop {path}/image {path}"));
    start(data, ByteSize::mib(64), ByteSize(0)).await
}

async fn end_on_small_disk(world: World) {
    world.host.shutdown().await;
    sh(&format!("umount -l {}", world.data.path().display()));
}

fn free_mib(world: &World) -> u64 {
    let stat = rustix::fs::statvfs(world.data.path()).unwrap();
    (stat.f_bavail * stat.f_frsize) >> 20
}

/// A container that evaluates Python expressions.
struct Evaluator {
    sandbox: Sandbox,
    running: Running,
}

impl Evaluator {
    async fn start(world: &World, memory_mib: u64) -> Self {
        let mut sandbox = world.create("test", ByteSize::mib(memory_mib)).await;
        let program = "import os\nfor line in open(3): print(eval(line), flush=True)";
        let running = python(&mut sandbox, program, &[], &[]).await;
        Self { sandbox, running }
    }

    async fn evaluate(&mut self, expression: &str) -> String {
        writeln!(self.running.connection, "{expression}").unwrap();
        self.running.line().await
    }

    async fn has_disk(&mut self) -> bool {
        self.evaluate("int(' /tmp ext4 ' in open('/proc/mounts').read())").await.parse::<u8>().unwrap() == 1
    }

    async fn write_file(&mut self, mib: u64) {
        let expression = format!("sum(open('/tmp/file', 'ab', 0).write(b'x' * 2**20) for _ in range({mib})) >> 20");
        assert_eq!(self.evaluate(&expression).await, mib.to_string());
    }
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
    with_loop_devices(|| async {
        let world = start(on_disk(), ByteSize::mib(160), ByteSize(0)).await;
        assert_eq!(output(&world, 64, FILL).await, "No space left on device True 6");
        assert_eq!(output(&world, 64, "import os; print(os.listdir('/tmp'), os.listdir('/action'))").await, "[] []\n");
        assert_eq!(output(&world, 320, TYPES).await, "ext4 ext4 tmpfs");
        assert_eq!(output(&world, 322, TYPES).await, "tmpfs tmpfs tmpfs", "half of its memory is more");
        world.end().await;
    });
}

#[test]
fn a_deleted_file_returns_its_space_while_the_container_runs() {
    with_loop_devices(|| async {
        let world = start_on_small_disk().await;
        let disks = world.host.scratch_disks().unwrap();
        let mut container = Evaluator::start(&world, 128).await;
        let before = free_mib(&world);
        container.write_file(40).await;
        container.sandbox.freeze().await.unwrap();
        assert!(free_mib(&world) <= before - 40, "a pause leaves nothing to be written without a reservation");
        assert_eq!((disks.used_bytes() >> 20, disks.paused_bytes() >> 20), (40, 40));
        container.sandbox.thaw().await.unwrap();
        assert_eq!(container.evaluate("os.remove('/tmp/file')").await, "None");
        eventually("the space is free again", || free_mib(&world) >= before - 2).await;
        assert_eq!((disks.used_bytes() >> 20, disks.paused_bytes()), (0, 0));
        container.sandbox.destroy().await;
        end_on_small_disk(world).await;
    });
}

#[test]
fn only_running_containers_reserve_space() {
    with_loop_devices(|| async {
        let world = start_on_small_disk().await;
        let disks = world.host.scratch_disks().unwrap();
        let mut paused = Vec::new();
        for _ in 0..5 {
            let mut container = Evaluator::start(&world, 64).await;
            assert!(container.has_disk().await);
            container.sandbox.freeze().await.unwrap();
            paused.push(container);
        }
        assert_eq!(disks.problem(), None);
        paused[0].sandbox.thaw().await.unwrap();
        paused[1].sandbox.thaw().await.unwrap();
        assert_eq!(paused[2].sandbox.thaw().await.unwrap_err().kind(), ErrorKind::StorageFull);
        assert_eq!(output(&world, 64, TYPES).await, "tmpfs tmpfs tmpfs");
        assert!(disks.problem().unwrap().contains("no room"));
        paused[3].sandbox.thaw_to_stop().await.unwrap();
        assert!(paused[3].has_disk().await);
        paused[0].sandbox.freeze().await.unwrap();
        paused[4].sandbox.thaw().await.expect("a refusal keeps no reservation");
        drop(paused);
        end_on_small_disk(world).await;
    });
}

#[test]
fn garbage_is_removed_before_a_start_or_a_resume_is_denied() {
    with_loop_devices(|| async {
        let world = start_on_small_disk().await;
        let disks = world.host.scratch_disks().unwrap();
        let garbage = world.data.path().join("garbage");
        let fill = format!("fallocate -l 120M {}", garbage.display());
        disks.on_shortage(Box::new(move |needed| {
            assert_eq!(needed >> 20, 70);
            let garbage = garbage.clone();
            Box::pin(async move { fs::remove_file(garbage).unwrap() })
        }));
        sh(&fill);
        assert!(disks.shortfall().unwrap().contains("only 0 of the 1 containers"));
        let mut container = Evaluator::start(&world, 64).await;
        assert!(container.has_disk().await);
        container.sandbox.freeze().await.unwrap();
        sh(&fill);
        container.sandbox.thaw().await.unwrap();
        assert_eq!((disks.problem(), disks.shortfall()), (None, None));
        container.sandbox.destroy().await;
        end_on_small_disk(world).await;
    });
}

#[test]
fn a_paused_container_is_not_charged_for_files_that_it_wrote_or_read() {
    with_loop_devices(|| async {
        let world = start(on_disk(), ByteSize::mib(128), ByteSize(0)).await;
        let mut container = Evaluator::start(&world, 256).await;
        container.write_file(100).await;
        for access in ["writing", "reading"] {
            let sandbox = &container.sandbox;
            sandbox.freeze().await.unwrap();
            let memory = sandbox.usage().await.unwrap().memory;
            assert!(memory < 30 << 20, "{} MB after {access}", memory >> 20);
            sandbox.set_memory_limit(memory + (1 << 20)).unwrap();
            sandbox.set_memory_limit(64 << 10).expect_err("the limit is below the use");
            sandbox.set_memory_limit(256 << 20).unwrap();
            sandbox.thaw().await.unwrap();
            assert_eq!(container.evaluate("open('/tmp/file', 'rb').read().count(b'x') >> 20").await, "100");
        }
        container.sandbox.destroy().await;
        world.end().await;
    });
}

#[test]
fn a_job_has_its_own_size_and_keeps_it_while_frozen() {
    with_loop_devices(|| async {
        let world = start_on_small_disk().await;
        let spec = || SandboxSpec { name: "job".to_owned(), memory: ByteSize::mib(512), cpu_shares: None };
        let size = ByteSize::mib(72);
        let mut job = world.host.create_with_scratch(spec(), size).await.unwrap();
        assert_eq!(job.scratch_disk(), Some(size));
        job.freeze().await.unwrap();
        let second = world.host.create_with_scratch(spec(), size).await.unwrap();
        assert_eq!(second.scratch_disk(), None, "it would take more than half of the rest");
        job.thaw().await.unwrap();
        let program = "print(open('/tmp/file', 'wb', 0).write(bytes(70 << 20)) >> 20)";
        assert_eq!(python(&mut job, program, &[], &[]).await.line().await, "70");
        drop((job, second));
        end_on_small_disk(world).await;
    });
}

/// udev opens every new device to probe it.
#[test]
fn a_device_that_another_program_holds_open_is_detached_afterwards() {
    with_loop_devices(|| async {
        let world = start(on_disk(), ByteSize::mib(64), ByteSize(0)).await;
        let sandbox = world.create("test", ByteSize::mib(64)).await;
        eventually("only the container has a device", || loop_devices(world.data.path()).len() == 1).await;
        let held = fs::File::open(Path::new("/dev").join(&loop_devices(world.data.path())[0])).unwrap();
        sandbox.destroy().await;
        assert_eq!(output(&world, 64, TYPES).await, "ext4 ext4 tmpfs");
        drop(held);
        eventually("the disks are detached", || loop_devices(world.data.path()).is_empty()).await;
        world.end().await;
    });
}

#[test]
fn a_killed_node_leaves_no_disk() {
    with_loop_devices(|| async {
        let world = start(on_disk(), ByteSize::mib(64), ByteSize(0)).await;
        let mut sandbox = world.create("test", ByteSize::mib(64)).await;
        let program = "import time; open('/tmp/file', 'w').write('x'); print(flush=True); time.sleep(1000)";
        python(&mut sandbox, program, &[], &[]).await.line().await;
        sandbox.freeze().await.unwrap();
        assert_eq!(loop_devices(world.data.path()).len(), 1);
        let World { data, host } = world;
        sandbox.abandon();
        drop(host);
        eventually("the disk is detached", || loop_devices(data.path()).is_empty()).await;
        assert_eq!(sh(&format!("find {} -type f -printf %f", data.path().display())), "identity");
    });
}

#[test]
fn without_a_disk_or_room_on_it_files_stay_in_memory_with_a_warning() {
    with_loop_devices(|| async {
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
