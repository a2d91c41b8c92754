//! The process back end. A container is a sandboxed interpreter running a launcher, or a compiled executable behind
//! `whisp launch-exec`. It serves the standard action-proxy contract on an inherited socket, so it has no path or port
//! that another container could reach.
//!
//! | file | contents |
//! | --- | --- |
//! | `process/cache.rs`, `process/job.rs` | a bounded disk cache, and the sandboxed programs that fill it |
//! | `process/code.rs` | unpacked archives, and dependencies that are installed at the first start |
//! | `process/builds.rs` | installing and compiling at deployment |
//! | `process/images.rs` | OCI images, which replace the launchers and the host's interpreters |
//! | `process/container.rs`, `process/app.rs` | one container of an action, and of an app |
//! | `process/files.rs`, `process/launch.rs` | the launchers and how they are started |
//! | `process/launcher_socket.rs` | the socket to its launcher |
//! | `process/modules.rs` | the state clients and `/node_modules` |
//! | `process/output.rs` | its stdout and stderr pipes |
//! | `process/zygotes.rs` | fork servers, one per Python version |
//! | `runtimes.rs`, `interpreters.rs` | interpreters and stock libraries |

mod app;
#[doc(hidden)]
pub mod builds;
mod cache;
mod code;
mod container;
mod files;
pub mod images;
mod job;
mod launch;
mod launcher_socket;
mod modules;
mod output;
mod zygotes;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::Arc,
};

use async_trait::async_trait;
use protocol::ByteSize;
use whisp_base::task::{self, boxed};
use whisp_sandbox::{DiskOptions, NetworkOptions, Payload, SandboxConfig, SandboxError, SandboxHost, SandboxSpec};

use self::{
    builds::{BuildOptions, Builder},
    code::{CodeCache, Jobs, Launcher, Registries},
    container::ProcessContainer,
    files::Files,
    images::{ImageOptions, Images},
    launcher_socket::{LauncherSocket, SocketDir},
    output::Output,
    zygotes::Zygotes,
};
use super::{
    ALLOW_CONCURRENT, Backend, Container, ContainerSpec, CreateError,
    interpreters::{Interpreter, Language},
    runtimes::{RuntimeOptions, Runtimes},
};
use crate::runtime::zygote::PYTHON_OPTIONS;

const LOG_TARGET: &str = "node::containers::backend::process";

const DEFAULT_CODE_CACHE: ByteSize = ByteSize::mib(4096);

const DEFAULT_SCRATCH: ByteSize = ByteSize::mib(512);

/// Free disk space that the caches leave above the level at which the node refuses writes.
const DISK_MARGIN: ByteSize = ByteSize::mib(256);

/// Settings of the process back end beyond those in [`ProcessConfig`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ProcessOptions {
    pub network: NetworkOptions,
    pub runtimes: RuntimeOptions,
    /// Disk space for unpacked archives and installed requirements. Default 4 GB.
    pub code_cache: Option<ByteSize>,
    /// Disk space for each container's files. Zero keeps them in memory. Default 512 MB, where the host allows it.
    #[doc(hidden)]
    pub scratch: Option<ByteSize>,
    /// The memory for all containers. Without it, paused containers keep their scratch space reserved.
    #[doc(hidden)]
    pub memory: Option<ByteSize>,
    /// The package index for `requirements.txt`. Default: pip's.
    pub pip_index_url: Option<String>,
    /// The registry for `package.json`. Default: npm's.
    pub npm_registry_url: Option<String>,
    #[doc(hidden)]
    pub builds: BuildOptions,
    /// Free disk space below which the node refuses writes.
    pub min_free_disk: Option<ByteSize>,
    /// Lets Node.js actions open an inspector on loopback, as `launchers/inspect.js` describes. For development only.
    pub inspect: bool,
}

/// Settings of the process back end.
#[derive(Debug, Clone)]
pub struct ProcessConfig {
    pub sandbox: SandboxConfig,
    /// The node's own folder for launchers, inside its data directory.
    pub state_dir: PathBuf,
    /// The `whisp` binary, for what runs inside containers.
    pub program: PathBuf,
    /// Where interpreters are looked for, in the form of `PATH`.
    pub search_path: OsString,
    /// The folder of pyenv, if it is in use.
    pub pyenv_root: Option<PathBuf>,
    /// The largest log limit of any action: more is never kept.
    pub log_capacity: ByteSize,
    /// Allow concurrent activations in Node.js containers that are created with [`ALLOW_CONCURRENT`].
    pub overlap: bool,
    /// Start the zygote of the default Python with the node; others start when they are first needed.
    pub warm_zygote: bool,
}

impl ProcessConfig {
    /// The defaults of a node whose data directory contains `state_dir`, in this process's environment.
    ///
    /// # Errors
    /// If the path of the running binary is not known.
    pub fn from_environment(sandbox: SandboxConfig, state_dir: PathBuf) -> io::Result<Self> {
        let home = std::env::var_os("HOME").map(PathBuf::from);
        let pyenv = std::env::var_os("PYENV_ROOT").map(PathBuf::from).or_else(|| Some(home?.join(".pyenv")));
        Ok(Self {
            sandbox,
            state_dir,
            program: std::env::current_exe()?,
            search_path: std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into()),
            pyenv_root: pyenv.filter(|root| root.is_dir()),
            log_capacity: ByteSize::mib(10),
            overlap: false,
            warm_zygote: true,
        })
    }
}

/// Why the back end does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
    #[error("cannot write `{path}`: {source}")]
    Files { path: PathBuf, source: io::Error },
}

/// The back end.
pub struct ProcessBackend {
    host: Arc<SandboxHost>,
    runtimes: Runtimes,
    /// `None` without a sandbox.
    code: Option<Arc<CodeCache>>,
    /// `None` without a sandbox.
    builder: Option<Arc<Builder>>,
    images: Option<Images>,
    /// Free disk space that the caches leave to the store.
    reserve: ByteSize,
    /// Paths as they are seen inside.
    launchers: Launchers,
    zygotes: Arc<Zygotes>,
    log_capacity: ByteSize,
    /// `None`: one activation at a time.
    socket_dir: Option<SocketDir>,
    inspect: bool,
}

/// What is started inside containers.
#[derive(Debug, Clone)]
struct Launchers {
    node: PathBuf,
    python: PathBuf,
    program: PathBuf,
}

/// Kinds of OpenWhisk's manifest whose actions can be executables.
const COMPILED_KINDS: [&str; 4] = ["go:1.20", "rust:1.34", "swift:5.3", "swift:5.7"];

/// What upstream's manifest has as the default.
const UPSTREAM_PYTHON: &str = "python:3.10";

/// The only blackbox image that can be emulated, with one process per activation.
const SKELETON_IMAGE: &str = "openwhisk/dockerskeleton";

impl ProcessBackend {
    /// Finds interpreters, lays out launchers, and sets up the sandbox.
    ///
    /// # Errors
    /// If a layer of the sandbox is missing, or a file cannot be written.
    pub async fn start(config: ProcessConfig) -> Result<Self, StartError> {
        Self::start_with(config, ProcessOptions::default()).await
    }

    /// Like [`ProcessBackend::start`], with further settings.
    ///
    /// # Errors
    /// As [`ProcessBackend::start`].
    #[boxed]
    pub async fn start_with(mut config: ProcessConfig, options: ProcessOptions) -> Result<Self, StartError> {
        let failed = |source| StartError::Files { path: config.state_dir.clone(), source };
        let sandboxed = !config.sandbox.unsafe_no_sandbox;
        let (path, pyenv, wanted) = (config.search_path.clone(), config.pyenv_root.clone(), options.runtimes);
        let discover = move || Runtimes::discover(&path, pyenv.as_deref(), &wanted, sandboxed);
        let runtimes = task::blocking(discover).await.map_err(io::Error::other).flatten().map_err(failed)?;
        let files = Files::write(&config.state_dir, &config.program)?;
        if sandboxed {
            modules::link_stock_packages(&files.directory, runtimes.stock_node_packages()).map_err(failed)?;
        } else {
            modules::link_above_containers(&files.directory, &config.sandbox.state_dir).map_err(failed)?;
        }
        config.sandbox.read_only.extend(files.mounts().chain(runtimes.read_only()));
        let socket_dir = config.overlap.then(|| SocketDir::open(&config.state_dir)).transpose().map_err(failed)?;
        let reserve = ByteSize(options.min_free_disk.map_or(0, ByteSize::bytes).saturating_add(DISK_MARGIN.bytes()));
        let size = Some(options.scratch.unwrap_or(DEFAULT_SCRATCH)).filter(|size| size.bytes() > 0);
        let disks = size.map(|size| DiskOptions {
            size,
            reserve,
            memory: options.memory,
            is_expected: options.scratch.is_some(),
        });
        let host = SandboxHost::start_with_disks(config.sandbox, options.network, disks).await?;
        if let Some(scratch_space) = host.scratch_space() {
            tracing::info!(target: LOG_TARGET, "{scratch_space}");
        }
        let inside = |name| host.visible(&files.path(name));
        let launchers = Launchers {
            node: inside("launcher.js"),
            python: inside("launcher.py"),
            program: host.visible(&files.program),
        };
        let registries = Registries { npm: options.npm_registry_url, pip: options.pip_index_url };
        let jobs = Arc::new(Jobs::new(Arc::clone(&host), &launchers.program, registries));
        let by_kind = runtimes.interpreters().iter();
        let by_kind = by_kind.map(|(kind, found)| (kind.clone(), Launcher::of(found, runtimes.environment(kind))));
        let builder = sandboxed.then(|| Arc::new(Builder::new(Arc::clone(&jobs), by_kind.collect(), options.builds)));
        let open_cache = || {
            let capacity = options.code_cache.unwrap_or(DEFAULT_CODE_CACHE);
            CodeCache::open(&config.state_dir.join("code"), capacity, reserve, jobs).map(Arc::new)
        };
        let code = match sandboxed.then(open_cache).transpose() {
            Ok(code) => code,
            Err(error) => {
                host.shutdown().await;
                return Err(failed(error));
            }
        };
        let zygotes = Arc::new(Zygotes::new(files.path("zygote.py"), launchers.program.clone()));
        if let Some(python) = default_python(runtimes.interpreters()).filter(|_| config.warm_zygote) {
            zygotes.warm(python.clone());
        }
        let (log_capacity, inspect) = (config.log_capacity, options.inspect);
        Ok(Self {
            host,
            runtimes,
            code,
            builder,
            images: None,
            reserve,
            launchers,
            zygotes,
            log_capacity,
            socket_dir,
            inspect,
        })
    }

    /// Runs blackbox actions and the selected kinds in their images from now on.
    ///
    /// # Errors
    /// If the options are invalid, or this host cannot run images. The back end is then unchanged.
    #[boxed]
    pub async fn enable_images(&mut self, options: ImageOptions) -> io::Result<()> {
        let parts = images::Parts {
            host: Arc::clone(&self.host),
            program: self.launchers.program.clone(),
            interpreted: self.runtimes.interpreters().keys().cloned().collect(),
            reserve: self.reserve,
            log_capacity: self.log_capacity,
        };
        self.images = Some(Images::open(options, parts).await?);
        Ok(())
    }

    /// The images, if they run the containers of `kind` and `image`.
    fn images_for(&self, kind: &str, image: Option<&str>) -> Option<&Images> {
        self.images.as_ref().filter(|images| images.runs(kind, image))
    }

    /// The sandboxes: where containers find the API, and where the node must listen for them.
    pub fn sandboxes(&self) -> &SandboxHost {
        &self.host
    }

    fn launcher(&self, kind: &str) -> Launcher {
        let interpreter = self.runtimes.interpreters().get(kind);
        interpreter.map_or(Launcher::Executable, |found| Launcher::of(found, self.runtimes.environment(kind)))
    }

    /// What runs `spec`: program and arguments, or a zygote's interpreter.
    fn command(&self, spec: &ContainerSpec) -> Result<Start<'_>, CreateError> {
        let exec = |mode: &str| {
            let program = text(&self.launchers.program)?;
            Ok(Start::Spawn(vec![program, "launch-exec".to_owned(), mode.to_owned()]))
        };
        if spec.kind == "blackbox" {
            let image = spec.image.as_deref().unwrap_or_default();
            return if is_skeleton(image) {
                exec("skeleton")
            } else {
                Err(CreateError::Developer(format!(
                    "The image '{image}' needs Docker or the [images] setting, and this node uses neither. Without \
                     them, only '{SKELETON_IMAGE}' can run."
                )))
            };
        }
        if let Some(interpreter) = self.runtimes.interpreters().get(&spec.kind) {
            self.runtimes.check(&spec.kind)?;
            return match interpreter.language {
                Language::Python => Ok(Start::Fork(interpreter)),
                Language::Node => {
                    let mut argv = vec![text(&interpreter.program)?];
                    argv.extend(launch::node_options(spec.memory));
                    argv.extend([text(&self.launchers.node)?, text(&self.launchers.program)?]);
                    argv.extend(self.is_concurrent(spec).then(|| "listen".to_owned()));
                    Ok(Start::Spawn(argv))
                }
            };
        }
        if COMPILED_KINDS.contains(&spec.kind.as_str()) {
            return exec("loop");
        }
        Err(CreateError::Developer(format!("The kind '{}' cannot run on this node.", spec.kind)))
    }

    /// Whether the container for `spec` gets a listening socket and tags its output. Others keep the faster socket pair.
    fn is_concurrent(&self, spec: &ContainerSpec) -> bool {
        spec.env.iter().any(|(name, value)| name == ALLOW_CONCURRENT && value == "true") && self.overlaps(&spec.kind)
    }

    async fn try_create(&self, spec: &ContainerSpec) -> Result<Box<dyn Container>, Failure> {
        let start = self.command(spec)?;
        let launcher = self.launcher(&spec.kind);
        let mut sandbox = self.host.create(sandbox_spec(spec)).await.map_err(platform)?;
        let (launcher_socket, theirs) = match &self.socket_dir {
            Some(socket_dir) if self.is_concurrent(spec) => socket_dir.listener(),
            _ => LauncherSocket::pair(),
        }
        .map_err(platform)?;
        let new_output = if self.is_concurrent(spec) { Output::tagged } else { Output::new };
        let (output, writers) = new_output(self.log_capacity).map_err(platform)?;
        let stdin: OwnedFd = std::fs::File::open("/dev/null").map_err(platform)?.into();
        let may_inspect = self.inspect && matches!(launcher, Launcher::Node(_));
        let mut env = [self.runtimes.environment(&spec.kind), spec.env.clone()].concat();
        env.extend(may_inspect.then(|| (launch::MAY_INSPECT.to_owned(), "true".to_owned())));
        let payload =
            |argv| Payload { argv, env, stdin, stdout: writers.stdout, stderr: writers.stderr, connection: theirs };
        let started = match start {
            Start::Spawn(argv) => sandbox.spawn(payload(argv)).await.map_err(|error| platform(error).into()),
            Start::Fork(python) => match self.zygotes.get(python).await {
                Ok(zygote) => zygotes::fork(zygote, &mut sandbox, payload(Vec::new())).await,
                // The zygote is only an optimization, so fall back to spawning.
                Err(error) => {
                    tracing::warn!(
                        target: LOG_TARGET,
                        kind = spec.kind,
                        %error,
                        "failed to start Python zygote; spawning a new interpreter instead"
                    );
                    let mut argv = vec![text(&python.program)?];
                    argv.extend(PYTHON_OPTIONS.map(str::to_owned));
                    argv.extend([text(&self.launchers.python)?, text(&self.launchers.program)?]);
                    sandbox.spawn(payload(argv)).await.map_err(|error| platform(error).into())
                }
            },
        };
        if let Err(failure) = started {
            sandbox.destroy().await;
            return Err(failure);
        }
        let mut container =
            ProcessContainer::new(spec.name.clone(), sandbox, launcher_socket, output, launcher, self.code.clone());
        container.may_inspect = may_inspect;
        Ok(Box::new(container))
    }
}

/// Why an attempt to make a container failed.
enum Failure {
    Final(CreateError),
    /// The zygote failed and was discarded before any action code ran.
    ZygoteBroke(io::Error),
}

impl From<CreateError> for Failure {
    fn from(error: CreateError) -> Self {
        Self::Final(error)
    }
}

fn sandbox_spec(spec: &ContainerSpec) -> SandboxSpec {
    SandboxSpec {
        name: spec.name.clone(),
        memory: spec.memory,
        // In proportion to the memory, as OpenWhisk has it: 256 MB have the weight of a plain process.
        cpu_shares: Some((spec.memory.as_mib() * 4).clamp(2, 262_144) as u32),
    }
}

fn platform(error: impl std::fmt::Display) -> CreateError {
    CreateError::Platform(error.to_string())
}

enum Start<'a> {
    Spawn(Vec<String>),
    Fork(&'a Interpreter),
}

#[async_trait]
impl Backend for ProcessBackend {
    fn name(&self) -> &'static str {
        "process"
    }

    fn kinds(&self) -> Vec<String> {
        let on_host = self.runtimes.available_kinds().into_iter().chain(COMPILED_KINDS.map(str::to_owned));
        let in_images = self.images.iter().flat_map(|images| images.kinds()).map(str::to_owned);
        let on_host = on_host.filter(|kind| self.images_for(kind, None).is_none());
        on_host.chain(in_images).chain(["blackbox".to_owned()]).collect()
    }

    fn executables_only(&self) -> Vec<String> {
        COMPILED_KINDS.into_iter().filter(|kind| self.images_for(kind, None).is_none()).map(str::to_owned).collect()
    }

    fn images(&self) -> Option<&Images> {
        self.images.as_ref()
    }

    fn builder(&self) -> Result<Arc<Builder>, &'static str> {
        self.builder.clone().ok_or("builds need the sandbox, which --unsafe-no-sandbox disables")
    }

    fn can_shrink(&self) -> bool {
        self.host.limits_memory()
    }

    fn overlaps(&self, kind: &str) -> bool {
        let is_node = |interpreter: &Interpreter| interpreter.language == Language::Node;
        let in_image = self.images.as_ref().is_some_and(|images| images.overlaps(kind));
        self.socket_dir.is_some() && (in_image || self.runtimes.interpreters().get(kind).is_some_and(is_node))
    }

    fn gateway(&self) -> Option<std::net::IpAddr> {
        self.host.gateway().map(|address| address.ip())
    }

    fn scratch_space(&self) -> Option<String> {
        self.host.scratch_space()
    }

    fn warnings(&self) -> Vec<String> {
        let code = self.code.iter().flat_map(|code| code.warnings());
        let images = self.images.iter().flat_map(Images::warnings);
        self.host.warnings().into_iter().chain(self.runtimes.warnings()).chain(code).chain(images).collect()
    }

    async fn create(&self, spec: ContainerSpec) -> Result<Box<dyn Container>, CreateError> {
        if let Some(kind) = spec.kind.strip_prefix(crate::app::KIND_PREFIX) {
            return self.create_app(kind, &spec).await;
        }
        if let Some(images) = self.images_for(&spec.kind, spec.image.as_deref()) {
            return images.create(&spec).await;
        }
        match self.try_create(&spec).await {
            // The broken zygote is gone; the next attempt starts another or does without.
            Err(Failure::ZygoteBroke(_)) => self.try_create(&spec).await,
            other => other,
        }
        .map_err(|failure| match failure {
            Failure::Final(error) => error,
            Failure::ZygoteBroke(error) => platform(error),
        })
    }

    async fn shutdown(&self) {
        if let Some(code) = &self.code {
            code.stop().await;
        }
        if let Some(images) = &self.images {
            images.stop().await;
        }
        self.zygotes.stop().await;
        self.host.shutdown().await;
    }
}

/// The Python that `python:default` stands for: upstream's default where it is installed, else the newest.
fn default_python(interpreters: &BTreeMap<String, Interpreter>) -> Option<&Interpreter> {
    let minor = |python: &&Interpreter| python.kind.rsplit('.').next().and_then(|minor| minor.parse::<u32>().ok());
    interpreters.get(UPSTREAM_PYTHON).or_else(|| {
        interpreters.values().filter(|interpreter| interpreter.language == Language::Python).max_by_key(minor)
    })
}

/// True for the skeleton's image, whatever registry and tag it is asked from.
fn is_skeleton(image: &str) -> bool {
    let last = image.rfind('/').unwrap_or(0);
    let name = match image[last..].find([':', '@']) {
        Some(tag) => &image[..last + tag],
        None => image,
    };
    name == SKELETON_IMAGE || name.strip_suffix(SKELETON_IMAGE).is_some_and(|registry| registry.ends_with('/'))
}

fn text(path: &Path) -> Result<String, CreateError> {
    let text = path.to_str().ok_or_else(|| CreateError::Platform(format!("{path:?} is not UTF-8")))?;
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_skeleton_is_recognized_by_its_name() {
        for image in [
            "openwhisk/dockerskeleton",
            "openwhisk/dockerskeleton:nightly",
            "docker.io/openwhisk/dockerskeleton:1.0",
            "localhost:5000/openwhisk/dockerskeleton@sha256:00",
        ] {
            assert!(is_skeleton(image), "{image}");
        }
        for image in ["", "dockerskeleton", "xopenwhisk/dockerskeleton", "openwhisk/dockerskeleton2", "a/b:c"] {
            assert!(!is_skeleton(image), "{image}");
        }
    }
}
