//! The released way to serve the API without a [`Node`](crate::node::Node).

use std::{net::TcpListener, sync::Arc, time::Duration};

use actix_web::dev::Server;
use prometheus_client::registry::Registry;
use whisp_cluster::raft::Groups;
use whisp_entities::{Entities, auth::Authenticator};
use whisp_invoke::{Invoker, activations::query::Activations};

use crate::{
    api::{ApiState, HttpMetrics, Serving, start_server},
    config::{Http, Proxy},
};

/// What handlers need of the node. Cheap to clone.
#[derive(Clone)]
pub struct AppState {
    pub entities: Entities,
    pub activations: Activations,
    pub invoker: Invoker,
    pub keys: Arc<Authenticator>,
    pub registry: Arc<Registry>,
    pub metrics: HttpMetrics,
    pub serving: Serving,
    pub groups: Groups,
    /// How long known actions can still be invoked while the cluster has no leader.
    pub isolated_serving: Duration,
}

/// Serves the API on `listeners`. The server runs once it is awaited or spawned on an actix system, and stops through its
/// handle only. Routes that need more than `state`, such as those of feeds and the gateway, answer 404.
///
/// # Errors
/// If a listener cannot be used.
pub fn serve(config: &Http, state: AppState, listeners: Vec<TcpListener>) -> std::io::Result<Server> {
    let state = ApiState {
        entities: state.entities,
        activations: state.activations,
        invoker: state.invoker,
        keys: state.keys,
        registry: state.registry,
        metrics: state.metrics,
        serving: state.serving,
        groups: state.groups,
        isolated_serving: state.isolated_serving,
        services: None,
    };
    start_server(config, &Proxy::default(), state, listeners, None, None).map(|(server, _)| server)
}
