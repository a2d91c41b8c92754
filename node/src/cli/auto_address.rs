//! `--cluster-addr auto:PORT`, which lets every new machine run the same join command.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket},
};

use anyhow::anyhow;

use super::CliError;
use crate::config::Address;

/// Replaces the host `auto` with the local address from which the first routable seed is reached.
pub(super) fn resolve(address: Address, seeds: &[String]) -> Result<Address, CliError> {
    let port = match &address {
        Address::Name { host, port } if host.eq_ignore_ascii_case("auto") => *port,
        _ => return Ok(address),
    };
    let mut failure = CliError::Usage("--cluster-addr auto:PORT needs --join or WHISP_JOIN".to_owned());
    for seed in seeds.iter().map(|seed| seed.trim()).filter(|seed| !seed.is_empty()) {
        match source_address(seed) {
            Ok(ip) => return Ok(Address::Ip((ip, port).into())),
            // Not a usage error, so that a service manager tries again once the network is up.
            Err(error) => {
                failure = anyhow!("no route to {seed:?}: {error}; check --join, or put an IP in --cluster-addr").into();
            }
        }
    }
    Err(failure)
}

/// Prefers IPv4 if the seed has addresses of both families and both have a route.
fn source_address(seed: &str) -> io::Result<IpAddr> {
    let sources = seed.to_socket_addrs()?.map(route_to);
    let best = sources.min_by_key(|source| (source.is_err(), source.as_ref().is_ok_and(IpAddr::is_ipv6)));
    best.ok_or(io::ErrorKind::AddrNotAvailable)?
}

/// Connecting a UDP socket consults the routing table and sends nothing.
fn route_to(peer: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_is_the_address_that_routes_to_a_seed() {
        let resolve = |address: &str, seeds: &[&str]| {
            let seeds: Vec<_> = seeds.iter().map(ToString::to_string).collect();
            resolve(address.parse().unwrap(), &seeds).map_err(|error| error.to_string())
        };
        assert_eq!(resolve("auto:7", &["no port", " 127.0.0.1:1\r"]), "127.0.0.1:7".parse());
        assert_eq!(resolve("a.test:7", &[]), "a.test:7".parse());
        assert!(resolve("auto:7", &[""]).unwrap_err().contains("needs --join"));
        assert!(resolve("auto:7", &["no port"]).unwrap_err().starts_with("no route to \"no port\""));
    }
}
