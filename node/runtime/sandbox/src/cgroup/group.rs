//! The cgroups of one sandbox.

use std::{
    fs, io,
    os::{fd::OwnedFd, unix::fs::FileExt},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    Controller, Version,
    cleanup::{kill_members, remove_folder},
    write_if_exists,
};

/// Paths of one sandbox's cgroups. Dropping this does not remove them.
#[derive(Debug, Clone)]
pub(crate) struct Cgroup {
    pub(super) memory: Option<Controller>,
    pub(super) cpu: Option<Controller>,
    /// A v2 group.
    pub(super) freezer: Option<PathBuf>,
    pub(super) folders: Vec<PathBuf>,
    /// The file that counts OOM kills. Kept open, because it is read after every activation.
    pub(super) memory_events: Option<Arc<fs::File>>,
}

impl Cgroup {
    /// Moves process `pid` (and what it will fork) into the groups.
    pub(crate) fn add(&self, pid: i32) -> io::Result<()> {
        self.folders.iter().try_for_each(|folder| fs::write(folder.join("cgroup.procs"), pid.to_string()))
    }

    /// Opens the `cgroup.procs` files. A process joins by writing `0` to each.
    pub(crate) fn procs_files(&self) -> io::Result<Vec<OwnedFd>> {
        let open = |folder: &PathBuf| Ok(fs::OpenOptions::new().write(true).open(folder.join("cgroup.procs"))?.into());
        self.folders.iter().map(open).collect()
    }

    /// Sets the memory limit, which includes tmpfs files, and the CPU weight. Swap cannot be used to exceed the
    /// limit.
    pub(crate) fn limit(&self, bytes: u64, cpu_shares: Option<u32>) -> io::Result<()> {
        if let Some(Controller { version, folder }) = &self.memory {
            match version {
                Version::V1 => {
                    fs::write(folder.join("memory.limit_in_bytes"), bytes.to_string())?;
                    write_if_exists(&folder.join("memory.memsw.limit_in_bytes"), &bytes.to_string())?;
                }
                Version::V2 => {
                    fs::write(folder.join("memory.max"), bytes.to_string())?;
                    write_if_exists(&folder.join("memory.swap.max"), "0")?;
                    write_if_exists(&folder.join("memory.oom.group"), "1")?;
                }
            }
        }
        if let (Some(cpu), Some(shares)) = (&self.cpu, cpu_shares) {
            cpu.set_weight(shares)?;
        }
        Ok(())
    }

    /// Prepares [`Cgroup::killed_for_memory`].
    pub(super) fn open_memory_events(&mut self) -> io::Result<()> {
        let Some(Controller { version, folder }) = &self.memory else { return Ok(()) };
        let file = match version {
            Version::V1 => "memory.oom_control",
            Version::V2 => "memory.events",
        };
        self.memory_events = Some(Arc::new(fs::File::open(folder.join(file))?));
        Ok(())
    }

    /// Whether the OOM killer has killed a process in this cgroup.
    pub(crate) fn killed_for_memory(&self) -> bool {
        let mut buffer = [0; 256];
        let length = self.memory_events.as_ref().and_then(|file| file.read_at(&mut buffer, 0).ok()).unwrap_or(0);
        let text = String::from_utf8_lossy(&buffer[..length]);
        text.lines().filter_map(|line| line.strip_prefix("oom_kill ")).any(|count| count.trim() != "0")
    }

    pub(crate) fn can_freeze(&self) -> bool {
        self.freezer.is_some()
    }

    /// Freezes or thaws all processes; returns when it is done.
    pub(crate) fn freeze(&self, frozen: bool) -> io::Result<()> {
        let Some(folder) = &self.freezer else { return Err(io::ErrorKind::Unsupported.into()) };
        let deadline = Instant::now() + Duration::from_secs(2);
        let word = if frozen { "1" } else { "0" };
        fs::write(folder.join("cgroup.freeze"), word)?;
        while !fs::read_to_string(folder.join("cgroup.events"))?.contains(&format!("frozen {word}")) {
            if Instant::now() > deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
            std::thread::sleep(Duration::from_micros(200));
        }
        Ok(())
    }

    /// Kills all remaining processes. Used for containers that have no init process.
    pub(crate) fn kill(&self) {
        if let Some(folder) = self.folders.first() {
            kill_members(folder);
        }
    }

    /// Removes the groups, whose processes are dead or dying.
    pub(crate) fn remove(&self) {
        for folder in &self.folders {
            remove_folder(folder, Duration::from_secs(2));
        }
    }
}
