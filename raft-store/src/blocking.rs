//! Blocking work from async code.

use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::error::StoreError;

/// Runs `work`, which reads or writes RocksDB, without blocking other tasks.
///
/// A multi-threaded runtime runs it on the current thread and moves that thread's other tasks away. The work usually
/// takes microseconds in memory, and a handoff to another thread and back costs ten times that.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> io::Result<T> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        return Ok(tokio::task::block_in_place(work)?);
    }
    Ok(tokio::task::spawn_blocking(work).await.map_err(io::Error::other)??)
}

/// Runs `work`, which may block for long. A multi-threaded runtime moves this thread's other tasks to another thread.
pub(crate) fn leaving<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current() {
        Ok(here) if here.runtime_flavor() == RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}
