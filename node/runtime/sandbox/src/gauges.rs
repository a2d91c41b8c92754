//! Reads how much of each limited resource a running container uses.

use std::{
    fs,
    os::{fd::OwnedFd, unix::fs::MetadataExt},
    sync::{Weak, atomic::Ordering},
};

use crate::{
    cgroup::Counters,
    spec::PIDS_LIMIT,
    watch::{Watched, descendants},
};

/// The descriptors of at most this many processes are counted, which bounds what a container can make the node do.
const MAX_PROCESSES: usize = 16;
/// A process with fewer open files is not near any usual limit, so its limit is not read.
const FEW_DESCRIPTORS: u64 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Level {
    pub used: u64,
    pub limit: u64,
}

/// `None` stands for a resource that cannot be measured, or has no limit.
#[derive(Debug, Clone, Copy, Default)]
pub struct ResourceLevels {
    pub scratch_bytes: Option<Level>,
    pub scratch_files: Option<Level>,
    /// Processes and threads.
    pub threads: Option<Level>,
    /// Of the process that is nearest to its limit.
    pub descriptors: Option<Level>,
    /// In bytes, without the page cache.
    pub memory: Option<Level>,
}

/// It keeps nothing of its container alive, and reads only files that the kernel generates.
#[derive(Debug)]
pub struct ResourceGauges {
    pub(crate) counters: Counters,
    /// The processes from which all others descend.
    pub(crate) roots: Vec<i32>,
    /// A directory in the file system of `/tmp`.
    pub(crate) scratch: Weak<OwnedFd>,
    /// Measures the memory if no cgroup does.
    pub(crate) watched: Weak<Watched>,
    pub(crate) memory_limit: u64,
    /// The memory that counts against the limit although the `counters` lack it: that of a fork's template.
    pub(crate) base_memory: u64,
    /// For a fork, the `roots` of its whole sandbox.
    pub(crate) sandbox_roots: Option<Vec<i32>>,
}

impl ResourceGauges {
    /// For a container of another runtime, whose first process is `pid`. Its cgroups must be its own.
    pub fn of_process(pid: i32, memory_limit: u64) -> Self {
        let counters = Counters::of_process(pid);
        let (scratch, watched) = (Weak::new(), Weak::new());
        Self { counters, roots: vec![pid], scratch, watched, memory_limit, base_memory: 0, sandbox_roots: None }
    }

    /// For a fork, the processes and threads of all forks, which share their limit. It reads a file for each thread.
    pub fn shared_threads(&self) -> Option<Level> {
        let processes = self.sandbox_roots.as_ref()?.iter().copied().flat_map(descendants);
        Some(Level { used: processes.map(threads_of).sum(), limit: PIDS_LIMIT.into() })
    }

    /// The most memory that the container has used, in bytes.
    pub fn peak_memory(&self) -> Option<u64> {
        let polled = || Some(self.watched.upgrade()?.peak.load(Ordering::Relaxed));
        Some(self.counters.peak_memory().or_else(polled)? + self.base_memory)
    }

    /// Takes about ten system calls, and one more per process.
    pub fn levels(&self) -> ResourceLevels {
        let processes = self.counters.processes();
        let processes = processes.unwrap_or_else(|| self.roots.iter().copied().flat_map(descendants).collect());
        let scratch = self.scratch.upgrade().and_then(|directory| rustix::fs::fstatvfs(&*directory).ok());
        let polled = || Some(self.watched.upgrade()?.used.load(Ordering::Relaxed));
        let threads = || Level { used: processes.iter().copied().map(threads_of).sum(), limit: PIDS_LIMIT.into() };
        let descriptors = processes.iter().copied().take(MAX_PROCESSES).filter_map(descriptors_of);
        ResourceLevels {
            scratch_bytes: scratch.as_ref().map(|stat| {
                let used = stat.f_blocks.saturating_sub(stat.f_bfree) * stat.f_frsize;
                // A file system keeps some free blocks for itself.
                Level { used, limit: used + stat.f_bavail * stat.f_frsize }
            }),
            scratch_files: scratch
                .filter(|stat| stat.f_files > 0)
                .map(|stat| Level { used: stat.f_files.saturating_sub(stat.f_ffree), limit: stat.f_files }),
            threads: Some(self.counters.tasks().unwrap_or_else(threads)),
            descriptors: descriptors.min_by_key(|level| level.limit.saturating_sub(level.used)),
            memory: self
                .counters
                .memory()
                .or_else(polled)
                .map(|own| Level { used: own + self.base_memory, limit: self.memory_limit }),
        }
    }
}

fn threads_of(pid: i32) -> u64 {
    fs::metadata(format!("/proc/{pid}/task")).map_or(0, |stat| stat.nlink().saturating_sub(2))
}

fn descriptors_of(pid: i32) -> Option<Level> {
    let directory = format!("/proc/{pid}/fd");
    // From Linux 6.2, the size is the number of entries.
    let used = match fs::metadata(&directory).ok()?.len() {
        0 => fs::read_dir(&directory).ok()?.count() as u64,
        count => count,
    };
    if used < FEW_DESCRIPTORS {
        return None;
    }
    let limits = fs::read_to_string(format!("/proc/{pid}/limits")).ok()?;
    let limit = limits.split_once("Max open files")?.1.split_whitespace().next()?.parse().ok()?;
    Some(Level { used, limit })
}
