//! Decides whether a connection is direct, proxied or refused. No I/O.

use std::net::IpAddr;

use super::{
    OutboundProxy,
    hosts::{Target, is_private, is_private_network, is_within},
};
use crate::{firewall::rules::Policy, spec::Ipv4Subnet};

/// The ports of a trusted host whose pattern names none.
const WEB_PORTS: [u16; 2] = [80, 443];

/// The default sources of packages and images. No tenant can choose the addresses of these names or their subdomains.
const PUBLIC_REGISTRIES: [&str; 18] = [
    "registry.npmjs.org",
    "yarnpkg.com",
    "nodejs.org",
    "pypi.org",
    "files.pythonhosted.org",
    "golang.org",
    "storage.googleapis.com",
    "repo.maven.apache.org",
    "repo1.maven.org",
    "crates.io",
    "rubygems.org",
    "packagist.org",
    "github.com",
    "githubusercontent.com",
    "docker.io",
    "docker.com",
    "ghcr.io",
    "quay.io",
];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// From the client's own network namespace, where its firewall decides.
    Direct,
    /// The proxy is asked for the target as the client named it.
    Proxy,
    /// The proxy is asked for the address that was checked, because its own lookup might give another.
    Pinned(IpAddr),
    Denied,
    /// The name has no address that could be checked.
    Unresolved,
}

impl OutboundProxy {
    /// `addresses` are what local DNS knows of `target`, and `own` those of this machine. `policy` restricts a sandbox.
    pub(super) fn route(
        &self,
        target: &Target,
        addresses: &[IpAddr],
        own: &[Ipv4Subnet],
        policy: Option<&Policy>,
    ) -> Route {
        let is_own = |address: IpAddr| own.iter().any(|network| network.contains(address));
        let is_direct = |address: IpAddr| is_private(address) || is_own(address) || self.is_exempt(&target.at(address));
        if self.is_exempt(target) || addresses.iter().copied().any(is_direct) {
            return Route::Direct;
        }
        let Some(policy) = policy else { return Route::Proxy };
        let permitted: Vec<_> =
            addresses.iter().copied().filter(|address| policy.permits_remote(*address, target.port)).collect();
        match permitted.first() {
            _ if self.is_trusted(target, policy) && permitted == addresses => Route::Proxy,
            Some(address) => Route::Pinned(*address),
            None if addresses.is_empty() => Route::Unresolved,
            None => Route::Denied,
        }
    }

    pub(super) fn is_exempt(&self, target: &Target) -> bool {
        self.direct.iter().any(|pattern| pattern.matches(target))
    }

    pub(super) fn is_trusted(&self, target: &Target, policy: &Policy) -> bool {
        let is_web = WEB_PORTS.contains(&target.port);
        let name = target.host.to_string();
        let is_registry = is_web && PUBLIC_REGISTRIES.iter().any(|domain| is_within(&name, domain));
        // Without local DNS, the node cannot tell whether a denied part of the internet includes a registry.
        if is_registry && policy.denied.iter().all(is_private_network) {
            return true;
        }
        self.trusted.iter().any(|pattern| pattern.matches(target) && (is_web || pattern.port.is_some()))
    }
}
