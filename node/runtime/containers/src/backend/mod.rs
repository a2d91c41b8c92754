//! The traits that every container backend implements. `node/tests/backends/suite.rs` is their conformance suite.

mod app_container;
pub mod docker;
mod fork_source;
mod host_cas;
pub mod interpreters;
mod offered_kinds;
mod prefetch;
pub mod process;
mod request;
pub mod runtimes;
pub mod simulated;
pub mod toolchains;
pub mod uploaded;

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use protocol::{ActivationId, ActivationStatus, ByteSize};
pub use whisp_sandbox::{ForkSockets, ResourceGauges, ScratchDisks};

pub use self::{
    fork_source::{FirstFork, ForkSource},
    offered_kinds::labels_of,
    prefetch::{PrefetchOutcome, PrefetchRequest},
    request::ContainerRequest,
};
pub use crate::footprint::Footprint;
use crate::{
    built::{BuildOffer, PreparedBuild},
    cpu_meter::CpuMeter,
    logs::{IdleLog, LogMask, LogWatcher},
    runtime::Endpoint,
};
pub use crate::{
    logs::{CollectedLogs, ConcurrentLogs, LogRequest, PendingLogs},
    provision::{BinaryCode, CreateError, PreparedCode},
    runtime::connection::{Connection, Loss},
};

/// Runs containers: processes in a sandbox, Docker containers, or simulated ones.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// `process`, `docker` or `simulated`.
    fn name(&self) -> &'static str;

    /// Kinds of the manifest that can run here (`nodejs:20`, `python:3.11`, `go:1.20`, …). Read every second; may block briefly.
    fn kinds(&self) -> Vec<String>;

    /// Kinds whose actions must be precompiled, because the backend has no compiler.
    fn executables_only(&self) -> Vec<String> {
        Vec::new()
    }

    /// The images that the backend pulls and caches by itself, if it does.
    fn images(&self) -> Option<&process::images::Images> {
        None
    }

    /// Where the backend reads uploaded images, if it runs any.
    fn image_source(&self) -> Option<&uploaded::ImageSource> {
        None
    }

    /// Loads an image before its first container needs it.
    async fn prefetch_image(&self, _image: uploaded::UploadedImage) -> Result<PrefetchOutcome, CreateError> {
        Ok(PrefetchOutcome::Unneeded)
    }

    /// What builds actions when they are deployed, or a clause that says why nothing does.
    fn builder(&self) -> Result<Arc<process::builds::Builder>, &'static str> {
        Err("builds need the process backend")
    }

    /// The compilers and interpreters for built versions, if the backend provides any.
    fn toolchains(&self) -> Option<&Arc<toolchains::Toolchains>> {
        None
    }

    /// What the backend keeps on the data directory's disk.
    fn disk_stores(&self) -> process::disk_stores::DiskStores {
        process::disk_stores::DiskStores::default()
    }

    /// Host address at which containers reach the API, if it differs from the API's listen address.
    fn gateway(&self) -> Option<std::net::IpAddr> {
        None
    }

    /// Whether several activations can run at once in one container of `kind`. If not, its actions run one at a time,
    /// whatever they allow.
    fn overlaps(&self, _kind: &str) -> bool {
        false
    }

    /// Like [`Backend::overlaps`], for a container that [has its own runtime](ContainerRequest::has_own_runtime).
    fn overlaps_with_own_runtime(&self, _kind: &str) -> bool {
        false
    }

    /// Where containers keep their files, as a sentence for `whisp doctor`, if the backend decides that.
    fn scratch_space(&self) -> Option<String> {
        None
    }

    /// The disks for containers' files, if the backend provides them.
    fn scratch_disks(&self) -> Option<Arc<ScratchDisks>> {
        None
    }

    /// Why containers keep their files in memory although they should have a disk.
    fn scratch_problem(&self) -> Option<String> {
        self.scratch_disks()?.problem()
    }

    /// Says which limits of its containers nothing enforces, if there are any.
    fn unenforced_limits(&self) -> Option<String> {
        None
    }

    /// Whether its containers support [`Container::set_memory_limit`].
    fn can_shrink(&self) -> bool {
        false
    }

    /// The cores that its containers share. `None` if they have no [`Container::cpu_meter`].
    fn cores(&self) -> Option<usize> {
        None
    }

    /// Warnings for `whisp status`, such as a missing sandbox.
    fn warnings(&self) -> Vec<String>;

    /// Caches what the containers of a version will need, without running any of its code.
    ///
    /// # Errors
    /// What would have failed a container's start.
    async fn prefetch(&self, _request: PrefetchRequest) -> Result<PrefetchOutcome, CreateError> {
        Ok(PrefetchOutcome::Unneeded)
    }

    /// Starts a container, without code. It may be returned before its runtime accepts `/init`.
    ///
    /// The future is dropped if a call evicts a container for a minimum; what it has created must then be removed.
    ///
    /// # Errors
    /// [`CreateError`]; nothing is left behind.
    async fn start(&self, request: ContainerRequest) -> Result<Box<dyn Container>, CreateError>;

    /// Removes what is left of this node's containers and of the backend itself. Called once, when all are returned.
    async fn shutdown(&self);
}

/// What to start.
#[derive(Debug, Clone)]
pub struct ContainerSpec {
    /// Unique on this node in this process: `wsk0_17_guest_hello`, only `[A-Za-z0-9_]`.
    pub name: String,
    /// Resolved kind, or `blackbox`.
    pub kind: String,
    /// For `blackbox`, the image's name, or the descriptor of an uploaded one.
    pub image: Option<String>,
    /// Limit of the whole process tree.
    pub memory: ByteSize,
    /// Environment of the process from its start, such as `__OW_API_HOST`.
    pub env: Vec<(String, String)>,
}

/// Who learns what happens in a function's container between its calls.
pub struct IdleWatch {
    pub log: IdleLog,
    /// Called, possibly more than once, after its process has ended.
    pub on_exit: Box<dyn Fn() + Send>,
    /// It outlives the container.
    pub runtime: tokio::runtime::Handle,
}

/// Timeout and poll interval of [`Container::why_lost`]. A process closes its connections before it has exited, which takes
/// a while on a busy node, and Docker reports an exit late.
const EXIT_REASON_TIMEOUT: Duration = Duration::from_secs(2);
const REASON_POLL: Duration = Duration::from_millis(5);

/// The [`Container::exit_cause`] after an OOM kill.
const OUT_OF_MEMORY: &str = "The process exceeded its memory limit";

/// A started container. Dropping it without [`Container::destroy`] must kill it all the same.
#[async_trait]
pub trait Container: Send + Sync {
    fn name(&self) -> &str;

    /// The source address of its connections to the node, if no other container shares it. A fork has an alias.
    fn source_address(&self) -> Option<std::net::IpAddr> {
        None
    }

    /// What tells its connections from those of the other forks, if it is a fork and they have an address of their own.
    fn fork_sockets(&self) -> Option<&Arc<ForkSockets>> {
        None
    }

    /// `None` if the node cannot see its processes. Its calls then need no CPU permit.
    fn cpu_meter(&self) -> Option<&Arc<CpuMeter>> {
        None
    }

    /// `None` if the node cannot measure it.
    fn gauges(&self) -> Option<ResourceGauges> {
        None
    }

    /// Whether its runtime is one of Whisp's launchers, which answer `/settle`.
    fn has_launcher(&self) -> bool {
        false
    }

    /// The server, if this is an app's container. It replaces the methods for code, connections and logs.
    fn app(&self) -> Option<&Arc<crate::app::AppServer>> {
        None
    }

    /// Provides the host folders of the `namespace` that owns the code. Call it once, before the code is offered.
    ///
    /// # Errors
    /// The container must not be used.
    async fn mount_folders(&mut self, _namespace: &str) -> Result<(), CreateError> {
        Ok(())
    }

    /// Provides the toolchains and the dependency layer of a built version. Call it once, before
    /// [`Container::prepare_code`].
    ///
    /// # Errors
    /// The container must not be used.
    async fn prepare_build(&mut self, offer: BuildOffer) -> Result<PreparedBuild, CreateError> {
        offer.without_mounts()
    }

    /// Offers binary code before `/init`, so that the backend can provide it from a cache. Call it once, or a second
    /// time after [`PreparedCode::NeedsBytes`].
    ///
    /// # Errors
    /// The container must not be used. Its logs hold the details of a developer error.
    async fn prepare_code(&mut self, _code: BinaryCode<'_>) -> Result<PreparedCode, CreateError> {
        Ok(PreparedCode::Inline)
    }

    /// Why it cannot become a template, as a clause.
    fn fork_obstacle(&self) -> Option<&'static str> {
        Some("only the process backend forks, and only outside of images")
    }

    /// Forks the container, whose launcher has agreed to that in its answer to `/init`. Afterwards it can only be paused,
    /// resumed and destroyed.
    ///
    /// # Errors
    /// It stays an ordinary container.
    async fn become_template(&mut self) -> std::io::Result<FirstFork> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    /// Opens the connection for `/init` and `/run`. Called once after start and once after each resume.
    ///
    /// # Errors
    /// If the container is not listening; nothing was sent. [`has_ended`] tells whether the error is permanent.
    async fn connect(&mut self) -> std::io::Result<Connection>;

    /// Opens an additional, concurrent connection. Requires [`Backend::overlaps`].
    ///
    /// # Errors
    /// As [`Container::connect`].
    async fn connect_beside(&mut self) -> std::io::Result<Connection> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    /// Masks all further output. Call it before the container gets its environment.
    async fn mask_logs(&mut self, _mask: &Arc<LogMask>) {}

    /// Reports to `watch` what happens between calls. Call it once, after `/init`.
    async fn watch_idle(&mut self, _watch: IdleWatch) {}

    /// Passes the output since the last call to the idle log, unless the backend does that by itself.
    async fn flush_idle_log(&mut self) {}

    /// Called before the first request of each activation.
    fn begin_activation(&mut self, _id: ActivationId) {}

    /// Gives `watcher` the log of the activation that begins next, once it can be read while the activation runs.
    fn watch_logs(&mut self, _watcher: Arc<dyn LogWatcher>) {}

    /// The logs by activation, if the runtime tags its output. They replace [`Container::collect_logs`].
    fn concurrent_logs(&self) -> Option<&Arc<ConcurrentLogs>> {
        None
    }

    /// Like [`Container::collect_logs`], but frees the container for its next activation at once. `None` if the logs
    /// must be collected first.
    fn detach_logs(&mut self, _request: LogRequest) -> Option<PendingLogs> {
        None
    }

    /// Reads the output of a shared container into [`Container::concurrent_logs`], or else for its idle log.
    /// Never returns. Cancel safe.
    async fn discard_logs(&mut self) -> std::convert::Infallible {
        std::future::pending().await
    }

    /// Reads the container's output into its log buffer during a call. Never returns. Cancel safe.
    async fn drain_logs(&mut self) -> std::convert::Infallible;

    /// The lines since the previous collection, formatted as records hold them.
    async fn collect_logs(&mut self, request: LogRequest) -> CollectedLogs;

    /// Why its connection was lost in a call of `during`. May wait up to 2 s for the answer.
    async fn why_lost(&mut self, during: Endpoint) -> Loss;

    /// How its process has ended, as an [error's cause](protocol::error_cause). `None` while it runs.
    async fn exit_cause(&mut self) -> Option<String> {
        None
    }

    /// Whether the kernel has killed any of its processes for memory, which would explain a call that failed with `status`.
    async fn had_memory_kill(&mut self, _status: ActivationStatus) -> bool {
        false
    }

    /// Parks a prewarmed container until [`Container::connect`] wakes it.
    ///
    /// # Errors
    /// If the outcome is unknown. The container must not be used.
    async fn rest(&mut self) -> std::io::Result<()> {
        Ok(())
    }

    /// Freezes all its processes. The connection was closed before by the caller if [`Container::connect`] makes a new one.
    async fn pause(&mut self) -> std::io::Result<()>;

    async fn resume(&mut self) -> std::io::Result<()>;

    /// Stops all its processes for good. Afterwards it can only be asked for its logs, and destroyed.
    async fn halt(&mut self) -> std::io::Result<()> {
        self.pause().await
    }

    /// Measures a paused container. Unsupported for an app, which needs its full limit to handle SIGTERM.
    async fn footprint(&mut self) -> std::io::Result<Footprint> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    /// Changes the memory limit of a paused container to `bytes`, which exceed its [`Container::footprint`].
    ///
    /// # Errors
    /// The limit is then unknown. Also if a process was killed for lack of memory, so that the container is replaced.
    async fn set_memory_limit(&mut self, _bytes: u64) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    /// Adds what its output tells about the `cause` that its launcher has reported.
    fn complete_cause(&mut self, cause: String) -> String {
        cause
    }

    /// Sends SIGTERM or its image's stop signal, even if it is paused, and waits for its exit. Cancel safe.
    async fn terminate(&mut self) {}

    /// Passes the output that no call has collected to the idle log, followed by `last_line`.
    async fn close_idle_log(&mut self, _last_line: Option<String>) {}

    /// Kills the whole process tree and removes everything it had, files included, even if it is paused. Never fails: what
    /// cannot be removed now is logged and tried again by the backend.
    async fn destroy(self: Box<Self>);
}

/// Whether a [`Container::connect`] error means that the container is gone, through a platform failure (`NotConnected`)
/// or because a user's image exited (`ConnectionAborted`).
pub fn has_ended(error: &std::io::Error) -> bool {
    matches!(error.kind(), std::io::ErrorKind::NotConnected | std::io::ErrorKind::ConnectionAborted)
}

/// The variable that is `true` in containers whose action allows concurrent activations. OpenWhisk's images refuse a
/// second activation without it.
pub const ALLOW_CONCURRENT: &str = "__OW_ALLOW_CONCURRENT";

/// Pause between attempts to reach a container that does not listen yet.
pub const CONNECT_RETRY: Duration = Duration::from_millis(50);
