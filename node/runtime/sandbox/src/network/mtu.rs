//! The MTU of containers' interfaces.
//!
//! If it exceeds the uplink's, containers announce segments that cannot reach them. Servers that never get ICMP's
//! "fragmentation needed" then keep sending those, and downloads hang.

use std::{
    io,
    net::{Ipv4Addr, UdpSocket},
};

/// Also the upper bound, because a link with jumbo frames rarely has them all the way.
pub const ETHERNET_MTU: u32 = 1500;

/// Reserved for documentation (RFC 5737), so its route is that of the internet.
const ANY_REMOTE_HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 254);

/// The MTU of the host's current route to the internet, at most [`ETHERNET_MTU`].
pub fn uplink_mtu() -> u32 {
    // Connecting sends nothing, but looks up the route as a packet would, including a VPN's routing rules.
    let of_route = || -> io::Result<u32> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect((ANY_REMOTE_HOST, 9))?;
        Ok(rustix::net::sockopt::ip_mtu(&socket)?)
    };
    of_route().map_or(ETHERNET_MTU, |mtu| mtu.min(ETHERNET_MTU))
}
