//! Apply notifications, delivered first to the node's caches and then to watchers.

use std::sync::Arc;

use protocol::{ShardId, command::MetaKey};
use raft_store::{MetaChange, Observer, ShardChange, Store};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::{StartError, group};

/// Distributes applied changes.
pub(crate) struct Notifications {
    caches: Arc<dyn Observer>,
    /// Counts changes of settings and sessions.
    cluster: watch::Sender<u64>,
    /// Counts work that lost its owner.
    unowned: watch::Sender<u64>,
}

impl Notifications {
    pub fn new(caches: Arc<dyn Observer>) -> Self {
        Self { caches, cluster: watch::Sender::new(0), unowned: watch::Sender::new(0) }
    }

    /// Changes with every setting of the cluster and every session. What changed is read from the store.
    pub fn of_cluster(&self) -> watch::Receiver<u64> {
        self.cluster.subscribe()
    }

    /// Changes when accepted work may have no owner.
    pub fn of_unowned(&self) -> watch::Receiver<u64> {
        self.unowned.subscribe()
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
        let of_cluster = |change: &MetaChange| match change {
            MetaChange::Put { key, .. } | MetaChange::Deleted(key) => matches!(key, MetaKey::Setting(_)),
            MetaChange::SessionOpened(_) | MetaChange::SessionExpired(_) | MetaChange::Reset => true,
        };
        if changes.iter().any(of_cluster) {
            self.cluster.send_modify(|count| *count += 1);
        }
    }

    fn shard_applied(&self, shard: ShardId, changes: &[ShardChange]) {
        self.caches.shard_applied(shard, changes);
        if changes.iter().any(|change| matches!(change, ShardChange::TakenBack(_) | ShardChange::Reset)) {
            self.unowned.send_modify(|count| *count += 1);
        }
    }
}
