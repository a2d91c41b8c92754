//! Sets up the TLS listener and its certificates.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::OwnedFd,
};

use prometheus_client::registry::Registry;
use tokio::runtime::Runtime;
use whisp_tls::{Certificates, TlsConfig, TlsOptions, host_name};

use super::{NodeError, joining::Joined};
use crate::{
    admin::tls::TlsSource,
    api::{Handshakes, TlsListener},
    config::{self, NodeConfig},
};

/// Maximum number of interface addresses in the node's certificate.
const MAX_INTERFACE_ADDRESSES: usize = 32;

/// The TLS socket before it listens.
pub(super) struct Bound {
    socket: OwnedFd,
    address: SocketAddr,
    tls: config::tls::Tls,
}

pub(super) struct Tls {
    socket: OwnedFd,
    http2: bool,
    handshakes: Handshakes,
    pub source: TlsSource,
}

pub(super) fn bind(config: &NodeConfig) -> Result<Option<Bound>, NodeError> {
    let Some(tls) = &config.tls else { return Ok(None) };
    if tls.addr.port() != 0 && tls.addr == config.http.api_addr {
        let source = io::Error::other("tls.addr must differ from http.api_addr");
        return Err(NodeError::Listen { address: tls.addr, source });
    }
    let socket = super::bind(tls.addr)?;
    let address = rustix::net::getsockname(&socket).and_then(SocketAddr::try_from);
    let address = address.map_err(|error| NodeError::io("cannot get the TLS address")(error.into()))?;
    Ok(Some(Bound { socket, address, tls: tls.clone() }))
}

impl Bound {
    pub async fn start(
        self,
        Joined { groups, key, settings, .. }: &Joined,
        work: &Runtime,
        registry: &mut Registry,
    ) -> Result<Tls, NodeError> {
        let (node, tls) = (settings.started(), &self.tls);
        let options = TlsOptions {
            apps_domain: Some(node.apps_domain.clone()),
            certificates_per_week: tls.certificates_per_week,
            external_account: tls.external_account.clone(),
        };
        let config = TlsConfig { names: own_names(&node, tls), ..tls.certificates.clone() };
        let certificates = Certificates::start_with(config, options, groups.clone(), key.clone(), work.handle()).await;
        let certificates = certificates.map_err(|error| NodeError::io("cannot start TLS")(io::Error::other(error)))?;
        certificates.register_metrics(registry);
        let following = certificates.clone();
        settings.listen(move |config| following.set_apps_domain(config.apps_domain.clone()));
        let source = TlsSource { address: self.address, certificates };
        Ok(Tls { socket: self.socket, http2: tls.http2, handshakes: Handshakes::register(registry), source })
    }
}

impl Tls {
    pub fn listen(self) -> Result<TlsListener, NodeError> {
        let socket = super::open(self.socket, self.source.address)?;
        let config = self.source.certificates.server_config();
        let listener = TlsListener { socket, config, handshakes: self.handshakes };
        Ok(if self.http2 { listener.with_http2() } else { listener })
    }
}

/// `http.public_url`, or else the URL of the listener that suits clients best.
pub(super) fn public_url(config: &NodeConfig, api_addr: SocketAddr, tls: Option<&Tls>) -> String {
    let tls = tls.map(|tls| &tls.source).filter(|_| config.public_url.is_none());
    let https = tls.and_then(|tls| https_url(tls.address, tls.certificates.public_name(), api_addr));
    https.unwrap_or_else(|| config.public_url(api_addr))
}

/// Clients do not trust the cluster's CA without setup, so without a `public_name` the TLS listener is preferred only
/// if it is the one that other hosts can reach.
fn https_url(tls_addr: SocketAddr, public_name: Option<String>, api_addr: SocketAddr) -> Option<String> {
    let host = match (public_name, tls_addr.ip()) {
        (_, ip) if ip.is_loopback() => return None,
        (Some(name), _) => name,
        (None, _) if !api_addr.ip().is_loopback() => return None,
        (None, ip) if ip.is_unspecified() => config::host_name(),
        (None, IpAddr::V4(ip)) => ip.to_string(),
        (None, IpAddr::V6(ip)) => format!("[{ip}]"),
    };
    Some(match tls_addr.port() {
        443 => format!("https://{host}"),
        port => format!("https://{host}:{port}"),
    })
}

/// The node's name, its host's name, and the host that it advertises to its peers.
pub(super) fn machine_names(config: &NodeConfig) -> Vec<String> {
    let advertised = config.cluster.advertise_addr.rsplit_once(':').map(|(host, _)| host.to_owned());
    [config.node_name.clone(), config::host_name()].into_iter().chain(advertised).collect()
}

/// The names and addresses by which clients may reach this node.
fn own_names(config: &NodeConfig, tls: &config::tls::Tls) -> Vec<String> {
    let public_url = config.public_url.as_deref().and_then(|url| url::Url::parse(url).ok());
    let mut candidates = machine_names(config);
    candidates.extend(tls.certificates.names.iter().cloned());
    candidates.extend(public_url.as_ref().and_then(url::Url::host_str).map(str::to_owned));
    candidates.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    let addresses = if tls.addr.ip().is_unspecified() { interface_addresses() } else { vec![tls.addr.ip()] };
    candidates.extend(addresses.iter().map(IpAddr::to_string));

    let mut names = Vec::new();
    for candidate in candidates {
        let address = candidate.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        let name = address.map(|address| address.to_string()).or_else(|| host_name(&candidate));
        names.extend(name.filter(|name| !names.contains(name)));
    }
    names
}

/// The addresses of this host's interfaces, except IPv6 link-local ones.
fn interface_addresses() -> Vec<IpAddr> {
    let (mut list, mut addresses) = (std::ptr::null_mut(), Vec::new());
    // SAFETY: on success `list` is a linked list that is valid until `freeifaddrs`. Each `ifa_addr` is null or points
    // to the address type of its family.
    unsafe {
        if libc::getifaddrs(&raw mut list) != 0 {
            tracing::warn!(error = %io::Error::last_os_error(), "failed to list this host's addresses; set tls.names");
            return addresses;
        }
        for entry in std::iter::successors(list.as_ref(), |entry| entry.ifa_next.as_ref()) {
            let address = entry.ifa_addr;
            match address.as_ref().map(|address| i32::from(address.sa_family)) {
                Some(libc::AF_INET) => {
                    let address = address.cast::<libc::sockaddr_in>().read_unaligned();
                    addresses.push(IpAddr::from(address.sin_addr.s_addr.to_ne_bytes()));
                }
                Some(libc::AF_INET6) => {
                    addresses
                        .push(IpAddr::from(address.cast::<libc::sockaddr_in6>().read_unaligned().sin6_addr.s6_addr));
                }
                _ => {}
            }
        }
        libc::freeifaddrs(list);
    }
    addresses.retain(|address| !matches!(address, IpAddr::V6(address) if address.is_unicast_link_local()));
    addresses.truncate(MAX_INTERFACE_ADDRESSES);
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tls_listener_is_preferred_if_clients_trust_it_or_have_no_choice() {
        for (tls_addr, name, api_addr, expected) in [
            ("0.0.0.0:443", Some("fn.test"), "0.0.0.0:80", Some("https://fn.test")),
            ("10.0.0.1:8443", Some("fn.test"), "127.0.0.1:3233", Some("https://fn.test:8443")),
            ("[fd00::1]:443", None, "127.0.0.1:3233", Some("https://[fd00::1]")),
            ("0.0.0.0:443", None, "0.0.0.0:3233", None),
            ("127.0.0.1:8443", Some("fn.test"), "127.0.0.1:3233", None),
        ] {
            let url = https_url(tls_addr.parse().unwrap(), name.map(str::to_owned), api_addr.parse().unwrap());
            assert_eq!(url.as_deref(), expected, "{tls_addr} {name:?} {api_addr}");
        }
    }

    #[test]
    fn the_certificate_names_every_way_to_reach_the_node() {
        let mut config = config::tests::parse("node_name = 'my node'").unwrap();
        config.public_url = Some("https://fn.test/whisp".to_owned());
        config.cluster.advertise_addr = "[fd00::7]:7233".to_owned();
        let certificates =
            TlsConfig { names: vec!["lb.test".to_owned(), "localhost".to_owned()], ..Default::default() };
        let names = own_names(
            &config,
            &config::tls::Tls {
                addr: "10.0.0.1:443".parse().unwrap(),
                http2: true,
                certificates,
                certificates_per_week: 50,
                external_account: None,
            },
        );
        for name in ["lb.test", "fn.test", "fd00::7", "localhost", "127.0.0.1", "10.0.0.1"] {
            assert_eq!(names.iter().filter(|other| *other == name).count(), 1, "{name} in {names:?}");
        }
        assert!(!names.contains(&"my node".to_owned()));
        assert!(interface_addresses().contains(&IpAddr::from([127, 0, 0, 1])));
    }
}
