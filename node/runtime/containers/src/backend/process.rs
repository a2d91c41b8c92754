//! The process back end. A container is a sandboxed interpreter running a launcher, or a compiled executable behind
//! `whisp launch-exec`. It serves the standard action-proxy contract on an inherited socket, so it has no path or port
//! that another container could reach.
//!
//! | file | contents |
//! | --- | --- |
//! | `process/cache.rs`, `process/job.rs` | a bounded disk cache, and the sandboxed programs that fill it |
//! | `process/disk_stores.rs` | the caches, toolchains and scratch disks, for the node's reclaimer |
//! | `process/code.rs` | unpacked archives, and dependencies that are installed at the first start |
//! | `process/large_files.rs` | the cached large files, which the Docker back end uses too |
//! | `process/builds.rs` | installing and compiling at deployment |
//! | `process/built.rs` | the toolchains and the dependency layer of a built version's container |
//! | `process/host_folders.rs` | the host's directories that namespaces may read |
//! | `process/images.rs` | OCI images, which replace the launchers and the host's interpreters |
//! | `process/action.rs`, `process/container.rs` | creating an action's container, and using it |
//! | `process/fork_server.rs`, `process/fork_container.rs` | forking a function's template, and using a fork |
//! | `process/kind_runtime.rs` | the interpreter and the variables of a kind |
//! | `process/app.rs` | the container of an app |
//! | `process/files.rs`, `process/launch.rs`, `process/launcher_command.rs` | the launchers and how they are started |
//! | `process/launcher_socket.rs` | the socket to its launcher |
//! | `process/modules.rs` | the state clients and `/node_modules` |
//! | `process/output.rs` | its stdout and stderr pipes |
//! | `process/zygotes.rs` | fork servers, one per Python version |
//! | `runtimes.rs`, `interpreters.rs` | interpreters and stock libraries |

mod action;
mod app;
pub mod builds;
mod built;
mod cache;
mod code;
mod container;
pub mod disk_stores;
mod files;
mod fork_container;
mod fork_server;
pub mod host_folders;
pub mod images;
mod job;
mod kind_runtime;
pub(super) mod large_files;
mod launch;
mod launcher_command;
mod launcher_socket;
mod modules;
mod output;
mod supervision;
mod zygotes;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use protocol::ByteSize;
use whisp_base::task::{self, boxed};
use whisp_jobs::Registries;
use whisp_sandbox::{DiskOptions, NetworkOptions, SandboxConfig, SandboxError, SandboxHost, SandboxSpec};

use self::{
    builds::{BuildOptions, Builder},
    built::Stores,
    code::{CodeCache, Jobs, Spool},
    files::Files,
    host_folders::{HostFolderOptions, HostFolders},
    images::{ImageOptions, Images},
    large_files::LargeFiles,
    launcher_socket::SocketDir,
    zygotes::Zygotes,
};
use super::{
    Backend, Container, ContainerRequest, ContainerSpec, CreateError, PrefetchOutcome, PrefetchRequest,
    interpreters::{Interpreter, Language},
    runtimes::{RuntimeOptions, Runtimes},
    toolchains::{ToolchainOptions, Toolchains},
    uploaded,
};
use crate::{built::has_own_runtime, disk_space::DiskLevels};

const DEFAULT_SCRATCH: ByteSize = ByteSize::mib(512);

/// Settings of the process back end beyond those in [`ProcessConfig`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ProcessOptions {
    /// `[images]`, whose limits apply to uploaded images even if it is not enabled.
    pub image_settings: images::ImageSettings,
    pub network: NetworkOptions,
    pub runtimes: RuntimeOptions,
    /// Disk space for unpacked archives and installed requirements. Default 16 GB.
    pub code_cache: Option<ByteSize>,
    /// Disk space for each container's files. Zero keeps them in memory. Default 512 MB, or less on a small disk.
    pub scratch: Option<ByteSize>,
    /// The memory for all containers.
    pub memory: Option<ByteSize>,
    /// The package index for `requirements.txt`. Default: pip's.
    pub pip_index_url: Option<String>,
    /// The registry for `package.json`. Default: npm's.
    pub npm_registry_url: Option<String>,
    pub go_proxy_url: Option<String>,
    pub maven_repository_url: Option<String>,
    pub cargo_index_url: Option<String>,
    pub builds: BuildOptions,
    pub toolchains: ToolchainOptions,
    pub host_folders: HostFolderOptions,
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
    /// Allow concurrent activations in Node.js containers that are created with [`super::ALLOW_CONCURRENT`].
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
    toolchains: Arc<Toolchains>,
    host_folders: Arc<HostFolders>,
    /// `None` without a sandbox.
    code: Option<Arc<CodeCache>>,
    /// `None` without a sandbox.
    builder: Option<Arc<Builder>>,
    large_files: LargeFiles,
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

/// The kinds whose actions can be executables.
fn compiled_kinds() -> impl Iterator<Item = &'static str> {
    crate::kinds::buildable::kinds_of(protocol::toolchain::Tool::Go).iter().copied().chain([
        "rust:1.34",
        "swift:5.3",
        "swift:5.7",
    ])
}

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
        let levels = DiskLevels::new(options.min_free_disk.map_or(0, ByteSize::bytes));
        let (reserve, start_reserve) = (ByteSize(levels.caches), ByteSize(levels.writes));
        let toolchains = Toolchains::open(options.toolchains, &config, &runtimes, reserve).map_err(failed)?;
        config.sandbox.read_only.extend(toolchains.read_only());
        let host_folders = HostFolders::open(options.host_folders, &config.sandbox.read_only)
            .map_err(|source| SandboxError::Step { step: "check the host's folders".to_owned(), source })?;
        let large_files = LargeFiles::open(&config.state_dir, options.code_cache, start_reserve).map_err(failed)?;
        let size = Some(options.scratch.unwrap_or(DEFAULT_SCRATCH)).filter(|size| size.bytes() > 0);
        let disks = size.map(|size| DiskOptions {
            size,
            reserve,
            memory: options.memory,
            is_expected: options.scratch.is_some(),
        });
        let host = SandboxHost::start_with_disks(config.sandbox, options.network, disks).await?;
        if let Some(scratch_space) = host.scratch_space() {
            tracing::info!("{scratch_space}");
        }
        let inside = |name| host.visible(&files.path(name));
        let launchers = Launchers {
            node: inside("launcher.js"),
            python: inside("launcher.py"),
            program: host.visible(&files.program),
        };
        let registries = Registries {
            npm: options.npm_registry_url,
            pip: options.pip_index_url,
            go: options.go_proxy_url,
            maven: options.maven_repository_url,
            cargo: options.cargo_index_url,
        };
        let spool = Spool { directory: config.state_dir.clone(), reserve, start_reserve };
        let jobs = Jobs::new(
            Arc::clone(&host),
            &launchers.program,
            registries,
            Arc::clone(&toolchains),
            spool,
            large_files.clone(),
            options.builds,
        );
        let jobs = Arc::new(jobs);
        let open_caches = || -> io::Result<_> {
            let code = CodeCache::new(&config.state_dir, start_reserve, Arc::clone(&jobs));
            let installations = config.state_dir.join("installations");
            let builder = Builder::open(&installations, reserve, jobs, options.builds)?;
            Ok((Arc::new(code), Arc::new(builder)))
        };
        let (code, builder) = match sandboxed.then(open_caches).transpose() {
            Ok(opened) => opened.unzip(),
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
            toolchains,
            host_folders,
            code,
            builder,
            large_files,
            images: None,
            reserve: start_reserve,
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

    fn stores(&self) -> Stores {
        Stores {
            host_folders: Arc::clone(&self.host_folders),
            toolchains: Arc::clone(&self.toolchains),
            code: self.code.clone(),
            large_files: self.large_files.clone(),
        }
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

#[boxed]
impl Backend for ProcessBackend {
    fn name(&self) -> &'static str {
        "process"
    }

    fn kinds(&self) -> Vec<String> {
        let on_host = self.runtimes.available_kinds().into_iter().chain(compiled_kinds().map(str::to_owned));
        let in_images = self.images.iter().flat_map(|images| images.kinds()).map(str::to_owned);
        let on_host = on_host.filter(|kind| self.images_for(kind, None).is_none());
        on_host.chain(in_images).chain(["blackbox".to_owned()]).collect()
    }

    fn executables_only(&self) -> Vec<String> {
        compiled_kinds().filter(|kind| self.images_for(kind, None).is_none()).map(str::to_owned).collect()
    }

    fn images(&self) -> Option<&Images> {
        self.images.as_ref().filter(|images| images.uses_registries())
    }

    fn image_source(&self) -> Option<&uploaded::ImageSource> {
        self.images.as_ref().map(Images::source)
    }

    async fn prefetch_image(&self, image: uploaded::UploadedImage) -> Result<PrefetchOutcome, CreateError> {
        let Some(images) = &self.images else { return Ok(PrefetchOutcome::Unneeded) };
        images.prefetch(image).await.map(|()| PrefetchOutcome::Done)
    }

    fn builder(&self) -> Result<Arc<Builder>, &'static str> {
        self.builder.clone().ok_or("builds need the sandbox, which --unsafe-no-sandbox disables")
    }

    fn toolchains(&self) -> Option<&Arc<Toolchains>> {
        Some(&self.toolchains)
    }

    fn disk_stores(&self) -> disk_stores::DiskStores {
        disk_stores::DiskStores::of(self)
    }

    fn cores(&self) -> Option<usize> {
        // Containers inherit the node's affinity and quota, which this respects.
        std::thread::available_parallelism().ok().map(usize::from)
    }

    fn can_shrink(&self) -> bool {
        self.host.limits_memory()
    }

    fn overlaps(&self, kind: &str) -> bool {
        let in_image = self.images.as_ref().is_some_and(|images| images.overlaps(kind));
        self.socket_dir.is_some() && (in_image || self.runs_on_node(kind))
    }

    fn overlaps_with_own_runtime(&self, kind: &str) -> bool {
        self.socket_dir.is_some() && action::is_nodejs(kind)
    }

    fn gateway(&self) -> Option<std::net::IpAddr> {
        self.host.gateway().map(|address| address.ip())
    }

    fn scratch_disks(&self) -> Option<Arc<super::ScratchDisks>> {
        self.host.scratch_disks()
    }

    fn scratch_space(&self) -> Option<String> {
        self.host.scratch_space()
    }

    fn warnings(&self) -> Vec<String> {
        let code = self.code.iter().flat_map(|code| code.warnings());
        let code = code.chain(self.builder.iter().filter_map(|builder| builder.warning()));
        let images = self.images.iter().flat_map(Images::warnings);
        let own = [
            self.host.warnings(),
            self.runtimes.warnings(&self.toolchains.replacements.kinds()),
            self.toolchains.warnings(),
            self.host_folders.warnings(),
        ];
        own.into_iter().flatten().chain(code).chain(images).collect()
    }

    async fn prefetch(&self, request: PrefetchRequest) -> Result<PrefetchOutcome, CreateError> {
        let (kind, image) = (&request.kind, request.image.as_deref());
        let is_pinned = request.build.as_ref().is_some_and(|build| has_own_runtime(&build.record, kind));
        let runs_on_host =
            image.is_none_or(is_skeleton) && (request.is_app || is_pinned || self.images_for(kind, image).is_none());
        if !runs_on_host {
            return Ok(PrefetchOutcome::Unneeded);
        }
        let python = self.runtimes.interpreters().get(kind).filter(|found| found.language == Language::Python);
        if let Some(python) = python.filter(|_| !request.is_app && !is_pinned) {
            self.zygotes.warm(python.clone());
        }
        self.stores().prefetch(request).await
    }

    async fn start(&self, request: ContainerRequest) -> Result<Box<dyn Container>, CreateError> {
        let spec = &request.spec;
        if self.images.is_none() && spec.uploaded_image().is_some() {
            return Err(CreateError::Developer(uploaded::NEEDS_SANDBOX.to_owned()));
        }
        if request.workload.is_app() {
            return self.create_app(&request).await;
        }
        if !request.has_own_runtime
            && let Some(images) = self.images_for(&spec.kind, spec.image.as_deref())
        {
            return images.create(&request).await;
        }
        self.create_action(&request).await
    }

    async fn shutdown(&self) {
        self.toolchains.stop();
        if let Some(builder) = &self.builder {
            builder.stop().await;
        }
        self.large_files.stop().await;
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
