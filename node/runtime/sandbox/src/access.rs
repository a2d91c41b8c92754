//! What the operator lets actions reach beyond the default rules (`containers.allowed_networks`).

use std::net::{Ipv4Addr, SocketAddrV4};

use crate::destination::Destination;

/// Unlike [`NetworkOptions::allowed`](crate::NetworkOptions::allowed), this never opens the node's own listeners, and opens
/// a metadata address only if an entry names nothing beyond it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    pub destinations: Vec<Destination>,
    /// TCP ports of the host's 127.0.0.1 that sandboxes find on their own.
    pub loopback_ports: Vec<u16>,
    /// TCP and UDP ports that stay closed on all addresses of the host.
    pub node_ports: Vec<u16>,
    /// The addresses of an outbound proxy that would take sandboxes past the rules. Only `destinations` open them.
    pub open_proxy: Vec<SocketAddrV4>,
}

impl Access {
    const MAX_DESTINATIONS: usize = 256;
    /// Each costs the node a descriptor per container.
    const MAX_LOOPBACK_PORTS: usize = 8;

    /// Adds a [`Destination`] or `127.0.0.1:PORT`.
    ///
    /// # Errors
    /// If `text` is neither, or there are too many.
    pub fn add(&mut self, text: &str) -> Result<(), String> {
        let on_loopback =
            text.parse::<SocketAddrV4>().ok().filter(|it| *it.ip() == Ipv4Addr::LOCALHOST && it.port() != 0);
        match on_loopback.map(|address| address.port()) {
            Some(port) if self.loopback_ports.contains(&port) => {}
            Some(port) => self.loopback_ports.push(port),
            None if text.starts_with("127.") || text.starts_with("localhost") => {
                return Err(format!("write `{text}` as 127.0.0.1 with a port, such as 127.0.0.1:5432"));
            }
            None => self.destinations.push(text.parse()?),
        }
        if self.destinations.len() > Self::MAX_DESTINATIONS || self.loopback_ports.len() > Self::MAX_LOOPBACK_PORTS {
            let (destinations, ports) = (Self::MAX_DESTINATIONS, Self::MAX_LOOPBACK_PORTS);
            return Err(format!("must list at most {destinations} destinations and {ports} ports of 127.0.0.1"));
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.destinations.is_empty() && self.loopback_ports.is_empty()
    }

    /// Whether an entry has no port.
    pub fn opens_all_ports(&self) -> bool {
        self.destinations.iter().any(|destination| destination.port.is_none())
    }
}
