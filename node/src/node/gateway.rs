//! Starts the API gateway.

use prometheus_client::registry::Registry;
use whisp_gateway::{Gateway, GatewayConfig, policy::Policies};

use super::Shared;

pub(super) fn start(shared: &Shared<'_>, registry: &mut Registry) -> Gateway {
    let config = GatewayConfig {
        max_apis: shared.config.gateway.max_apis,
        public_url: shared.public_url.to_owned(),
        is_public_url_configured: shared.config.public_url.is_some(),
    };
    let policies = Policies::start(shared.groups, shared.members.clone(), shared.egress.clone(), shared.work);
    Gateway::start(config, shared.groups.clone(), shared.key.clone(), policies, shared.work, registry)
}
