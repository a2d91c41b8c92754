//! Datagram transport: UDP, or in-memory in simulations.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use async_trait::async_trait;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use tokio::{net::UdpSocket, runtime::Handle};

/// Large enough for any UDP datagram.
const BUFFER: usize = 1 << 16;

#[async_trait]
pub trait Wire: Send + Sync + 'static {
    /// Sends a datagram. `Ok` does not guarantee delivery.
    async fn send(&self, datagram: &[u8], to: SocketAddr) -> io::Result<()>;

    /// Puts the next one into `datagram` and returns its sender. Cancel safe.
    async fn recv(&self, datagram: &mut Vec<u8>) -> io::Result<SocketAddr>;
}

/// A UDP socket.
pub struct Udp {
    socket: UdpSocket,
    /// An IPv6 socket needs IPv4 destinations in their mapped form.
    v6: bool,
}

impl Udp {
    /// Listens on `address`, on the runtime `on`.
    ///
    /// # Errors
    /// If the address is in use or not local.
    pub fn bind(address: SocketAddr, on: &Handle) -> io::Result<Self> {
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let socket = net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
        if address.is_ipv6() {
            // `[::]` stands for both families, as it does for the TCP listener.
            net::sockopt::set_ipv6_v6only(&socket, false)?;
        }
        net::bind(&socket, &address)?;
        let _on = on.enter();
        Ok(Self { socket: UdpSocket::from_std(socket.into())?, v6: address.is_ipv6() })
    }

    /// Where it listens.
    ///
    /// # Errors
    /// None on a bound socket.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

#[async_trait]
impl Wire for Udp {
    async fn send(&self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        let ip = match to.ip() {
            IpAddr::V4(ip) if self.v6 => ip.to_ipv6_mapped().into(),
            ip => ip,
        };
        self.socket.send_to(datagram, (ip, to.port())).await.map(drop)
    }

    async fn recv(&self, datagram: &mut Vec<u8>) -> io::Result<SocketAddr> {
        datagram.clear();
        datagram.reserve(BUFFER);
        Ok(self.socket.recv_buf_from(datagram).await?.1)
    }
}
