//! Reads the counters of a running container's cgroups.

use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use super::{Cgroup, Controller, Version, hierarchy::Hierarchy, members};
use crate::gauges::Level;

#[derive(Debug, Default)]
pub(crate) struct Counters {
    memory: Option<Controller>,
    /// The group that has the pids controller.
    pids: Option<PathBuf>,
    /// A group that lists the container's processes.
    members: Option<PathBuf>,
}

impl Cgroup {
    pub(crate) fn counters(&self) -> Counters {
        Counters::new(self.memory.clone(), &self.folders)
    }
}

impl Counters {
    fn new(memory: Option<Controller>, folders: &[PathBuf]) -> Self {
        let pids = folders.iter().find(|folder| folder.join("pids.current").exists());
        Self { memory, pids: pids.cloned(), members: folders.first().cloned() }
    }

    /// Those of the groups that `pid` is in.
    pub fn of_process(pid: i32) -> Self {
        static HIERARCHIES: LazyLock<Vec<Hierarchy>> = LazyLock::new(Hierarchy::mounted);
        let memberships = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        let group = |controller: &str| {
            let unified = || HIERARCHIES.iter().find(|hierarchy| hierarchy.version == Version::V2);
            let hierarchy = HIERARCHIES.iter().find(|hierarchy| hierarchy.has_v1(controller)).or_else(unified)?;
            Some(Controller { version: hierarchy.version, folder: hierarchy.own_group(&memberships)? })
        };
        Self::new(group("memory"), group("pids").map(|pids| pids.folder).as_slice())
    }

    /// The memory that the kernel cannot reclaim without swap: anonymous pages, and files in memory.
    pub fn memory(&self) -> Option<u64> {
        let anonymous = if self.memory.as_ref()?.version == Version::V1 { "rss" } else { "anon" };
        self.sum_of_statistics(&[anonymous, "shmem"])
    }

    pub fn files_in_memory(&self) -> Option<u64> {
        self.sum_of_statistics(&["shmem"])
    }

    fn sum_of_statistics(&self, names: &[&str]) -> Option<u64> {
        let stat = read_once(&self.memory.as_ref()?.folder.join("memory.stat"))?;
        let fields = stat.lines().filter_map(|line| line.split_once(' '));
        let wanted = fields.filter(|(name, _)| names.contains(name));
        wanted.map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
    }

    /// It includes the page cache. Before Linux 5.19, v2 has only the current use.
    pub fn peak_memory(&self) -> Option<u64> {
        let Controller { version, folder } = self.memory.as_ref()?;
        match version {
            Version::V1 => number(folder, "memory.max_usage_in_bytes"),
            Version::V2 => number(folder, "memory.peak").or_else(|| number(folder, "memory.current")),
        }
    }

    pub fn tasks(&self) -> Option<Level> {
        let folder = self.pids.as_ref()?;
        Some(Level { used: number(folder, "pids.current")?, limit: number(folder, "pids.max")? })
    }

    pub fn processes(&self) -> Option<Vec<i32>> {
        self.members.as_deref().map(members)
    }
}

fn number(folder: &Path, file: &str) -> Option<u64> {
    read_once(&folder.join(file))?.trim().parse().ok()
}

/// Reads a counter file with one `read`, in which the kernel returns all of it. `fs::read_to_string` needs up to eight
/// calls, because these files report no size.
fn read_once(path: &Path) -> Option<String> {
    let mut buffer = [0; 16 << 10];
    let length = fs::File::open(path).ok()?.read(&mut buffer).ok()?;
    str::from_utf8(&buffer[..length]).ok().map(str::to_owned)
}
