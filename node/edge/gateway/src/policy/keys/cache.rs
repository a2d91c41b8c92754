//! All keys in memory, as current as this node's replica of `meta`.

use std::{collections::HashMap, ops::ControlFlow, sync::Arc};

use parking_lot::RwLock;
use protocol::{EntityName, Revision, codec, command::MetaKey, document::Document};
use raft_store::MetaChange;
use whisp_cluster::raft::Groups;

use super::stored::{Access, KeyId, Record, Sharing, StoredKey, split_document_key};

/// By API id. An API that never had a key or a share has no entry.
#[derive(Default)]
pub(super) struct Cache(pub HashMap<String, ApiKeys>);

#[derive(Default)]
pub(super) struct ApiKeys {
    pub access: Option<(Revision, Access)>,
    pub keys: HashMap<KeyId, StoredKey>,
}

impl ApiKeys {
    pub fn revision(&self) -> Option<Revision> {
        self.access.as_ref().map(|(revision, _)| *revision)
    }

    pub fn sharing(&self) -> &Sharing {
        self.access.as_ref().map_or(&Sharing::Private, |(_, access)| &access.sharing)
    }

    /// Whether `namespace` may issue and use keys.
    pub fn allows(&self, owner: &EntityName, namespace: &EntityName) -> bool {
        namespace == owner || self.sharing().includes(namespace)
    }
}

impl Cache {
    pub fn follow(groups: &Groups) -> Arc<RwLock<Self>> {
        let cache = Arc::new(RwLock::new(Self::default()));
        let (updated, source) = (Arc::clone(&cache), groups.clone());
        groups.observe_meta(move |changes| {
            // One lock for the batch, so that a reader sees all of a transaction or none of it.
            let mut locked = None;
            for change in changes {
                match change {
                    MetaChange::Put { key: MetaKey::Document(Record::TABLE, key), revision, value } => {
                        let cache = locked.get_or_insert_with(|| updated.write());
                        match codec::decode(value) {
                            Ok(record) => cache.put(key, *revision, record),
                            Err(error) => tracing::error!(key, %error, "corrupt API key record"),
                        }
                    }
                    MetaChange::Deleted(MetaKey::Document(Record::TABLE, key)) => {
                        locked.get_or_insert_with(|| updated.write()).remove(key);
                    }
                    MetaChange::Reset => {
                        let loaded = Self::load(&source);
                        **locked.get_or_insert_with(|| updated.write()) = loaded;
                    }
                    _ => {}
                }
            }
        });
        cache
    }

    fn load(groups: &Groups) -> Self {
        let mut cache = Self::default();
        let outcome = groups.visit_documents::<Record>("", |key, document| {
            cache.put(&key, document.revision, document.value);
            ControlFlow::Continue(())
        });
        if let Err(error) = outcome {
            tracing::error!(%error, "failed to load API keys; the unread ones are rejected");
        }
        cache
    }

    fn put(&mut self, document_key: &str, revision: Revision, record: Record) {
        let (api, id) = split_document_key(document_key);
        let entry = self.0.entry(api.to_owned()).or_default();
        match record {
            Record::Access(access) => entry.access = Some((revision, access)),
            Record::Key(key) => entry.keys.extend(id.map(|id| (id, key))),
        }
    }

    fn remove(&mut self, document_key: &str) {
        let (api, id) = split_document_key(document_key);
        let Some(entry) = self.0.get_mut(api) else { return };
        match id {
            Some(id) => drop(entry.keys.remove(&id)),
            None => entry.access = None,
        }
        if entry.access.is_none() && entry.keys.is_empty() {
            self.0.remove(api);
        }
    }
}
