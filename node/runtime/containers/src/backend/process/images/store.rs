//! The cached images of a node. Concurrent requests for a reference share one pull, which outlives its callers.

use std::{collections::HashMap, fs::DirBuilder, io, os::unix::fs::DirBuilderExt, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, FutureExt, Shared};
use parking_lot::Mutex;
use protocol::ByteSize;
use sha2::{Digest, Sha256};
use tokio::{runtime::Handle, task::spawn_blocking};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use whisp_base::clock;
use whisp_images::{PullError, Reference};

use super::{
    CachedImage, ImageOptions, ImageReport,
    metrics::Outcome,
    puller::{Layers, Puller},
    records::{Record, Records},
};
use crate::backend::{
    process::cache::{Cache, Disk, Durability, FillError, Layer, Policy},
    uploaded::{self, UploadedImage, printable},
};

/// An image that can be started. Holding it protects its files from eviction.
#[derive(Debug, Clone)]
pub(super) struct Cached {
    pub record: Arc<Record>,
    pub files: Arc<Layer>,
}

type Pull = Shared<BoxFuture<'static, Result<Cached, PullError>>>;

pub(super) struct Store {
    cache: Arc<Cache>,
    capacity: ByteSize,
    records: Mutex<Records>,
    puller: Puller,
    pulls: Mutex<HashMap<Reference, Pull>>,
    runtime: Handle,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Store {
    /// Pulls will run on the current runtime.
    pub async fn open(options: &ImageOptions, reserve: ByteSize, puller: Puller) -> io::Result<Arc<Self>> {
        // Images may be private, and their records hold their environments.
        DirBuilder::new().recursive(true).mode(0o700).create(options.directory.join("references"))?;
        let records = Records::load(&options.directory.join("references"))?;
        let policy = Policy {
            content: "an image",
            capacity: options.settings.cache.bytes(),
            // A registry may be unreachable when the image is next needed.
            idle_expiry: Duration::MAX,
            // The puller has its own timeout.
            fill_timeout: Duration::MAX,
            full_warning: "an image did not fit into the image cache: raise images.cache or free disk space",
        };
        let disk = Disk::open(&options.directory.join("roots"), reserve.bytes(), Durability::Synced)?;
        let store = Arc::new(Self {
            cache: Cache::start(disk, policy)?,
            capacity: options.settings.cache,
            records: Mutex::new(records),
            puller,
            pulls: Mutex::default(),
            runtime: Handle::current(),
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
        });
        // A crash may have left files without a record.
        for key in store.cache.usage().into_keys().filter(|key| !uploaded::is_cache_key(key)) {
            store.release_if_unnamed(&key).await;
        }
        Ok(store)
    }

    pub fn cache(&self) -> &Arc<Cache> {
        &self.cache
    }

    pub fn puller(&self) -> &Puller {
        &self.puller
    }

    /// The cached copy, which may be out of date.
    pub fn get(&self, reference: &Reference) -> Option<Cached> {
        let record = self.records.lock().get(&reference.to_string())?;
        Some(Cached { files: self.cache.ready(&record.key)?, record })
    }

    /// The image that the registry has now. Downloads it unless the cached copy is the same.
    pub async fn pull(self: &Arc<Self>, reference: &Reference) -> Result<Cached, PullError> {
        let pull = self.pulls.lock().entry(reference.clone()).or_insert_with(|| self.begin(reference.clone())).clone();
        pull.await
    }

    fn begin(self: &Arc<Self>, reference: Reference) -> Pull {
        let store = Arc::clone(self);
        let pull = async move {
            let pulled = store.stopping.run_until_cancelled(store.refresh(&reference)).await;
            let pulled = pulled.unwrap_or_else(|| Err(PullError::Node("the node is stopping".to_owned())));
            let pulled = pulled.map_err(printable);
            let outcome = pulled.as_ref().map_or(Outcome::Failed, |(_, outcome)| *outcome);
            store.puller.metrics.pulls(outcome).inc();
            if let Err(error) = &pulled {
                tracing::info!(image = %reference, %error, "failed to pull image");
            }
            store.pulls.lock().remove(&reference);
            pulled.map(|(cached, _)| cached)
        };
        let task = self.tasks.spawn_on(pull, &self.runtime);
        task.map(|joined| joined.unwrap_or_else(|error| Err(PullError::Node(error.to_string())))).boxed().shared()
    }

    async fn refresh(self: &Arc<Self>, reference: &Reference) -> Result<(Cached, Outcome), PullError> {
        if let Some(cached) = self.get(reference)
            && (reference.digest().is_some() || self.puller.current_digest(reference).await? == cached.record.digest)
        {
            return Ok((cached, Outcome::Unchanged));
        }
        let (manifest, config) = self.puller.describe(reference).await?;
        let digest = manifest.digest.clone();
        // With the repository in the key, a registry that copies a manifest cannot stall or fail another's download.
        let key = hex::encode(Sha256::digest(format!("{}/{}@{digest}", reference.registry(), reference.repository())));
        let (store, source) = (Arc::clone(self), reference.clone());
        let volumes = config.volumes.clone();
        let download =
            move |into| async move { store.puller.download(Layers::Registry(&source, &manifest), volumes, into).await };
        let files = self.cache.fill(&key, download).await.map_err(not_cached)?;
        let reference = reference.to_string();
        let record = Arc::new(Record { reference, digest, key, config, pulled_ms: clock::unix_ms() });
        let new = Arc::clone(&record);
        let stored = self.update(&record.reference, move |records| records.insert(new)).await;
        stored.map_err(|error| PullError::Node(format!("cannot record the image: {error}")))?;
        tracing::info!(image = record.reference, digest = record.digest, "image pulled");
        Ok((Cached { record, files }, Outcome::Downloaded))
    }

    /// Unpacks `image` unless it is cached. Its record is not stored, so no reference leads to it.
    pub async fn load(self: &Arc<Self>, image: UploadedImage) -> Result<Cached, PullError> {
        let config = self.puller.source.config(&image).await?;
        let (store, digests) = (Arc::clone(self), config.digests().to_vec());
        let record = Arc::new(Record {
            reference: image.name(),
            digest: format!("sha256:{}", image.id()),
            key: uploaded::cache_key(&image),
            config: config.run,
            pulled_ms: clock::unix_ms(),
        });
        let volumes = record.config.volumes.clone();
        let unpack =
            move |into| async move { store.puller.download(Layers::Uploaded(&image, &digests), volumes, into).await };
        let files = self.cache.fill(&record.key, unpack).await.map_err(not_cached)?;
        Ok(Cached { record, files })
    }

    /// Forgets `reference`, and returns what it stood for.
    pub async fn remove(self: &Arc<Self>, reference: &Reference) -> Option<CachedImage> {
        let image = self.describe(reference)?;
        let name = image.reference.clone();
        let remove = move |records: &mut Records| {
            records.remove(&name);
            Ok(())
        };
        self.update(&image.reference, remove).await.ok().map(|()| image)
    }

    /// Changes the record of `reference`, then releases the image that it named before.
    async fn update(
        self: &Arc<Self>,
        reference: &str,
        change: impl FnOnce(&mut Records) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let (store, previous) = (Arc::clone(self), self.records.lock().get(reference));
        spawn_blocking(move || change(&mut store.records.lock())).await??;
        if let Some(previous) = previous {
            self.release_if_unnamed(&previous.key).await;
        }
        Ok(())
    }

    async fn release_if_unnamed(&self, key: &str) {
        let records = self.records.lock().all();
        if records.iter().all(|record| record.key != key) {
            self.cache.release(key).await;
        }
    }

    pub fn describe(&self, reference: &Reference) -> Option<CachedImage> {
        let reference = reference.to_string();
        self.report().images.into_iter().find(|image| image.reference == reference)
    }

    /// Everything but [`ImageReport::kinds`].
    pub fn report(&self) -> ImageReport {
        let (usage, records) = (self.cache.usage(), self.records.lock().all());
        // The records of evicted images stay until they are replaced.
        let images = records.iter().filter_map(|record| {
            let files = usage.get(&record.key)?;
            let (reference, digest) = (record.reference.clone(), record.digest.clone());
            let (bytes, containers) = (files.bytes, files.holders);
            Some(CachedImage { reference, digest, bytes, containers, pulled_ms: record.pulled_ms })
        });
        let mut pulling: Vec<String> = self.pulls.lock().keys().map(ToString::to_string).collect();
        pulling.sort();
        ImageReport {
            enabled: true,
            capacity_bytes: self.capacity.bytes(),
            used_bytes: usage.values().map(|files| files.bytes).sum(),
            images: images.collect(),
            pulling,
            ..ImageReport::default()
        }
    }

    pub fn warning(&self) -> Option<String> {
        self.cache.warning()
    }

    /// Cancels the pulls in progress and waits until their files are removed.
    pub async fn stop(&self) {
        self.stopping.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.cache.stop().await;
    }
}

fn not_cached(error: FillError) -> PullError {
    match error {
        FillError::Refused(cause) | FillError::Unavailable(cause) => PullError::Image(cause),
        FillError::NoSpace => PullError::Node("the image cache has no space (images.cache)".to_owned()),
        FillError::Failed(cause) => PullError::Node(cause),
    }
}
