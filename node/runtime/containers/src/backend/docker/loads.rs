//! The uploaded images that this node has loaded into the engine. Each has one tag, which the node derives from its content.

mod transfer;

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use bollard::query_parameters::{ListImagesOptionsBuilder, RemoveImageOptions};
use parking_lot::Mutex;
use protocol::{ByteSize, messages};
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use whisp_images::{PullError, uploaded::OWNER_LABEL};
use whisp_plan::uploaded_image::NAME_PREFIX;

use self::transfer::Transfer;
use super::{
    Shared,
    engine::{Call, Engine, EngineError},
    images::Image,
};
use crate::backend::{
    ContainerSpec, CreateError,
    process::images::ImageSettings,
    uploaded::{self, ImageSource, UploadedImage},
};

const CONCURRENT_LOADS: usize = 2;

/// Locked during a load or a removal. A clone protects the image from removal, as a container in the engine does.
pub(super) type HeldImage = Arc<tokio::sync::Mutex<ImageState>>;

pub(super) struct ImageState {
    used: Instant,
    /// Why the content is invalid. Reading it again would not change that.
    refusal: Option<String>,
}

pub(crate) struct Loads {
    engine: Engine,
    transfer: Transfer,
    /// Differs between nodes that share an engine.
    tag_prefix: String,
    /// By [`uploaded::cache_key`].
    images: Mutex<HashMap<String, HeldImage>>,
    permits: Semaphore,
}

impl Shared {
    /// The image of `spec` under the name that the engine knows. Loads it if it is an uploaded one.
    pub(super) async fn image_of(&self, spec: &ContainerSpec) -> Result<(Image, Option<HeldImage>), CreateError> {
        let image = self.images.of(spec)?;
        let Some(uploaded) = spec.uploaded_image() else { return Ok((image, None)) };
        let name = self.loads.tag(&uploaded::cache_key(&uploaded));
        let held = self.loads.load(uploaded).await?;
        Ok((Image { name, ..image }, Some(held)))
    }
}

impl Image {
    pub(super) fn is_uploaded(&self) -> bool {
        self.name.starts_with(NAME_PREFIX)
    }
}

impl Loads {
    /// Adopts the images that a crash has left. No user may learn the node's `identity`.
    pub(super) async fn start(engine: Engine, identity: String, max_size: Option<ByteSize>) -> Arc<Self> {
        let tag_prefix = format!("{NAME_PREFIX}{}/", &hex::encode(Sha256::digest(&identity))[..16]);
        let max_size = max_size.unwrap_or_else(|| ImageSettings::default().max_size);
        let transfer = Transfer { source: ImageSource::default(), secret: identity, max_size };
        let permits = Semaphore::new(CONCURRENT_LOADS);
        let loads = Self { engine, transfer, tag_prefix, images: Mutex::default(), permits };
        if let Err(error) = loads.adopt().await {
            tracing::warn!(%error, "failed to list the uploaded images of a previous run");
        }
        Arc::new(loads)
    }

    async fn adopt(&self) -> Result<(), EngineError> {
        let filters = HashMap::from([("label".to_owned(), vec![format!("{OWNER_LABEL}={}", self.transfer.secret)])]);
        let options = ListImagesOptionsBuilder::new().filters(&filters).build();
        let listed = self.engine.call(Call::List, |docker| async move { docker.list_images(Some(options)).await });
        for tag in listed.await?.into_iter().flat_map(|image| image.repo_tags) {
            if let Some(rest) = tag.strip_prefix(&self.tag_prefix) {
                self.hold(rest.replace(':', "."));
            }
        }
        Ok(())
    }

    pub(super) fn source(&self) -> &ImageSource {
        &self.transfer.source
    }

    fn tag(&self, key: &str) -> String {
        format!("{}{}", self.tag_prefix, key.replace('.', ":"))
    }

    fn hold(&self, key: String) -> HeldImage {
        let new = || Arc::new(tokio::sync::Mutex::new(ImageState { used: Instant::now(), refusal: None }));
        Arc::clone(self.images.lock().entry(key).or_insert_with(new))
    }

    /// Loads `image` unless the engine has it. The load continues if the caller stops waiting.
    pub(super) async fn load(self: &Arc<Self>, image: UploadedImage) -> Result<HeldImage, CreateError> {
        let loads = Arc::clone(self);
        let task = self.engine.runtime().spawn(async move { loads.load_once(image).await });
        task.await.map_err(failed).flatten().map_err(uploaded::not_loaded)
    }

    async fn load_once(&self, image: UploadedImage) -> Result<HeldImage, PullError> {
        let key = uploaded::cache_key(&image);
        let (tag, held) = (self.tag(&key), self.hold(key));
        let mut state = held.lock().await;
        state.used = Instant::now();
        // An operator may have pruned the image, so only the engine knows whether it has it.
        if state.refusal.is_none() && self.labels(&tag).await.map_err(failed)?.is_none() {
            let _permit = self.permits.acquire().await.map_err(failed)?;
            let name = image.name();
            match self.transfer.run(&self.engine, image, tag).await {
                Ok(()) => tracing::info!(image = name, "image loaded"),
                Err(PullError::Image(cause)) => state.refusal = Some(cause),
                Err(error) => return Err(error),
            }
        }
        match &state.refusal {
            Some(cause) => Err(PullError::Image(cause.clone())),
            None => Ok(Arc::clone(&held)),
        }
    }

    /// `None` if the engine has no image `name`.
    async fn labels(&self, name: &str) -> Result<Option<HashMap<String, String>>, EngineError> {
        let name = name.to_owned();
        match self.engine.call(Call::Inspect, |docker| async move { docker.inspect_image(&name).await }).await {
            Ok(image) => Ok(Some(image.config.and_then(|config| config.labels).unwrap_or_default())),
            Err(EngineError::Refused { status: 400 | 404, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Checks the local copy that would replace a failed pull of `name`. The engine also resolves prefixes of IDs, which can
    /// lead to any image, even a private one. Such a name counts as missing, and so does an uploaded image.
    pub(super) async fn check_local_copy(&self, name: &str) -> Result<(), CreateError> {
        match self.labels(name).await {
            Ok(Some(labels)) if !labels.contains_key(OWNER_LABEL) && !name.starts_with("sha256:") => Ok(()),
            Err(error) if !error.is_refusal() => Err(CreateError::Platform(error.to_string())),
            _ => Err(CreateError::Developer(messages::image_pull_error(name))),
        }
    }

    /// Removes the images without a container that none has started in for `idle`, if their key `is_obsolete`.
    pub async fn remove_unused(&self, idle: Duration, is_obsolete: &(dyn Fn(&str) -> bool + Sync)) {
        let keys: Vec<String> = self.images.lock().keys().filter(|key| is_obsolete(key)).cloned().collect();
        for key in keys {
            if let Err(error) = self.remove_if_idle(&key, idle).await {
                tracing::warn!(%error, "failed to remove an uploaded image");
                if !error.is_refusal() {
                    return;
                }
            }
        }
    }

    async fn remove_if_idle(&self, key: &str, idle: Duration) -> Result<(), EngineError> {
        let (tag, held) = (self.tag(key), self.hold(key.to_owned()));
        // The map and this function have one reference each.
        let is_wanted = || Arc::strong_count(&held) > 2;
        let Ok(state) = held.try_lock() else { return Ok(()) };
        if is_wanted() || state.used.elapsed() < idle {
            return Ok(());
        }
        let removed = self.engine.call(Call::Unload, |docker| async move {
            docker.remove_image(&tag, None::<RemoveImageOptions>, None).await
        });
        match removed.await {
            // A container uses it.
            Err(EngineError::Refused { status: 409, .. }) => return Ok(()),
            Err(error) if !error.is_not_found() => return Err(error),
            _ => {}
        }
        let mut images = self.images.lock();
        if !is_wanted() {
            images.remove(key);
        }
        Ok(())
    }

    /// Removes all images, because the node may never start again.
    pub(super) async fn stop(&self) {
        self.source().disconnect();
        self.remove_unused(Duration::ZERO, &|_| true).await;
    }
}

fn failed(error: impl std::fmt::Display) -> PullError {
    PullError::Node(error.to_string())
}
