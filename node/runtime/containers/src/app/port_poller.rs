//! Polls a port on a container's loopback interface with the same sockets throughout. An attempt then takes
//! microseconds, whereas a new socket takes a round trip to the sandbox's init.

use std::{
    net::{SocketAddr, TcpStream},
    os::fd::OwnedFd,
};

use rustix::{io::Errno, net};

/// Non-blocking sockets, each with the address to try.
pub(super) struct PortPoller(pub Vec<(SocketAddr, OwnedFd)>);

impl PortPoller {
    /// A connection to the first address that accepts one. Does not block.
    pub fn try_connect(&mut self) -> Option<(SocketAddr, TcpStream)> {
        let index = self.0.iter().position(|(address, socket)| connects(socket, *address))?;
        let (address, socket) = self.0.remove(index);
        Some((address, socket.into()))
    }
}

fn connects(socket: &OwnedFd, address: SocketAddr) -> bool {
    let outcome = match net::connect(socket, &address) {
        // Loopback has usually answered by now. On Linux, reading a refusal this way makes the socket usable again.
        Err(Errno::INPROGRESS) => net::connect(socket, &address),
        outcome => outcome,
    };
    if !matches!(outcome, Ok(()) | Err(Errno::ISCONN)) {
        return false;
    }
    // A socket that is given the polled port as its own connects to itself.
    let own = net::getsockname(socket).ok().and_then(|own| SocketAddr::try_from(own).ok());
    if own == Some(address) {
        // If this fails, the next attempt ends here too.
        let _ = net::connect_unspec(socket);
        return false;
    }
    true
}

/// Whether the peer of the non-blocking `connection` has neither closed it nor sent anything.
pub(super) fn is_unused(connection: &TcpStream) -> bool {
    connection.peek(&mut [0]).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
}
