//! Apply notifications, delivered first to the node's caches and then to watchers.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use protocol::{ShardId, command::MetaKey};
use raft_store::{MetaChange, Observer, ShardChange, Store, UnblockedWork};
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch};

use super::{StartError, group};

type MetaObserver = Box<dyn Fn(&[MetaChange]) + Send + Sync>;

/// How much unblocked work of one shard may wait for its delivery.
const UNBLOCKED_QUEUE: usize = 16_384;

struct UnblockedSubscriber {
    queue: mpsc::Sender<UnblockedWork>,
    missed: watch::Sender<()>,
}

/// Distributes applied changes.
pub(crate) struct Notifications {
    caches: Arc<dyn Observer>,
    /// Observers that were added after the groups started.
    observers: Mutex<Vec<MetaObserver>>,
    /// Counts changes of settings and sessions.
    cluster: watch::Sender<u64>,
    /// Counts work that lost its owner.
    unowned: watch::Sender<u64>,
    unblocked: Mutex<HashMap<ShardId, UnblockedSubscriber>>,
}

impl Notifications {
    pub fn new(caches: Arc<dyn Observer>) -> Self {
        let (cluster, unowned) = Default::default();
        Self { caches, observers: Mutex::default(), cluster, unowned, unblocked: Mutex::default() }
    }

    pub fn observe(&self, observer: MetaObserver) {
        // Holding the lock delays concurrent changes until the observer has loaded its state and is registered.
        let mut observers = self.observers.lock();
        observer(&[MetaChange::Reset]);
        observers.push(observer);
    }

    /// Drops the observers, which may own handles to the groups and would keep the store open.
    pub fn remove_observers(&self) {
        let observers = std::mem::take(&mut *self.observers.lock());
        drop(observers);
    }

    /// Changes with every setting of the cluster and every session. What changed is read from the store.
    pub fn of_cluster(&self) -> watch::Receiver<u64> {
        self.cluster.subscribe()
    }

    /// Changes when accepted work may have no owner.
    pub fn of_unowned(&self) -> watch::Receiver<u64> {
        self.unowned.subscribe()
    }

    /// The ordered work that `shard` unblocks from now on. A shard has one receiver. `missed` is signalled if its queue
    /// overflows, because `apply` cannot wait.
    pub fn of_unblocked(&self, shard: ShardId, missed: watch::Sender<()>) -> mpsc::Receiver<UnblockedWork> {
        let (queue, receiver) = mpsc::channel(UNBLOCKED_QUEUE);
        self.unblocked.lock().insert(shard, UnblockedSubscriber { queue, missed });
        receiver
    }

    /// The setting `name`, once it is applied here.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn heard<T: DeserializeOwned>(&self, store: &Store, name: &str) -> Result<T, StartError> {
        let mut notifications = self.of_cluster();
        loop {
            notifications.mark_unchanged();
            if let Some(setting) = group::setting(store, name)? {
                return Ok(setting.value);
            }
            // The sender is in `self`.
            let _ = notifications.changed().await;
        }
    }
}

impl Observer for Notifications {
    fn meta_applied(&self, changes: &[MetaChange]) {
        self.caches.meta_applied(changes);
        self.observers.lock().iter().for_each(|observer| observer(changes));
        let of_cluster = |change: &MetaChange| match change {
            MetaChange::Put { key, .. } | MetaChange::Deleted(key) => matches!(key, MetaKey::Setting(_)),
            MetaChange::SessionOpened(_) | MetaChange::SessionExpired(_) | MetaChange::Reset => true,
        };
        if changes.iter().any(of_cluster) {
            self.cluster.send_modify(|count| *count += 1);
        }
    }

    fn work_unblocked(&self, shard: ShardId, work: &[UnblockedWork]) {
        if let Some(UnblockedSubscriber { queue, missed }) = self.unblocked.lock().get(&shard)
            && work.iter().any(|work| queue.try_send(*work).is_err())
        {
            missed.send_replace(());
        }
    }

    fn shard_applied(&self, shard: ShardId, changes: &[ShardChange]) {
        self.caches.shard_applied(shard, changes);
        if changes.iter().any(|change| matches!(change, ShardChange::TakenBack(_) | ShardChange::Reset)) {
            self.unowned.send_modify(|count| *count += 1);
        }
    }
}
