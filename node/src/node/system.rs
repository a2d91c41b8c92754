//! Process-level setup: huge pages, the open file limit and signals.

/// Disables transparent huge pages. With them each allocator arena takes at least 2 MB, which triples the memory of an
/// idle node. Containers, whose limits are small, inherit the setting.
pub(super) fn disable_huge_pages() {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "failed to disable transparent huge pages; memory use will be higher");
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
