//! Process-level setup: huge pages, the C allocator, the open file limit and signals.

/// Disables transparent huge pages. With them each allocator arena takes at least 2 MB, which triples the memory of an
/// idle node. Containers, whose limits are small, inherit the setting.
pub(super) fn disable_huge_pages() {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "failed to disable transparent huge pages; memory use will be higher");
    }
}

/// The unit in which RocksDB allocates memtables.
#[cfg(target_env = "gnu")]
const MEMTABLE_BLOCK_BYTES: libc::c_int = 1 << 20;

/// Makes glibc, from which RocksDB allocates, return flushed memtables to the system.
///
/// By default, glibc raises its `mmap` threshold when the first block is freed. Later blocks come from the arena of
/// whichever thread writes, and each arena keeps its peak size, so the process grows to several times what it uses.
#[cfg(target_env = "gnu")]
pub(super) fn set_malloc_thresholds() {
    // Setting one threshold freezes the other, and the initial 128 KB would trim an arena after every large write.
    let thresholds =
        [(libc::M_MMAP_THRESHOLD, MEMTABLE_BLOCK_BYTES), (libc::M_TRIM_THRESHOLD, 2 * MEMTABLE_BLOCK_BYTES)];
    for (parameter, bytes) in thresholds {
        // SAFETY: the call takes no pointers, and affects only later allocations.
        if unsafe { libc::mallopt(parameter, bytes) } == 0 {
            tracing::warn!(parameter, "failed to configure the C allocator; memory use will be higher");
        }
    }
}

/// Raises the soft limit on open files to the hard limit. The usual 1024 is too low for connections and containers
/// (about six descriptors each). Containers get their own limit.
pub(crate) fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }) {
        tracing::warn!(%error, "failed to raise the open file limit");
    }
}

pub(super) async fn stop_signal() -> std::io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(())
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use super::*;

    #[test]
    fn memtable_blocks_get_their_own_mappings_after_one_was_freed() {
        set_malloc_thresholds();
        let requested = MEMTABLE_BLOCK_BYTES as usize;
        for _ in 0..2 {
            // SAFETY: the block is freed once, after its last use.
            let usable = unsafe {
                let block = libc::malloc(requested);
                let usable = libc::malloc_usable_size(block);
                libc::free(block);
                usable
            };
            // A mapping is rounded up to a page, and a block in an arena to 16 bytes.
            assert!(usable > requested + 1024, "{usable}");
        }
    }
}
