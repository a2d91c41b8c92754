//! `[egress]`: the sandboxes in which connectors and catalog actions reach other servers.

use serde::Deserialize;
use whisp_sandbox::{Destination, Ipv4Subnet};

use super::{ConfigError, outbound_proxy::ProxyVariables};

const MAX_ALLOWED_NETWORKS: usize = 256;
const DEFAULT_MAX_WORKERS: usize = 256;

#[derive(Debug, Clone)]
pub(crate) struct Egress {
    pub allowed_networks: Vec<Destination>,
    /// The workers' own network. Default: a free one.
    pub network: Option<Ipv4Subnet>,
    pub max_workers: usize,
    /// Whether `egress.proxy` is set, if only to turn the proxy off.
    pub overrides_proxy_variables: bool,
    /// What is ignored of the proxy variables.
    pub proxy_warnings: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Raw {
    allowed_networks: Vec<String>,
    network: Option<String>,
    max_workers: Option<usize>,
    pub(super) proxy: Option<String>,
    pub(super) no_proxy: Option<Vec<String>>,
    pub(super) proxy_hosts: Vec<String>,
    #[serde(skip)]
    pub variables: ProxyVariables,
}

impl Raw {
    pub fn checked(&self) -> Result<Egress, ConfigError> {
        if self.allowed_networks.len() > MAX_ALLOWED_NETWORKS {
            let reason = format!("must list at most {MAX_ALLOWED_NETWORKS} destinations");
            return Err(ConfigError::invalid("egress.allowed_networks", reason));
        }
        let allowed = self.allowed_networks.iter().map(|text| text.trim().parse()).collect::<Result<_, String>>();
        let network = self.network.as_deref().map(|text| text.trim().parse::<Ipv4Subnet>()).transpose();
        let egress = Egress {
            allowed_networks: allowed.map_err(|reason| ConfigError::invalid("egress.allowed_networks", reason))?,
            network: network.map_err(|reason| ConfigError::invalid("egress.network", reason))?,
            max_workers: self.max_workers.unwrap_or(DEFAULT_MAX_WORKERS),
            overrides_proxy_variables: self.proxy.is_some(),
            proxy_warnings: Vec::new(),
        };
        if egress.network.is_some_and(|network| network.size() < 4) {
            return Err(ConfigError::invalid("egress.network", "must be a /30 or larger, such as 192.168.128.0/20"));
        }
        if !(1..=16_000).contains(&egress.max_workers) {
            return Err(ConfigError::invalid("egress.max_workers", "must be 1 to 16000"));
        }
        Ok(egress)
    }
}
