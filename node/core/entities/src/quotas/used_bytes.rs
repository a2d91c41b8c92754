//! The bytes of the namespaces that write under a quota or use large files. After a full pass, only changes are read.

use std::{collections::HashMap, sync::Arc, time::Instant};

use parking_lot::Mutex;
use protocol::{EntityName, command::MetaKey};
use raft_store::{MetaChange, MetaReader, StoreError};
use whisp_base::background::{Changes, FULL_PASS_INTERVAL, WorkQueue};

use super::{Footprint, Tally, measure};

#[derive(Debug, Default)]
pub(crate) struct UsedBytesCache(Mutex<HashMap<String, Arc<Namespace>>>);

#[derive(Debug)]
struct Namespace {
    created: Instant,
    changes: WorkQueue<MetaKey>,
    /// Absent during an update, so that a full pass follows one that has failed.
    sizes: Mutex<Option<Sizes>>,
}

#[derive(Debug, Default)]
struct Sizes {
    by_key: HashMap<MetaKey, Footprint>,
    sharing: HashMap<MetaKey, Footprint>,
    total: Tally,
}

impl UsedBytesCache {
    pub fn meta_applied(&self, change: &MetaChange) {
        match change {
            MetaChange::Put { key, .. } | MetaChange::Deleted(key) => {
                let Some(name) = measure::charged_to(key) else { return };
                if let Some(namespace) = self.0.lock().get(name) {
                    namespace.changes.extend([key.clone()]);
                }
            }
            MetaChange::Reset => self.0.lock().clear(),
            MetaChange::SessionOpened(_) | MetaChange::SessionExpired(_) => {}
        }
    }

    /// The same as [`measure::bytes`]. Blocks on the store.
    pub fn get(&self, meta: &MetaReader, name: &EntityName) -> Result<u64, StoreError> {
        self.read(meta, name, |sizes| sizes.total.bytes())
    }

    /// The footprints that [share](Footprint::is_sharing) with the whole namespace. Blocks on the store.
    pub fn sharing(&self, meta: &MetaReader, name: &EntityName) -> Result<HashMap<MetaKey, Footprint>, StoreError> {
        self.read(meta, name, |sizes| sizes.sharing.clone())
    }

    fn read<T>(&self, meta: &MetaReader, name: &EntityName, part: fn(&Sizes) -> T) -> Result<T, StoreError> {
        let namespace = self.follow(name);
        let mut stored = namespace.sizes.lock();
        let (mut sizes, keys) = match (stored.take(), namespace.changes.take()) {
            (Some(sizes), Changes::Keys(keys)) => (sizes, keys),
            _ => (Sizes::default(), measure::counted_keys(meta, name)?),
        };
        for key in keys {
            if let Some(old) = sizes.by_key.remove(&key) {
                sizes.total.remove(&old);
                sizes.sharing.remove(&key);
            }
            if let Some(new) = measure::stored(meta, &key)? {
                sizes.total.add(&new);
                sizes.sharing.extend(new.is_sharing().then(|| (key.clone(), new.clone())));
                sizes.by_key.insert(key, new);
            }
        }
        Ok(part(stored.insert(sizes)))
    }

    /// Also forgets old entries, which frees those of idle namespaces and gives the others a full pass.
    fn follow(&self, name: &EntityName) -> Arc<Namespace> {
        let mut all = self.0.lock();
        all.retain(|_, namespace| namespace.created.elapsed() < FULL_PASS_INTERVAL);
        let new = || Namespace { created: Instant::now(), changes: WorkQueue::default(), sizes: Mutex::default() };
        Arc::clone(all.entry(name.to_string()).or_insert_with(|| Arc::new(new())))
    }
}

#[cfg(test)]
mod tests {
    use protocol::FullyQualifiedName;

    use super::*;
    use crate::collect::tests::{entities, put};

    #[tokio::test(flavor = "multi_thread")]
    async fn the_total_follows_changes_and_reads_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let (entities, groups) = entities(dir.path(), None).await;
        let (meta, guest) = (groups.store().meta(), EntityName::new("guest").unwrap());
        let cached = || entities.0.caches.used_bytes.get(&meta, &guest).unwrap();
        let unnotified = UsedBytesCache::default();
        assert_eq!(unnotified.get(&meta, &guest).unwrap(), 0);
        for (name, size) in [("a", 10), ("b", 500), ("a", 3000), ("a", 20), ("a", 1)] {
            put(&entities, name, &"x".repeat(size)).await;
            assert_eq!(cached(), measure::bytes(&meta, &guest).unwrap());
        }
        entities.delete_action(FullyQualifiedName::parse("guest/a").unwrap()).await.unwrap();
        assert_eq!(cached(), measure::bytes(&meta, &guest).unwrap());
        assert_eq!(unnotified.get(&meta, &guest).unwrap(), 0, "it has not scanned again");
        unnotified.meta_applied(&MetaChange::Reset);
        assert_eq!(unnotified.get(&meta, &guest).unwrap(), cached());
        groups.shutdown().await;
    }
}
