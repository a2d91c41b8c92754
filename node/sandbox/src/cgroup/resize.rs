//! Measures the groups of a paused sandbox, and changes their memory limit.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use super::{Cgroup, Controller, Version, members};

const V1_LIMIT: &str = "memory.limit_in_bytes";
/// Memory and swap together. It is absent without swap accounting, and never below [`V1_LIMIT`].
const V1_TOTAL_LIMIT: &str = "memory.memsw.limit_in_bytes";

impl Cgroup {
    /// The bytes in use. Dirty pages count twice, because writing them to a loop device can copy them.
    pub(crate) fn memory_usage(&self) -> io::Result<u64> {
        let Controller { version, folder } = self.memory.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let (usage, dirty) = match version {
            Version::V1 => {
                let total = number(&folder.join("memory.memsw.usage_in_bytes"));
                (total.or_else(|_| number(&folder.join("memory.usage_in_bytes")))?, ["dirty", "writeback"])
            }
            Version::V2 => (number(&folder.join("memory.current"))?, ["file_dirty", "file_writeback"]),
        };
        let stat = fs::read_to_string(folder.join("memory.stat"))?;
        let dirty = stat.lines().filter_map(|line| line.split_once(' ')).filter(|(name, _)| dirty.contains(name));
        Ok(usage + dirty.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum::<u64>())
    }

    /// The number of processes and threads, if they are counted.
    pub(crate) fn tasks(&self) -> Option<u64> {
        self.folders.iter().find_map(|folder| number(&folder.join("pids.current")).ok())
    }

    /// Whether signals have stopped every process except `init`.
    pub(crate) fn is_stopped(&self, init: Option<i32>) -> bool {
        let is_running = |pid: &i32| {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            stat.rsplit_once(") ").is_some_and(|(_, fields)| !fields.starts_with(['T', 't', 'Z']))
        };
        self.folders
            .first()
            .is_some_and(|folder| !members(folder).iter().any(|pid| Some(*pid) != init && is_running(pid)))
    }

    /// A limit below the use fails in v1, and kills in v2.
    pub(crate) fn resize(&self, bytes: u64) -> io::Result<()> {
        let Controller { version, folder } = self.memory.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        if *version == Version::V2 {
            return write(&folder.join("memory.max"), bytes);
        }
        let is_lower = bytes < number(&folder.join(V1_LIMIT))?;
        for file in if is_lower { [V1_LIMIT, V1_TOTAL_LIMIT] } else { [V1_TOTAL_LIMIT, V1_LIMIT] } {
            match write(&folder.join(file), bytes) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && file == V1_TOTAL_LIMIT => {}
                written => written?,
            }
        }
        Ok(())
    }
}

fn number(file: &Path) -> io::Result<u64> {
    fs::read_to_string(file)?.trim().parse().map_err(io::Error::other)
}

/// From Linux 6.16, a non-blocking write to `memory.max` does not itself reclaim or kill.
fn write(file: &Path, bytes: u64) -> io::Result<()> {
    fs::OpenOptions::new()
        .write(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(file)?
        .write_all(bytes.to_string().as_bytes())
}
