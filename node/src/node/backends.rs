//! Starts the configured container backend.

use std::{io, net::SocketAddr, path::PathBuf, sync::Arc};

use prometheus_client::registry::Registry;
use protocol::ByteSize;
use tokio::runtime::Runtime;
use whisp_cluster::blobs::SharedBlobs;
use whisp_containers::{
    backend::{
        Backend, docker,
        docker::{DockerBackend, DockerConfig, DockerMetrics, DockerOptions, ImageConfig},
        process::{ProcessBackend, ProcessConfig, images::ImageOptions},
        simulated::{SimulatedBackend, SimulatedConfig},
    },
    kinds::Kinds,
    manifest::Manifest,
};
use whisp_egress::Egress;
use whisp_sandbox::SandboxConfig;

use super::{NodeError, egress, threads::on};
use crate::config::{BackendChoice, NodeConfig, backups::Place};

/// Also returns the node's workers, through which the backend pulls images.
pub(crate) async fn start(
    config: &NodeConfig,
    manifest: &Manifest,
    api_addr: SocketAddr,
    work: &Runtime,
    registry: &mut Registry,
) -> Result<(Arc<dyn Backend>, Egress), NodeError> {
    let config = &egress::with_proxy_closed(config).await?;
    let egress = egress::start(config, api_addr, work)?;
    let process = async || process_backend(config, image_options(config, manifest, &egress), api_addr, work).await;
    let mut docker = async || {
        let mut options = DockerOptions::default();
        options.api_port = Some(api_addr.port());
        options.denied_networks.clone_from(&config.containers.denied_networks);
        options.access.clone_from(&config.process.network.access);
        options.may_lack_nftables = config.process.network.may_lack_nftables;
        options.code_cache = config.process.code_cache;
        options.min_free_disk = Some(config.min_free_disk);
        options.max_image_size = Some(config.process.image_settings.max_size);
        options.mtu = config.process.network.mtu;
        let config = docker_config(config, manifest);
        let metrics = config.metrics.clone();
        let backend = on(work, DockerBackend::start_with(config, options)).await?;
        metrics.register(registry);
        Ok::<_, docker::StartError>(backend)
    };
    let backend: Arc<dyn Backend> = match config.containers.backend {
        BackendChoice::Simulated => Arc::new(SimulatedBackend::new(SimulatedConfig::default())),
        BackendChoice::Process => process().await?,
        BackendChoice::Auto if !config.process.host_folders.folders.is_empty() => process().await?,
        BackendChoice::Docker => Arc::new(docker().await?),
        BackendChoice::Auto => match docker().await {
            Ok(backend) => Arc::new(backend),
            Err(docker::StartError::Engine(error)) if !error.is_refusal() => {
                tracing::info!(%error, "Docker is unavailable; using the process backend");
                process().await?
            }
            // A reachable but misconfigured engine is an error, not a reason to fall back.
            Err(error) => return Err(error.into()),
        },
    };
    if let Some(images) = backend.images() {
        images.register_metrics(registry);
    }
    if let Some(toolchains) = backend.toolchains() {
        toolchains.register_metrics(registry);
    }
    Ok((backend, egress))
}

/// Lets `backend` read uploaded images.
pub(super) fn connect_store(backend: &dyn Backend, blobs: SharedBlobs) {
    let Some(source) = backend.image_source() else { return };
    source.connect(Arc::new(move |chunk| {
        let blobs = blobs.clone();
        Box::pin(async move {
            let read = blobs.copy_large(&chunk, Vec::<u8>::new()).await;
            read.map(bytes::Bytes::from).map_err(|error| error.to_string())
        })
    }));
}

pub(crate) fn toolchains_dir(config: &NodeConfig) -> PathBuf {
    config.data_dir.join("toolchains")
}

/// Where the node keeps the data of all namespaces.
fn private_directories(config: &NodeConfig) -> Vec<PathBuf> {
    let mut directories = vec![config.data_dir.clone()];
    if let Some(Place::Directory(backups)) = config.backups.as_ref().map(|backups| &backups.destination) {
        directories.push(backups.clone());
    }
    directories
}

async fn process_backend(
    config: &NodeConfig,
    images: Option<ImageOptions>,
    api_addr: SocketAddr,
    work: &Runtime,
) -> Result<Arc<dyn Backend>, NodeError> {
    let mut sandbox = SandboxConfig::new(config.data_dir.join("sandbox"), api_addr.port());
    sandbox.unsafe_no_sandbox = config.containers.unsafe_no_sandbox;
    sandbox.denied_networks.clone_from(&config.containers.denied_networks);
    let mut process = ProcessConfig::from_environment(sandbox, config.data_dir.join("containers"))
        .map_err(NodeError::io("cannot find the path of the whisp executable"))?;
    process.log_capacity = ByteSize::mib(config.limits.logs_mb.max.into());
    process.overlap = config.limits.concurrency.max > 1;
    // If the operator's list includes Python, its container starts the zygote.
    process.warm_zygote = config.containers.prewarm.is_none();
    let mut options = config.process.clone();
    options.min_free_disk = Some(config.min_free_disk);
    options.memory = Some(config.containers.memory);
    options.toolchains.dir = Some(toolchains_dir(config));
    options.host_folders.private = private_directories(config);
    let no_images = NodeError::io("cannot enable [images]");
    if images.is_some() && config.containers.unsafe_no_sandbox {
        return Err(no_images(io::Error::other("images need the sandbox, which --unsafe-no-sandbox disables")));
    }
    on(work, async move {
        let mut backend = ProcessBackend::start_with(process, options).await?;
        if let Some(images) = images
            && let Err(error) = backend.enable_images(images).await
        {
            backend.shutdown().await;
            return Err(no_images(error));
        }
        Ok(Arc::new(backend) as Arc<dyn Backend>)
    })
    .await
}

fn image_options(config: &NodeConfig, manifest: &Manifest, egress: &Egress) -> Option<ImageOptions> {
    let uses_registries = config.images.is_some();
    if !uses_registries && config.containers.unsafe_no_sandbox {
        return None;
    }
    let DockerConfig { images: names, credentials, .. } = docker_config(config, manifest);
    let mut options = ImageOptions::new(config.data_dir.join("images"), names, egress.clone());
    options.settings = config.images.as_ref().unwrap_or(&config.process.image_settings).clone();
    options.uses_registries = uses_registries;
    options.credentials = credentials.filter(|_| uses_registries);
    Some(options)
}

fn docker_config(config: &NodeConfig, manifest: &Manifest) -> DockerConfig {
    let docker = config.containers.docker.clone();
    DockerConfig {
        socket: docker.socket,
        data_dir: config.data_dir.clone(),
        network: docker.network,
        unsafe_no_firewall: docker.unsafe_no_firewall,
        dns: docker.dns,
        dns_search: docker.dns_search,
        dns_options: docker.dns_options,
        cpus: docker.cpus,
        memory: config.containers.memory,
        images: ImageConfig {
            runtimes_registry: docker.runtimes_registry,
            user_images_registry: docker.user_images_registry,
            local_images_prefix: docker.local_images_prefix,
            shared: docker.shared_private_images,
            ..ImageConfig::new(manifest)
        },
        extra_args: docker.extra_args,
        credentials: docker.credentials,
        log_capacity: ByteSize::mib(config.limits.logs_mb.max.into()),
        metrics: DockerMetrics::default(),
    }
}

/// Warns about kinds in a custom manifest that the backend cannot run.
pub(super) fn warn_of_missing(manifest: &Manifest, kinds: &Kinds) {
    let listed = manifest.runtimes.values().flatten().filter(|_| manifest.is_own);
    let missing: Vec<&str> =
        listed.map(|runtime| runtime.kind.as_str()).filter(|kind| kinds.resolve(kind).is_none()).collect();
    if !missing.is_empty() {
        tracing::warn!(kinds = missing.join(" "), "the runtimes manifest lists kinds that cannot run here");
    }
}
