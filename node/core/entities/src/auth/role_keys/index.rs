//! The named keys in memory, as a part of the directory.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use protocol::{EntityName, Revision, codec, identity::Identity};

use super::stored::{RoleKey, Team};

#[derive(Default)]
pub(in crate::auth) struct Index {
    by_uuid: HashMap<String, Arc<NamedKey>>,
    /// The uuid at each document key.
    uuids: HashMap<String, String>,
    /// The namespaces that have or had a key below owner.
    shared: HashSet<EntityName>,
}

pub(in crate::auth) struct NamedKey {
    pub path: String,
    pub revision: Revision,
    pub stored: RoleKey,
    pub identity: Arc<Identity>,
    /// The last use on this node, or 0.
    pub used_ms: AtomicU64,
    /// The last value of `used_ms` that was compared with the stored one.
    pub saved_ms: AtomicU64,
}

impl NamedKey {
    pub fn name(&self) -> &str {
        self.path.split_once('/').map_or(&self.path, |(_, name)| name)
    }

    pub fn note_use(&self, now_ms: u64) {
        // Writing only once a second keeps the cache line shared between threads.
        if now_ms >= self.used_ms.load(Ordering::Relaxed) + 1000 {
            self.used_ms.store(now_ms, Ordering::Relaxed);
        }
    }
}

impl Index {
    pub fn get(&self, uuid: &str) -> Option<&Arc<NamedKey>> {
        self.by_uuid.get(uuid)
    }

    pub fn all(&self) -> Vec<Arc<NamedKey>> {
        self.by_uuid.values().cloned().collect()
    }

    pub fn is_shared(&self, namespace: &EntityName) -> bool {
        self.shared.contains(namespace)
    }

    pub fn put(&mut self, path: &str, revision: Revision, value: &[u8]) {
        self.remove(path);
        let Some((namespace, name)) = split(path) else { return };
        if name.is_empty() {
            // If it is unreadable, withholding keys is the safe choice.
            if codec::decode::<Team>(value).map_or(true, |team| team.had_lower_role) {
                self.shared.insert(namespace);
            }
            return;
        }
        let stored: RoleKey = match codec::decode(value) {
            Ok(stored) => stored,
            Err(error) => {
                return tracing::error!(key = path, %error, "failed to decode a stored key");
            }
        };
        let uuid = stored.uuid.clone();
        let identity = Arc::new(Identity { subject: stored.subject.clone(), namespace, uuid: uuid.clone() });
        let key = NamedKey { path: path.to_owned(), revision, stored, identity, used_ms: 0.into(), saved_ms: 0.into() };
        self.uuids.insert(path.to_owned(), uuid.clone());
        self.by_uuid.insert(uuid, Arc::new(key));
    }

    pub fn remove(&mut self, path: &str) {
        if let Some(uuid) = self.uuids.remove(path) {
            self.by_uuid.remove(&uuid);
        } else if let Some((namespace, "")) = split(path) {
            self.shared.remove(&namespace);
        }
    }
}

fn split(path: &str) -> Option<(EntityName, &str)> {
    let (namespace, name) = path.split_once('/')?;
    Some((EntityName::new(namespace).ok()?, name))
}
