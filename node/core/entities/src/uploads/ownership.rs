//! Which chunks a namespace has. Only its own documents decide that, never the blobs on a disk.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    codec,
    command::{Condition, MetaKey},
    document::Table,
    entity::Entity,
    large_file::{ChunkHash, UnusedUploads, chunks_of},
};
use raft_store::MetaReader;

use super::Uploads;
use crate::{EntityError, quotas};

pub(super) struct Search {
    remaining: BTreeSet<ChunkHash>,
    /// Of the chunks that were found.
    pub sizes: BTreeMap<ChunkHash, u64>,
    /// They hold while the versions in which chunks were found exist.
    pub conditions: Vec<Condition>,
}

impl Uploads {
    /// Looks for `wanted` in `unused`, and then in the namespace's versions. Blocks on the store.
    pub(super) fn find(&self, unused: &UnusedUploads, wanted: BTreeSet<ChunkHash>) -> Result<Search, EntityError> {
        let (meta, caches) = (&self.entities.0.meta, &self.entities.0.caches);
        let mut search = Search { remaining: wanted, sizes: BTreeMap::new(), conditions: Vec::new() };
        search.visit(unused.sized_chunks());
        if !search.remaining.is_empty() {
            search.visit_versions(meta, caches.used_bytes.sharing(meta, &self.namespace)?.into_keys().collect())?;
        }
        // The cache learns of a write just after it is readable.
        if !search.remaining.is_empty() {
            search.visit_versions(meta, quotas::version_keys(meta, &self.namespace)?)?;
        }
        Ok(search)
    }
}

impl Search {
    pub fn has_found(&self, (hash, size): (ChunkHash, u64)) -> bool {
        self.sizes.get(&hash) == Some(&size)
    }

    fn visit_versions(&mut self, meta: &MetaReader, keys: BTreeSet<MetaKey>) -> Result<(), EntityError> {
        for key in keys {
            if self.remaining.is_empty() {
                break;
            }
            if !matches!(key, MetaKey::Document(Table::UPLOADS, _))
                && let Some(stored) = meta.get(&key)?
                && let Ok(Entity::Action(action)) = codec::decode(&stored.value)
                && self.visit(chunks_of(&action))
            {
                self.conditions.push(Condition::At(key, stored.revision));
            }
        }
        Ok(())
    }

    /// Returns whether any of `chunks` was still wanted.
    fn visit(&mut self, mut chunks: Vec<(ChunkHash, u64)>) -> bool {
        chunks.retain(|(hash, _)| self.remaining.remove(hash));
        self.sizes.extend(chunks.iter().copied());
        !chunks.is_empty()
    }
}
