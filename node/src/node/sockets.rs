//! Listening sockets, which are bound early in startup and opened once the node has joined its cluster.

use std::{
    net::{SocketAddr, TcpListener},
    os::fd::OwnedFd,
};

use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

use super::NodeError;

/// Length of the TCP accept queue.
const LISTEN_BACKLOG: i32 = 1024;

pub(super) fn listen(address: SocketAddr) -> Result<TcpListener, NodeError> {
    open(bind(address)?, address)
}

/// Binds `address` without listening, so that connections are refused until [`open`].
pub(crate) fn bind(address: SocketAddr) -> Result<OwnedFd, NodeError> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let bound = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None).and_then(|socket| {
        net::sockopt::set_socket_reuseaddr(&socket, true)?;
        if address.is_ipv6() {
            // Whatever `net.ipv6.bindv6only` says: containers reach a listener on `[::]` over IPv4.
            net::sockopt::set_ipv6_v6only(&socket, false)?;
        }
        net::bind(&socket, &address)?;
        Ok(socket)
    });
    bound.map_err(|error| NodeError::Listen { address, source: error.into() })
}

pub(super) fn open(bound: OwnedFd, address: SocketAddr) -> Result<TcpListener, NodeError> {
    let opened = net::listen(&bound, LISTEN_BACKLOG);
    opened.map_err(|error| NodeError::Listen { address, source: error.into() })?;
    Ok(bound.into())
}
