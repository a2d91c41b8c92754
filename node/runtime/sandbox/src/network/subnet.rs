//! Chooses the sandboxes' network, and claims it by adding the gateway address to `lo`.

use std::{io, net::Ipv4Addr};

use crate::{firewall::rules::forbidden, netlink::route::Routing, spec::Ipv4Subnet};

/// Ranges from which a network is chosen, in order of preference: private, shared (RFC 6598), benchmarking (RFC 2544).
const RANGES: [([u8; 4], u8); 4] =
    [([10, 128, 0, 0], 9), ([172, 16, 0, 0], 12), ([100, 64, 0, 0], 10), ([198, 18, 0, 0], 15)];

/// Prefix length of a chosen network.
const PREFIX: u8 = 18;

/// A route with a shorter prefix is a default route or a part of one, such as a VPN's `0.0.0.0/1`. It does not show
/// that its addresses are in use.
const SHORTEST_NETWORK: u8 = 8;

impl Ipv4Subnet {
    pub(crate) fn prefix_length(&self) -> u8 {
        32 - self.size().trailing_zeros() as u8
    }
}

/// Claims the `configured` network, or else a free one that depends on `seed`. Its first address becomes the gateway,
/// under `label`.
pub(super) fn claim(label: &str, configured: Option<Ipv4Subnet>, seed: u64) -> io::Result<Ipv4Subnet> {
    let mut routing = Routing::open()?;
    if let Some(subnet) = configured {
        if subnet.size() < 4 {
            return Err(io::Error::other(format!("{subnet} is too small for a gateway and a container")));
        }
        let own = routing.local_routes()?.into_iter().map(|route| route.to);
        if let Some(other) = forbidden().chain(own).find(|other| other.overlaps(&subnet)) {
            return Err(io::Error::other(format!(
                "{subnet} overlaps {other}, which is reserved or in use on this host"
            )));
        }
        return routing.add_address(label, subnet.nth(1)).map(|()| subnet);
    }
    let routes: Vec<_> = routing.routes()?.into_iter().map(|route| route.to).collect();
    for subnet in free_subnets(&routes, seed) {
        match routing.add_address(label, subnet.nth(1)) {
            // Another node has just claimed it.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            added => return added.map(|()| subnet),
        }
    }
    let ranges: Vec<_> = ranges().map(|range| range.to_string()).collect();
    Err(io::Error::other(format!("this host's routes leave no /{PREFIX} free in {}", ranges.join(", "))))
}

fn ranges() -> impl Iterator<Item = Ipv4Subnet> {
    RANGES.into_iter().filter_map(|(address, prefix)| Ipv4Subnet::containing(Ipv4Addr::from(address), prefix))
}

/// The networks that overlap none of `routes`, best first.
fn free_subnets(routes: &[Ipv4Subnet], seed: u64) -> impl Iterator<Item = Ipv4Subnet> {
    let networks = routes.iter().copied().filter(|route| route.prefix_length() >= SHORTEST_NETWORK).chain(forbidden());
    let taken: Vec<_> = networks.filter(|network| ranges().any(|range| range.overlaps(network))).collect();
    let size = 1 << (32 - PREFIX);
    let candidates = ranges().flat_map(move |range| {
        let count = range.size() / size;
        (0..count).filter_map(move |step| Ipv4Subnet::containing(range.nth((seed % count + step) * size), PREFIX))
    });
    candidates.filter(move |subnet| !taken.iter().any(|other| other.overlaps(subnet)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_free(routes: &[&str], seed: u64) -> Option<String> {
        let routes: Vec<Ipv4Subnet> = routes.iter().map(|route| route.parse().unwrap()).collect();
        free_subnets(&routes, seed).next().map(|subnet| subnet.to_string())
    }

    #[test]
    fn a_network_is_chosen_from_the_first_range_that_has_room() {
        let all = ["10.0.0.0/8", "172.16.0.0/12", "100.64.0.0/10", "198.18.0.0/15"];
        let chosen = [0, 1, 2, 3].map(|taken| first_free(&all[..taken], 1).unwrap());
        assert_eq!(chosen, ["10.128.64.0/18", "172.16.64.0/18", "100.64.64.0/18", "198.18.64.0/18"]);
        assert_eq!(first_free(&all, 1), None);
    }

    #[test]
    fn default_routes_of_a_vpn_take_nothing() {
        assert_eq!(first_free(&["0.0.0.0/0", "0.0.0.0/1", "128.0.0.0/1", "8.0.0.0/5"], 0).unwrap(), "10.128.0.0/18");
    }

    #[test]
    fn the_search_wraps_around_and_avoids_metadata_addresses() {
        assert_eq!(first_free(&["10.255.200.1"], u64::MAX).unwrap(), "10.128.0.0/18");
        // The network at this position contains 100.100.100.200.
        assert_eq!(first_free(&["10.0.0.0/8", "172.16.0.0/12"], 145).unwrap(), "100.100.128.0/18");
    }
}
