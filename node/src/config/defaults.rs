//! The sizes that default to a share of the machine. `resources.rs` has the threads and the store's cache.
//!
//! Capacities that limit live data, such as `containers.code_cache`, do not shrink with the disk: that would refuse work
//! while there is room, and their unused entries already yield to a short disk.

use std::path::Path;

use protocol::ByteSize;

use super::machine::Machine;

/// What even the only build on an empty node leaves to the node and the system.
const SYSTEM_MEMORY_MIB: u64 = 384;
const MAX_BUILD_MEMORY_MIB: u64 = 4096;

impl Machine {
    /// `builds.memory`. It overlaps the containers' memory, because a build gets only what they do not use.
    pub fn build_memory(&self) -> ByteSize {
        ByteSize::mib(self.memory.as_mib().saturating_sub(SYSTEM_MEMORY_MIB).clamp(256, MAX_BUILD_MEMORY_MIB))
    }

    /// `apps.static_memory`. Rounding gives machines of one nominal size the same limit.
    pub fn static_memory(&self) -> ByteSize {
        ByteSize::mib((self.memory.as_mib().next_power_of_two() / 16).clamp(64, 256))
    }

    /// The budget for large request bodies, each of which takes three times its size. The least leaves room for other
    /// namespaces beside the largest upload.
    pub fn large_bodies(&self) -> ByteSize {
        ByteSize::mib((self.memory.as_mib() / 20).clamp(64, 160))
    }
}

/// `builds.scratch` for builds with `memory` on a `disk` of that size. Where half of the memory is as much, files stay
/// there, which is faster.
pub(crate) fn build_scratch(memory: ByteSize, disk: ByteSize) -> ByteSize {
    let on_disk = (disk.as_mib() / 5).clamp(2048, 8192);
    ByteSize::mib(if memory.as_mib() / 2 < on_disk { on_disk } else { 0 })
}

/// `builds.cache` on a `disk` of that size.
pub(super) fn build_cache(disk: ByteSize) -> ByteSize {
    ByteSize::mib((disk.as_mib() / 8).clamp(1024, 8192))
}

/// The size of the file system that has or will have `data_dir`. One that does not tell counts as unlimited.
pub(crate) fn disk_size(data_dir: &Path) -> ByteSize {
    let disk = Path::new(".").join(data_dir).ancestors().find_map(|path| rustix::fs::statvfs(path).ok());
    ByteSize(disk.map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize)).filter(|size| *size > 0).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sizes_follow_the_machine() {
        for (memory_mib, disk_gib, expected) in [
            (512, 5, [256, 2048, 1024, 64, 64]),
            (1024, 10, [640, 2048, 1280, 64, 64]),
            (2048, 25, [1664, 5120, 3200, 128, 102]),
            (8192, 10, [4096, 0, 1280, 256, 160]),
            (8192, 160, [4096, 8192, 8192, 256, 160]),
        ] {
            let memory = ByteSize::mib(memory_mib);
            let machine = Machine { cores: 1, memory, is_cgroup_limited: false, open_files: u64::MAX };
            let (build, disk) = (machine.build_memory(), ByteSize::mib(disk_gib << 10));
            let sizes =
                [build, build_scratch(build, disk), build_cache(disk), machine.static_memory(), machine.large_bodies()];
            assert_eq!(sizes.map(ByteSize::as_mib), expected, "{machine:?}");
        }
    }
}
