//! The one order in which a node frees disk space: garbage, then unused cache entries, then paused containers.
//!
//! Garbage goes whenever the disk is low. The rest has a value, so it goes only if that can lift the disk over a level.

use std::time::Duration;

use tokio::time::Instant;
use whisp_base::backoff::Backoff;
use whisp_containers::{
    backend::process::disk_stores::{CacheKind, CacheSize},
    disk_space::DiskLevels,
};

/// Containers come first, because they hold files and toolchains.
const GARBAGE: [Garbage; 4] =
    [Garbage::ObsoleteContainers, Garbage::ObsoleteFiles, Garbage::UnusedToolchains, Garbage::UnreferencedBlobs];
/// By the cost of getting an entry back.
const CACHES: [CacheKind; 3] = [CacheKind::Code, CacheKind::Installations, CacheKind::Images];

/// Evictions beyond this many need evidence that they help: that the earlier ones freed [`MIN_YIELD_BYTES`] each.
const TRIAL_EVICTIONS: usize = 4;
const MIN_YIELD_BYTES: u64 = 1 << 20;

/// The pause after evictions that did not reach their level. It doubles with each such pass in a row.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(3600));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Garbage {
    ObsoleteContainers,
    /// The unpacked code, layers, installations and static files of replaced and deleted versions.
    ObsoleteFiles,
    UnusedToolchains,
    UnreferencedBlobs,
}

/// The data directory's disk and its users.
pub(super) trait Disk {
    fn free_bytes(&self) -> u64;
    fn cache_size(&self, kind: CacheKind) -> CacheSize;
    fn paused_scratch_bytes(&self) -> u64;
    async fn remove(&mut self, garbage: Garbage);
    async fn shrink(&mut self, kind: CacheKind, bytes: u64);
    /// Returns how many it evicted.
    async fn evict_paused(&mut self, count: usize) -> usize;
}

pub(super) struct Reclaimer {
    levels: DiskLevels,
    next_eviction: Instant,
    backoff: Backoff,
}

impl Reclaimer {
    pub fn new(levels: DiskLevels) -> Self {
        Self { levels, next_eviction: Instant::now(), backoff: BACKOFF }
    }

    /// `requested` are the free bytes that waiting work needs. Returns the number of paused containers evicted.
    pub async fn pass(&mut self, disk: &mut impl Disk, requested: &[u64]) -> usize {
        // The levels of caches and of state cost no container until work asks for them.
        let needed: Vec<u64> = [requested, &[self.levels.writes_resume()]].concat();
        let levels = needed.iter().copied().chain([self.levels.caches, self.levels.state]);
        let wanted: Vec<u64> = levels.flat_map(|level| [level, level.saturating_add(DiskLevels::HEADROOM)]).collect();

        let highest = wanted.iter().copied().max().unwrap_or_default();
        for garbage in GARBAGE {
            if disk.free_bytes() >= highest {
                return 0;
            }
            disk.remove(garbage).await;
        }
        if let Some(level) = highest_in_reach(&wanted, disk.free_bytes(), unused_bytes(disk)) {
            shrink_caches(disk, level).await;
        }
        match highest_in_reach(&needed, disk.free_bytes(), unused_bytes(disk) + pinned_bytes(disk)) {
            Some(level) if Instant::now() >= self.next_eviction => self.evict_paused(disk, level).await,
            _ => 0,
        }
    }

    async fn evict_paused(&mut self, disk: &mut impl Disk, level: u64) -> usize {
        let mut total: usize = 0;
        let available_before = disk.free_bytes() + unused_bytes(disk);
        loop {
            if disk.free_bytes() + unused_bytes(disk) >= level {
                shrink_caches(disk, level).await;
            }
            if disk.free_bytes() >= level {
                self.backoff.reset();
                return total;
            }
            let available = disk.free_bytes() + unused_bytes(disk);
            let is_yielding = available.saturating_sub(available_before) >= total as u64 * MIN_YIELD_BYTES;
            // Otherwise, running containers probably hold the cache entries.
            let expected =
                if is_yielding || total < TRIAL_EVICTIONS { pinned_bytes(disk) } else { disk.paused_scratch_bytes() };
            let is_in_reach = available + expected >= level;
            // Growing batches keep the wait short if many must go.
            let evicted = if is_in_reach { disk.evict_paused(1 + total / 2).await } else { 0 };
            if evicted == 0 {
                break;
            }
            total += evicted;
        }
        if total > 0 {
            self.next_eviction = Instant::now() + self.backoff.next_delay();
        }
        total
    }
}

/// The highest of `levels` above `free` that `reclaimable` more bytes would reach.
fn highest_in_reach(levels: &[u64], free: u64, reclaimable: u64) -> Option<u64> {
    levels.iter().copied().filter(|level| *level > free && level - free <= reclaimable).max()
}

async fn shrink_caches(disk: &mut impl Disk, level: u64) {
    for kind in CACHES {
        let shortfall = level.saturating_sub(disk.free_bytes());
        if shortfall > 0 {
            disk.shrink(kind, shortfall).await;
        }
    }
}

fn unused_bytes(disk: &impl Disk) -> u64 {
    CACHES.into_iter().map(|kind| disk.cache_size(kind).unused).sum()
}

/// At least what paused containers hold. The caches do not know whether a holder is paused.
fn pinned_bytes(disk: &impl Disk) -> u64 {
    disk.paused_scratch_bytes() + disk.cache_size(CacheKind::Code).held + disk.cache_size(CacheKind::Images).held
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;
    const STATE: u64 = 1024 * MB;

    /// Sizes are in MB. Arrays are in the order of their enum.
    struct FakeDisk {
        free: u64,
        garbage: [u64; 4],
        unused: [u64; 3],
        paused: u64,
        code_per_paused: u64,
        held_by_running: u64,
    }

    impl FakeDisk {
        fn with_free(free: u64) -> Self {
            Self { free, garbage: [10; 4], unused: [10; 3], paused: 5, code_per_paused: 10, held_by_running: 0 }
        }
    }

    impl Disk for FakeDisk {
        fn free_bytes(&self) -> u64 {
            self.free * MB
        }

        fn cache_size(&self, kind: CacheKind) -> CacheSize {
            let held =
                if kind == CacheKind::Code { self.code_per_paused * self.paused + self.held_by_running } else { 0 };
            CacheSize { held: held * MB, unused: self.unused[kind as usize] * MB }
        }

        fn paused_scratch_bytes(&self) -> u64 {
            0
        }

        async fn remove(&mut self, garbage: Garbage) {
            self.free += std::mem::take(&mut self.garbage[garbage as usize]);
        }

        async fn shrink(&mut self, kind: CacheKind, bytes: u64) {
            let freed = self.unused[kind as usize].min(bytes / MB);
            self.unused[kind as usize] -= freed;
            self.free += freed;
        }

        async fn evict_paused(&mut self, count: usize) -> usize {
            let evicted = self.paused.min(count as u64);
            self.paused -= evicted;
            self.unused[CacheKind::Code as usize] += self.code_per_paused * evicted;
            evicted as usize
        }
    }

    fn reclaimer() -> Reclaimer {
        Reclaimer::new(DiskLevels::new(256 * MB))
    }

    /// The garbage, the unused entries and the paused containers that a pass leaves.
    async fn left(free: u64, requested: &[u64]) -> ([u64; 4], [u64; 3], u64) {
        let mut disk = FakeDisk::with_free(free);
        reclaimer().pass(&mut disk, requested).await;
        (disk.garbage, disk.unused, disk.paused)
    }

    #[tokio::test]
    async fn garbage_and_then_caches_go_until_the_headroom_is_back() {
        assert_eq!(left(1280, &[]).await, ([10; 4], [10; 3], 5));
        assert_eq!(left(1270, &[]).await, ([0, 10, 10, 10], [10; 3], 5));
        assert_eq!(left(1250, &[]).await, ([0, 0, 0, 10], [10; 3], 5));
        assert_eq!(left(1225, &[]).await, ([0; 4], [0, 5, 10], 5));
    }

    #[tokio::test]
    async fn paused_containers_go_last_and_only_to_prevent_a_refusal() {
        assert_eq!(left(1200, &[]).await, ([0; 4], [10; 3], 5), "not for headroom");
        assert_eq!(left(934, &[]).await, ([0; 4], [10; 3], 5), "nobody writes state");
        assert_eq!(left(430, &[]).await, ([0; 4], [10; 3], 5), "nothing is built");
        assert_eq!(left(954, &[STATE]).await, ([0; 4], [0; 3], 5));
        assert_eq!(left(934, &[STATE]).await, ([0; 4], [0; 3], 3));
        assert_eq!(left(208, &[]).await, ([0; 4], [0; 3], 4), "writes need no request");
    }

    #[tokio::test]
    async fn a_level_out_of_reach_costs_only_garbage_and_hides_no_other() {
        assert_eq!(left(800, &[STATE]).await, ([0; 4], [10; 3], 5));
        assert_eq!(left(5000, &[u64::MAX]).await, ([0; 4], [10; 3], 5));
        assert_eq!(left(934, &[u64::MAX, STATE]).await, ([0; 4], [0; 3], 3));
    }

    #[tokio::test]
    async fn the_files_of_a_running_container_do_not_cost_all_paused_ones() {
        let mut disk = FakeDisk { paused: 60, code_per_paused: 0, held_by_running: 1000, ..FakeDisk::with_free(700) };
        assert_eq!(reclaimer().pass(&mut disk, &[STATE]).await, 4);
    }

    #[tokio::test(start_paused = true)]
    async fn evictions_that_do_not_help_become_rare() {
        let mut reclaimer = reclaimer();
        let mut evicted: Vec<usize> = Vec::new();
        for _ in 0..8 {
            let mut disk = FakeDisk { held_by_running: 500, ..FakeDisk::with_free(800) };
            evicted.push(reclaimer.pass(&mut disk, &[STATE]).await);
            assert_eq!(disk.unused[CacheKind::Images as usize], 10);
            tokio::time::advance(BACKOFF.delay_after(1)).await;
        }
        assert_eq!(evicted, [5, 5, 0, 5, 0, 0, 0, 5]);
    }
}
