//! The Docker back end. Runs OpenWhisk's runtime images, and any other image that implements the action-proxy contract,
//! on a local Docker engine with OpenWhisk's container arguments.
//!
//! | file | contents |
//! | --- | --- |
//! | `docker/engine.rs` | engine client: timeouts, version negotiation, outages |
//! | `docker/images.rs` | image resolution and pull policy |
//! | `docker/loads.rs`, `docker/unprivileged.rs` | uploaded images, and the user that runs them |
//! | `docker/credentials.rs` | registry credentials |
//! | `docker/private_images.rs` | which images users may run with those credentials |
//! | `docker/arguments.rs` | container creation arguments |
//! | `docker/extra.rs` | the operator's extra arguments |
//! | `docker/limits.rs` | the limits that the engine cannot enforce |
//! | `docker/network.rs` | the container network |
//! | `docker/firewall.rs` | blocking of metadata services and denied networks |
//! | `docker/container.rs` | one container |
//! | `docker/create_failure.rs` | the failures that another attempt can avoid |
//! | `docker/large_files.rs` | the mount of a function's large files |
//! | `docker/attach.rs` | the output of tasks and workers |
//! | `docker/logs.rs` | activation log collection |
//! | `docker/log_queue.rs` | log collection that overlaps with later activations |
//! | `docker/log_file.rs` | reader for the `local` log driver |
//! | `docker/metrics.rs` | call latencies and failures |
//! | `docker/removal.rs` | removal of containers, including orphans |

mod app;
mod arguments;
mod attach;
mod container;
mod cpu;
mod create_failure;
pub(super) mod credentials;
mod engine;
mod extra;
mod firewall;
pub(super) mod images;
mod large_files;
mod limits;
pub(super) mod loads;
mod log_file;
mod log_queue;
mod logs;
mod memory;
mod metrics;
mod network;
pub(super) mod private_images;
mod removal;
mod unprivileged;

use std::{
    collections::HashMap,
    io,
    net::IpAddr,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use bollard::{models::ContainerCreateBody, query_parameters::CreateContainerOptionsBuilder};
use protocol::{ByteSize, messages};
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use whisp_base::task::boxed;
use whisp_sandbox::{Access, Ipv4Subnet};

use self::{
    arguments::{Common, arguments},
    attach::AttachedOutput,
    container::{DockerContainer, Parts},
    create_failure::CreateFailure,
    credentials::Credentials,
    engine::{Call, Engine},
    extra::Extra,
    firewall::Firewall,
    images::{Image, Pulls},
    limits::Needs,
    loads::Loads,
    logs::Logs,
    network::Network,
    removal::{Claim, Removal},
};
pub use self::{
    credentials::CredentialsError,
    engine::EngineError,
    extra::{ExtraArguments, ExtraError},
    images::{ImageConfig, ManagedImage},
    metrics::DockerMetrics,
};
use super::{
    Backend, Container, ContainerRequest, CreateError, PrefetchOutcome,
    process::{
        disk_stores::DiskStores,
        large_files::{LargeFiles, LinkDirectory},
    },
    uploaded::{ImageSource, UploadedImage},
};
use crate::disk_space::DiskLevels;

/// Ownership label of containers and networks. Identifies orphans of a previous run on the same data directory.
const OWNER: &str = "whisp.owner";

/// A second label, with a token from the data directory. Two volumes can have the same path and inode, and so the same
/// [`OWNER`]. Earlier releases did not set it.
const IDENTITY: &str = "whisp.identity";
const IDENTITY_FILE: &str = "docker-identity";

/// The labels that mark this node's containers and network.
#[derive(Debug, Clone)]
struct Ownership {
    owner: String,
    identity: String,
}

impl Ownership {
    fn of(data_dir: &Path) -> io::Result<Self> {
        Ok(Self { owner: owner(data_dir)?, identity: whisp_sandbox::stored_token(&data_dir.join(IDENTITY_FILE))? })
    }

    fn labels(&self) -> HashMap<String, String> {
        HashMap::from([(OWNER.to_owned(), self.owner.clone()), (IDENTITY.to_owned(), self.identity.clone())])
    }

    /// Whether `labels` name another node's identity.
    fn is_foreign(&self, labels: Option<&HashMap<String, String>>) -> bool {
        labels.and_then(|labels| labels.get(IDENTITY)).is_some_and(|identity| *identity != self.identity)
    }

    /// The usual name of the node's network, which operators' firewall rules rely on, and the one to use if another node
    /// has taken that.
    fn network_names(&self) -> [String; 2] {
        [self.owner.clone(), format!("{}:{}", self.owner, self.identity)]
            .map(|text| format!("whisp-{}", &hex::encode(Sha256::digest(text))[..8]))
    }
}

/// How a Docker engine runs containers for this node.
#[derive(Debug, Clone)]
pub struct DockerConfig {
    /// Path of the engine's socket.
    pub socket: String,
    /// The node's data directory, which must exist.
    pub data_dir: PathBuf,
    /// An existing network. If `None`, the node creates one.
    pub network: Option<String>,
    /// Start even if the node cannot load its firewall rules.
    pub unsafe_no_firewall: bool,
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    /// Cores divided among containers in proportion to their memory. If `None`, only CPU weights are proportional.
    pub cpus: Option<f64>,
    /// Memory of all containers together.
    pub memory: ByteSize,
    /// Arguments of `docker run` for all containers.
    pub extra_args: ExtraArguments,
    pub images: ImageConfig,
    /// A `config.json` of a Docker client with the credentials for registries.
    pub credentials: Option<PathBuf>,
    /// The largest log limit of any action: more is never kept.
    pub log_capacity: ByteSize,
    pub metrics: DockerMetrics,
}

/// Settings beyond those in [`DockerConfig`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct DockerOptions {
    /// Port of the node's API, which the node opens to containers in the host's firewall.
    pub api_port: Option<u16>,
    /// Networks that containers must not reach, beyond link-local and metadata addresses.
    pub denied_networks: Vec<Ipv4Subnet>,
    pub access: Access,
    /// As in [`whisp_sandbox::NetworkOptions`].
    pub may_lack_nftables: bool,
    /// Default: that of the host's route to the internet, at most 1500.
    pub mtu: Option<u32>,
    /// Disk space for large files.
    pub code_cache: Option<ByteSize>,
    pub min_free_disk: Option<ByteSize>,
    /// Of an uploaded image, unpacked.
    pub max_image_size: Option<ByteSize>,
}

/// Why the back end does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("the Docker network '{name}' cannot be used: {reason}")]
    Network { name: String, reason: String },
    #[error("invalid extra Docker argument: {0}")]
    ExtraArguments(#[from] ExtraError),
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error("cannot access data directory {path}: {source}")]
    DataDir { path: PathBuf, source: io::Error },
}

/// The back end.
pub struct DockerBackend {
    shared: Arc<Shared>,
    #[allow(dead_code, reason = "held for its Drop")]
    sweeper: AbortOnDropHandle<()>,
}

struct Shared {
    engine: Engine,
    images: ImageConfig,
    pulls: Pulls,
    loads: Arc<Loads>,
    network: Network,
    firewall: Firewall,
    removal: Removal,
    common: Common,
    large_files: LargeFiles,
    log_capacity: ByteSize,
    /// Which limits the engine could not enforce when the node started.
    unenforced_limits: Option<String>,
    /// Container name prefix, unique across nodes and restarts.
    instance: String,
}

impl DockerBackend {
    /// Connects to the engine, removes orphans of a previous run, and creates the container network.
    ///
    /// # Errors
    /// If the configuration is invalid, or the engine is unavailable, unsupported or rejects a request.
    pub async fn start(config: DockerConfig) -> Result<Self, StartError> {
        Self::start_with(config, DockerOptions::default()).await
    }

    /// Like [`DockerBackend::start`], with further settings.
    ///
    /// # Errors
    /// As [`DockerBackend::start`].
    #[boxed]
    pub async fn start_with(config: DockerConfig, options: DockerOptions) -> Result<Self, StartError> {
        let inaccessible = |source| StartError::DataDir { path: config.data_dir.clone(), source };
        let ownership = Ownership::of(&config.data_dir).map_err(inaccessible)?;
        let extra = Extra::new(&config.extra_args)?;
        let credentials = match config.credentials {
            None => None,
            Some(path) => Some(Credentials::open(path).await?),
        };
        let engine = Engine::new(config.socket, Handle::current(), config.metrics);
        let version = engine.version().await?;
        tracing::info!(engine = version.engine, api = version.api, "connected to the Docker engine");
        if version.is_podman {
            return Err(engine.unsupported("it is Podman, which cannot isolate containers from each other").into());
        }
        // A rootless engine that does not answer here is recognized later, by its network.
        let info = engine.info().await;
        let mut security_options = info.iter().flat_map(|info| info.security_options.iter().flatten());
        if security_options.any(|option| option == "name=rootless") {
            return Err(engine.unsupported("it is rootless, so the node cannot reach its containers").into());
        }
        let needs = Needs { has_swap: limits::host_has_swap(), sets_cpu_quota: config.cpus.is_some() };
        let unenforced_limits = match info {
            Ok(info) => limits::unenforced(&info, needs),
            Err(error) => {
                tracing::warn!(%error, "failed to ask the Docker engine which limits it enforces");
                Some(limits::UNKNOWN.to_owned())
            }
        };
        let (removal, sweeper) = Removal::start(engine.clone(), ownership.clone()).await;
        let reserve = ByteSize(DiskLevels::new(options.min_free_disk.map_or(0, ByteSize::bytes)).writes);
        let state_dir = config.data_dir.join("containers");
        let large_files = LargeFiles::open(&state_dir, options.code_cache, reserve).map_err(inaccessible)?;
        let loads = Loads::start(engine.clone(), ownership.identity.clone(), options.max_image_size).await;
        let network = Network::start(engine.clone(), config.network, ownership.clone(), options.mtu).await?;
        let firewall = match Firewall::start(&network, options, &config.dns, config.unsafe_no_firewall).await {
            Ok(firewall) => firewall,
            Err(reason) => {
                network.remove().await?;
                return Err(StartError::Network { name: network.name().to_owned(), reason });
            }
        };
        let common = Common {
            labels: ownership.labels(),
            network: network.name().to_owned(),
            dns: config.dns,
            dns_search: config.dns_search,
            dns_options: config.dns_options,
            cpus: config.cpus,
            pool: config.memory,
            extra,
        };
        let shared = Shared {
            pulls: Pulls::new(engine.clone(), credentials),
            loads,
            engine,
            images: config.images,
            network,
            firewall,
            removal,
            common,
            large_files,
            log_capacity: config.log_capacity,
            unenforced_limits,
            instance: hex::encode(rand::random::<[u8; 4]>()),
        };
        Ok(Self { shared: Arc::new(shared), sweeper })
    }
}

impl Shared {
    /// Creates the container in a task, so that it is still dropped and removed if the caller is cancelled. An
    /// `entrypoint` replaces the image's own command.
    async fn create_detached(
        self: Arc<Self>,
        request: ContainerRequest,
        entrypoint: Option<Vec<String>>,
        output: Option<Arc<AttachedOutput>>,
    ) -> Result<DockerContainer, CreateFailure> {
        let created = self
            .engine
            .runtime()
            .clone()
            .spawn(async move { self.create_with_files(request, entrypoint, output.as_deref()).await });
        created.await.unwrap_or_else(|aborted| Err(CreateError::Platform(aborted.to_string()).into()))
    }

    async fn create(
        &self,
        request: ContainerRequest,
        entrypoint: Option<Vec<String>>,
        output: Option<&AttachedOutput>,
        links: Option<&LinkDirectory>,
    ) -> Result<DockerContainer, CreateFailure> {
        let ContainerRequest { mut spec, workload, .. } = request;
        let (image, _held) = self.image_of(&spec).await?;
        self.images.shared.admit(&image, self.pulls.credentials()).await?;
        let pulled = if image.always_pulled { self.pulls.pull(&image.name).await } else { Ok(()) };
        match &pulled {
            Err(error) if !error.is_refusal() => return Err(CreateError::Platform(error.to_string()).into()),
            Err(error) if image.must_be_pulled() => {
                tracing::info!(image = image.name, %error, "failed to pull image");
                return Err(CreateError::Developer(messages::image_pull_error(&image.name)).into());
            }
            Err(error) => {
                tracing::info!(image = image.name, %error, "failed to pull image; trying a local copy");
                self.loads.check_local_copy(&image.name).await?;
            }
            Ok(()) => {}
        }
        let port = if workload.is_app() { self.choose_port(&mut spec, &image).await? } else { None };
        let name = format!("wsk{}_{}", self.instance, spec.name.strip_prefix("wsk").unwrap_or(&spec.name));
        let claim = self.removal.claim(name);
        let mut body = arguments(&self.common, &spec, &image.name);
        body.entrypoint = entrypoint;
        if image.is_uploaded() {
            unprivileged::confine(&mut body);
        }
        if let Some(links) = links {
            large_files::mount(links, &mut body);
        }
        let (claim, error) = match self.create_and_start(&body, &image, claim.name(), output).await {
            Ok(()) => match DockerContainer::new(self.parts(claim, &image)).await {
                Ok(mut container) => {
                    container.port = port.unwrap_or(container.port);
                    return Ok(cpu::with_meter(container, &body));
                }
                Err(failed) => failed,
            },
            Err(error) => (claim, error),
        };
        // The caller logs platform errors. Errors of user images are logged here because the user's message omits
        // details.
        if image.is_user_image {
            tracing::info!(
                container = claim.name(),
                image = image.name,
                %error,
                "failed to create container"
            );
        }
        if error.is_refusal() {
            claim.remove().await
        } else {
            claim.remove_in_doubt().await
        }
        Err(if body.entrypoint.is_some() && error.lacks_command() {
            CreateFailure::ProgramNotFound
        } else if error.is_refusal() && pulled.is_err() {
            // The pull failed, and so did the fallback to a local copy.
            CreateError::Developer(messages::image_pull_error(&image.name)).into()
        } else if image.is_user_image && error.lacks_command() {
            CreateError::Developer(messages::executable_not_found(&image.name)).into()
        } else if error.lacks_bind_source() {
            CreateFailure::UnknownBindSource(error)
        } else {
            CreateError::Platform(error.to_string()).into()
        })
    }

    async fn create_and_start(
        &self,
        body: &ContainerCreateBody,
        image: &Image,
        name: &str,
        output: Option<&AttachedOutput>,
    ) -> Result<(), EngineError> {
        match self.create_container(body.clone(), name).await {
            // Like `docker run`, pull a missing image once, whatever the pull policy.
            Err(error) if error.is_not_found() && !image.always_pulled => {
                self.pulls.pull(&image.name).await?;
                self.create_container(body.clone(), name).await?;
            }
            created => created?,
        }
        if image.is_uploaded() {
            unprivileged::chown_root(&self.engine, body, name).await?;
        }
        match self.start_container(name, output).await {
            Err(error) if error.is_not_found() => {
                self.network.repair().await?;
                self.start_container(name, output).await
            }
            started => started,
        }
    }

    async fn create_container(&self, body: ContainerCreateBody, name: &str) -> Result<(), EngineError> {
        let options = CreateContainerOptionsBuilder::new().name(name).build();
        let created = self
            .engine
            .call(Call::Create, |docker| async move { docker.create_container(Some(options), body).await.map(drop) });
        created.await
    }

    async fn start_container(&self, name: &str, output: Option<&AttachedOutput>) -> Result<(), EngineError> {
        if let Some(output) = output {
            output.attach(&self.engine, name).await?;
        }
        let name = name.to_owned();
        let started = self.engine.call(Call::Start, |docker| async move { docker.start_container(&name, None).await });
        started.await
    }

    fn parts(&self, claim: Claim, image: &Image) -> Parts {
        Parts {
            engine: self.engine.clone(),
            network: self.network.name().to_owned(),
            logs: Logs::new(self.engine.clone(), claim.name().to_owned(), self.log_capacity),
            claim,
            sentinelled: image.sentinelled,
            is_user_image: image.is_user_image,
        }
    }
}

#[boxed]
impl Backend for DockerBackend {
    fn name(&self) -> &'static str {
        "docker"
    }

    fn cores(&self) -> Option<usize> {
        cpu::cores(&self.shared.common)
    }

    fn disk_stores(&self) -> DiskStores {
        DiskStores::of_docker(&self.shared.large_files, &self.shared.loads)
    }

    fn image_source(&self) -> Option<&ImageSource> {
        Some(self.shared.loads.source())
    }

    async fn prefetch_image(&self, image: UploadedImage) -> Result<PrefetchOutcome, CreateError> {
        self.shared.loads.load(image).await.map(|_| PrefetchOutcome::Done)
    }

    fn can_shrink(&self) -> bool {
        true
    }

    /// Among OpenWhisk's runtimes only Node.js accepts concurrent activations. Blackbox images are trusted to.
    fn overlaps(&self, kind: &str) -> bool {
        kind == "blackbox" || kind.starts_with("nodejs:")
    }

    fn overlaps_with_own_runtime(&self, _kind: &str) -> bool {
        false
    }

    fn kinds(&self) -> Vec<String> {
        self.shared.images.managed.keys().cloned().chain(["blackbox".to_owned()]).collect()
    }

    fn gateway(&self) -> Option<IpAddr> {
        self.shared.network.gateway()
    }

    fn warnings(&self) -> Vec<String> {
        let limits = Vec::from_iter(self.shared.unenforced_limits.as_deref().map(limits::warning));
        [limits, self.shared.network.warnings(), self.shared.firewall.warnings()].concat()
    }

    fn unenforced_limits(&self) -> Option<String> {
        self.shared.unenforced_limits.clone()
    }

    async fn start(&self, request: ContainerRequest) -> Result<Box<dyn Container>, CreateError> {
        let shared = Arc::clone(&self.shared);
        if request.workload.is_app() {
            // A load must not count against the app's time to start.
            if let Some(image) = request.spec.uploaded_image() {
                shared.loads.load(image).await?;
            }
            return app::create(shared, request);
        }
        // The kind's image has another runtime than the one that the version was built for.
        if request.has_own_runtime && request.spec.image.is_none() {
            return Err(images::unavailable_kind(&request.spec.kind));
        }
        Ok(Box::new(shared.create_detached(request, None, None).await?))
    }

    async fn shutdown(&self) {
        self.shared.large_files.stop().await;
        self.shared.removal.end().await;
        self.shared.loads.stop().await;
        match self.shared.network.remove().await {
            Ok(()) => self.shared.firewall.stop().await,
            // Containers may still be running, so their firewall rules stay.
            Err(error) => tracing::warn!(
                %error,
                "failed to remove the Docker network; the next start will reuse it"
            ),
        }
    }
}

/// The ownership label value for `data_dir`. The inode distinguishes equal paths in different mount namespaces that
/// share an engine, and a copied data directory from its original.
fn owner(data_dir: &Path) -> io::Result<String> {
    let path = data_dir.canonicalize()?;
    Ok(format!("{}:{}", path.metadata()?.ino(), path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_a_data_directory_owns_nothing_of_the_original() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        assert_eq!(owner(one.path()).unwrap(), owner(&one.path().join(".")).unwrap());
        assert_ne!(owner(one.path()).unwrap(), owner(other.path()).unwrap());
        assert!(owner(&one.path().join("missing")).is_err());
    }
}
