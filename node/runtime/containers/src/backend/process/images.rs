//! Runs OCI images as the root of a sandbox, with the pull policy of the Docker back end (decision 0035).
//!
//! | file | contents |
//! | --- | --- |
//! | `images/options.rs` | settings, and which kinds run in images |
//! | `images/store.rs` | the cached images; one pull for concurrent starts |
//! | `images/records.rs` | which image a reference stood for when it was pulled |
//! | `images/puller.rs` | drives the pull worker and the unpacker of [`whisp_images`] |
//! | `images/container.rs` | one container |
//! | `images/report.rs`, `images/metrics.rs` | observability |

mod container;
mod metrics;
mod options;
mod puller;
mod records;
mod store;

use std::{collections::BTreeMap, io, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use protocol::{ByteSize, messages};
use tokio::sync::OnceCell;
pub use whisp_admin_api::{CachedImage, ImageReport};
use whisp_base::task::boxed;
use whisp_images::{PullError, Reference};
use whisp_sandbox::{Sandbox, SandboxHost};

pub use self::options::{ImageOptions, ImageSettings};
use self::{
    container::Starter,
    options::Selection,
    puller::Puller,
    store::{Cached, Store},
};
use super::{cache::Cache, is_skeleton};
use crate::backend::{
    Container, ContainerRequest, CreateError,
    docker::{ImageConfig, images::Image},
    uploaded::{self, ImageSource, UploadedImage},
};

/// The images of one node.
pub struct Images {
    names: ImageConfig,
    selection: Selection,
    store: Arc<Store>,
    starter: Starter,
    uses_registries: bool,
    probe_directory: PathBuf,
    /// Set once this host has shown that it can run images.
    probed: OnceCell<()>,
    /// Why the last pull for a kind failed. Users see only an internal error, so the operator gets a warning.
    failures: Mutex<BTreeMap<String, PullError>>,
}

/// Protects the files of a mounted image from eviction.
pub(super) struct MountedImage(Cached);

impl MountedImage {
    pub fn config(&self) -> &whisp_images::RunConfig {
        &self.0.record.config
    }

    /// In doubt, it has one.
    pub fn has_shell(&self) -> bool {
        use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat2};
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let Ok(root) = open(self.0.files.path(), flags, Mode::empty()) else { return true };
        // The image's links must not lead to the host's files.
        openat2(root, "bin/sh", flags, Mode::empty(), ResolveFlags::IN_ROOT).err() != Some(rustix::io::Errno::NOENT)
    }
}

/// What [`Images`] needs from the back end.
pub(super) struct Parts {
    pub host: Arc<SandboxHost>,
    /// The path of `whisp` inside sandboxes.
    pub program: PathBuf,
    /// The kinds for which the host has an interpreter.
    pub interpreted: Vec<String>,
    /// Free disk space that the cache leaves to the store.
    pub reserve: ByteSize,
    pub log_capacity: ByteSize,
}

/// An image as an operator names it.
#[derive(Debug, Clone, Copy)]
pub enum ImageName<'a> {
    /// As in a blackbox action.
    Reference(&'a str),
    Kind(&'a str),
}

/// Why an operator's request failed.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("invalid image reference: {0}")]
    Invalid(#[from] whisp_images::ReferenceError),
    #[error("the kind '{0}' does not run in an image on this node")]
    UnknownKind(String),
    #[error("{0} is not in this node's cache")]
    NotCached(Reference),
    #[error("cannot pull {0}: {1}")]
    Pull(Reference, PullError),
}

impl Images {
    /// Opens the cache, and contacts no registry. A node that uses none starts even if its host cannot run images.
    pub(super) async fn open(options: ImageOptions, parts: Parts) -> io::Result<Self> {
        let Parts { host, program, interpreted, reserve, log_capacity } = parts;
        let selection = Selection::new(&options, &interpreted).map_err(io::Error::other)?;
        let starter = Starter { host: Arc::clone(&host), log_capacity };
        let (uses_registries, probe_directory) = (options.uses_registries, options.directory.join("probe"));
        let probed = OnceCell::new();
        if uses_registries {
            probed.get_or_try_init(|| starter.probe(&probe_directory)).await?;
        }
        let puller = Puller::new(&options, host, &program).await?;
        let store = Store::open(&options, reserve, puller).await?;
        Ok(Self {
            names: options.names,
            selection,
            store,
            starter,
            uses_registries,
            probe_directory,
            probed,
            failures: Mutex::default(),
        })
    }

    pub(super) fn uses_registries(&self) -> bool {
        self.uses_registries
    }

    pub(super) fn source(&self) -> &ImageSource {
        &self.store.puller().source
    }

    /// Whether the node may obtain the `image` of a [`ContainerRequest`].
    pub(super) fn accepts(&self, image: &str) -> bool {
        self.uses_registries || UploadedImage::from_descriptor(image).is_some()
    }

    /// The kinds of the manifest that run in their images.
    pub fn kinds(&self) -> impl Iterator<Item = &str> {
        self.selection.kinds.iter().map(String::as_str)
    }

    /// Whether containers of `kind` run in an image. `image` is that of a blackbox action.
    pub fn runs(&self, kind: &str, image: Option<&str>) -> bool {
        match image {
            Some(image) => self.accepts(image) && (self.selection.skeleton || !is_skeleton(image)),
            None => self.selection.kinds.contains(kind),
        }
    }

    /// As on Docker, except that the emulated skeleton rules out all blackbox actions.
    pub(super) fn overlaps(&self, kind: &str) -> bool {
        if kind == "blackbox" { self.selection.skeleton } else { kind.starts_with("nodejs:") && self.runs(kind, None) }
    }

    pub(super) async fn create(&self, request: &ContainerRequest) -> Result<Box<dyn Container>, CreateError> {
        let (image, cached) = self.image_of(request).await?;
        Ok(Box::new(self.starter.start(&request.spec, &image, cached).await?))
    }

    /// A sandbox with the image of `request` mounted, in which nothing runs yet.
    pub(super) async fn mount(&self, request: &ContainerRequest) -> Result<(Sandbox, MountedImage), CreateError> {
        let (_, cached) = self.image_of(request).await?;
        Ok((self.starter.sandbox(&request.spec, &cached).await?, MountedImage(cached)))
    }

    async fn image_of(&self, request: &ContainerRequest) -> Result<(Image, Cached), CreateError> {
        let spec = &request.spec;
        let image = self.names.of(spec)?;
        if let Some(uploaded) = spec.uploaded_image() {
            return Ok((image, self.load(uploaded).await?));
        }
        self.names.shared.admit(&image, self.store.puller().credentials.as_ref()).await?;
        let cached = self.obtain(&image).await;
        if !image.is_user_image {
            self.note_outcome(&request.spec.kind, cached.as_ref().err());
        }
        let cached = cached.map_err(|error| match error {
            PullError::Image(cause) if image.is_user_image => {
                CreateError::Developer(format!("{} Cause: {cause}.", messages::image_pull_error(&image.name)))
            }
            error => CreateError::Platform(format!("cannot pull {}: {error}", image.name)),
        })?;
        Ok((image, cached))
    }

    pub(super) async fn prefetch(&self, image: UploadedImage) -> Result<(), CreateError> {
        self.load(image).await.map(drop)
    }

    #[boxed]
    async fn load(&self, image: UploadedImage) -> Result<Cached, CreateError> {
        let probed = self.probed.get_or_try_init(|| self.starter.probe(&self.probe_directory)).await;
        probed.map_err(|error| CreateError::Platform(format!("this host cannot run images: {error}")))?;
        self.store.load(image).await.map_err(uploaded::not_loaded)
    }

    /// Applies the pull policy.
    async fn obtain(&self, image: &Image) -> Result<Cached, PullError> {
        let reference = image.name.parse::<Reference>().map_err(|error| PullError::Image(error.to_string()))?;
        let is_mutable = image.always_pulled && reference.digest().is_none();
        if !is_mutable && let Some(cached) = self.store.get(&reference) {
            return Ok(cached);
        }
        // Holding the cached copy during the pull would keep it from being evicted for its replacement.
        match self.store.pull(&reference).await {
            Err(error) if !image.must_be_pulled() => self.store.get(&reference).ok_or(error),
            pulled => pulled,
        }
    }

    fn note_outcome(&self, kind: &str, error: Option<&PullError>) {
        match error {
            Some(error) => self.failures.lock().insert(kind.to_owned(), error.clone()),
            None => self.failures.lock().remove(kind),
        };
    }

    /// Downloads an image unless the cached copy is current. Running containers keep the previous one.
    ///
    /// # Errors
    /// [`ImageError`].
    #[boxed]
    pub async fn pull<'a>(&'a self, name: ImageName<'a>) -> Result<CachedImage, ImageError> {
        let reference = self.resolve(name)?;
        let pulled = self.store.pull(&reference).await;
        if let ImageName::Kind(kind) = name {
            self.note_outcome(kind, pulled.as_ref().err());
        }
        drop(pulled.map_err(|error| ImageError::Pull(reference.clone(), error))?);
        self.store.describe(&reference).ok_or(ImageError::NotCached(reference))
    }

    /// Asks the registry for an image's digest, without downloading it.
    ///
    /// # Errors
    /// [`ImageError`].
    #[boxed]
    pub async fn check<'a>(&'a self, name: ImageName<'a>) -> Result<Reference, ImageError> {
        let reference = self.resolve(name)?;
        match self.store.puller().current_digest(&reference).await {
            Ok(_) => Ok(reference),
            Err(error) => Err(ImageError::Pull(reference, error)),
        }
    }

    /// Makes the next container of an image pull it again. Its files are deleted once no container uses them.
    ///
    /// # Errors
    /// [`ImageError`].
    #[boxed]
    pub async fn remove<'a>(&'a self, name: ImageName<'a>) -> Result<CachedImage, ImageError> {
        let reference = self.resolve(name)?;
        self.store.remove(&reference).await.ok_or(ImageError::NotCached(reference))
    }

    fn resolve(&self, name: ImageName<'_>) -> Result<Reference, ImageError> {
        let image = match name {
            ImageName::Reference(text) => {
                // Report a mistake in the operator's text, before a registry is put in front of it.
                text.parse::<Reference>()?;
                self.names.of_blackbox(text)
            }
            ImageName::Kind(kind) => {
                let image = self.names.of_kind(kind).filter(|_| self.runs(kind, None));
                image.ok_or_else(|| ImageError::UnknownKind(kind.to_owned()))?
            }
        };
        Ok(image.name.parse()?)
    }

    pub fn report(&self) -> ImageReport {
        let reference = |kind: &str| Some((kind.to_owned(), self.resolve(ImageName::Kind(kind)).ok()?.to_string()));
        ImageReport { kinds: self.kinds().filter_map(reference).collect(), ..self.store.report() }
    }

    pub fn register_metrics(&self, registry: &mut Registry) {
        metrics::register(registry, &self.store);
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let warning = |(kind, error): (&String, &PullError)| {
            format!("cannot pull the image of {kind} ({error}): fix the cause and run `whisp image pull --kind {kind}`")
        };
        self.failures.lock().iter().map(warning).chain(self.store.warning()).collect()
    }

    pub(super) fn cache(&self) -> &Arc<Cache> {
        self.store.cache()
    }

    pub(super) async fn stop(&self) {
        self.store.stop().await;
        self.source().disconnect();
    }
}
