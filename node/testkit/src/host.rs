//! What this machine lets a test do. Being root is not enough: a container may withhold namespaces and devices.

use std::{
    fs::{self, File},
    process::Command,
    sync::OnceLock,
};

use crate::skip;

/// Whether this is the host's root and may create namespaces, as a node must to give containers addresses and cgroups.
pub fn is_privileged() -> bool {
    probe_privileges().is_ok()
}

/// Like [`is_privileged`], but [skips](skip) the current test if not.
#[must_use]
pub fn require_privileges() -> bool {
    probe_privileges().as_ref().map_err(skip).is_ok()
}

/// Whether the test can mount a file as a disk. [Skips](skip) it if not.
#[must_use]
pub fn require_loop_devices() -> bool {
    require_privileges() && probe_loop_devices().map_err(|why| skip(format!("no loop device is usable: {why}"))).is_ok()
}

fn probe_privileges() -> &'static Result<(), String> {
    static OUTCOME: OnceLock<Result<(), String>> = OnceLock::new();
    OUTCOME.get_or_init(|| {
        // A kernel without user namespaces has no such file.
        let has_all_uids = fs::read_to_string("/proc/self/uid_map").map_or(true, |map| map.contains("4294967295"));
        if !rustix::process::geteuid().is_root() || !has_all_uids {
            return Err("it needs the host's root".to_owned());
        }
        let namespaces = ["--net", "--ipc", "--uts", "--pid", "--fork", "--mount-proc"];
        let outcome = output(Command::new("unshare").args(namespaces).args(["ip", "link", "set", "lo", "up"]));
        outcome.map(drop).map_err(|why| format!("root cannot set up namespaces here: {why}"))
    })
}

/// The kernel can name a free device that a container's `/dev` lacks.
fn probe_loop_devices() -> Result<(), String> {
    let device = output(Command::new("losetup").arg("--find"))?;
    File::open(&device).map(drop).map_err(|error| format!("{device}: {error}"))
}

fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{}: {error}", command.get_program().display()))?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
