//! Configures the sandboxes of connectors and catalog actions.

use std::net::SocketAddr;

use tokio::runtime::Runtime;
use whisp_egress::{Egress, EgressConfig};
use whisp_sandbox::{Access, SandboxConfig};

use super::NodeError;
use crate::config::NodeConfig;

pub(super) fn start(config: &NodeConfig, api_addr: SocketAddr, work: &Runtime) -> Result<Egress, NodeError> {
    let mut sandbox = SandboxConfig::new(config.data_dir.join("egress"), api_addr.port());
    sandbox.unsafe_no_sandbox = config.containers.unsafe_no_sandbox;
    sandbox.denied_networks.clone_from(&config.containers.denied_networks);
    // Workers start rarely, so none is prepared in advance.
    sandbox.ready = 0;
    let mut network = config.process.network.clone();
    network.subnet = config.egress.network;
    network.allowed.clone_from(&config.egress.allowed_networks);
    network.access = Access::default();
    network.host_network = config.dev;
    let program = std::env::current_exe().map_err(NodeError::io("cannot find the path of the whisp executable"))?;
    let config = EgressConfig { sandbox, network, program, max_workers: config.egress.max_workers };
    Ok(Egress::new(config, work.handle().clone()))
}
