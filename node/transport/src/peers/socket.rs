//! What the system is told about the sockets between nodes.

use std::{
    io,
    os::fd::{AsFd, AsRawFd},
    time::Duration,
};

use rustix::net::sockopt;
use tokio::net::TcpStream;

/// An idle connection is asked after a second of silence whether it still leads anywhere, and given up after two more.
const ASK_AFTER: Duration = Duration::from_secs(1);
const ASK_TIMES: u32 = 2;
/// Bytes that the system holds before it sends them: what comes later is not in front of a small message that comes now.
const UNSENT: libc::c_int = 128 << 10;
/// A caller that takes nothing of its answers for so long is gone. One that waits for a busy peer finds out otherwise (`calls.rs`).
const CALLER_GONE: Duration = Duration::from_secs(10);

/// For the side that connects.
pub(super) fn prepare_caller(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, ASK_AFTER)?;
    sockopt::set_tcp_keepintvl(stream, ASK_AFTER)?;
    sockopt::set_tcp_keepcnt(stream, ASK_TIMES)?;
    set_unsent(stream, UNSENT)
}

/// For the side that is connected to.
pub(super) fn prepare_server(stream: &TcpStream) -> io::Result<()> {
    prepare_caller(stream)?;
    Ok(sockopt::set_tcp_user_timeout(stream, CALLER_GONE.as_millis() as u32)?)
}

/// `rustix` does not know this option.
fn set_unsent(stream: &TcpStream, bytes: libc::c_int) -> io::Result<()> {
    let descriptor = stream.as_fd().as_raw_fd();
    // SAFETY: the descriptor is open as long as `stream` is, and the value is read during the call, with its own size.
    let done = unsafe {
        libc::setsockopt(
            descriptor,
            libc::IPPROTO_TCP,
            libc::TCP_NOTSENT_LOWAT,
            (&raw const bytes).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
