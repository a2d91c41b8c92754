//! `[threads]` and `[storage]`: the node's own threads and cache. Their defaults follow the [`Machine`].

use protocol::ByteSize;
use serde::Deserialize;

use super::{ConfigError, HumanSize, machine::Machine};

/// The largest size of any thread pool.
pub(super) const MAX_THREADS: usize = 512;
/// A smaller cache cannot hold the index blocks that RocksDB pins.
const MIN_BLOCK_CACHE: ByteSize = ByteSize::mib(4);

/// The sizes of the node's thread pools and cache. `http.workers` is in [`super::Http`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Resources {
    /// Threads for accepted and forwarded invocations, feeds and container management.
    pub work_threads: usize,
    /// Threads for openraft and the proposers.
    pub raft_threads: usize,
    /// Arbiters that run the per-action actors.
    pub actor_threads: usize,
    /// RocksDB's cache of data, index and filter blocks. It fills on demand.
    pub block_cache: ByteSize,
    /// RocksDB's concurrent flushes and compactions.
    pub background_jobs: u16,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawThreads {
    work: Option<usize>,
    raft: Option<usize>,
    actors: Option<usize>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawStorage {
    block_cache: Option<HumanSize>,
    background_jobs: Option<u16>,
}

impl Resources {
    /// The defaults for `machine`.
    fn of(machine: &Machine) -> Self {
        Self {
            work_threads: machine.cores.clamp(2, 64),
            // Raft's tasks wake each other constantly, which is cheapest on one thread, so they get only spare cores.
            raft_threads: (machine.cores / 2).clamp(1, 8),
            // Actors handle only the calls that find no warm container.
            actor_threads: (machine.cores / 4).clamp(1, 8),
            block_cache: ByteSize::mib((machine.memory.as_mib() / 512).clamp(16, 1024)),
            background_jobs: (machine.cores / 2).clamp(2, 8) as u16,
        }
    }

    pub(super) fn checked(threads: &RawThreads, storage: &RawStorage) -> Result<Self, ConfigError> {
        let default = Self::of(&Machine::detect());
        let count = |key, written: Option<usize>, default| match written.unwrap_or(default) {
            count @ 1..=MAX_THREADS => Ok(count),
            _ => Err(ConfigError::invalid(key, format!("must be 1 to {MAX_THREADS}"))),
        };
        let resources = Self {
            work_threads: count("threads.work", threads.work, default.work_threads)?,
            raft_threads: count("threads.raft", threads.raft, default.raft_threads)?,
            actor_threads: count("threads.actors", threads.actors, default.actor_threads)?,
            block_cache: storage.block_cache.map_or(default.block_cache, ByteSize::from),
            background_jobs: storage.background_jobs.unwrap_or(default.background_jobs),
        };
        if resources.block_cache < MIN_BLOCK_CACHE {
            let reason = format!("must be at least {} MB", MIN_BLOCK_CACHE.as_mib());
            return Err(ConfigError::invalid("storage.block_cache", reason));
        }
        // RocksDB always runs one flush and one compaction.
        if !(2..=64).contains(&resources.background_jobs) {
            return Err(ConfigError::invalid("storage.background_jobs", "must be 2 to 64"));
        }
        Ok(resources)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Resources, String> {
        let raw: crate::config::Raw = toml::from_str(text).map_err(|error| error.to_string())?;
        raw.checked().map(|config| config.resources).map_err(|error| error.to_string())
    }

    fn summary(it: Resources) -> (usize, usize, usize, u64, u16) {
        (it.work_threads, it.raft_threads, it.actor_threads, it.block_cache.as_mib(), it.background_jobs)
    }

    #[test]
    fn the_defaults_follow_the_machine() {
        for (cores, memory_gib, expected) in [
            (1, 1, (2, 1, 1, 16, 2)),
            (2, 24, (2, 1, 1, 48, 2)),
            (16, 64, (16, 8, 4, 128, 8)),
            (192, 2048, (64, 8, 8, 1024, 8)),
        ] {
            let memory = ByteSize::mib(memory_gib << 10);
            let machine = Machine { cores, memory, is_cgroup_limited: false, open_files: u64::MAX };
            assert_eq!(summary(Resources::of(&machine)), expected, "{machine:?}");
        }
    }

    #[test]
    fn settings_replace_the_defaults_and_are_checked() {
        let text =
            "threads = { work = 3, raft = 5, actors = 7 }\nstorage = { block_cache = '1GB', background_jobs = 9 }";
        assert_eq!(summary(parse(text).unwrap()), (3, 5, 7, 1024, 9));
        for (text, error) in [
            ("threads.work = 0", "threads.work: must be 1 to 512"),
            ("threads.raft = 513", "threads.raft: must be 1 to 512"),
            ("threads.actors = 0", "threads.actors: must be 1 to 512"),
            ("storage.block_cache = '1MB'", "storage.block_cache: must be at least 4 MB"),
            ("storage.background_jobs = 1", "storage.background_jobs: must be 2 to 64"),
        ] {
            assert_eq!(parse(text).unwrap_err(), error);
        }
    }
}
