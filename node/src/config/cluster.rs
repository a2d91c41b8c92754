//! `[cluster]`: how this node finds others.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use serde::Deserialize;
use whisp_cluster::{config::Cluster, token::MIN_LENGTH};

use super::{Address, ConfigError, HumanDuration, address};

/// Default cluster address when `join` is set.
const DEFAULT_ADDR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7233);

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Raw {
    pub addr: Option<Address>,
    pub advertise_addr: Option<String>,
    pub join: Option<Vec<String>>,
    pub bootstrap_expect: Option<usize>,
    pub token: Option<String>,
    evict_after: Option<HumanDuration>,
    pub leave_on_stop: bool,
    isolated_serving: Option<HumanDuration>,
}

impl Raw {
    pub fn checked(self) -> Result<Cluster, ConfigError> {
        let join = seeds(self.join.unwrap_or_default())?;
        let addr = self.addr.map(|addr| addr.listen("cluster.addr")).transpose()?;
        let addr = addr.or((!join.is_empty()).then_some(DEFAULT_ADDR));
        let cluster = Cluster {
            advertise_addr: advertised(self.advertise_addr, addr)?,
            addr,
            join,
            bootstrap_expect: self.bootstrap_expect.unwrap_or(0),
            token: self.token,
            evict_after: self.evict_after.map_or(Duration::from_secs(600), Duration::from),
            isolated_serving: self.isolated_serving.map_or(Duration::from_secs(3600), Duration::from),
        };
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
            Some(token) if token.len() < MIN_LENGTH => {
                Err(ConfigError::invalid("cluster.token", format!("must have at least {MIN_LENGTH} characters")))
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

/// Validates `cluster.join`. Stray commas are ignored, but a list of only blanks is an error: it usually comes from an
/// unset variable, and the node would create a cluster of its own.
fn seeds(mut written: Vec<String>) -> Result<Vec<String>, ConfigError> {
    let is_given = |text: &String| !text.trim().is_empty();
    if written.iter().any(is_given) {
        written.retain(is_given);
    }
    written.iter().map(|text| address::peer("cluster.join", text, Ipv4Addr::LOCALHOST.into())).collect()
}

/// The address that peers connect to. Its host and port default to those of `listen`.
fn advertised(written: Option<String>, listen: Option<SocketAddr>) -> Result<String, ConfigError> {
    const KEY: &str = "cluster.advertise_addr";
    let Some(listen) = listen else { return Ok(written.unwrap_or_default()) };
    let advertised = match written {
        // Port 0 selects a free port, for tests; the node then advertises the address that it is bound to.
        Some(text) if listen.port() == 0 => text,
        Some(text) => address::peer(KEY, &text, listen.ip())?,
        None => listen.to_string(),
    };
    if advertised.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified()) {
        let reason = format!("is required when listening on {listen}; set it to an address that peers can reach");
        return Err(ConfigError::invalid(KEY, reason));
    }
    Ok(advertised)
}

/// Whether `address`, a `host:port`, is a loopback address.
fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip| ip.is_loopback())
}
