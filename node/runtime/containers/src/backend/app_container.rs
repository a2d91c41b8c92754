//! An app's server as a [`Container`].

use std::{convert::Infallible, io, sync::Arc};

use whisp_base::task::boxed;

use super::{CollectedLogs, Connection, Container, Footprint, LogRequest, Loss};
use crate::{
    app::{AppProcess, AppServer},
    logs::LogMask,
    runtime::Endpoint,
};

/// The pool's handle to an [`AppServer`].
pub(super) struct AppContainer {
    name: String,
    server: Arc<AppServer>,
}

impl AppContainer {
    pub fn boxed(name: String, process: impl AppProcess) -> Box<dyn Container> {
        Box::new(Self { name, server: Arc::new(AppServer::new(process)) })
    }
}

impl Drop for AppContainer {
    fn drop(&mut self) {
        self.server.kill();
    }
}

#[boxed]
impl Container for AppContainer {
    fn name(&self) -> &str {
        &self.name
    }

    fn app(&self) -> Option<&Arc<AppServer>> {
        Some(&self.server)
    }

    async fn connect(&mut self) -> io::Result<Connection> {
        Err(io::Error::new(io::ErrorKind::NotConnected, "an app has no action proxy"))
    }

    async fn mask_logs(&mut self, mask: &Arc<LogMask>) {
        self.server.set_mask(mask);
    }

    async fn drain_logs(&mut self) -> Infallible {
        std::future::pending().await
    }

    async fn collect_logs(&mut self, _: LogRequest) -> CollectedLogs {
        CollectedLogs::default()
    }

    async fn why_lost(&mut self, _: Endpoint) -> Loss {
        Loss::Unexplained
    }

    async fn pause(&mut self) -> io::Result<()> {
        self.server.pause().await
    }

    async fn resume(&mut self) -> io::Result<()> {
        self.server.resume().await
    }

    async fn footprint(&mut self) -> io::Result<Footprint> {
        self.server.footprint().await
    }

    async fn set_memory_limit(&mut self, bytes: u64) -> io::Result<()> {
        self.server.set_memory_limit(bytes).await
    }

    async fn destroy(self: Box<Self>) {
        self.server.destroy().await;
    }
}
