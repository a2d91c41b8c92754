//! Private namespaces for tests that attempt sandbox escapes.
//!
//! Those tests repeat each attempt without a sandbox, to prove that it can succeed. The attempts read other processes,
//! connect to sockets and leave files, so they must find only what the test has set up.

use std::{
    env,
    fs::{self, File},
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::mount::{MountFlags, mount, mount_bind_recursive};

use crate::{host, skip};

/// Set in the re-executed test process.
const ISOLATED: &str = "WHISP_TEST_ISOLATED";
/// Precedes the reason for a skip in the output of that process, which cannot reach the log of skips.
pub(crate) const SKIPPED: &str = "skipped in isolation: ";
/// Each is replaced by an empty tmpfs.
const PRIVATE: [&str; 4] = ["/tmp", "/var/tmp", "/dev/shm", "/run"];
const HOME: &str = "/run/home";
/// The only environment variables that an isolated test inherits.
const INHERITED: [&str; 5] = ["PATH", "LD_LIBRARY_PATH", "RUST_BACKTRACE", "WHISP_BIN", "WHISP_LOG"];

/// Runs `test` in new PID, network, mount, IPC and UTS namespaces, with only a loopback interface and empty temporary and
/// home directories. No process outlives it. Skips the test unless it [is privileged](host::is_privileged).
///
/// The current test is executed again in a child process, so this call must be the whole body of the test.
///
/// # Panics
/// If `test` does, or the namespaces cannot be created.
pub fn run(test: impl FnOnce()) {
    if is_active() {
        prepare();
        test();
    } else if host::require_privileges() {
        execute_again();
    }
}

/// Whether this process descends from [`run`].
pub fn is_active() -> bool {
    env::var_os(ISOLATED).is_some()
}

fn execute_again() {
    let thread = std::thread::current();
    let output = Command::new("unshare")
        .args(["--pid", "--mount-proc", "--net", "--ipc", "--uts", "--kill-child"])
        // The shell stays as PID 1 and reaps orphans.
        .args(["sh", "-c", r#""$@"; exit $?"#, "sh"])
        .arg(env::current_exe().expect("the path of this program"))
        .args(["--exact", "--nocapture", thread.name().expect("libtest names the thread after the test")])
        .env_clear()
        .envs(INHERITED.iter().filter_map(|name| Some((name, env::var_os(name)?))))
        .envs([(ISOLATED, "1"), ("HOME", HOME)])
        .stderr(std::io::stderr())
        .output()
        .expect("unshare runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains(" 1 passed"), "{}: {stdout}", output.status);
    for (_, reason) in stdout.lines().filter_map(|line| line.split_once(SKIPPED)) {
        skip(reason);
    }
}

fn prepare() {
    assert_eq!(std::os::unix::process::parent_id(), 1, "{ISOLATED} is set outside the test's namespaces");
    // The clone, the build or an interpreter may lie below a directory that is about to be covered.
    let is_covered =
        |path: &PathBuf| path.parent().is_some_and(|parent| PRIVATE.iter().any(|private| parent.starts_with(private)));
    let covered = required_directories().into_iter().filter(is_covered);
    let covered: Vec<_> = covered.filter_map(|path| Some((File::open(&path).ok()?, path))).collect();
    for directory in PRIVATE {
        mount("none", directory, "tmpfs", MountFlags::empty(), c"mode=1777").expect("a tmpfs can be mounted");
    }
    for (original, path) in covered {
        fs::create_dir_all(&path).expect("a mount point");
        mount_bind_recursive(format!("/proc/self/fd/{}", original.as_raw_fd()), &path).expect("a bind mount");
    }
    for directory in [HOME, "/run/lock"] {
        fs::create_dir(directory).expect("a directory in a new tmpfs");
    }
    assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().expect("ip runs").success());
}

fn required_directories() -> Vec<PathBuf> {
    let ancestor = |path: &Path, levels| path.ancestors().nth(levels).map(Path::to_owned);
    let workspace = ancestor(Path::new(env!("CARGO_MANIFEST_DIR")), 2);
    let build = env::current_exe().ok().and_then(|tests| ancestor(&tests, 2));
    let program = env::var_os("WHISP_BIN").and_then(|program| ancestor(Path::new(&program), 1));
    // Cargo's `CARGO_TARGET_TMPDIR`, for tests whose files must be on a disk.
    let on_disk = build.as_ref().map(|build| build.with_file_name("tmp"));
    let mut directories: Vec<PathBuf> = [workspace, build, on_disk, program].into_iter().flatten().collect();
    for list in ["PATH", "LD_LIBRARY_PATH"].into_iter().filter_map(env::var_os) {
        directories.extend(env::split_paths(&list));
    }
    directories
}
