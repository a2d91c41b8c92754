//! Bounds the free memory that glibc's `malloc` keeps.

use std::{thread, time::Duration};

use libc::c_int;

use crate::config::machine::cores;

/// The unit in which RocksDB allocates memtables.
const MEMTABLE_BLOCK_BYTES: c_int = 1 << 20;
const TRIM_INTERVAL: Duration = Duration::from_secs(20);

pub(super) fn configure() {
    set_parameters();
    if let Err(error) = thread::Builder::new().name("malloc-trim".to_owned()).spawn(keep_trimming) {
        tracing::warn!(%error, "failed to start the thread that trims the C heap; memory use will be higher");
    }
}

fn set_parameters() {
    let parameters = [
        // By default, this threshold rises when the first block is freed, and the arenas then keep flushed memtables.
        (libc::M_MMAP_THRESHOLD, MEMTABLE_BLOCK_BYTES),
        // Setting one threshold freezes the other, and the initial 128 KB would trim an arena after every large write.
        (libc::M_TRIM_THRESHOLD, 2 * MEMTABLE_BLOCK_BYTES),
        // The default is eight per core, and each arena keeps its peak share of the block cache.
        (libc::M_ARENA_MAX, c_int::try_from(cores()).unwrap_or(c_int::MAX)),
    ];
    for (parameter, value) in parameters {
        // SAFETY: the call takes no pointers, and affects only later allocations.
        if unsafe { libc::mallopt(parameter, value) } == 0 {
            tracing::warn!(parameter, "failed to configure the C allocator; memory use will be higher");
        }
    }
}

/// `free` returns only the end of an arena to the system, so one cached block would keep all free pages below it.
fn keep_trimming() {
    loop {
        thread::sleep(TRIM_INTERVAL);
        // SAFETY: the call takes no pointers, and locks each arena that it changes.
        unsafe { libc::malloc_trim(0) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memtable_blocks_get_their_own_mappings_after_one_was_freed() {
        set_parameters();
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
