//! Targets of connections, and the patterns of `NO_PROXY` that match them.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use ipnet::IpNet;
use url::{Host, Url};

use crate::{firewall::rules::forbidden, spec::Ipv4Subnet};

/// RFC 1918, shared address space and benchmarking.
const PRIVATE: [([u8; 4], u8); 5] =
    [([10, 0, 0, 0], 8), ([172, 16, 0, 0], 12), ([192, 168, 0, 0], 16), ([100, 64, 0, 0], 10), ([198, 18, 0, 0], 15)];
const MAX_NAME_BYTES: usize = 253;

/// Whether no address of `network` is one of the internet.
pub(super) fn is_private_network(network: &Ipv4Subnet) -> bool {
    let private = PRIVATE.into_iter().filter_map(|(address, prefix)| Ipv4Subnet::containing(address.into(), prefix));
    private.chain(forbidden()).any(|private| private.overlaps(network) && private.size() >= network.size())
}

pub(super) fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => Ipv4Subnet::containing(address, 32).is_some_and(|host| is_private_network(&host)),
        // Global unicast is 2000::/3.
        IpAddr::V6(address) => address.segments()[0] >> 13 != 1,
    }
}

/// A host and a port in one spelling, so that the relay and the proxy cannot read them differently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    pub host: Host,
    pub port: u16,
}

impl Target {
    pub fn of(url: &Url) -> Option<Self> {
        let port = url.port_or_known_default().filter(|port| *port != 0)?;
        Some(Self { host: parse_host(url.host_str()?)?, port })
    }

    /// Parses `HOST:PORT`.
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        Some(Self { host: parse_host(host)?, port: port.parse().ok().filter(|port| *port != 0)? })
    }

    /// The same port of `address`.
    pub fn at(&self, address: IpAddr) -> Self {
        let host = match address {
            IpAddr::V4(address) => Host::Ipv4(address),
            IpAddr::V6(address) => Host::Ipv6(address),
        };
        Self { host, port: self.port }
    }

    /// `None` if the host is a name.
    pub fn address(&self) -> Option<IpAddr> {
        match &self.host {
            Host::Domain(_) => None,
            Host::Ipv4(address) => Some(IpAddr::V4(*address)),
            Host::Ipv6(address) => Some(address.to_canonical()),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

fn parse_host(text: &str) -> Option<Host> {
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    match Host::parse(text.strip_suffix('.').unwrap_or(text)).ok()? {
        Host::Domain(name) if name.len() > MAX_NAME_BYTES || !name.split('.').all(is_label) => None,
        host => Some(host),
    }
}

/// Whether `name` is `domain` or one of its subdomains.
pub(super) fn is_within(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// `*`, a network, or a domain with its subdomains or an address, both with an optional port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPattern {
    hosts: Hosts,
    pub(super) port: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Hosts {
    All,
    One(Host),
    Domain(String),
    Network(IpNet),
}

impl HostPattern {
    /// Matches exactly the host and the port of `url`.
    pub fn of_url(url: &str) -> Option<Self> {
        let Target { host, port } = Target::of(&Url::parse(url).ok()?)?;
        Some(Self { hosts: Hosts::One(host), port: Some(port) })
    }

    pub fn is_network(&self) -> bool {
        matches!(self.hosts, Hosts::Network(_))
    }

    pub(super) fn matches(&self, target: &Target) -> bool {
        let has_host = match &self.hosts {
            Hosts::All => true,
            Hosts::One(host) => *host == target.host,
            Hosts::Domain(domain) => matches!(&target.host, Host::Domain(name) if is_within(name, domain)),
            Hosts::Network(network) => target.address().is_some_and(|address| network.contains(&address)),
        };
        has_host && self.port.is_none_or(|port| port == target.port)
    }

    fn parse(text: &str) -> Option<Self> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Some(Self { hosts: Hosts::Network(address.ip().into()), port: Some(address.port()) });
        }
        let address = text.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        if let Some(network) = address.map(IpNet::from).or_else(|| text.parse().ok()) {
            return Some(Self { hosts: Hosts::Network(network), port: None });
        }
        let (name, port) = match text.split_once(':') {
            Some((name, port)) => (name, Some(port.parse().ok()?)),
            None => (text, None),
        };
        if name == "*" {
            return Some(Self { hosts: Hosts::All, port });
        }
        let name = name.strip_prefix("*.").or_else(|| name.strip_prefix('.')).unwrap_or(name);
        let Host::Domain(domain) = parse_host(name)? else { return None };
        Some(Self { hosts: Hosts::Domain(domain), port })
    }
}

impl FromStr for HostPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text.trim()).ok_or_else(|| {
            format!("{text:?} is not a domain, an address or a network, such as example.com or 203.0.113.0/24")
        })
    }
}
