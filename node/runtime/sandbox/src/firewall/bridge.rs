//! The firewall for containers on a bridge that a Docker engine manages.

use std::{io, net::Ipv4Addr, sync::Arc};

use parking_lot::Mutex;

use super::{
    Firewall, FirewallError,
    rules::{Containers, Interfaces, Policy, forbidden},
};
use crate::{
    access::Access,
    connectivity::repeat,
    dns::resolv_conf,
    netlink::route::{Routing, interface_name},
    spec::Ipv4Subnet,
};

/// Keeps the containers on one bridge from metadata services, denied networks and each other.
#[derive(Debug)]
pub struct BridgeFirewall {
    containers: Containers,
    name_servers: Vec<Ipv4Addr>,
    /// `None` after [`BridgeFirewall::stop`].
    firewall: Mutex<Option<Firewall>>,
    warnings: Mutex<Vec<String>>,
}

impl BridgeFirewall {
    /// The name of the interface that has the address `gateway`, or `None` if this host does not have that address.
    ///
    /// # Errors
    /// If the routing tables cannot be read.
    pub fn interface_of(gateway: Ipv4Addr) -> io::Result<Option<String>> {
        let routes = Routing::open()?.local_routes()?;
        let route = routes.iter().find(|route| Some(route.to) == Ipv4Subnet::containing(gateway, 32));
        Ok(route.and_then(|route| interface_name(route.interface)))
    }

    /// The networks that are blocked in addition to the denied ones.
    pub fn always_denied() -> Vec<Ipv4Subnet> {
        forbidden().collect()
    }

    /// Loads the rules for the bridge `interface`, in chains that begin with `name`. Blocks.
    ///
    /// `api_port` on `gateway`, and port 53 on `name_servers` (by default the host's), stay reachable even if they lie
    /// in a blocked network.
    ///
    /// # Errors
    /// If iptables is missing or refuses, as it does for users other than root, or if the kernel refuses the nftables
    /// table without `may_lack_nftables`.
    pub fn start(
        name: &str,
        (interface, gateway): (&str, Ipv4Addr),
        api_port: Option<u16>,
        (denied, access): (Vec<Ipv4Subnet>, Access),
        name_servers: Vec<Ipv4Addr>,
        may_lack_nftables: bool,
    ) -> Result<Self, FirewallError> {
        let interfaces = Interfaces::Named(interface.to_owned());
        let policy = Policy { denied, access, allowed: Vec::new(), may_lack_nftables };
        let containers = Containers { interfaces, gateway, api_port, policy };
        let chains = containers.bridge_chains(&or_those_of_the_host(&name_servers));
        let firewall = Firewall::start(name, containers.clone(), chains)?;
        let warnings = Mutex::new(firewall.warnings());
        Ok(Self { containers, name_servers, firewall: Mutex::new(Some(firewall)), warnings })
    }

    /// Restores removed rules and follows changes of the host's name servers, until the future is dropped.
    pub async fn maintain(self: Arc<Self>) {
        repeat(move || {
            let mut firewall = self.firewall.lock();
            let Some(firewall) = firewall.as_mut() else { return };
            if let Err(error) =
                firewall.update(self.containers.bridge_chains(&or_those_of_the_host(&self.name_servers)))
            {
                firewall.record(Err(error));
            }
            firewall.check();
            *self.warnings.lock() = firewall.warnings();
        })
        .await;
    }

    /// Current problems, each with its remedy.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.lock().clone()
    }

    /// Removes the rules. Blocks.
    pub fn stop(&self) {
        if let Some(firewall) = self.firewall.lock().take() {
            firewall.stop();
        }
    }
}

fn or_those_of_the_host(configured: &[Ipv4Addr]) -> Vec<Ipv4Addr> {
    if configured.is_empty() { resolv_conf::external_servers() } else { configured.to_vec() }
}
