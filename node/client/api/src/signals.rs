//! Ctrl-C and SIGTERM, for code without an async runtime. On Windows, Ctrl-Break takes the place of SIGTERM.

use std::io;

#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{ctrl_break, ctrl_c};

/// The exit code of a process that SIGINT ended, as shells report it.
pub const INTERRUPTED: i32 = 130;

/// From now on, each SIGINT and SIGTERM calls `handler` on another thread instead of ending the process.
pub fn on_stop(mut handler: impl FnMut() + Send + 'static) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        #[cfg(unix)]
        let (interrupt, terminate) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
        #[cfg(windows)]
        let (interrupt, terminate) = (ctrl_c(), ctrl_break());
        (interrupt?, terminate?)
    };
    let listen = async move {
        loop {
            tokio::select! {
                _ = interrupt.recv() => handler(),
                _ = terminate.recv() => handler(),
            }
        }
    };
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || runtime.block_on(listen)).map(drop)
}
