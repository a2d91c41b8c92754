//! Tells which fork has opened a connection. The forks of a sandbox share its address, so only the port differs.

use std::{
    fs,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    os::{fd::RawFd, unix::ffi::OsStrExt},
};

use rustix::process::{PidfdGetfdFlags, pidfd_getfd};

use super::forks::ForkProcesses;
use crate::prepared::pidfd_of;

const DISCARD_PREFIX: Ipv6Addr = Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 0);
/// These bound what a fork can make the node do for one request.
const MAX_PROCESSES: usize = 16;
const MAX_DESCRIPTORS: usize = 1024;

/// The sockets of one fork and of the processes that it has started.
#[derive(Debug)]
pub struct ForkSockets {
    pub(super) address: IpAddr,
    pub(super) processes: ForkProcesses,
}

impl ForkSockets {
    /// The source address of all forks in its sandbox.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// An address that stands for this fork alone in the node's tables. It has the fork's process ID in the discard-only
    /// prefix of RFC 6666, so no connection comes from it.
    pub fn alias(&self) -> IpAddr {
        Ipv6Addr::from_bits(DISCARD_PREFIX.to_bits() | u128::from(self.processes.pid.unsigned_abs())).into()
    }

    /// Whether one of them is the client's end of the connection from `peer`. Blocks.
    pub fn contains(&self, peer: SocketAddr) -> bool {
        let is_peer = |local: SocketAddr| local.port() == peer.port() && local.ip().to_canonical() == peer.ip();
        let mut processes = self.processes.list().into_iter().take(MAX_PROCESSES);
        processes.any(|pid| local_addresses(pid).into_iter().flatten().any(is_peer))
    }
}

/// `None` if the process has ended.
fn local_addresses(pid: i32) -> Option<impl Iterator<Item = SocketAddr>> {
    let pidfd = pidfd_of(pid).ok()?;
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten().take(MAX_DESCRIPTORS);
    let is_socket = |entry: &fs::DirEntry| {
        fs::read_link(entry.path()).is_ok_and(|target| target.as_os_str().as_bytes().starts_with(b"socket:"))
    };
    Some(entries.filter(is_socket).filter_map(move |entry| {
        let descriptor: RawFd = entry.file_name().to_str()?.parse().ok()?;
        // Unlike this copy, `/proc/PID/net/tcp` would walk the connections of the whole host.
        let socket = pidfd_getfd(&pidfd, descriptor, PidfdGetfdFlags::empty()).ok()?;
        rustix::net::getsockname(&socket).ok()?.try_into().ok()
    }))
}
