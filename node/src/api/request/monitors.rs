//! Who may read `/metrics` and `/invokers`, which need no key and describe the cluster.

use actix_web::HttpRequest;
use protocol::ErrorCode;

use super::error::ApiError;
use crate::{
    api::transport::proxies::TrustedProxies,
    config::{IpNetwork, NodeConfig},
};

const REFUSAL: &str = "Only loopback and private addresses may read /metrics and /invokers. To admit another address, add \
                       it to metrics.allowed_networks. A proxy must name its client in X-Forwarded-For.";

/// The addresses from which a node may be monitored.
pub(crate) struct Monitors {
    proxies: TrustedProxies,
    allowed_networks: Vec<IpNetwork>,
}

impl Monitors {
    pub fn new(config: &NodeConfig) -> Self {
        let proxies = TrustedProxies(config.proxy.trusted_proxies.clone());
        Self { proxies, allowed_networks: config.metrics.allowed_networks.clone() }
    }

    /// # Errors
    /// 403 for a public or unknown client.
    pub(in crate::api) fn admit(&self, request: &HttpRequest) -> Result<(), ApiError> {
        let is_allowed = |client| self.allowed_networks.iter().any(|network| network.contains(client));
        match self.proxies.outermost_client(request) {
            Some(client) if IpNetwork::is_private(client) || is_allowed(client) => Ok(()),
            _ => Err(ApiError::new(ErrorCode::Forbidden, REFUSAL)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use actix_web::test::TestRequest;

    use super::*;

    #[test]
    fn a_public_client_is_refused_behind_any_proxy_unless_it_is_allowed() {
        let monitors = Monitors {
            proxies: TrustedProxies(vec!["192.0.2.1".parse().unwrap()]),
            allowed_networks: vec!["198.51.100.0/24".parse().unwrap()],
        };
        for (peer, header, is_admitted) in [
            ("127.0.0.1", "", true),
            ("::ffff:10.0.0.1", "", true),
            ("198.51.100.7", "", true),
            ("198.51.100.7", "x-real-ip: 203.0.113.9", true),
            ("10.0.0.1", "x-forwarded-for: 198.51.100.7", true),
            ("192.0.2.1", "x-forwarded-for: fd00::7, 10.0.0.2", true),
            ("203.0.113.9", "", false),
            ("2001:db8::9", "", false),
            ("192.0.2.1", "", false),
            ("203.0.113.9", "x-forwarded-for: 10.0.0.1", false),
            ("203.0.113.9", "x-forwarded-for: 198.51.100.7", false),
            ("192.0.2.1", "x-forwarded-for: 10.0.0.2, 203.0.113.9", false),
            ("127.0.0.1", "x-forwarded-for: 198.51.100.7, 203.0.113.9, 10.0.0.2", false),
            ("127.0.0.1", "x-forwarded-for: unknown", false),
            ("127.0.0.1", "x-real-ip: 203.0.113.9", false),
            ("127.0.0.1", "forwarded: for=203.0.113.9", false),
        ] {
            let request = TestRequest::get().peer_addr(SocketAddr::new(peer.parse().unwrap(), 1));
            let request = header.split_once(": ").into_iter().fold(request, TestRequest::insert_header);
            assert_eq!(monitors.admit(&request.to_http_request()).is_ok(), is_admitted, "{peer} {header}");
        }
    }
}
