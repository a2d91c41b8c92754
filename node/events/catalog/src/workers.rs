//! The node's side of the sandboxed workers that run built-in functions.

use std::{io, time::Duration};

use protocol::ByteSize;
use tokio::{net::UnixStream, sync::OwnedSemaphorePermit};
use whisp_base::fair_permits::FairSemaphore;
use whisp_egress::{EgressError, Worker, WorkerSpec};

use crate::{CatalogConfig, WORKER_COMMAND, wire};

/// How long a worker outlives its last call. Containers stay for minutes, which would leave no worker for others.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the exit status of a worker whose connection failed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Workers {
    config: CatalogConfig,
    permits: FairSemaphore,
}

/// Dropping it kills the process.
pub(crate) struct ActionWorker {
    process: Worker,
    connection: UnixStream,
    _permit: OwnedSemaphorePermit,
}

impl Workers {
    pub(crate) fn new(config: CatalogConfig) -> Self {
        Self { permits: FairSemaphore::new(config.max_workers), config }
    }

    pub(crate) fn public_url(&self) -> &str {
        &self.config.public_url
    }

    /// Starts a worker, and waits first if the maximum number is running. Cancel safe.
    pub(crate) async fn start(&self, namespace: &str, memory: ByteSize) -> Result<ActionWorker, EgressError> {
        let permit = self.permits.acquire(namespace).await.map_err(|_| EgressError::Stopping)?;
        let spec = WorkerSpec { name: "catalog".to_owned(), command: WORKER_COMMAND, memory };
        let (process, connection) = self.config.egress.spawn(spec).await?;
        Ok(ActionWorker { process, connection: UnixStream::from_std(connection)?, _permit: permit })
    }
}

impl ActionWorker {
    /// An error is the reason why the worker is unusable.
    pub(crate) async fn call(&mut self, request: &wire::Request<'_>) -> Result<wire::Reply, String> {
        match self.exchange(request).await {
            Ok(reply) => Ok(reply),
            Err(error) => {
                let reason = tokio::time::timeout(EXIT_TIMEOUT, self.process.exit_reason()).await;
                Err(reason.unwrap_or_else(|_| error.to_string()))
            }
        }
    }

    async fn exchange(&mut self, request: &wire::Request<'_>) -> io::Result<wire::Reply> {
        wire::send(&mut self.connection, request).await?;
        let reply = wire::FRAMING.read(&mut self.connection).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(serde_json::from_slice(&reply)?)
    }

    /// Completes when the process has exited, or after the idle timeout.
    pub(crate) async fn expired(&self) {
        // Either outcome ends the worker's use.
        let _ = tokio::time::timeout(IDLE_TIMEOUT, self.process.exit_reason()).await;
    }
}
