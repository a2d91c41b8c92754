//! Allocation of loopback ports among concurrent test processes.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    ops::Range,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{self, UnixDatagram},
    },
};

/// Below the ephemeral range, so that no outgoing connection takes a port while its node is down. Above 10080, the
/// last of the Fetch standard's "bad ports", to which Node.js and Chromium refuse to connect.
const PORTS: Range<u16> = 10_081..32_000;
/// Distance between the first candidates of consecutive process ids, so that a released port is not reused at once.
const STRIDE: usize = 16;

/// An unused loopback address, reserved until this process exits.
///
/// # Panics
/// If there is none.
pub fn free_address() -> SocketAddr {
    let first = std::process::id() as usize * STRIDE % PORTS.len();
    PORTS.cycle().skip(first).take(PORTS.len()).find_map(reserve).expect("loopback has a free port")
}

/// The reservation is an abstract socket. Like the port it belongs to a network namespace, and the kernel releases it.
fn reserve(port: u16) -> Option<SocketAddr> {
    let name = net::SocketAddr::from_abstract_name(format!("whisp-test-port-{port}")).ok()?;
    let reservation = UnixDatagram::bind_addr(&name).ok()?;
    let address = (Ipv4Addr::LOCALHOST, port).into();
    TcpListener::bind(address).ok()?;
    std::mem::forget(reservation);
    Some(address)
}
