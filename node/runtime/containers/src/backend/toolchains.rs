//! The compilers and interpreters that build and run versions: the host's, and those downloaded from conda-forge.
//!
//! | file in `toolchains/` | contents |
//! | --- | --- |
//! | `resolve.rs`, `programs.rs` | choosing the toolchains of a build, and the packages of its system programs |
//! | `tools.rs`, `versions.rs` | what is known about each tool, and which of its versions are preferred |
//! | `host.rs`, `host/discovery.rs` | the host's toolchains |
//! | `replacements.rs` | downloads in place of interpreters that the host has lost |
//! | `channel.rs`, `worker.rs` | requests to the channel, and the child process that makes them |
//! | `installer.rs` | getting and unpacking a toolchain's packages |
//! | `store.rs`, `packages.rs` | installations and package files on disk, and their collection |
//! | `trust.rs` | the system's CAs in downloaded toolchains |
//! | `held.rs`, `activation.rs` | toolchains as a sandbox sees them |
//! | `operator.rs`, `metrics.rs` | what operators can see and do |

mod activation;
mod channel;
mod held;
mod host;
mod installer;
mod metrics;
mod operator;
mod packages;
mod programs;
mod replacements;
mod resolve;
mod store;
mod tools;
mod trust;
mod versions;
mod worker;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use protocol::{
    ByteSize, ErrorCode,
    toolchain::{CondaPackage, PinnedToolchain, TOOLCHAINS_DIR, Tool},
};
use whisp_base::task::{self, boxed};
use whisp_sandbox::ReadOnlyPath;

pub(crate) use self::programs::ProgramsRequest;
use self::{
    channel::Channel,
    host::HostToolchains,
    installer::Installer,
    replacements::Replacements,
    store::Store,
    tools::{facts, title_of},
    worker::Worker,
};
pub use self::{
    held::{HeldToolchain, ToolchainSet},
    packages::PackageStore,
    resolve::{ResolvedToolchains, ToolchainRequest},
    store::installed_tools,
    tools::has_system_program,
};
use super::{process::ProcessConfig, runtimes::Runtimes};
use crate::disk_space::SpaceRequester;

/// Receives lines for the user, without their line breaks.
pub type Progress<'a> = &'a (dyn Fn(&str) + Send + Sync);

/// Settings of the `[toolchains]` section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ToolchainOptions {
    /// Default: in the back end's state directory.
    pub dir: Option<PathBuf>,
    /// The URL of conda-forge or of a mirror. `None`: packages come only from the cluster.
    pub channel: Option<String>,
    /// For all installations and their package files.
    pub max_size: ByteSize,
    pub keep_unused: Duration,
    /// For each run of the worker.
    pub timeout: Duration,
    /// The packages that projects may list. A name may end with `*`.
    pub allowed_programs: Vec<String>,
}

impl Default for ToolchainOptions {
    fn default() -> Self {
        let (keep_unused, timeout) = (Duration::from_secs(24 * 3600), Duration::from_secs(600));
        let allowed_programs = programs::DEFAULT_ALLOWED.split(' ').map(str::to_owned).collect();
        Self { dir: None, channel: None, max_size: ByteSize::mib(10 * 1024), keep_unused, timeout, allowed_programs }
    }
}

/// The messages are for the user.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ToolchainError {
    /// The project or the node must change.
    #[error("{0}")]
    Unmet(String),
    /// Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl ToolchainError {
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Unmet(_) => ErrorCode::BadRequest,
            Self::Unavailable(_) => ErrorCode::Unavailable,
        }
    }
}

/// The cluster's copies of packages.
#[async_trait]
pub trait PackageSource: Send + Sync {
    /// Creates the file `into`, which the caller verifies.
    async fn fetch(&self, package: &CondaPackage, into: &Path) -> Result<(), String>;
}

pub struct Toolchains {
    host: Arc<HostToolchains>,
    store: Arc<Store>,
    channel: Option<Arc<Channel>>,
    installer: Arc<Installer>,
    pub(crate) replacements: Arc<Replacements>,
    sandboxed: bool,
    allowed_programs: Vec<String>,
}

impl Toolchains {
    /// Finds the host's toolchains and the installed ones, without starting a process. Needs a Tokio runtime.
    pub(crate) fn open(
        options: ToolchainOptions,
        config: &ProcessConfig,
        runtimes: &Runtimes,
        reserve: ByteSize,
    ) -> io::Result<Arc<Self>> {
        let sandboxed = !config.sandbox.unsafe_no_sandbox;
        let dir = options.dir.clone().unwrap_or_else(|| config.state_dir.join("toolchains"));
        let store = Arc::new(Store::open(&dir, &options, reserve)?);
        // The mount point, in the directory that sandboxes see as `/whisp`.
        store::create_readable(&config.state_dir.join("launchers/toolchains"))?;
        let host = Arc::new(HostToolchains::find(runtimes, &config.search_path, &store.mounted(), sandboxed)?);
        if store.installations().iter().any(|installation| installation.pin.tool == Tool::Java) {
            trust::write_java_store(&store.mounted())?;
        }
        let worker = Worker::new(config.sandbox.init_program.clone(), options.timeout);
        let url = options.channel.filter(|_| sandboxed);
        let allowed_programs = options.allowed_programs;
        let channel = url.map(|url| Arc::new(Channel::new(url, &allowed_programs, worker.clone(), Arc::clone(&store))));
        let installer = Arc::new(Installer::new(Arc::clone(&store), channel.clone(), worker));
        let toolchains =
            Self { host, store, channel, installer, replacements: Arc::default(), sandboxed, allowed_programs };
        toolchains.restore_replacements()?;
        Ok(Arc::new(toolchains))
    }

    /// Mounts for every sandbox. Later installations appear in sandboxes that already exist.
    pub(crate) fn read_only(&self) -> Vec<ReadOnlyPath> {
        let downloaded = ReadOnlyPath { host: self.store.mounted(), inside: TOOLCHAINS_DIR.into() };
        self.host.mounts().map(ReadOnlyPath::same).chain([downloaded]).collect()
    }

    /// The toolchains that a version of `kind` was built with. Missing ones are installed, even if the future is
    /// dropped.
    ///
    /// # Errors
    /// If this node cannot get one of them.
    #[boxed]
    pub async fn hold(&self, pins: &[PinnedToolchain], kind: &str) -> Result<ToolchainSet, ToolchainError> {
        let mut held = Vec::new();
        for pin in pins {
            let toolchain =
                if pin.packages.is_empty() { self.hold_on_host(pin, kind).await } else { self.install(pin).await };
            held.push(toolchain?);
        }
        Ok(ToolchainSet::new(held))
    }

    async fn hold_on_host(&self, pin: &PinnedToolchain, kind: &str) -> Result<HeldToolchain, ToolchainError> {
        if let Some(found) = self.host.compatible(pin, kind).await {
            return Ok(found.hold(pin.clone()));
        }
        self.replace_pin(pin).await.map_err(|error| match error {
            ToolchainError::Unavailable(_) => error,
            ToolchainError::Unmet(_) => ToolchainError::Unmet(format!(
                "This version was built with the host's {} {}, which this node lacks. Deploy it again with --no-cache, \
                 or ask the operator to install that on every node.",
                facts(pin.tool).title,
                pin.version
            )),
        })
    }

    async fn install(&self, pin: &PinnedToolchain) -> Result<HeldToolchain, ToolchainError> {
        let failure = |reason: &str| format!("Cannot install {}: {reason}.", title_of(pin));
        if !self.sandboxed {
            return Err(ToolchainError::Unmet(failure("it needs the sandbox, which --unsafe-no-sandbox disables")));
        }
        store::check_pin(pin).map_err(|reason| ToolchainError::Unmet(failure(&reason)))?;
        match self.installer.ensure(pin).await {
            Ok(installation) => Ok(HeldToolchain::downloaded(pin.clone(), installation)),
            Err(reason) => Err(ToolchainError::Unavailable(failure(&reason))),
        }
    }

    /// Whether the host has everything that builds need of `tool`.
    pub fn on_host(&self, tool: Tool) -> bool {
        self.host.of(tool).any(|found| found.lacks.is_none())
    }

    pub fn can_download(&self, tool: Tool) -> bool {
        self.channel.is_some() && facts(tool).package.is_some()
    }

    /// Why no build can get any version of `tool`, and the remedy.
    pub(crate) fn obstacle(&self, tool: Tool) -> Option<String> {
        let is_obtainable = self.host.of(tool).next().is_some()
            || self.can_download(tool)
            || self.store.installations().iter().any(|installation| installation.pin.tool == tool)
            || self.store.in_use().iter().any(|pin| pin.tool == tool && !pin.packages.is_empty());
        (!is_obtainable).then(|| format!("The node has no {}. {}", facts(tool).title, self.advice(tool)))
    }

    /// A sentence that says how this node can get `tool`.
    pub fn advice(&self, tool: Tool) -> String {
        let facts = facts(tool);
        let alternative = match facts.package {
            Some(_) if self.channel.is_some() || !self.sandboxed => "",
            Some(_) => ", or set toolchains.download = true",
            None => ", or enable [images]",
        };
        format!("The operator can install {} ({}) and restart the node{alternative}.", facts.title, facts.install)
    }

    pub fn is_installed(&self, pin: &PinnedToolchain) -> bool {
        self.store.get(&store::id_of(pin)).is_some()
    }

    pub fn packages(&self) -> &PackageStore {
        &self.store.packages
    }

    /// Gets the files of `packages` from the cluster or the channel, without installing them.
    ///
    /// # Errors
    /// If any is still missing.
    #[boxed]
    pub async fn fetch_packages(&self, packages: &[CondaPackage]) -> Result<(), ToolchainError> {
        packages.iter().try_for_each(packages::check).map_err(ToolchainError::Unmet)?;
        self.installer.fetch(packages).await.map_err(ToolchainError::Unavailable)
    }

    pub fn set_peers(&self, peers: Arc<dyn PackageSource>) {
        self.installer.set_peers(peers);
    }

    /// Removes what has been unused for `keep_unused`. `in_use` are the toolchains of all kept versions.
    #[boxed]
    pub async fn collect(&self, in_use: &[PinnedToolchain]) {
        self.store.set_in_use(in_use);
        self.installer.collect(self.store.keep_unused).await;
    }

    /// Like [`Self::collect`], with `grace` in place of `keep_unused`.
    #[boxed]
    pub async fn remove_unused(&self, grace: Duration) {
        self.installer.collect(grace).await;
    }

    pub(crate) fn set_requester(&self, requester: SpaceRequester) {
        self.installer.requester.get_or_init(|| requester);
    }

    /// Of the installations and their package files. Blocks.
    pub fn used_bytes(&self) -> u64 {
        self.store.used_bytes()
    }

    pub fn warnings(&self) -> Vec<String> {
        [self.host.problems.clone(), self.replacements.failures()].concat()
    }

    /// Ends the running workers.
    pub fn stop(&self) {
        self.installer.stop();
    }
}

/// Runs file operations on the blocking pool.
async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, String> {
    task::blocking(work).await.map_err(io::Error::other).flatten().map_err(|error| error.to_string())
}
