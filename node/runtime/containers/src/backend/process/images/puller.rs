//! The steps of a pull: asks a registry about an image, and streams its layers into a sandboxed unpacker.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bollard::auth::DockerCredentials;
use protocol::ByteSize;
use rustix::pipe::PipeFlags;
use tokio::{io::AsyncWriteExt, net::unix::pipe, sync::Semaphore, time::timeout};
use whisp_egress::Egress;
use whisp_images::{Access, Auth, Manifest, PullError, Reference, RunConfig, Session, unpack};
use whisp_sandbox::{CODE_DIR, CodeMount, SandboxHost, SandboxSpec};

use super::{ImageOptions, ImageSettings, metrics::PullMetrics};
use crate::backend::{
    docker::credentials::Credentials,
    process::{
        cache::FillError,
        job::{Exit, Job, null},
    },
    uploaded::{self, ImageSource, UploadedImage},
};

/// Lookups have their own permits, so that downloads do not delay the start of a cached image.
const CONCURRENT_LOOKUPS: usize = 16;
const CONCURRENT_DOWNLOADS: usize = 3;

/// For a lookup, including the wait for a permit.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);

const UNPACK_MEMORY: ByteSize = ByteSize::mib(512);

/// Where an image's layers come from.
#[derive(Clone, Copy)]
pub(super) enum Layers<'a> {
    Registry(&'a Reference, &'a Manifest),
    /// With the digests that the unpacker verifies.
    Uploaded(&'a UploadedImage, &'a [String]),
}

pub(super) struct Puller {
    settings: ImageSettings,
    pub credentials: Option<Credentials>,
    egress: Egress,
    host: Arc<SandboxHost>,
    /// The path of `whisp` inside sandboxes.
    program: String,
    lookup_permits: Semaphore,
    download_permits: Semaphore,
    next_id: AtomicU64,
    pub source: ImageSource,
    pub metrics: PullMetrics,
}

impl Puller {
    pub async fn new(options: &ImageOptions, host: Arc<SandboxHost>, program: &Path) -> io::Result<Self> {
        let credentials = match options.credentials.clone() {
            Some(path) => Some(Credentials::open(path).await.map_err(io::Error::other)?),
            None => None,
        };
        Ok(Self {
            settings: options.settings.clone(),
            credentials,
            egress: options.egress.clone(),
            host,
            program: program.to_string_lossy().into_owned(),
            lookup_permits: Semaphore::new(CONCURRENT_LOOKUPS),
            download_permits: Semaphore::new(CONCURRENT_DOWNLOADS),
            next_id: AtomicU64::new(0),
            source: ImageSource::default(),
            metrics: PullMetrics::new(),
        })
    }

    /// See [`Session::current_digest`].
    pub async fn current_digest(&self, reference: &Reference) -> Result<String, PullError> {
        self.look_up(async { self.session(reference).await?.current_digest().await }).await
    }

    /// Downloads and verifies everything but the layers.
    pub async fn describe(&self, reference: &Reference) -> Result<(Manifest, RunConfig), PullError> {
        let described = self.look_up(async {
            let mut session = self.session(reference).await?;
            let manifest = session.manifest().await?;
            let config = session.config(&manifest).await?;
            Ok((manifest, config))
        });
        let (manifest, config) = described.await?;
        if manifest.download_bytes() > self.settings.max_size.bytes() {
            let limit = self.settings.max_size.as_mib();
            return Err(PullError::Image(format!("the image's layers exceed {limit} MB (images.max_size)")));
        }
        Ok((manifest, config))
    }

    /// Fills the empty directory `into` with the image's files.
    pub async fn download(&self, layers: Layers<'_>, volumes: Vec<String>, into: PathBuf) -> Result<(), FillError> {
        let download = async {
            let _permit = self.download_permits.acquire().await.map_err(FillError::failed)?;
            let began = Instant::now();
            self.unpack(layers, volumes, into).await?;
            self.metrics.download_seconds.observe(began.elapsed().as_secs_f64());
            Ok(())
        };
        let limit = self.settings.pull_timeout;
        timeout(limit, download).await.unwrap_or_else(|_| {
            let seconds = limit.as_secs_f64();
            Err(FillError::Unavailable(format!("the download took more than {seconds} s (images.pull_timeout)")))
        })
    }

    async fn unpack(&self, layers: Layers<'_>, volumes: Vec<String>, into: PathBuf) -> Result<(), FillError> {
        let name = format!("unpack_image_{}", self.next_id.fetch_add(1, Ordering::Relaxed));
        let spec = SandboxSpec { name, memory: UNPACK_MEMORY, cpu_shares: None };
        let mut sandbox = self.host.create(spec).await.map_err(FillError::failed)?;
        sandbox.mount_code(CodeMount::Writable(into)).await.map_err(FillError::failed)?;
        let (stdin, unpacker) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC).map_err(FillError::failed)?;
        let unpacker = pipe::Sender::from_owned_fd(unpacker).map_err(FillError::failed)?;
        let max_bytes = self.settings.max_size.bytes().to_string();
        let mut argv = [self.program.as_str(), unpack::COMMAND, CODE_DIR, &max_bytes].map(str::to_owned).to_vec();
        if let Layers::Uploaded(_, digests) = layers {
            argv.extend_from_slice(digests);
        }
        argv.extend(volumes);
        let job = Job { argv, env: Vec::new(), stdin, result: null()?, timeout: self.settings.pull_timeout };
        let (sent, exit) = tokio::join!(self.send(layers, unpacker), job.run(sandbox));
        match (sent?, exit?) {
            (true, Exit { code: Some(0), .. }) => Ok(()),
            (_, Exit { code: Some(code), output }) if code == i32::from(unpack::EXIT_DISK_ERROR) => {
                Err(FillError::Failed(output))
            }
            (_, Exit { output, .. }) => Err(FillError::Refused(output)),
        }
    }

    /// Returns whether the `unpacker` has taken everything.
    async fn send(&self, layers: Layers<'_>, unpacker: pipe::Sender) -> Result<bool, PullError> {
        match layers {
            Layers::Registry(reference, manifest) => {
                let count = |bytes: usize| {
                    self.metrics.downloaded_bytes.inc_by(bytes as u64);
                };
                self.session(reference).await?.send_layers(manifest, unpacker, count).await
            }
            Layers::Uploaded(image, _) => self.send_uploaded(image, unpacker).await,
        }
    }

    async fn send_uploaded(&self, image: &UploadedImage, mut unpacker: pipe::Sender) -> Result<bool, PullError> {
        for layer in &image.layers {
            if unpacker.write_u64(layer.size).await.is_err() {
                return Ok(false);
            }
            for chunk in uploaded::chunks(layer) {
                let bytes = self.source.read(chunk).await?;
                if unpacker.write_all(&bytes).await.is_err() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    async fn look_up<T>(&self, lookup: impl Future<Output = Result<T, PullError>>) -> Result<T, PullError> {
        let permitted = async {
            let _permit = self.lookup_permits.acquire().await.map_err(|error| PullError::Node(error.to_string()))?;
            lookup.await
        };
        timeout(LOOKUP_TIMEOUT, permitted).await.unwrap_or_else(|_| {
            Err(PullError::Image(format!("the registry did not answer within {} s", LOOKUP_TIMEOUT.as_secs())))
        })
    }

    /// Starts a worker that knows the credentials of this registry, and of no other.
    async fn session(&self, reference: &Reference) -> Result<Session, PullError> {
        let found = match &self.credentials {
            Some(file) => file.of(&reference.to_string()).await.map_err(|error| PullError::Node(error.to_string()))?,
            None => None,
        };
        let auth = match found {
            Some(DockerCredentials { registrytoken: Some(token), .. }) => Auth::Bearer(token),
            Some(DockerCredentials { username: Some(user), password: Some(password), .. }) => {
                Auth::Basic { user, password }
            }
            _ => Auth::Anonymous,
        };
        let plain_http = self.settings.insecure_registries.iter().any(|listed| listed == reference.registry());
        let access = Access { auth, plain_http, authorities: self.settings.authorities.clone() };
        Session::open(&self.egress, reference, access).await
    }
}

impl From<PullError> for FillError {
    fn from(error: PullError) -> Self {
        match error {
            PullError::Image(cause) => Self::Unavailable(cause),
            PullError::Node(cause) => Self::Failed(cause),
        }
    }
}
