//! A bounded set of layers. Each is filled once, however many containers wait for it, and evicted least recently used
//! first once no container holds it. Code and images each have such a cache. On a low disk, the node's reclaimer decides
//! which of them shrinks.

mod disk;

use std::{
    collections::HashMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use futures_util::future::{self, BoxFuture, FutureExt, Shared};
use parking_lot::Mutex;
use tokio::{
    sync::{OnceCell, oneshot},
    task::spawn_blocking,
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use whisp_base::{
    background::loops,
    eviction::{self, EvictionCandidate},
};

use self::disk::Stored;
pub(super) use self::disk::{Disk, Durability, remove as remove_now};
use super::{disk_stores::CacheSize, large_files::LinkDirectory};
use crate::disk_space::{CACHE_MARGIN, SpaceRequester};

/// How long a refusal or a lack of space is remembered, so that repeated invocations do not repeat the work.
const FAILURE_EXPIRY: Duration = Duration::from_secs(120);

const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// How often free disk space is checked during a fill.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Policy {
    /// What a layer holds, for log messages.
    pub content: &'static str,
    pub capacity: u64,
    /// Layers that no container has used for this long are removed.
    pub idle_expiry: Duration,
    /// For filling a layer, including the wait for other fills.
    pub fill_timeout: Duration,
    /// Shown while a layer does not fit.
    pub full_warning: &'static str,
}

/// The size of a layer, and how many hold it.
pub(super) struct Usage {
    pub bytes: u64,
    pub holders: usize,
}

/// A directory of the cache. It is not evicted while anyone else holds it.
#[derive(Debug)]
pub(super) struct Layer {
    stored: Stored,
    world_writable: OnceCell<()>,
    /// Set if the directory belongs to one container instead.
    _links: Option<LinkDirectory>,
}

impl Layer {
    pub(super) fn of_links(links: LinkDirectory) -> Arc<Self> {
        let stored = Stored { key: String::new(), path: links.path().to_owned(), bytes: 0 };
        Arc::new(Self { stored, world_writable: OnceCell::new(), _links: Some(links) })
    }

    pub(super) fn path(&self) -> &Path {
        &self.stored.path
    }

    /// Lets containers that do not own the files replace them in their private layer. The mount stays read-only.
    pub(super) async fn make_world_writable(&self) -> io::Result<()> {
        let path = self.path().to_owned();
        let change = || async { spawn_blocking(move || disk::make_world_writable(&path)).await? };
        self.world_writable.get_or_try_init(change).await.copied()
    }
}

/// Why there is no layer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum FillError {
    /// The action's fault.
    #[error("{0}")]
    Refused(String),
    /// The source did not deliver the content. Unlike a refusal, this is not remembered.
    #[error("{0}")]
    Unavailable(String),
    #[error("the node's cache has no space")]
    NoSpace,
    /// The platform's fault.
    #[error("{0}")]
    Failed(String),
}

impl FillError {
    pub fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }
}

type Outcome = Result<Arc<Layer>, FillError>;
pub(super) type Pending = BoxFuture<'static, Outcome>;

enum Slot {
    Filling(Shared<Pending>),
    /// `used` is `None` for a released layer.
    Ready {
        layer: Arc<Layer>,
        used: Option<Instant>,
    },
    Failed {
        error: FillError,
        at: Instant,
    },
}

impl Slot {
    fn ready(stored: Stored) -> (Arc<Layer>, Self) {
        let layer = Arc::new(Layer { stored, world_writable: OnceCell::new(), _links: None });
        (Arc::clone(&layer), Self::Ready { layer, used: Some(Instant::now()) })
    }

    fn outcome(&mut self) -> Pending {
        match self {
            Self::Filling(pending) => pending.clone().boxed(),
            Self::Ready { layer, used } => {
                *used = Some(Instant::now());
                future::ready(Ok(Arc::clone(layer))).boxed()
            }
            Self::Failed { error, .. } => future::ready(Err(error.clone())).boxed(),
        }
    }
}

pub(super) struct Cache {
    disk: Disk,
    policy: Policy,
    slots: Mutex<HashMap<String, Slot>>,
    requester: OnceLock<SpaceRequester>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Cache {
    /// Adopts the layers on `disk` and starts evicting in the background.
    pub fn start(disk: Disk, policy: Policy) -> io::Result<Arc<Self>> {
        let (layers, garbage) = disk.scan()?;
        let slots = layers.into_iter().map(|stored| (stored.key.clone(), Slot::ready(stored).1)).collect();
        let (tasks, stopping) = (TaskTracker::new(), CancellationToken::new());
        let cache =
            Arc::new(Self { disk, policy, slots: Mutex::new(slots), requester: OnceLock::new(), tasks, stopping });
        cache.tasks.spawn_blocking(move || garbage.iter().for_each(|path| disk::remove(path)));
        let weak = Arc::downgrade(&cache);
        let eviction = loops::CACHE_EVICTION.supervise(move || Self::keep_evicting(weak.clone()));
        cache.tasks.spawn(cache.stopping.clone().run_until_cancelled_owned(eviction));
        Ok(cache)
    }

    async fn keep_evicting(weak: Weak<Self>) {
        while let Some(cache) = weak.upgrade() {
            cache.evict().await;
            drop(cache);
            tokio::time::sleep(SWEEP_INTERVAL).await;
        }
    }

    /// Cancels the fills in progress and waits until their files are removed.
    pub async fn stop(&self) {
        self.stopping.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    pub fn warning(&self) -> Option<String> {
        let full =
            self.slots.lock().values().any(|slot| matches!(slot, Slot::Failed { error: FillError::NoSpace, .. }));
        full.then(|| self.policy.full_warning.to_owned())
    }

    pub fn set_requester(&self, requester: SpaceRequester) {
        self.requester.get_or_init(|| requester);
    }

    /// Has the node free space if `bytes` more would not fit on the disk. The caller then checks the disk again.
    pub async fn request_space(&self, bytes: u64) {
        if self.disk.shortfall_for(bytes) > 0
            && let Some(requester) = self.requester.get()
        {
            requester.make_room(self.disk.reserve.saturating_add(bytes)).await;
        }
    }

    pub fn capacity(&self) -> u64 {
        self.policy.capacity
    }

    /// An empty directory beside the layers. The next start removes it if the caller has not.
    pub fn temporary_directory(&self) -> io::Result<PathBuf> {
        self.disk.create()
    }

    pub fn size(&self) -> CacheSize {
        let mut size = CacheSize::default();
        for (layer, _) in layers(&self.slots.lock()) {
            let part = if is_held(layer) { &mut size.held } else { &mut size.unused };
            *part += layer.stored.bytes;
        }
        size
    }

    /// Removes the layers that nobody has used for `idle`, if their key `is_obsolete`.
    pub async fn remove_unused(&self, idle: Duration, is_obsolete: &(dyn Fn(&str) -> bool + Sync)) {
        let mut garbage = Vec::new();
        self.slots.lock().retain(|key, slot| {
            let Slot::Ready { layer, used } = slot else { return true };
            let is_kept = is_held(layer) || used.is_some_and(|used| used.elapsed() < idle) || !is_obsolete(key);
            if !is_kept {
                garbage.extend(self.discard(layer.path()));
            }
            is_kept
        });
        remove(garbage).await;
    }

    /// The complete layers, by key.
    pub fn usage(&self) -> HashMap<String, Usage> {
        let usage = |layer: &Arc<Layer>| Usage { bytes: layer.stored.bytes, holders: Arc::strong_count(layer) - 1 };
        layers(&self.slots.lock()).map(|(layer, _)| (layer.stored.key.clone(), usage(layer))).collect()
    }

    /// The layer `key`, if it is complete.
    pub fn ready(&self, key: &str) -> Option<Arc<Layer>> {
        let mut slots = self.slots.lock();
        let Slot::Ready { layer, used } = slots.get_mut(key)? else { return None };
        *used = Some(Instant::now());
        Some(Arc::clone(layer))
    }

    /// Removes the layer `key` once nobody holds it, unless it is requested again before.
    pub async fn release(self: &Arc<Self>, key: &str) {
        {
            let mut slots = self.slots.lock();
            if let Some(Slot::Ready { used, .. }) = slots.get_mut(key) {
                *used = None;
            }
            // What did not fit may fit now.
            slots.retain(|_, slot| !matches!(slot, Slot::Failed { error: FillError::NoSpace, .. }));
        }
        self.evict().await;
    }

    /// The layer `key`, if it exists, is being filled, or has just failed.
    pub fn get(&self, key: &str) -> Option<Pending> {
        self.slots.lock().get_mut(key).map(Slot::outcome)
    }

    /// Like [`Cache::get`], but creates a missing layer by calling `fill` with an empty directory. The fill continues
    /// if the caller stops waiting.
    pub fn fill<F>(self: &Arc<Self>, key: &str, fill: impl FnOnce(PathBuf) -> F + Send + 'static) -> Pending
    where
        F: Future<Output = Result<(), FillError>> + Send,
    {
        let mut slots = self.slots.lock();
        let slot = slots.entry(key.to_owned()).or_insert_with(|| {
            let (cache, key) = (Arc::clone(self), key.to_owned());
            let (sender, receiver) = oneshot::channel();
            self.tasks.spawn(async move {
                let stored = cache.build(&key, fill).await;
                // All waiters may have been cancelled.
                let _ = sender.send(cache.admit(key, stored).await);
            });
            Slot::Filling(
                receiver.map(|outcome| outcome.unwrap_or_else(|error| Err(FillError::failed(error)))).boxed().shared(),
            )
        });
        slot.outcome()
    }

    async fn build<F>(self: &Arc<Self>, key: &str, fill: impl FnOnce(PathBuf) -> F) -> Result<Stored, FillError>
    where
        F: Future<Output = Result<(), FillError>>,
    {
        if !self.make_room().await {
            return Err(FillError::NoSpace);
        }
        let directory = self.disk.create().map_err(FillError::failed)?;
        let Policy { content, fill_timeout: timeout, .. } = self.policy;
        let filled = tokio::select! {
            biased;
            () = self.stopping.cancelled() => Err(FillError::failed("the node is stopping")),
            () = self.out_of_space() => Err(FillError::NoSpace),
            () = tokio::time::sleep(timeout) => {
                Err(FillError::Failed(format!("preparing {content} took more than {} s", timeout.as_secs())))
            }
            filled = fill(directory.clone()) => filled,
        };
        let (cache, key) = (Arc::clone(self), key.to_owned());
        let finish = move || {
            let stored = filled.and_then(|()| cache.disk.commit(&directory, &key).map_err(FillError::failed));
            stored.inspect_err(|_| disk::remove(&directory))
        };
        spawn_blocking(finish).await.map_err(FillError::failed)?
    }

    /// Returns once the disk is short of space and not enough can be freed in time. The fill continues meanwhile.
    async fn out_of_space(self: &Arc<Self>) {
        let exhausted = async {
            while self.make_room().await {
                tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
            }
        };
        let overrun = async {
            while self.disk.shortfall() <= (CACHE_MARGIN / 2).min(self.disk.reserve / 4) {
                tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            () = exhausted => {}
            () = overrun => {}
        }
    }

    /// Returns whether a fill may write.
    async fn make_room(self: &Arc<Self>) -> bool {
        if self.disk.shortfall() == 0 {
            return true;
        }
        self.request_space(0).await;
        // The reclaimer watches only the store's disk, and an operator may have mounted another one here.
        let shortfall = self.disk.shortfall();
        let is_in_reach = shortfall <= self.size().unused;
        if is_in_reach {
            self.shrink(shortfall).await;
        }
        is_in_reach
    }

    /// Records the outcome of a fill. A layer is kept only if it fits beside the layers in use.
    async fn admit(self: &Arc<Self>, key: String, stored: Result<Stored, FillError>) -> Outcome {
        let mut rejected = None;
        let outcome = {
            let mut slots = self.slots.lock();
            slots.remove(&key);
            let in_use: u64 =
                layers(&slots).filter(|(layer, _)| is_held(layer)).map(|(layer, _)| layer.stored.bytes).sum();
            let outcome = stored.and_then(|stored| {
                if in_use + stored.bytes > self.policy.capacity {
                    rejected = Some(stored.path);
                    return Err(FillError::NoSpace);
                }
                let (layer, slot) = Slot::ready(stored);
                slots.insert(key.clone(), slot);
                Ok(layer)
            });
            if let Err(error @ (FillError::Refused(_) | FillError::NoSpace)) = &outcome {
                slots.insert(key.clone(), Slot::Failed { error: error.clone(), at: Instant::now() });
            }
            outcome
        };
        let content = self.policy.content;
        match &outcome {
            Ok(layer) => {
                tracing::info!(key, bytes = layer.stored.bytes, "added {content} to the cache");
            }
            Err(FillError::Refused(_) | FillError::Unavailable(_)) => {}
            Err(error) => tracing::warn!(key, %error, "failed to cache {content}"),
        }
        let rejected = rejected.and_then(|path| self.discard(&path));
        remove(rejected.into_iter().collect()).await;
        self.evict().await;
        outcome
    }

    /// Removes expired entries, and unused layers while the cache is too full.
    async fn evict(self: &Arc<Self>) {
        self.shrink(0).await;
    }

    /// Like [`Self::evict`], but removes at least `bytes` if that much is unused.
    pub async fn shrink(self: &Arc<Self>, bytes: u64) {
        let garbage = {
            let mut slots = self.slots.lock();
            let now = Instant::now();
            slots.retain(|_, slot| match slot {
                Slot::Failed { at, .. } => now - *at < FAILURE_EXPIRY,
                Slot::Ready { layer, used: Some(used) } if is_held(layer) => {
                    *used = now;
                    true
                }
                Slot::Ready { .. } | Slot::Filling(_) => true,
            });
            let total: u64 = layers(&slots).map(|(layer, _)| layer.stored.bytes).sum();
            let excess = total.saturating_sub(self.policy.capacity).max(bytes);
            let unused = layers(&slots).filter(|(layer, _)| !is_held(layer)).map(|(layer, used)| EvictionCandidate {
                key: Arc::clone(layer),
                last_use: used,
                bytes: [layer.stored.bytes],
                is_expired: used.is_none_or(|used| now - used >= self.policy.idle_expiry),
            });
            let victims = eviction::victims(unused, [excess]);
            // Rename under the lock, so that a new fill of the same key cannot collide with the old directory.
            let discard = |layer: &Arc<Layer>| slots.remove(&layer.stored.key).and_then(|_| self.discard(layer.path()));
            victims.iter().filter_map(discard).collect::<Vec<_>>()
        };
        remove(garbage).await;
    }

    fn discard(&self, layer: &Path) -> Option<PathBuf> {
        let discarded = self.disk.discard(layer);
        discarded.inspect_err(|error| tracing::warn!(%error, "failed to evict cached files")).ok()
    }
}

fn layers(slots: &HashMap<String, Slot>) -> impl Iterator<Item = (&Arc<Layer>, Option<Instant>)> {
    slots.values().filter_map(|slot| match slot {
        Slot::Ready { layer, used } => Some((layer, *used)),
        Slot::Filling(_) | Slot::Failed { .. } => None,
    })
}

/// Whether anyone but the cache holds `layer`.
fn is_held(layer: &Arc<Layer>) -> bool {
    Arc::strong_count(layer) > 1
}

async fn remove(garbage: Vec<PathBuf>) {
    if garbage.is_empty() {
        return;
    }
    if let Err(error) = spawn_blocking(move || garbage.iter().for_each(|path| disk::remove(path))).await {
        tracing::warn!(%error, "failed to remove cached files");
    }
}

#[cfg(test)]
mod tests;
