//! Process-level setup: huge pages, the open file limit, signals, and an exit that cannot hang.

use std::{thread, time::Duration};

use whisp_logging::stderr;

/// Ends the process with 1 unless it has ended within `timeout`. A disk that hangs would block the closing of the store.
pub(super) fn exit_despite_hanging_disk(timeout: Duration) {
    tracing::warn!("the disk hangs; exiting without closing the store unless it recovers within {timeout:?}");
    let watchdog = thread::Builder::new().name("exit-watchdog".to_owned()).spawn(move || {
        thread::sleep(timeout);
        tracing::error!("exiting without closing the store, because the disk hangs");
        stderr::flush();
        // SAFETY: `_exit` terminates the process without accessing its memory.
        unsafe { libc::_exit(1) }
    });
    if let Err(error) = watchdog {
        tracing::warn!(%error, "failed to start a thread; the node may not exit until its disk recovers");
    }
}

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
