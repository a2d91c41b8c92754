//! Hosts that differ from a default installation, and what programs expect of a root file system.

use std::{fs, os::unix::fs::PermissionsExt};

use protocol::ByteSize;
use whisp_sandbox::{CODE_DIR, CodeMount, Mounted, ReadOnlyPath, SandboxError};

use super::support::{World, isolated, python, run, tool};

async fn output(world: &World, program: &str) -> String {
    let mut sandbox = world.create("wsk1_0_guest_test", ByteSize::mib(128)).await;
    let output = python(&mut sandbox, program, &[], &[]).await.output().await;
    sandbox.destroy().await;
    output
}

#[test]
fn the_root_is_usable_under_a_strict_umask() {
    const PROGRAM: &str = r#"
import os, socket
print(oct(os.umask(0)), all(os.access("/etc/" + name, os.R_OK) for name in ("passwd", "hosts", "resolv.conf")))
print(open("/dev/null").read() == "", socket.gethostname(), socket.gethostbyname(socket.gethostname()))
print(os.access("/etc/hosts", os.W_OK))
"#;
    isolated(|| async {
        let before = rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
        let world = World::start(|_| {}).await;
        let output = output(&world, PROGRAM).await;
        rustix::process::umask(before);
        assert_eq!(output, "0o22 True\nTrue wsk1-0-guest-test 127.0.0.1\nFalse\n");
        world.end().await;
    });
}

#[test]
fn pseudo_terminals_are_private_and_limited() {
    const PROGRAM: &str = r#"
import os, pty
print(os.listdir("/dev/pts"), flush=True)
child, terminal = pty.fork()
if child == 0:
    os.write(os.open("/dev/tty", os.O_WRONLY), b"hello")
    os._exit(0)
print(os.read(terminal, 5))
os.waitpid(child, 0)
count = 1
try:
    while count < 100:
        os.openpty()
        count += 1
except OSError:
    print(count)
"#;
    isolated(|| async {
        let world = World::start(|_| {}).await;
        assert_eq!(output(&world, PROGRAM).await, "['ptmx']\nb'hello'\n32\n");
        world.end().await;
    });
}

#[test]
fn a_read_only_path_may_disappear_from_the_host() {
    isolated(|| async {
        let interpreter = tempfile::tempdir().unwrap();
        let entry = ReadOnlyPath { host: interpreter.path().to_owned(), inside: "/opt/interpreter".into() };
        let world = World::start(|config| (config.read_only, config.ready) = (vec![entry], 0)).await;
        let program = "import os; print(os.path.exists('/opt/interpreter'))";
        assert_eq!(output(&world, program).await, "True\n");
        interpreter.close().unwrap();
        assert_eq!(output(&world, program).await, "False\n");
        world.end().await;
    });
}

/// Makes Landlock fail for this thread and its descendants as it does on a kernel without it.
fn hide_landlock() {
    let instruction = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut filter = [
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, libc::SYS_landlock_create_ruleset as u32),
        instruction(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32),
        instruction(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    // SAFETY: `program` and its instructions outlive the call.
    assert_eq!(unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program) }, 0);
}

#[test]
fn without_landlock_the_other_layers_remain() {
    const PROGRAM: &str = r#"
import ctypes, os, sys
print(os.getuid() != 0, os.getpid(), os.path.exists(sys.argv[1]), sorted(os.listdir("/proc/self/fd")))
print([bool(os.statvfs(path).f_flag & os.ST_RDONLY) for path in ("/", "/usr", "/etc")])
print(ctypes.CDLL(None).unshare(0))
"#;
    whisp_testkit::isolation::run(|| {
        hide_landlock();
        run(async {
            let world = World::start(|_| {}).await;
            assert!(
                world.host.warnings().iter().any(|warning| warning.contains("Landlock") && warning.contains("lsm="))
            );
            let mut sandbox = world.create("test", ByteSize::mib(128)).await;
            let output =
                python(&mut sandbox, PROGRAM, &[world.data.path().to_str().unwrap()], &[]).await.output().await;
            // Descriptor 4 is the directory that is being listed.
            assert_eq!(output, "True 2 False ['0', '1', '2', '3', '4']\n[True, True, True]\n-1\n");
            sandbox.destroy().await;

            let mut joined = world.create("joined", ByteSize::mib(128)).await;
            let steps = joined.join().await.unwrap().steps;
            assert!(steps.ruleset.is_none() && steps.seccomp.is_some() && steps.user.is_some());
            assert_eq!(steps.namespaces.len(), 5);
            joined.destroy().await;
            world.end().await;
        });
    });
}

#[test]
fn mounted_code_is_shared_read_only_under_a_private_layer() {
    const PROGRAM: &str = r#"
import os, sys
os.chdir(sys.argv[1])
flags = os.ST_NOSUID | os.ST_NODEV
print(os.listdir(), open("/action/file").read(), os.statvfs(".").f_flag & flags == flags, sorted(os.listdir("/action")))
open("file", "a").write(" changed")
open("new", "w").close()
print(open("file").read())
"#;
    isolated(|| async {
        let world = World::start(|_| {}).await;
        let layer = tempfile::tempdir().unwrap();
        fs::write(layer.path().join("file"), "shared").unwrap();
        for name in ["first", "second"] {
            let mut sandbox = world.create(name, ByteSize::mib(128)).await;
            let mount = CodeMount::Overlay(vec![layer.path().to_owned()]);
            assert_eq!(sandbox.mount_code(mount.clone()).await.unwrap(), Mounted::Owned);
            assert!(matches!(sandbox.mount_code(mount).await, Err(SandboxError::InUse)));
            let output = python(&mut sandbox, PROGRAM, &[CODE_DIR], &[]).await.output().await;
            assert_eq!(output, "['file'] shared True ['1', 'file']\nshared changed\n");
            sandbox.exited().await;
            assert_eq!(sandbox.exit_code(), Some(0));
            sandbox.destroy().await;
        }
        assert_eq!(fs::read_dir(layer.path()).unwrap().count(), 1);
        world.end().await;
    });
}

#[test]
fn code_is_mounted_where_owners_cannot_be_mapped() {
    isolated(|| async {
        let world = World::start(|_| {}).await;
        // ramfs has no ID-mapped mounts.
        let layer = tempfile::tempdir().unwrap();
        tool("mount", &["-t", "ramfs", "none", layer.path().to_str().unwrap()]);
        fs::write(layer.path().join("file"), "shared").unwrap();
        let mut sandbox = world.create("test", ByteSize::mib(128)).await;
        let mounted = sandbox.mount_code(CodeMount::Overlay(vec![layer.path().to_owned()])).await;
        assert_eq!(mounted.unwrap(), Mounted::Foreign);
        // The cache does this after such a mount.
        fs::set_permissions(layer.path().join("file"), fs::Permissions::from_mode(0o666)).unwrap();
        let program = "open('/action/1/file', 'a').write(' changed'); print(open('/action/1/file').read())";
        assert_eq!(python(&mut sandbox, program, &[], &[]).await.output().await, "shared changed\n");
        assert_eq!(fs::read_to_string(layer.path().join("file")).unwrap(), "shared");
        sandbox.destroy().await;
        tool("umount", &["--lazy", layer.path().to_str().unwrap()]);
        world.end().await;
    });
}
