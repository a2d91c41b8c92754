//! Keeps containers from metadata services and denied networks. Where that is not possible, the node starts only if its
//! operator accepts that.

use std::{io, net::Ipv4Addr, sync::Arc};

use tokio::{runtime::Handle, task::spawn_blocking};
use tokio_util::task::AbortOnDropHandle;
use whisp_base::background::loops;
use whisp_sandbox::{BridgeFirewall, FirewallError, Ipv4Subnet};

use super::{
    DockerOptions,
    network::{Bridge, Network},
};

#[derive(Debug)]
pub(super) enum Firewall {
    Enforced { rules: Arc<BridgeFirewall>, _upkeep: AbortOnDropHandle<()> },
    Missing { warning: String },
}

impl Firewall {
    /// `dns`: the name servers configured for containers. `is_optional`: the operator accepts a node without rules. An error
    /// says why the node must not start.
    pub async fn start(
        network: &Network,
        options: DockerOptions,
        dns: &[String],
        is_optional: bool,
    ) -> Result<Self, String> {
        if let Some(port) = options.access.loopback_ports.first() {
            return Err(format!(
                "Docker containers cannot reach 127.0.0.1:{port} in containers.allowed_networks; make the server listen on \
                 another address of this host and list that"
            ));
        }
        let missing = |reason: &str, remedy| Self::missing(reason, remedy, network.bridge(), &options, is_optional);
        // Rules for the operator's network would also apply to the other containers on it.
        let Some(Bridge { interface, gateway }) = network.bridge().filter(|_| network.is_own()).cloned() else {
            let reason = format!("the node does not manage the Docker network '{}'", network.name());
            return missing(&reason, "remove containers.docker.network");
        };
        let (name, api_port) = (network.name().to_owned(), options.api_port);
        let policy = (options.denied_networks.clone(), options.access.clone());
        let servers: Vec<Ipv4Addr> = dns.iter().filter_map(|server| server.parse().ok()).collect();
        // The iptables chains alone are better than no rules.
        let may_lack_nftables = options.may_lack_nftables || is_optional;
        let started = spawn_blocking(move || {
            BridgeFirewall::start(&name, (&interface, gateway), api_port, policy, servers, may_lack_nftables)
        });
        match started.await.unwrap_or_else(|error| Err(io::Error::from(error).into())).map(Arc::new) {
            Ok(rules) => {
                let upkeep = loops::FIREWALL.spawn(&Handle::current(), Arc::clone(&rules), BridgeFirewall::maintain);
                Ok(Self::Enforced { rules, _upkeep: AbortOnDropHandle::new(upkeep) })
            }
            Err(_) if !rustix::process::geteuid().is_root() => {
                missing("only root can change the firewall", "run the node as root")
            }
            Err(error @ FirewallError::Table(_)) => Err(format!("{error}; {}", error.remedy())),
            Err(error) => missing(&error.to_string(), "install iptables and give the node CAP_NET_ADMIN"),
        }
    }

    /// A node without rules runs only if they are optional, and no setting relies on them.
    fn missing(
        reason: &str,
        remedy: &str,
        bridge: Option<&Bridge>,
        options: &DockerOptions,
        is_optional: bool,
    ) -> Result<Self, String> {
        let key = match (options.access.is_empty(), options.denied_networks.is_empty()) {
            (true, true) if is_optional => {
                return Ok(Self::Missing { warning: warning(reason, remedy, bridge, options) });
            }
            (true, true) => {
                return Err(format!(
                    "the node cannot keep containers from cloud metadata services, its own ports and each other ({reason}); \
                     {remedy}, use --backend process, or accept that with containers.docker.unsafe_no_firewall = true"
                ));
            }
            (false, _) => "allowed_networks",
            (_, false) => "denied_networks",
        };
        Err(format!("containers.{key} needs the node's firewall rules, but {reason}; {remedy}"))
    }

    pub fn warnings(&self) -> Vec<String> {
        match self {
            Self::Enforced { rules, .. } => rules.warnings(),
            Self::Missing { warning } => vec![warning.clone()],
        }
    }

    pub async fn stop(&self) {
        if let Self::Enforced { rules, .. } = self {
            let rules = Arc::clone(rules);
            // Rules that stay behind match only this bridge, and the next start replaces them.
            let _ = spawn_blocking(move || rules.stop()).await;
        }
    }
}

fn warning(reason: &str, remedy: &str, bridge: Option<&Bridge>, options: &DockerOptions) -> String {
    let mut text = format!("containers are not kept from cloud metadata services ({reason}): {remedy}");
    let Some(Bridge { interface, gateway }) = bridge else { return text };
    let networks = BridgeFirewall::always_denied().into_iter();
    let networks = networks.map(|network: Ipv4Subnet| network.to_string()).collect::<Vec<_>>().join(",");
    text += &format!(", or run `iptables -I DOCKER-USER -i {interface} -d {networks} -j DROP`");
    // Unlike its rules, this file of ufw is readable by every user.
    let ufw = std::fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
    if let Some(port) = options.api_port.filter(|_| ufw.lines().any(|line| line.trim() == "ENABLED=yes")) {
        text += &format!(
            "; ufw is enabled, so actions reach the API only after `ufw allow in on {interface} to {gateway} port {port} proto tcp`"
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_setting_accepts_missing_rules() {
        let refusal = Firewall::missing("a", "b", None, &DockerOptions::default(), false).unwrap_err();
        assert!(refusal.contains("(a); b,") && refusal.contains("containers.docker.unsafe_no_firewall"), "{refusal}");
    }

    #[test]
    fn denied_networks_are_refused_without_rules() {
        let mut options = DockerOptions::default();
        assert_eq!(Firewall::missing("a", "b", None, &options, true).unwrap().warnings().len(), 1);
        options.denied_networks.push("203.0.113.0/24".parse().unwrap());
        let refusal = Firewall::missing("a", "b", None, &options, true).unwrap_err();
        assert!(refusal.starts_with("containers.denied_networks needs"), "{refusal}");
    }
}
