//! Finds the idle containers that no ordinary call will use again. They hold old code, secrets and tokens.

use std::{collections::HashSet, mem, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{
    FullyQualifiedName,
    command::{AcceptedWork, MetaKey},
};
use raft_store::MetaChange;
use tokio::sync::Notify;
use whisp_base::task::boxed;
use whisp_containers::PoolKey;

use super::Invoker;
use crate::job::pool_key;

/// Batches changes, and lets brief calls of the old version end.
const DELAY: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// The entities that have been updated or deleted since the pools were last checked.
#[derive(Default)]
struct ChangedEntities {
    names: Mutex<HashSet<FullyQualifiedName>>,
    added: Notify,
}

impl ChangedEntities {
    fn add(&self, change: &MetaChange) {
        if let MetaChange::Put { key: MetaKey::Entity(name), .. } | MetaChange::Deleted(MetaKey::Entity(name)) = change
        {
            self.names.lock().insert(name.clone());
            self.added.notify_one();
        }
    }

    async fn next_batch(&self) -> HashSet<FullyQualifiedName> {
        self.added.notified().await;
        tokio::time::sleep(DELAY).await;
        mem::take(&mut *self.names.lock())
    }
}

impl Invoker {
    /// Marks an action's old containers as obsolete when it is updated or deleted. Never returns.
    #[doc(hidden)]
    #[boxed]
    pub async fn mark_replaced_containers(self) {
        let pools = &self.0.context.pools;
        let changed = Arc::new(ChangedEntities::default());
        let observer = Arc::clone(&changed);
        self.0.context.groups.observe_meta(move |changes| changes.iter().for_each(|change| observer.add(change)));
        loop {
            let names = changed.next_batch().await;
            for key in pools.keys() {
                if names.contains(&key.action) && !self.is_current(&key).await {
                    pools.mark_obsolete(&key);
                }
            }
        }
    }

    /// Removes the containers that have been unused for `age`, except those of an action's current version. Never returns.
    ///
    /// It marks them as obsolete earlier, which covers changed secrets and containers that were busy during an update.
    #[doc(hidden)]
    #[boxed]
    pub async fn remove_obsolete_containers(self, age: Duration) {
        let pools = &self.0.context.pools;
        let interval = (age / 10).min(MAX_INTERVAL);
        loop {
            tokio::time::sleep(interval).await;
            for key in pools.unused_for(interval) {
                if !self.is_current(&key).await {
                    pools.mark_obsolete(&key);
                    pools.remove_unused(&key, age);
                }
            }
        }
    }

    /// False for the containers of a binding with its own init parameters, because `key` does not name the binding.
    async fn is_current(&self, key: &PoolKey) -> bool {
        let context = &self.0.context;
        let Ok(Some(action)) = context.entities.action(&key.action, None).await else { return false };
        let Some(work) = self.warm_up_work(&action) else { return false };
        // The revision selects a side of a canary, and the namespace must still exist and have access.
        let work = AcceptedWork { revision: key.revision, namespace: key.namespace.clone(), ..work };
        context.keys.owner(&key.namespace).is_ok_and(|owner| owner.is_some())
            && context
                .entities
                .action_for(&work)
                .await
                .is_ok_and(|it| it.is_some_and(|it| pool_key(&work, &it) == *key))
    }
}
