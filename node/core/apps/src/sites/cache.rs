//! The unpacked sites of a node, or its indexes of assets, keyed by content. Concurrent misses share one load.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, oneshot},
    time::Instant,
};
use whisp_base::{
    eviction::{self, EvictionCandidate},
    task,
};

use super::{FilesError, Storage, content::Pack, site::Site, unpack::unpack};

/// Each load holds a whole archive in memory.
const CONCURRENT_LOADS: usize = 2;
/// The next load removes sites that have been unused for this long.
const MAX_IDLE: Duration = Duration::from_secs(3600);
/// The memory that an entry is charged besides its site. It covers the longest key and error.
const ENTRY_BYTES: u64 = 16 << 10;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    /// The SHA-256 of the archive.
    pub archive: [u8; 32],
    pub dir: String,
}

/// What a [`Cache`] derives from a directory of an archive.
pub(super) trait Cached: Sized + Send + Sync + 'static {
    /// May block.
    fn load(archive: &[u8], dir: &str, storage: &Storage) -> Result<Self, FilesError>;

    fn memory(&self) -> u64;

    /// The content of its files, if it holds any.
    fn pack(&self) -> Option<&Pack> {
        None
    }
}

impl Cached for Site {
    fn load(archive: &[u8], dir: &str, storage: &Storage) -> Result<Self, FilesError> {
        unpack(archive, dir, storage)
    }

    fn memory(&self) -> u64 {
        self.memory
    }

    fn pack(&self) -> Option<&Pack> {
        Some(&self.pack)
    }
}

type Outcome<T> = Result<Arc<T>, FilesError>;
type Load<T> = Shared<BoxFuture<'static, Outcome<T>>>;

pub(super) struct Cache<T = Site> {
    storage: Storage,
    permits: Semaphore,
    state: Mutex<State<T>>,
}

struct State<T> {
    loaded: HashMap<Key, Entry<T>>,
    loading: HashMap<Key, Load<T>>,
}

struct Entry<T> {
    /// An invalid archive is remembered too, or each request would read it again.
    outcome: Outcome<T>,
    used: Instant,
}

impl<T: Cached> Cache<T> {
    pub fn new(storage: Storage) -> Self {
        let state = Mutex::new(State { loaded: HashMap::new(), loading: HashMap::new() });
        Self { storage, permits: Semaphore::new(CONCURRENT_LOADS), state }
    }

    /// The value of `key`. A miss calls `read_archive`, and its load continues if the caller is cancelled.
    pub async fn get<F>(self: &Arc<Self>, key: Key, read_archive: impl FnOnce() -> F) -> Outcome<T>
    where
        F: Future<Output = Result<Bytes, FilesError>> + Send + 'static,
    {
        let load = {
            let mut state = self.state.lock();
            if let Some(entry) = state.loaded.get_mut(&key) {
                entry.used = Instant::now();
                return entry.outcome.clone();
            }
            state.loading.entry(key).or_insert_with_key(|key| self.start(key.clone(), read_archive().boxed())).clone()
        };
        load.await
    }

    pub fn disk_bytes(&self) -> u64 {
        self.state.lock().loaded.values().map(Entry::disk).sum()
    }

    pub async fn remove_obsolete(&self, current: &HashSet<[u8; 32]>, idle: Duration) {
        let is_obsolete = |key: &Key, entry: &mut Entry<T>| {
            !current.contains(&key.archive) && !entry.has_downloads() && entry.used.elapsed() >= idle
        };
        let removed: Vec<(Key, Entry<T>)> = self.state.lock().loaded.extract_if(is_obsolete).collect();
        if !removed.is_empty() {
            // Closing a large file can take a while.
            let _ = task::blocking(move || drop(removed)).await;
        }
    }

    fn start(self: &Arc<Self>, key: Key, archive: BoxFuture<'static, Result<Bytes, FilesError>>) -> Load<T> {
        let (cache, (sender, receiver)) = (Arc::clone(self), oneshot::channel());
        task::spawn(async move {
            let outcome = cache.load(key.dir.clone(), archive).await;
            if let Err(error) = &outcome {
                let archive = hex::encode(key.archive);
                tracing::warn!(archive, dir = key.dir, %error, "failed to load static files");
            }
            let evicted = cache.state.lock().finish(key, &outcome, &cache.storage);
            let _ = sender.send(outcome);
            // Closing a large file can take a while.
            let _ = task::blocking(move || drop(evicted)).await;
        });
        receiver.map(|outcome| outcome.unwrap_or_else(|_| Err(stopping()))).boxed().shared()
    }

    async fn load(self: &Arc<Self>, dir: String, archive: BoxFuture<'static, Result<Bytes, FilesError>>) -> Outcome<T> {
        let _permit = self.permits.acquire().await;
        let (cache, archive) = (Arc::clone(self), archive.await?);
        match task::blocking(move || T::load(&archive, &dir, &cache.storage)).await {
            Ok(loaded) => loaded.map(Arc::new),
            Err(error) if error.is_panic() => Err(FilesError::Invalid("the archive cannot be decoded".to_owned())),
            Err(_) => Err(stopping()),
        }
    }
}

fn stopping() -> FilesError {
    FilesError::Unavailable("the node is stopping".to_owned())
}

impl<T: Cached> State<T> {
    /// Records the outcome of a load, and returns the entries that made room for it.
    fn finish(&mut self, key: Key, outcome: &Outcome<T>, storage: &Storage) -> Vec<Entry<T>> {
        self.loading.remove(&key);
        if matches!(outcome, Err(FilesError::Unavailable(_))) {
            return Vec::new();
        }
        let new = Entry { outcome: outcome.clone(), used: Instant::now() };
        let memory: u64 = self.loaded.values().chain([&new]).map(Entry::memory).sum();
        let disk: u64 = self.loaded.values().chain([&new]).map(Entry::disk).sum();
        let excess = [memory.saturating_sub(storage.memory.bytes()), disk.saturating_sub(storage.disk.bytes())];
        let candidates = self.loaded.iter().map(|(key, entry)| EvictionCandidate {
            key: key.clone(),
            // Evicting a site ends its downloads, so those sites go last.
            last_use: (entry.has_downloads(), entry.used),
            bytes: [entry.memory(), entry.disk()],
            is_expired: !entry.has_downloads() && new.used - entry.used > MAX_IDLE,
        });
        let victims = eviction::victims(candidates, excess);
        let evicted = victims.iter().filter_map(|key| self.loaded.remove(key)).collect();
        self.loaded.insert(key, new);
        evicted
    }
}

impl<T: Cached> Entry<T> {
    fn pack(&self) -> Option<&Pack> {
        self.outcome.as_ref().ok()?.pack()
    }

    fn memory(&self) -> u64 {
        ENTRY_BYTES + self.outcome.as_ref().map_or(0, |loaded| loaded.memory())
    }

    fn disk(&self) -> u64 {
        self.pack().map_or(0, Pack::disk_bytes)
    }

    fn has_downloads(&self) -> bool {
        self.pack().is_some_and(Pack::has_downloads)
    }
}
