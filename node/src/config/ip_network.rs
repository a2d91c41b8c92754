//! IPv4 and IPv6 networks in CIDR notation.

use std::{
    net::{IpAddr, Ipv4Addr},
    str::FromStr,
};

/// The length of the prefix `::ffff:0:0/96`, under which IPv6 sockets show IPv4 addresses.
const MAPPED_PREFIX: u32 = 96;

/// A network such as `10.0.0.0/8` or `fd00::/64`, or one address. IPv4-mapped IPv6 addresses count as IPv4.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IpNetwork {
    address: IpAddr,
    prefix: u32,
}

/// Shared address space, which carrier-grade NAT and VPNs such as Tailscale use.
const SHARED: IpNetwork = IpNetwork { address: IpAddr::V4(Ipv4Addr::new(100, 64, 0, 0)), prefix: 10 };
/// Reserved for benchmarks. The Helm chart's sandboxes use it.
const BENCHMARKING: IpNetwork = IpNetwork { address: IpAddr::V4(Ipv4Addr::new(198, 18, 0, 0)), prefix: 15 };

impl IpNetwork {
    /// Whether `address` is loopback or in a private network, and so cannot be that of a client on the internet.
    pub(crate) fn is_private(address: IpAddr) -> bool {
        match address.to_canonical() {
            IpAddr::V4(v4) if v4.is_loopback() || v4.is_private() || v4.is_link_local() => true,
            IpAddr::V4(_) => SHARED.contains(address) || BENCHMARKING.contains(address),
            IpAddr::V6(v6) => v6.is_loopback() || v6.is_unique_local() || v6.is_unicast_link_local(),
        }
    }

    /// Whether `address` is in this network.
    pub fn contains(&self, address: IpAddr) -> bool {
        let common_bits = match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= self.prefix
    }
}

impl FromStr for IpNetwork {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (address, prefix) = match text.trim().split_once('/') {
            Some((address, prefix)) => (address, Some(prefix)),
            None => (text.trim(), None),
        };
        let bare = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address);
        let address: IpAddr = bare.parse().map_err(|_| {
            format!("{text:?} is not an IP address or network, such as \"10.0.0.5\", \"10.0.0.0/24\" or \"fd00::/64\"")
        })?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        // A shorter prefix would not be an IPv4 network.
        let shortest = if address == address.to_canonical() { 0 } else { MAPPED_PREFIX };
        let prefix = prefix.map_or(Some(bits), |prefix| prefix.parse().ok());
        match prefix.filter(|prefix| (shortest..=bits).contains(prefix)) {
            Some(prefix) => Ok(Self { address: address.to_canonical(), prefix: prefix - shortest }),
            None => Err(format!("the prefix length of {text:?} must be {shortest} to {bits}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_exactly_its_addresses() {
        for (network, inside, outside) in [
            ("10.0.0.5", "10.0.0.5", "10.0.0.4"),
            (" 10.0.0.0/23 ", "10.0.1.255", "10.0.2.0"),
            ("10.0.0.77/24", "::ffff:10.0.0.1", "::10.0.0.1"),
            ("0.0.0.0/0", "255.255.255.255", "::1"),
            ("::/0", "2001:db8::1", "::ffff:10.0.0.1"),
            ("[::1]", "::1", "127.0.0.1"),
            ("FD00::/63", "fd00:0:0:1::9", "fd00:0:0:2::"),
            ("::ffff:10.0.0.5", "10.0.0.5", "10.0.0.4"),
            ("::ffff:10.0.0.0/104", "10.255.0.1", "11.0.0.0"),
        ] {
            let parsed: IpNetwork = network.parse().unwrap();
            assert!(parsed.contains(inside.parse().unwrap()), "{inside} in {network}");
            assert!(!parsed.contains(outside.parse().unwrap()), "{outside} in {network}");
        }
    }

    #[test]
    fn only_addresses_that_the_internet_does_not_route_are_private() {
        let private = "127.0.0.2 10.255.0.1 172.31.0.1 192.168.0.1 169.254.0.1 100.64.0.1 100.127.255.255 198.19.0.1 \
                       ::1 fc00::1 fdff::1 fe80::1 ::ffff:10.0.0.1 ::ffff:100.64.0.1";
        let public = "0.0.0.0 172.32.0.1 100.63.255.255 100.128.0.0 198.20.0.1 203.0.113.1 :: 2001:db8::1 \
                      ::ffff:203.0.113.1 ::10.0.0.1 64:ff9b::10.0.0.1 2002:a00:1::1";
        for (addresses, expected) in [(private, true), (public, false)] {
            for address in addresses.split(' ') {
                assert_eq!(IpNetwork::is_private(address.parse().unwrap()), expected, "{address}");
            }
        }
    }

    #[test]
    fn invalid_networks_are_explained() {
        for (text, part) in [
            ("", "is not an IP address or network"),
            ("proxy.example", "is not an IP address or network"),
            ("10.0.0.5:80", "is not an IP address or network"),
            ("10.0.0.0/", "must be 0 to 32"),
            ("10.0.0.0/33", "must be 0 to 32"),
            ("10.0.0.0/255.0.0.0", "must be 0 to 32"),
            ("fd00::/129", "must be 0 to 128"),
            ("::ffff:10.0.0.0/8", "must be 96 to 128"),
        ] {
            let error = text.parse::<IpNetwork>().unwrap_err();
            assert!(error.contains(part), "{text:?} gives {error:?}");
        }
    }
}
