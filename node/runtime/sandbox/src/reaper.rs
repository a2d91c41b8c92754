//! A process that outlives a killed node, to remove what the kernel does not: frozen containers, which cannot notice
//! that their control socket has closed, pasta's processes, cgroups, the gateway address, and firewall and routing rules.
//!
//! It shares the lock of [`crate::identity`], so the node's next run starts only after it has finished.

use std::{
    fs::File,
    io,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use parking_lot::Mutex;
use rustix::process::{Signal, getpid, kill_process_group};
use serde::{Deserialize, Serialize};

use crate::{
    cgroup,
    control::{self, Role},
    network::Network,
    spec::Ipv4Subnet,
};

/// What a node has on the host.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Footprint {
    pub name: String,
    /// The parents of its containers' cgroups.
    pub cgroups: Vec<PathBuf>,
    /// The network of its veth pairs, if it uses them.
    pub subnet: Option<Ipv4Subnet>,
}

/// The node's handle. Dropping it without [`Reaper::dismiss`] makes the process clean up.
#[derive(Debug)]
pub(crate) struct Reaper {
    program: PathBuf,
    footprint: Footprint,
    /// `None` after [`Reaper::dismiss`].
    running: Mutex<Option<Running>>,
}

#[derive(Debug)]
struct Running {
    process: Child,
    _socket: OwnedFd,
    lock: File,
}

impl Reaper {
    pub(crate) fn start(program: &Path, footprint: Footprint, lock: File) -> io::Result<Self> {
        let running = Mutex::new(Some(Running::spawn(program, &footprint, lock)?));
        Ok(Self { program: program.to_owned(), footprint, running })
    }

    /// The process group whose members the reaper terminates. `None` after [`Reaper::dismiss`].
    pub(crate) fn process_group(&self) -> Option<i32> {
        self.running.lock().as_ref().map(|running| running.process.id().cast_signed())
    }

    /// Replaces the process if it has been killed. Blocks.
    pub(crate) fn check(&self) {
        let mut running = self.running.lock();
        let Some(running) = running.as_mut() else { return };
        if !matches!(running.process.try_wait(), Ok(Some(status)) if status.code().is_none()) {
            return;
        }
        match running.lock.try_clone().and_then(|lock| Running::spawn(&self.program, &self.footprint, lock)) {
            Ok(replacement) => {
                *running = replacement;
                tracing::warn!("restarted the sandboxes' reaper, which had been killed");
            }
            Err(error) => {
                tracing::error!(%error, "failed to restart the sandboxes' reaper; retrying")
            }
        }
    }

    /// Ends the process and releases the lock, after the node has cleaned up by itself. Blocks.
    pub(crate) fn dismiss(&self) {
        if let Some(mut running) = self.running.lock().take() {
            // An error means that it has exited already.
            let _ = running.process.kill().and_then(|()| running.process.wait());
        }
    }
}

impl Running {
    fn spawn(program: &Path, footprint: &Footprint, lock: File) -> io::Result<Self> {
        let (socket, theirs) = control::pair()?;
        control::send(socket.as_fd(), &Role::Reaper(footprint.clone()), &[lock.as_fd()])?;
        let process = Command::new(program)
            // The second argument is only for readers of `ps`.
            .args([crate::INIT_COMMAND, "reaper"])
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .current_dir("/")
            // A signal to the node's process group must miss it.
            .process_group(0)
            .stdin(theirs)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { process, _socket: socket, lock })
    }
}

/// The process itself: waits until the node has closed `socket`, then removes its `footprint`.
pub(crate) fn run(socket: BorrowedFd<'_>, footprint: &Footprint) {
    for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGTERM] {
        // SAFETY: installs no handler. A service manager may send these to all of the node's processes.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
    // After an error the node may still be running.
    if !matches!(control::receive::<()>(socket), Ok(None)) {
        return;
    }
    // The reaper leads the group and ignores the signal. Nobody is left to report a failure to.
    let _ = kill_process_group(getpid(), Signal::TERM);
    cgroup::remove_parents(&footprint.cgroups);
    if footprint.subnet.is_some() {
        Network::remove_leftovers(&footprint.name, footprint.subnet);
    }
}
