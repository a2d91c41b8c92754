//! Adds the built-in kind to a node's container backend.

use std::{convert::Infallible, io, net::IpAddr, os::unix::net::UnixStream, sync::Arc};

use async_trait::async_trait;
use parking_lot::Mutex;
use protocol::{ByteSize, EntityName};
use serde_json::{Map, Value};
use tokio::{sync::watch, task::JoinHandle};
use whisp_base::{clock, task::boxed};
use whisp_containers::{
    backend::{
        Backend, CollectedLogs, Connection, Container, ContainerRequest, ContainerSpec, CreateError, LogRequest, Loss,
        PrefetchOutcome, PrefetchRequest,
        uploaded::{ImageSource, UploadedImage},
    },
    kinds::BUILTIN,
    logs::{LogBuffer, LogMask},
    runtime::Endpoint,
};
use whisp_egress::Egress;

use crate::{entities::LOGS_MB, proxy::Proxy, workers::Workers};

/// What feed actions call.
#[async_trait]
pub trait FeedLifecycle: Send + Sync {
    /// Handles an invocation of `action`, such as `alarms/once`, by `namespace`. Returns the activation's result, which
    /// has a member `error` after a failure. Cancel safe.
    async fn handle(&self, action: &str, namespace: &EntityName, parameters: &Map<String, Value>) -> Value;
}

pub struct CatalogConfig {
    pub egress: Egress,
    /// How many of the workers of `egress` built-in actions may use.
    pub max_workers: usize,
    /// The URL at which other machines reach the API.
    pub public_url: String,
}

/// A [`Backend`] that runs the built-in kind itself and leaves all else to another. It does not list that kind, so
/// no request can select it.
pub struct Catalog {
    inner: Arc<dyn Backend>,
    workers: Arc<Workers>,
    feeds: watch::Sender<Option<Arc<dyn FeedLifecycle>>>,
}

impl Catalog {
    pub fn new(inner: Arc<dyn Backend>, config: CatalogConfig) -> Self {
        Self { inner, workers: Arc::new(Workers::new(config)), feeds: watch::Sender::new(None) }
    }

    /// Feed actions wait for this call: feeds need the invoker, which needs the backend first.
    pub fn serve_feeds(&self, feeds: Arc<dyn FeedLifecycle>) {
        self.feeds.send_replace(Some(feeds));
    }

    fn start_container(&self, spec: ContainerSpec) -> io::Result<BuiltinContainer> {
        let (connection, other_end) = UnixStream::pair()?;
        other_end.set_nonblocking(true)?;
        let logs = Arc::new(Mutex::new(LogBuffer::new(ByteSize::mib(LOGS_MB.into()))));
        let proxy = Proxy {
            workers: Arc::clone(&self.workers),
            memory: spec.memory,
            feeds: self.feeds.subscribe(),
            logs: Arc::clone(&logs),
            worker: None,
        };
        let proxy = tokio::spawn(proxy.serve(tokio::net::UnixStream::from_std(other_end)?));
        Ok(BuiltinContainer { name: spec.name, connection, proxy, logs })
    }
}

#[boxed]
impl Backend for Catalog {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn kinds(&self) -> Vec<String> {
        self.inner.kinds()
    }

    fn executables_only(&self) -> Vec<String> {
        self.inner.executables_only()
    }

    fn images(&self) -> Option<&whisp_containers::backend::process::images::Images> {
        self.inner.images()
    }

    fn image_source(&self) -> Option<&ImageSource> {
        self.inner.image_source()
    }

    async fn prefetch_image(&self, image: UploadedImage) -> Result<PrefetchOutcome, CreateError> {
        self.inner.prefetch_image(image).await
    }

    fn builder(&self) -> Result<Arc<whisp_containers::backend::process::builds::Builder>, &'static str> {
        self.inner.builder()
    }

    fn toolchains(&self) -> Option<&Arc<whisp_containers::backend::toolchains::Toolchains>> {
        self.inner.toolchains()
    }

    fn disk_stores(&self) -> whisp_containers::backend::process::disk_stores::DiskStores {
        self.inner.disk_stores()
    }

    fn gateway(&self) -> Option<IpAddr> {
        self.inner.gateway()
    }

    fn scratch_disks(&self) -> Option<Arc<whisp_containers::backend::ScratchDisks>> {
        self.inner.scratch_disks()
    }

    fn cores(&self) -> Option<usize> {
        self.inner.cores()
    }

    fn can_shrink(&self) -> bool {
        self.inner.can_shrink()
    }

    fn overlaps(&self, kind: &str) -> bool {
        kind != BUILTIN && self.inner.overlaps(kind)
    }

    fn overlaps_with_own_runtime(&self, kind: &str) -> bool {
        self.inner.overlaps_with_own_runtime(kind)
    }

    fn unenforced_limits(&self) -> Option<String> {
        self.inner.unenforced_limits()
    }

    fn warnings(&self) -> Vec<String> {
        self.inner.warnings()
    }

    async fn prefetch(&self, request: PrefetchRequest) -> Result<PrefetchOutcome, CreateError> {
        self.inner.prefetch(request).await
    }

    async fn start(&self, request: ContainerRequest) -> Result<Box<dyn Container>, CreateError> {
        let is_builtin = request.spec.kind == BUILTIN && !request.workload.is_app() && !request.has_own_runtime;
        if !is_builtin {
            return self.inner.start(request).await;
        }
        match self.start_container(request.spec) {
            Ok(container) => Ok(Box::new(container)),
            Err(error) => Err(CreateError::Platform(format!("failed to create socket pair: {error}"))),
        }
    }

    async fn shutdown(&self) {
        // Breaks the reference cycle through the invoker, which would keep the store open.
        self.feeds.send_replace(None);
        self.inner.shutdown().await;
    }
}

/// Dropping it ends the proxy's task, and with it the worker.
struct BuiltinContainer {
    name: String,
    connection: UnixStream,
    proxy: JoinHandle<()>,
    logs: Arc<Mutex<LogBuffer>>,
}

impl Drop for BuiltinContainer {
    fn drop(&mut self) {
        self.proxy.abort();
    }
}

#[boxed]
impl Container for BuiltinContainer {
    fn name(&self) -> &str {
        &self.name
    }

    async fn connect(&mut self) -> io::Result<Connection> {
        self.connection.try_clone().map(Connection::Unix)
    }

    async fn mask_logs(&mut self, mask: &Arc<LogMask>) {
        self.logs.lock().set_mask(mask);
    }

    async fn drain_logs(&mut self) -> Infallible {
        std::future::pending().await
    }

    async fn collect_logs(&mut self, request: LogRequest) -> CollectedLogs {
        // The proxy stores the logs before it responds, so there is no sentinel to wait for.
        self.logs.lock().collect(request, false, clock::now())
    }

    async fn why_lost(&mut self, _: Endpoint) -> Loss {
        Loss::Unexplained
    }

    /// There is nothing to freeze: the proxy ends an idle worker.
    async fn pause(&mut self) -> io::Result<()> {
        Ok(())
    }

    async fn resume(&mut self) -> io::Result<()> {
        Ok(())
    }

    async fn destroy(self: Box<Self>) {}
}
