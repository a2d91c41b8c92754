//! Configures the sandboxes of connectors and catalog actions, and the proxy of the node's own requests.

use std::net::SocketAddr;

use tokio::runtime::Runtime;
use whisp_egress::{Egress, EgressConfig, ProcessProxy};
use whisp_sandbox::{Access, ProxyRelay, SandboxConfig};

use super::NodeError;
use crate::config::NodeConfig;

pub(super) fn start(config: &NodeConfig, api_addr: SocketAddr, work: &Runtime) -> Result<Egress, NodeError> {
    install_proxy(config, work)?;
    let mut sandbox = SandboxConfig::new(config.data_dir.join("egress"), api_addr.port());
    sandbox.unsafe_no_sandbox = config.containers.unsafe_no_sandbox;
    sandbox.denied_networks.clone_from(&config.containers.denied_networks);
    // Workers start rarely, so none is prepared in advance.
    sandbox.ready = 0;
    let mut network = config.process.network.clone();
    network.subnet = config.egress.network;
    network.allowed.clone_from(&config.egress.allowed_networks);
    network.access = Access { open_proxy: network.access.open_proxy, ..Access::default() };
    network.host_network = config.dev;
    let program = std::env::current_exe().map_err(NodeError::io("cannot find the path of the whisp executable"))?;
    let config = EgressConfig { sandbox, network, program, max_workers: config.egress.max_workers };
    Ok(Egress::new(config, work.handle().clone()))
}

/// Adds the firewall rule that keeps tenants from going around their relays to a proxy without a password.
/// A development node has no tenants, and must start while its company's network is out of reach.
pub(super) async fn with_proxy_closed(config: &NodeConfig) -> Result<NodeConfig, NodeError> {
    let mut config = config.clone();
    let network = &mut config.process.network;
    let Some(proxy) = &network.proxy else { return Ok(config) };
    match proxy.open_addresses().await {
        Ok(addresses) => network.access.open_proxy = addresses,
        Err(_) if config.dev => {}
        Err(source) => return Err(NodeError::UnresolvedProxy { proxy: proxy.to_string(), source }),
    }
    Ok(config)
}

fn install_proxy(config: &NodeConfig, work: &Runtime) -> Result<(), NodeError> {
    for warning in &config.egress.proxy_warnings {
        tracing::warn!("{warning}");
    }
    let proxy = match config.process.network.proxy.clone() {
        Some(proxy) => {
            tracing::info!(%proxy, "outbound HTTP uses a proxy");
            let _runtime = work.enter();
            let relay = ProxyRelay::for_node(proxy).map_err(NodeError::io("cannot start the relay to the proxy"))?;
            ProcessProxy::Node(relay)
        }
        None if config.egress.overrides_proxy_variables => ProcessProxy::Off,
        None => ProcessProxy::Unset,
    };
    proxy.install();
    Ok(())
}
