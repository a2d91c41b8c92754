//! Starts the trace exporter and the metrics listener, if they are configured.

use std::{net::SocketAddr, os::fd::OwnedFd, sync::Arc};

use actix_web::dev::ServerHandle;
use prometheus_client::registry::Registry;
use whisp_invoke::{
    Invoker,
    traces::{Tracer, export::SpanCounts},
};

use super::{NodeError, bind, open};
use crate::{
    api::{self, Monitors},
    config::NodeConfig,
};

/// The bound address of the metrics listener.
pub(super) struct MetricsSocket(Option<(OwnedFd, SocketAddr, Monitors)>);

impl MetricsSocket {
    pub fn bind(config: &NodeConfig) -> Result<Self, NodeError> {
        config.metrics.addr.map(|address| Ok((bind(address)?, address, Monitors::new(config)))).transpose().map(Self)
    }

    pub fn serve(self, registry: &Arc<Registry>) -> Result<Option<ServerHandle>, NodeError> {
        let Some((bound, address, monitors)) = self.0 else { return Ok(None) };
        let listener = open(bound, address)?;
        let address = listener.local_addr().unwrap_or(address);
        let server = api::serve_metrics(listener, Arc::clone(registry), monitors);
        let server = server.map_err(NodeError::io("cannot serve metrics"))?;
        let handle = server.handle();
        actix_web::rt::spawn(server);
        tracing::info!(%address, "serving metrics");
        Ok(Some(handle))
    }
}

/// `None` if tracing is off.
pub(super) async fn start_tracing(config: &NodeConfig, registry: &mut Registry) -> Result<Option<Tracer>, NodeError> {
    let counts = SpanCounts::register(registry);
    let Some(tracing) = &config.tracing else { return Ok(None) };
    let tracer = Tracer::start(tracing, &config.node_name, counts).await;
    tracer.map(Some).map_err(NodeError::io("cannot start the OTLP exporter"))
}

/// Sends the remaining spans.
pub(super) async fn stop_tracing(invoker: &Invoker) {
    if let Some(tracer) = invoker.tracer() {
        tracer.flush_and_stop().await;
    }
}
