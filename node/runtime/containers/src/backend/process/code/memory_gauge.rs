//! Measures the memory that a process can still get, on its machine and within the limits of its cgroups.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// cgroup v1 shows a number above this for a group without a limit.
const UNLIMITED: u64 = 1 << 60;

pub(super) struct MemoryGauge {
    limits: Vec<Limit>,
}

struct Limit {
    group: PathBuf,
    bytes: u64,
}

impl MemoryGauge {
    /// `process` is its directory in `/proc`.
    pub fn of(process: &Path) -> Self {
        Self::of_groups(&read(&process.join("cgroup")), Path::new("/sys/fs/cgroup"))
    }

    fn of_groups(memberships: &str, root: &Path) -> Self {
        let mut limits = Vec::new();
        for (controllers, own) in memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')) {
            for ancestor in Path::new(own.trim_start_matches('/')).ancestors() {
                let group = root.join(controllers).join(ancestor);
                let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
                let lowest = files.iter().filter_map(|file| number(&group.join(file))).min();
                limits.extend(lowest.filter(|bytes| *bytes < UNLIMITED).map(|bytes| Limit { group, bytes }));
            }
        }
        Self { limits }
    }

    /// In bytes. Cached files count as available.
    pub fn available(&self) -> u64 {
        let on_machine = field(&read(Path::new("/proc/meminfo")), "MemAvailable:").map_or(u64::MAX, |kib| kib << 10);
        self.limits.iter().map(Limit::available).fold(on_machine, u64::min)
    }
}

impl Limit {
    fn available(&self) -> u64 {
        let stat = read(&self.group.join("memory.stat"));
        let sum = |names: [&str; 3]| names.iter().filter_map(|name| field(&stat, name)).sum::<u64>();
        let used = match number(&self.group.join("memory.current")) {
            Some(current) => current.saturating_sub(sum(["active_file", "inactive_file", "slab_reclaimable"])),
            // v1 does not say how much of the kernel's memory is reclaimable.
            None => sum(["total_active_anon", "total_inactive_anon", "total_unevictable"]),
        };
        self.bytes.saturating_sub(used)
    }
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn number(path: &Path) -> Option<u64> {
    read(path).trim().parse().ok()
}

fn field(table: &str, name: &str) -> Option<u64> {
    table.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_ancestor_counts_without_its_cache() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("unit/memory.max", "1000\n"),
            ("unit/memory.current", "990\n"),
            ("unit/memory.stat", "anon 600\ninactive_file 200\nactive_file 100\nslab_reclaimable 20\n"),
            ("unit/node/memory.max", "max\n"),
            ("unit/job/memory.max", "500\n"),
            ("unit/job/memory.current", "450\n"),
            ("memory/unit/memory.limit_in_bytes", "1000\n"),
            ("memory/unit/memory.stat", "active_anon 1\ntotal_inactive_anon 300\ntotal_active_anon 100\n"),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        for (memberships, expected) in [("0::/unit/node", 330), ("0::/unit/job", 50), ("4:memory:/unit/a\n0::/", 600)] {
            assert_eq!(MemoryGauge::of_groups(memberships, root.path()).available(), expected, "{memberships}");
        }
    }
}
