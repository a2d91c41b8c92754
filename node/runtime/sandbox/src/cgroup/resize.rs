//! Measures the groups of a paused sandbox, drops their page cache, and changes their memory limit.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use super::{Cgroup, Controller, Version, members};

const V1_USAGE: &str = "memory.usage_in_bytes";
const V1_LIMIT: &str = "memory.limit_in_bytes";
/// Memory and swap together. It is absent without swap accounting, and never below [`V1_LIMIT`].
const V1_TOTAL_LIMIT: &str = "memory.memsw.limit_in_bytes";

/// Up to this much unmapped cache stays. It is mostly shared code, which the next start would have to read again.
const MAX_CACHE: u64 = 16 << 20;
/// Unmapped cache that reclaiming leaves. The counters lag, and asking for too much would take mapped pages.
const CACHE_SLACK: u64 = 2 << 20;

/// The page cache of a template may take the memory that its other pages leave, divided by this.
const TEMPLATE_CACHE_DIVISOR: u64 = 4;

/// The memory of a group, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MemoryUsage {
    total: u64,
    /// Includes the pages that are being written.
    pub dirty: u64,
    /// Clean page cache that no process maps.
    cache: u64,
    /// All page cache.
    files: u64,
}

impl MemoryUsage {
    /// `stat` is the content of `memory.stat`.
    fn parse(version: Version, total: u64, stat: &str) -> Self {
        let sum = |names: &[&str]| -> u64 {
            let fields = stat.lines().filter_map(|line| line.split_once(' '));
            fields.filter(|(name, _)| names.contains(name)).filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
        };
        let (dirty, mapped) = match version {
            Version::V1 => (sum(&["dirty", "writeback"]), sum(&["mapped_file"])),
            Version::V2 => (sum(&["file_dirty", "file_writeback"]), sum(&["file_mapped"])),
        };
        // These lists exclude tmpfs files, which cannot be dropped.
        let files = sum(&["active_file", "inactive_file"]);
        Self { total, dirty, cache: files.saturating_sub(mapped + dirty), files }
    }

    /// Dirty pages count twice, because writing them to a loop device can copy them.
    pub fn charge(self) -> u64 {
        self.total + self.dirty
    }

    pub fn is_worth_reclaiming(self) -> bool {
        self.cache > MAX_CACHE
    }
}

impl Cgroup {
    pub(crate) fn memory_usage(&self) -> io::Result<MemoryUsage> {
        let Controller { version, folder } = self.memory.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let total = match version {
            Version::V1 => {
                number(&folder.join("memory.memsw.usage_in_bytes")).or_else(|_| number(&folder.join(V1_USAGE)))?
            }
            Version::V2 => number(&folder.join("memory.current"))?,
        };
        let stat = fs::read_to_string(folder.join("memory.stat"))?;
        Ok(MemoryUsage::parse(*version, total, &stat))
    }

    /// Drops the unmapped cache in `usage`, and measures again. The processes must be suspended. Blocks, and never kills.
    pub(crate) fn reclaim_cache(&self, usage: MemoryUsage) -> io::Result<MemoryUsage> {
        let Controller { version, folder } = self.memory.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let bytes = usage.cache.saturating_sub(CACHE_SLACK);
        // Either request fails if the kernel frees less, and what remains is then charged.
        match version {
            Version::V2 => reclaim_v2(folder, bytes)?,
            Version::V1 => {
                let file = folder.join(V1_LIMIT);
                let limit = number(&file)?;
                let _ = write(&file, number(&folder.join(V1_USAGE))?.saturating_sub(bytes));
                write(&file, limit)?;
            }
        }
        self.memory_usage()
    }

    /// Drops the page cache that an idle template with `limit` can spare, and returns its remaining memory. Blocks.
    ///
    /// Forks cannot make the kernel reclaim their template's cache, so mapped files must not take all their room.
    pub(crate) fn trim_cache(&self, limit: u64) -> io::Result<u64> {
        let usage = self.memory_usage()?;
        let room = limit.saturating_sub(usage.total.saturating_sub(usage.files));
        let excess = usage.files.saturating_sub(room / TEMPLATE_CACHE_DIVISOR);
        let usage = MemoryUsage { cache: usage.cache.max(excess), ..usage };
        Ok(if usage.is_worth_reclaiming() { self.reclaim_cache(usage)? } else { usage }.total)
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

    /// A limit below the use fails.
    pub(crate) fn resize(&self, bytes: u64) -> io::Result<()> {
        let Controller { version, folder } = self.memory.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        if *version == Version::V2 {
            let file = folder.join("memory.max");
            // The kernel would accept it, and kill.
            if bytes < number(&folder.join("memory.current"))? && bytes < number(&file)? {
                return Err(io::ErrorKind::ResourceBusy.into());
            }
            return write(&file, bytes);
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

/// Before Linux 5.19, `memory.reclaim` is absent. A lower `memory.high` reclaims too, and unlike `memory.max` never kills.
fn reclaim_v2(folder: &Path, bytes: u64) -> io::Result<()> {
    if !write(&folder.join("memory.reclaim"), bytes).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return Ok(());
    }
    let file = folder.join("memory.high");
    let target = number(&folder.join("memory.current"))?.saturating_sub(bytes);
    let _ = fs::write(&file, target.to_string());
    fs::write(&file, "max")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_dirty_and_tmpfs_pages_are_not_reclaimable() {
        let v1 = "cache 150\nshmem 50\nmapped_file 30\ndirty 4\nwriteback 1\ninactive_file 60\nactive_file 40\ntotal_dirty 4";
        let v2 = "file 150\nshmem 50\nfile_mapped 30\nfile_dirty 4\nfile_writeback 1\ninactive_file 60\nactive_file 40";
        for (version, stat) in [(Version::V1, v1), (Version::V2, v2)] {
            let usage = MemoryUsage::parse(version, 200, stat);
            assert_eq!((usage.cache, usage.charge()), (65, 205));
        }
    }

    #[test]
    fn without_memory_reclaim_the_high_limit_is_lowered_and_lifted_again() {
        use std::io::Read;

        let folder = std::env::temp_dir().join(format!("whisp-reclaim-{}", std::process::id()));
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("memory.current"), "500\n").unwrap();
        // A FIFO keeps each value that is written.
        let high = folder.join("memory.high");
        rustix::fs::mkfifoat(rustix::fs::CWD, &high, rustix::fs::Mode::RWXU).unwrap();
        let mut reader = fs::OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(&high).unwrap();
        reclaim_v2(&folder, 200).unwrap();
        fs::write(folder.join("memory.reclaim"), "").unwrap();
        reclaim_v2(&folder, 100).unwrap();

        let mut written = String::new();
        reader.read_to_string(&mut written).unwrap();
        let reclaimed = number(&folder.join("memory.reclaim")).unwrap();
        fs::remove_dir_all(&folder).unwrap();
        assert_eq!((written.as_str(), reclaimed), ("300max", 100));
    }
}
