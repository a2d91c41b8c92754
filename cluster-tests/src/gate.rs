//! Holds activations in process containers until the test releases them.
//!
//! A container names its process `gated-N` while N activations wait in it, and releases them on `SIGUSR2`. This works
//! through the sandbox and needs no network.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::{node::TestNode, proc, wait};

/// Prefix for Node.js actions. Defines `gate()`, whose promise resolves on [`open`].
pub const NODEJS: &str = "
const gated = []
process.on('SIGUSR2', () => { process.title = 'released'; gated.splice(0).forEach((release) => release()) })
const gate = () => new Promise((release) => { process.title = `gated-${gated.push(release)}` });
";

/// Prefix for Python actions. Defines `gate()`, which returns on [`open`].
pub const PYTHON: &str = "
import ctypes, signal
def gate() -> None:
    PR_SET_NAME = 15
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2])
    ctypes.CDLL(None).prctl(PR_SET_NAME, b'gated-1')
    signal.sigwait([signal.SIGUSR2])
    ctypes.CDLL(None).prctl(PR_SET_NAME, b'released')
";

/// Waits until exactly `count` activations are held on `node`.
///
/// # Panics
/// After a minute.
#[track_caller]
pub fn wait_for(node: &TestNode, count: usize) {
    wait::eventually(Duration::from_secs(60), "activations to reach the gate", || {
        let held: usize = containers(node).map(|(_, held)| held).sum();
        if held == count { Ok(()) } else { Err(format!("{held} of {count}")) }
    });
}

/// Releases the activations that are held on `node` now.
///
/// # Panics
/// If one of their containers exits meanwhile.
pub fn open(node: &TestNode) {
    for (pid, _) in containers(node) {
        kill_process(pid, Signal::USR2).expect("the container is running");
    }
}

/// Each container that holds activations, and their number.
fn containers(node: &TestNode) -> impl Iterator<Item = (Pid, usize)> {
    let processes = proc::descendants(node.pid()).into_iter();
    processes
        .filter_map(|process| Some((Pid::from_raw(process.pid)?, process.name.strip_prefix("gated-")?.parse().ok()?)))
}
