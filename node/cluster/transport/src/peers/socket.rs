//! TCP options for peer connections, and the state of their send buffers.

use std::{
    io,
    os::fd::{AsFd, AsRawFd},
    time::Duration,
};

use rustix::net::sockopt;
use tokio::net::TcpStream;

use super::window::Buffered;

/// TCP keepalive: probe after one idle second, and close after two unanswered probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_COUNT: u32 = 2;
/// Limits unsent data in the kernel, so that a small message does not queue behind much bulk data.
const UNSENT: libc::c_int = 128 << 10;
/// Disconnects a caller that accepts no response data for this long. Callers use keepalives instead (`calls.rs`),
/// since a server may just be busy.
const USER_TIMEOUT: Duration = Duration::from_secs(10);

/// For the side that connects.
pub(super) fn prepare_caller(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, PROBE_COUNT)?;
    // With few packets in flight, retransmit six times before backing off. Otherwise four losses in a row stall
    // heartbeats for as long as a session lasts.
    set_option(stream, libc::TCP_THIN_LINEAR_TIMEOUTS, 1)?;
    set_option(stream, libc::TCP_NOTSENT_LOWAT, UNSENT)
}

/// For the side that is connected to.
pub(super) fn prepare_server(stream: &TcpStream) -> io::Result<()> {
    prepare_caller(stream)?;
    Ok(sockopt::set_tcp_user_timeout(stream, USER_TIMEOUT.as_millis() as u32)?)
}

/// The contents of the send buffer. It counts as empty if the kernel does not tell, which leaves the limits to TCP.
pub(super) fn buffered(stream: &TcpStream) -> Buffered {
    let query = |request| {
        let mut bytes: libc::c_int = 0;
        // SAFETY: the descriptor is open as long as `stream` is, and both requests write one `int`.
        let done = unsafe { libc::ioctl(stream.as_raw_fd(), request, &raw mut bytes) };
        if done == 0 { bytes as u64 } else { 0 }
    };
    Buffered { unacknowledged: query(libc::TIOCOUTQ), unsent: query(libc::SIOCOUTQNSD as libc::Ioctl) }
}

/// The maximum segment size, or 0 if the kernel does not tell.
pub(super) fn segment_bytes(stream: &TcpStream) -> u64 {
    let mut bytes: libc::c_int = 0;
    let mut length = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: the descriptor is open as long as `stream` is, and at most `length` bytes are written.
    let done = unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_MAXSEG,
            (&raw mut bytes).cast(),
            &raw mut length,
        )
    };
    if done == 0 { bytes as u64 } else { 0 }
}

/// Sets a TCP option that `rustix` does not know.
fn set_option(stream: &TcpStream, option: libc::c_int, value: libc::c_int) -> io::Result<()> {
    let descriptor = stream.as_fd().as_raw_fd();
    // SAFETY: the descriptor is open as long as `stream` is, and the value is read during the call, with its own size.
    let done = unsafe {
        libc::setsockopt(
            descriptor,
            libc::IPPROTO_TCP,
            option,
            (&raw const value).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
