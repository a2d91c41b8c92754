//! Makes the allocators return free memory to the system: mimalloc for Rust, and the C library's for RocksDB.
//!
//! Both keep free memory for each thread. A blocking pool gives work to its threads in turn, so those that a burst has
//! started stay alive, and the process would grow until each had reached its own peak.

#[cfg(target_env = "gnu")]
mod glibc;

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use whisp_base::task;

/// Keeps a busy thread from releasing pages that its next task needs.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);

unsafe extern "C" {
    /// Releases the empty pages of the calling thread.
    safe fn mi_collect(force: bool);
}

/// Call it once, before the node starts its threads.
pub(super) fn configure() {
    task::after_blocking(collect_thread_heap);
    #[cfg(target_env = "gnu")]
    glibc::configure();
}

/// By itself, mimalloc collects only after thousands of allocations, which can take a blocking thread hours.
fn collect_thread_heap() {
    thread_local! {
        static COLLECTED_AT: Cell<Option<Instant>> = const { Cell::new(None) };
    }
    if COLLECTED_AT.get().is_none_or(|at| at.elapsed() >= COLLECT_INTERVAL) {
        COLLECTED_AT.set(Some(Instant::now()));
        mi_collect(false);
    }
}
