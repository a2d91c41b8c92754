//! Passes SIGTERM on to the action's process. If the launcher exited first, the end of its input would end that process
//! before its handler has finished.

use std::sync::atomic::{AtomicI32, Ordering};

/// The process that gets the signal, or 0.
static RECEIVER: AtomicI32 = AtomicI32::new(0);

/// With `None`, SIGTERM ends the launcher.
pub(super) fn forward_to(process: Option<u32>) {
    RECEIVER.store(process.map_or(0, u32::cast_signed), Ordering::SeqCst);
    let handler = if process.is_some() { forward as *const () as libc::sighandler_t } else { libc::SIG_DFL };
    // SAFETY: the handler is async-signal-safe.
    unsafe { libc::signal(libc::SIGTERM, handler) };
}

extern "C" fn forward(signal: libc::c_int) {
    let receiver = RECEIVER.load(Ordering::SeqCst);
    if receiver > 0 {
        // SAFETY: a call without pointers. The process is a child that has not been reaped.
        unsafe { libc::kill(receiver, signal) };
    }
}
