//! The cores, memory and open files that this process may use. Several defaults are derived from them.

use std::path::Path;

use protocol::ByteSize;
use rustix::process::{Resource, getrlimit};

/// File descriptors that the node holds for one container, with a margin.
pub(crate) const FILES_PER_CONTAINER: u64 = 10;

/// The smallest memory limit that an action has by default. The default container memory grows in steps of it.
const SMALLEST_CONTAINER: ByteSize = ByteSize::mib(128);
/// The least memory that the default leaves for the node and the system.
const MIN_RESERVE: ByteSize = ByteSize::mib(512);
/// Fits the largest action that the default limits allow.
const MIN_CONTAINER_MEMORY: ByteSize = ByteSize::mib(512);
/// A server that is sold as 1 GB has at least this much, after the kernel's share.
const SMALL_SERVER_MEMORY: ByteSize = ByteSize::mib(900);
/// Fits one running app of 256 MB and 15 paused ones of 20 MB.
const SMALL_SERVER_CONTAINER_MEMORY: ByteSize = ByteSize::mib(576);
/// The open file limit never lowers the default container memory below this.
const MIN_MEMORY_FOR_FILE_LIMIT: ByteSize = ByteSize::mib(2048);

/// The resources of the machine, lowered by the limits of this process and its cgroups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Machine {
    pub cores: usize,
    pub memory: ByteSize,
    /// Whether `memory` is a cgroup's limit instead of the physical memory.
    pub is_cgroup_limited: bool,
    /// The hard limit, to which a node raises its soft limit.
    pub open_files: u64,
}

impl Machine {
    pub fn detect() -> Self {
        let info = rustix::system::sysinfo();
        #[allow(clippy::useless_conversion, reason = "the field has 32 bits on some targets")]
        let physical = ByteSize(u64::from(info.totalram) * u64::from(info.mem_unit));
        let memberships = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let limit = cgroup_memory_limit(&memberships, Path::new("/sys/fs/cgroup")).filter(|limit| *limit < physical);
        Self {
            cores: cores(),
            memory: limit.unwrap_or(physical),
            is_cgroup_limited: limit.is_some(),
            open_files: getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
        }
    }

    /// The default of `containers.memory`: three quarters of the memory, but no more than a quarter of the open files
    /// can serve. Client connections may take half of those, and the store and peers need the rest.
    pub fn container_memory(&self) -> ByteSize {
        let (total, step) = (self.memory.bytes(), SMALLEST_CONTAINER.bytes());
        let available = total.saturating_sub((total / 4).max(MIN_RESERVE.bytes()));
        let for_files = (self.open_files / 4 / FILES_PER_CONTAINER).saturating_mul(step);
        let memory = available.min(for_files.max(MIN_MEMORY_FOR_FILE_LIMIT.bytes()));
        let minimum =
            if self.memory < SMALL_SERVER_MEMORY { MIN_CONTAINER_MEMORY } else { SMALL_SERVER_CONTAINER_MEMORY };
        ByteSize(memory / step * step).max(minimum)
    }
}

/// The cores that this process may use. The standard library applies the affinity mask and cgroup CPU quotas.
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The lowest memory limit of the cgroups in `memberships`, the text of `/proc/self/cgroup`, and of their ancestors.
///
/// A container may see its own cgroup as `root` although `memberships` has the host's path. Folders that do not exist
/// are therefore skipped.
fn cgroup_memory_limit(memberships: &str, root: &Path) -> Option<ByteSize> {
    let limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let files: &[&str] = match controllers {
            "" => &["memory.max", "memory.high"],
            _ if controllers.split(',').any(|controller| controller == "memory") => &["memory.limit_in_bytes"],
            _ => return None,
        };
        let folders = Path::new(group.trim_start_matches('/')).ancestors().map(|dir| root.join(controllers).join(dir));
        let paths = folders.flat_map(|folder| files.iter().map(move |file| folder.join(file)));
        // In v2 a cgroup without a limit has the text `max`.
        paths.filter_map(|path| std::fs::read_to_string(path).ok()?.trim().parse::<u64>().ok()).min()
    };
    memberships.lines().filter_map(limit).min().map(ByteSize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_container_memory_follows_memory_and_open_files() {
        for (memory_mib, open_files, expected_mib) in [
            (256, u64::MAX, 512),
            (899, u64::MAX, 512),
            (900, u64::MAX, 576),
            (1024, u64::MAX, 576),
            (1152, u64::MAX, 640),
            (1536, u64::MAX, 1024),
            (2048, u64::MAX, 1536),
            (8192, u64::MAX, 6144),
            (24_102, 524_288, 18_048),
            (24_102, 4096, 13_056),
            (24_102, 256, 2048),
            (1024, 256, 576),
        ] {
            let machine = Machine { cores: 2, memory: ByteSize::mib(memory_mib), is_cgroup_limited: false, open_files };
            assert_eq!(machine.container_memory(), ByteSize::mib(expected_mib), "{machine:?}");
        }
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_applies() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("slice/memory.max", "3000\n"),
            ("slice/unit/memory.max", "max\n"),
            ("slice/throttled/memory.high", "2000\n"),
            ("free/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "9000\n"),
            ("memory/a/memory.limit_in_bytes", "5000\n"),
            ("memory/a/b/memory.limit_in_bytes", "9223372036854771712\n"),
            ("cpu,memory/a/memory.limit_in_bytes", "7000\n"),
        ] {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        for (memberships, expected) in [
            ("0::/slice/unit\n", Some(3000)),
            ("0::/slice/throttled\n", Some(2000)),
            ("0::/free\n", None),
            ("5:pids:/a\n4:memory:/a/b\n0::/\n", Some(5000)),
            ("4:cpu,memory:/a\n", Some(7000)),
            ("4:memory:/docker/only-on-the-host\n", Some(9000)),
            ("nonsense", None),
        ] {
            assert_eq!(cgroup_memory_limit(memberships, root.path()), expected.map(ByteSize), "{memberships}");
        }
    }
}
