//! The container network. By default the node creates a bridge with inter-container traffic disabled, because on
//! Docker's default `bridge` any container could call another action's `/run`.
//!
//! The node reaches containers by IP address, and they reach its API at the gateway.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr},
};

use bollard::models::{Ipam, IpamConfig, NetworkCreateRequest, NetworkInspect};
use parking_lot::Mutex;
use whisp_sandbox::{BridgeFirewall, ETHERNET_MTU, uplink_mtu};

use super::{
    OWNER, Ownership, StartError,
    engine::{Call, Engine, EngineError},
};

/// Bridge option that enables inter-container communication.
const ENABLE_ICC: &str = "com.docker.network.bridge.enable_icc";

/// Bridge option that names the host's interface.
const BRIDGE_NAME: &str = "com.docker.network.bridge.name";

const MTU: &str = "com.docker.network.driver.mtu";

#[derive(Debug)]
pub(super) struct Network {
    engine: Engine,
    name: String,
    /// Labels of a node-managed network. `None` for the operator's network, which is never modified.
    own: Option<Ownership>,
    /// Address range at startup, reused if the network has to be recreated.
    subnet: Mutex<Option<IpamConfig>>,
    icc_enabled: bool,
    /// For a node-managed network.
    mtu: u32,
    bridge: Option<Bridge>,
}

/// The host's side of the network.
#[derive(Debug, Clone)]
pub(super) struct Bridge {
    pub interface: String,
    pub gateway: Ipv4Addr,
}

impl Network {
    /// Uses the `configured` network, or creates one with the labels of `ownership`.
    pub async fn start(
        engine: Engine,
        configured: Option<String>,
        ownership: Ownership,
        mtu: Option<u32>,
    ) -> Result<Self, StartError> {
        let [usual, alternative] = ownership.network_names();
        let own = configured.is_none().then_some(ownership);
        let name = configured.unwrap_or(usual);
        if ["host", "none"].contains(&name.as_str()) || name.starts_with("container:") {
            return Err(StartError::Network {
                name,
                reason: "each container needs its own IP address; use a bridge network".to_owned(),
            });
        }
        if own.is_none() && mtu.is_some() {
            let reason =
                format!("containers.mtu applies only to the node's own network; create yours with `--opt {MTU}=...`");
            return Err(StartError::Network { name, reason });
        }
        let mtu = mtu.unwrap_or_else(uplink_mtu);
        let mut network = Self { engine, name, own, subnet: Mutex::default(), icc_enabled: false, mtu, bridge: None };
        let mut found = network.inspect().await;
        if let (Some(own), Ok(existing)) = (&network.own, &found)
            && own.is_foreign(existing.labels.as_ref())
        {
            network.name = alternative;
            found = network.inspect().await;
        }
        let found = match found {
            Err(error) if error.is_not_found() && network.own.is_some() => {
                network.create().await?;
                network.inspect().await?
            }
            found => found?,
        };
        if let Some(Ownership { owner, .. }) = &network.own
            && found.labels.as_ref().and_then(|labels| labels.get(OWNER)) != Some(owner)
        {
            let reason = format!("network is not owned by this node: label {OWNER} is not {owner}");
            return Err(StartError::Network { name: network.name, reason });
        }
        let icc_enabled =
            found.options.as_ref().and_then(|options| options.get(ENABLE_ICC)).is_none_or(|on| on != "false");
        let found_mtu = found.options.as_ref().and_then(|options| options.get(MTU)?.parse().ok());
        let subnet = found.ipam.and_then(|ipam| ipam.config?.into_iter().find(|subnet| address(subnet).is_some()));
        let bridge = match subnet.as_ref().and_then(address) {
            Some(IpAddr::V4(gateway)) => network.find_bridge(gateway).await?,
            _ => None,
        };
        let network = Self { subnet: Mutex::new(subnet), icc_enabled, bridge, ..network };
        if network.is_own() && found_mtu.unwrap_or(ETHERNET_MTU) != mtu {
            // A previous run has left it, and Docker cannot change a network.
            network.remove().await?;
            network.create().await?;
        }
        Ok(network)
    }

    /// Looks for the interface that has the address `gateway`. The operator's network need not have one, because the
    /// node may itself be a container on it.
    async fn find_bridge(&self, gateway: Ipv4Addr) -> Result<Option<Bridge>, StartError> {
        let interface = BridgeFirewall::interface_of(gateway).map_err(|error| StartError::Network {
            name: self.name.clone(),
            reason: format!("cannot read this host's addresses: {error}"),
        })?;
        if interface.is_none() && self.is_own() {
            self.remove().await?;
            let reason = format!(
                "its gateway {gateway} is not an address of this host, as with Docker Desktop or a rootless engine, so the \
                 node cannot reach its containers"
            );
            return Err(self.engine.unsupported(&reason).into());
        }
        Ok(interface.map(|interface| Bridge { interface, gateway }))
    }

    /// Whether the node created the network, as opposed to the operator.
    pub fn is_own(&self) -> bool {
        self.own.is_some()
    }

    pub fn bridge(&self) -> Option<&Bridge> {
        self.bridge.as_ref()
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The machine's own address on it.
    pub fn gateway(&self) -> Option<IpAddr> {
        self.subnet.lock().as_ref().and_then(address)
    }

    /// Warnings about missing isolation or connectivity.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.icc_enabled {
            warnings.push(format!(
                "containers on the Docker network '{}' can reach each other: remove containers.docker.network, or create \
                 that network with `--opt {ENABLE_ICC}=false`",
                self.name
            ));
        }
        if self.gateway().is_none() {
            warnings.push(format!(
                "actions cannot call the API: the Docker network '{}' has no IPv4 gateway; select a bridge network with one",
                self.name
            ));
        }
        warnings
    }

    /// Recreates the node-managed network if it was removed.
    pub async fn repair(&self) -> Result<(), EngineError> {
        match self.inspect().await {
            Err(error) if error.is_not_found() && self.own.is_some() => {
                tracing::warn!(network = self.name, "Docker network is missing; recreating it");
                self.create().await
            }
            found => found.map(drop),
        }
    }

    /// Removes the node-managed network, which must have no containers.
    pub async fn remove(&self) -> Result<(), EngineError> {
        if self.own.is_none() {
            return Ok(());
        }
        let name = self.name.clone();
        let removed = self.engine.call(Call::RemoveNetwork, |docker| async move { docker.remove_network(&name).await });
        removed.await.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
    }

    async fn inspect(&self) -> Result<NetworkInspect, EngineError> {
        let name = self.name.clone();
        let inspected =
            self.engine.call(Call::InspectNetwork, |docker| async move { docker.inspect_network(&name, None).await });
        inspected.await
    }

    async fn create(&self) -> Result<(), EngineError> {
        let subnet = self.subnet.lock().clone();
        // Firewall rules, the operator's too, match the interface, so its name must be the same each time.
        let interface = self.bridge.as_ref().map_or(&self.name, |bridge| &bridge.interface).clone();
        let options = HashMap::from([
            (ENABLE_ICC.to_owned(), "false".to_owned()),
            (BRIDGE_NAME.to_owned(), interface),
            (MTU.to_owned(), self.mtu.to_string()),
        ]);
        let request = NetworkCreateRequest {
            name: self.name.clone(),
            driver: Some("bridge".to_owned()),
            options: Some(options),
            labels: self.own.as_ref().map(Ownership::labels),
            ipam: subnet.map(|subnet| Ipam { config: Some(vec![subnet]), ..Ipam::default() }),
            ..NetworkCreateRequest::default()
        };
        let created =
            self.engine.call(Call::MakeNetwork, |docker| async move { docker.create_network(request).await.map(drop) });
        created.await
    }
}

/// The gateway of an IPv4 network.
fn address(subnet: &IpamConfig) -> Option<IpAddr> {
    // Some engines give it with the length of the network's prefix.
    let address = subnet.gateway.as_deref()?.split('/').next()?.parse().ok()?;
    Some(address).filter(IpAddr::is_ipv4)
}
