//! TCP options for peer connections.

use std::{
    io,
    os::fd::{AsFd, AsRawFd},
    time::Duration,
};

use rustix::net::sockopt;
use tokio::net::TcpStream;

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
