//! Starts the trace exporter and the metrics listener, if they are configured.

use std::{net::SocketAddr, os::fd::OwnedFd, sync::Arc};

use actix_web::dev::ServerHandle;
use prometheus_client::registry::Registry;

use super::{NodeError, bind, open};
use crate::{
    api,
    config::Settings,
    invoke::Invoker,
    telemetry::{export::SpanCounts, tracer::Tracer},
};

/// The bound address of the metrics listener.
pub(super) struct MetricsSocket(Option<(OwnedFd, SocketAddr)>);

impl MetricsSocket {
    pub fn bind(settings: &Settings) -> Result<Self, NodeError> {
        settings.metrics.addr.map(|address| Ok((bind(address)?, address))).transpose().map(Self)
    }

    pub fn serve(self, registry: &Arc<Registry>) -> Result<Option<ServerHandle>, NodeError> {
        let Some((bound, address)) = self.0 else { return Ok(None) };
        let listener = open(bound, address)?;
        let address = listener.local_addr().unwrap_or(address);
        let server = api::serve_metrics(listener, Arc::clone(registry));
        let server = server.map_err(NodeError::io("cannot serve metrics"))?;
        let handle = server.handle();
        actix_web::rt::spawn(server);
        tracing::info!(%address, "serving metrics");
        Ok(Some(handle))
    }
}

pub(super) async fn start_tracing(
    settings: &Settings,
    invoker: &Invoker,
    registry: &mut Registry,
) -> Result<(), NodeError> {
    let counts = SpanCounts::register(registry);
    if let Some(config) = &settings.tracing {
        let tracer = Tracer::start(config, &settings.config.node_name, counts).await;
        invoker.trace_with(tracer.map_err(NodeError::io("cannot start the OTLP exporter"))?);
    }
    Ok(())
}

/// Sends the remaining spans.
pub(super) async fn stop_tracing(invoker: &Invoker) {
    if let Some(tracer) = invoker.tracer() {
        tracer.flush_and_stop().await;
    }
}
