//! `[cluster]`: how this node finds others.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use serde::Deserialize;
use whisp_cluster::config::Cluster;

use super::{ConfigError, HumanDuration};

/// Default cluster address when `join` is set.
const DEFAULT_ADDR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7233);
/// A shorter token could be guessed.
const SHORTEST_TOKEN: usize = 16;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    pub addr: Option<SocketAddr>,
    pub advertise_addr: Option<String>,
    pub join: Option<Vec<String>>,
    pub bootstrap_expect: Option<usize>,
    pub token: Option<String>,
    evict_after: Option<HumanDuration>,
    isolated_serving: Option<HumanDuration>,
}

impl Raw {
    pub fn checked(self) -> Result<Cluster, ConfigError> {
        let join = self.join.unwrap_or_default();
        let addr = self.addr.or((!join.is_empty()).then_some(DEFAULT_ADDR));
        let cluster = Cluster {
            advertise_addr: self
                .advertise_addr
                .unwrap_or_else(|| addr.map_or_else(String::new, |addr| addr.to_string())),
            addr,
            join,
            bootstrap_expect: self.bootstrap_expect.unwrap_or(0),
            token: self.token,
            evict_after: self.evict_after.map_or(Duration::from_secs(600), Duration::from),
            isolated_serving: self.isolated_serving.map_or(Duration::from_secs(3600), Duration::from),
        };
        let is_address = |text: &String| {
            text.rsplit_once(':')
                .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0))
        };
        if let Some(address) = cluster.join.iter().find(|address| !is_address(address)) {
            return Err(ConfigError::invalid("cluster.join", format!("{address:?} is not a valid host:port")));
        }
        if let Some(addr) = cluster.addr {
            if addr.ip().is_unspecified() && cluster.advertise_addr == addr.to_string() {
                return Err(ConfigError::invalid(
                    "cluster.advertise_addr",
                    format!("is required when listening on {addr}; set it to an address that peers can reach"),
                ));
            }
            // Port 0 selects a free port, for tests.
            if addr.port() > 0 && !is_address(&cluster.advertise_addr) {
                let address = &cluster.advertise_addr;
                return Err(ConfigError::invalid(
                    "cluster.advertise_addr",
                    format!("{address:?} is not a valid host:port"),
                ));
            }
        }
        if let Some(other) = cluster.join.iter().find(|other| !is_loopback(other))
            && cluster.addr.is_some()
            && is_loopback(&cluster.advertise_addr)
        {
            let address = &cluster.advertise_addr;
            return Err(ConfigError::invalid(
                "cluster.advertise_addr",
                format!("{other} cannot reach this node at {address}; set --cluster-addr to a non-loopback address"),
            ));
        }
        if cluster.bootstrap_expect > 1 && cluster.join.is_empty() {
            return Err(ConfigError::invalid("cluster.bootstrap_expect", "needs the other new nodes in cluster.join"));
        }
        match &cluster.token {
            Some(token) if token.len() < SHORTEST_TOKEN => {
                Err(ConfigError::invalid("cluster.token", format!("must have at least {SHORTEST_TOKEN} characters")))
            }
            None if !cluster.join.is_empty() => {
                let reason = "is needed to join a cluster; get it with `whisp token`, or give all nodes of a new \
                              cluster the same one";
                Err(ConfigError::invalid("cluster.token", reason))
            }
            _ => Ok(cluster),
        }
    }
}

/// Whether `address`, a `host:port`, is a loopback address.
fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}
