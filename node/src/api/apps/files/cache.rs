//! The unpacked sites of a node, keyed by content. Concurrent misses share one load.

use std::{collections::HashMap, sync::Arc, time::Duration};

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
use whisp_base::task;

use super::{FilesError, Storage, site::Site, unpack::unpack};

/// Each load holds a whole archive in memory.
const CONCURRENT_LOADS: usize = 2;
/// The next load removes sites that have been unused for this long, such as replaced versions.
const MAX_IDLE: Duration = Duration::from_secs(3600);
/// The memory that an entry is charged besides its site. It covers the longest key and error.
const ENTRY_BYTES: u64 = 16 << 10;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    /// The SHA-256 of the archive.
    pub archive: [u8; 32],
    pub dir: String,
}

type Outcome = Result<Arc<Site>, FilesError>;
type Load = Shared<BoxFuture<'static, Outcome>>;

pub(super) struct Cache {
    storage: Storage,
    permits: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    loaded: HashMap<Key, Entry>,
    loading: HashMap<Key, Load>,
}

struct Entry {
    /// An invalid archive is remembered too, or each request would read it again.
    outcome: Outcome,
    used: Instant,
}

impl Cache {
    pub fn new(storage: Storage) -> Self {
        Self { storage, permits: Semaphore::new(CONCURRENT_LOADS), state: Mutex::default() }
    }

    /// The site of `key`. A miss calls `read_archive`, and its load continues if the caller is cancelled.
    pub async fn get<F>(self: &Arc<Self>, key: Key, read_archive: impl FnOnce() -> F) -> Outcome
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

    fn start(self: &Arc<Self>, key: Key, archive: BoxFuture<'static, Result<Bytes, FilesError>>) -> Load {
        let (cache, (sender, receiver)) = (Arc::clone(self), oneshot::channel());
        task::spawn(async move {
            let outcome = cache.load(key.dir.clone(), archive).await;
            if let Err(error) = &outcome {
                tracing::warn!(archive = hex::encode(key.archive), dir = key.dir, %error, "failed to load static files");
            }
            let evicted = cache.state.lock().finish(key, &outcome, &cache.storage);
            let _ = sender.send(outcome);
            // Closing a large file can take a while.
            let _ = task::blocking(move || drop(evicted)).await;
        });
        receiver.map(|outcome| outcome.unwrap_or_else(|_| Err(stopping()))).boxed().shared()
    }

    async fn load(self: &Arc<Self>, dir: String, archive: BoxFuture<'static, Result<Bytes, FilesError>>) -> Outcome {
        let _permit = self.permits.acquire().await;
        let (cache, archive) = (Arc::clone(self), archive.await?);
        match task::blocking(move || unpack(&archive, &dir, &cache.storage)).await {
            Ok(site) => site.map(Arc::new),
            Err(error) if error.is_panic() => Err(FilesError::Invalid("the archive cannot be decoded".to_owned())),
            Err(_) => Err(stopping()),
        }
    }
}

fn stopping() -> FilesError {
    FilesError::Unavailable("the node is stopping".to_owned())
}

impl State {
    /// Records the outcome of a load, and returns the entries that made room for it.
    fn finish(&mut self, key: Key, outcome: &Outcome, storage: &Storage) -> Vec<Entry> {
        self.loading.remove(&key);
        if matches!(outcome, Err(FilesError::Unavailable(_))) {
            return Vec::new();
        }
        let new = Entry { outcome: outcome.clone(), used: Instant::now() };
        let mut memory: u64 = self.loaded.values().chain([&new]).map(Entry::memory).sum();
        let mut disk: u64 = self.loaded.values().chain([&new]).map(Entry::disk).sum();
        // Evicting a site ends its downloads, so those sites go last.
        let mut order: Vec<_> =
            self.loaded.iter().map(|(key, entry)| (entry.has_downloads(), entry.used, key.clone())).collect();
        order.sort_unstable_by_key(|(has_downloads, used, _)| (*has_downloads, *used));
        let mut evicted = Vec::new();
        for (has_downloads, used, key) in order {
            let is_idle = !has_downloads && new.used - used > MAX_IDLE;
            let frees_disk = disk > storage.disk.bytes() && self.loaded[&key].disk() > 0;
            if (is_idle || frees_disk || memory > storage.memory.bytes())
                && let Some(entry) = self.loaded.remove(&key)
            {
                memory -= entry.memory();
                disk -= entry.disk();
                evicted.push(entry);
            }
        }
        self.loaded.insert(key, new);
        evicted
    }
}

impl Entry {
    fn memory(&self) -> u64 {
        ENTRY_BYTES + self.outcome.as_ref().map_or(0, |site| site.memory)
    }

    fn disk(&self) -> u64 {
        self.outcome.as_ref().map_or(0, |site| site.pack.disk_bytes())
    }

    fn has_downloads(&self) -> bool {
        self.outcome.as_ref().is_ok_and(|site| site.pack.has_downloads())
    }
}
