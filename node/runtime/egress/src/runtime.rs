//! The worker's side: an async runtime and the connection to the node.

use std::{
    io,
    os::fd::{FromRawFd, RawFd},
    process::ExitCode,
};

use tokio::net::UnixStream;

use crate::proxy::{ProcessProxy, RELAY_VARIABLE};

/// The descriptor of [`whisp_sandbox::Payload::connection`].
const CONNECTION: RawFd = 3;

/// Bounds DNS lookups and blocking client calls well below the sandbox's process limit.
const MAX_BLOCKING_THREADS: usize = 256;

/// Runs `main` with the connection to the node, on a single-threaded runtime. Call it once, before opening any file.
pub fn run_worker(main: impl AsyncFnOnce(UnixStream) -> io::Result<()>) -> ExitCode {
    match run(main) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run(main: impl AsyncFnOnce(UnixStream) -> io::Result<()>) -> io::Result<()> {
    let target = std::fs::read_link(format!("/proc/self/fd/{CONNECTION}")).unwrap_or_default();
    if !target.to_string_lossy().starts_with("socket:") {
        return Err(io::Error::other("this command is internal: only a node starts it"));
    }
    // SAFETY: the descriptor is open, and nothing else owns it because this process has opened none yet.
    let connection = unsafe { std::os::unix::net::UnixStream::from_raw_fd(CONNECTION) };
    connection.set_nonblocking(true)?;
    crate::install_crypto_provider();
    std::env::var(RELAY_VARIABLE).map_or(ProcessProxy::Unset, ProcessProxy::Worker).install();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(MAX_BLOCKING_THREADS)
        .build()?;
    let outcome = runtime.block_on(async { main(UnixStream::from_std(connection)?).await });
    // A blocked lookup or client must not delay the exit.
    runtime.shutdown_background();
    outcome
}
