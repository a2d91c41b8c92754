//! Which code, blobs and toolchains the stored versions use. An update reads only the keys that have changed.
//!
//! The index decides about caches, which can be filled again. Deleting a blob needs a scan of the store itself.

#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, ops::ControlFlow, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{
    FullyQualifiedName, codec,
    command::MetaKey,
    document::Table,
    entity::{Action, Entity},
    hold::HoldKey,
    toolchain::PinnedToolchain,
};
use raft_store::MetaReader;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use whisp_base::{
    background::{self, Changes, WorkQueue, loops::REFERENCE_INDEX},
    task::boxed,
};
use whisp_cluster::{entities::references::decode_uploads, raft::Groups};

use super::counts::{CodeReferences, Reference, ReferenceCounts};
use crate::{EntityError, versions::stable_version};

const FULL_PASS_INTERVAL: Duration = Duration::from_secs(3600);
/// Batches the updates that nobody has asked for.
const UPDATE_PAUSE: Duration = Duration::from_secs(1);

/// The downloaded toolchains of all versions. `None` until the first full pass has ended.
pub type KeptToolchains = Option<Vec<PinnedToolchain>>;

/// Cheap to clone.
#[derive(Clone)]
pub struct ReferenceIndex {
    meta: MetaReader,
    changes: WorkQueue<MetaKey>,
    /// Absent during an update, so that a full pass follows one that has failed.
    counts: Arc<Mutex<Option<ReferenceCounts>>>,
    toolchains: watch::Sender<KeptToolchains>,
}

impl ReferenceIndex {
    pub fn observe(groups: &Groups) -> Self {
        let changes = groups.changed_keys(|key| match key {
            MetaKey::Entity(_)
            | MetaKey::Document(Table::ARCHIVED_ACTIONS | Table::ACTION_HISTORIES | Table::UPLOADS, _) => {
                Some(key.clone())
            }
            _ => None,
        });
        Self { meta: groups.store().meta(), changes, counts: Arc::default(), toolchains: watch::Sender::new(None) }
    }

    /// Keeps [`Self::kept_toolchains`] up to date. Never returns.
    #[boxed]
    pub async fn run(self) {
        loop {
            REFERENCE_INDEX.retry(|| async { Ok(self.references().await?) }).await;
            sleep(UPDATE_PAUSE).await;
            let _ = timeout(FULL_PASS_INTERVAL, self.changes.changed()).await;
        }
    }

    pub fn kept_toolchains(&self) -> watch::Receiver<KeptToolchains> {
        self.toolchains.subscribe()
    }

    /// Includes every change that this node has applied.
    ///
    /// # Errors
    /// If the store cannot be read. A corrupt entity is skipped, because it cannot run.
    #[boxed]
    pub async fn references(&self) -> Result<Arc<CodeReferences>, EntityError> {
        self.scanned_within(FULL_PASS_INTERVAL).await
    }

    /// Like [`Self::references`], after a full pass if the last one is older than `max_age`.
    #[boxed]
    pub async fn scanned_within(&self, max_age: Duration) -> Result<Arc<CodeReferences>, EntityError> {
        let index = self.clone();
        background::blocking(move || index.update(max_age)).await
    }

    fn update(&self, max_age: Duration) -> Result<Arc<CodeReferences>, EntityError> {
        let mut stored = self.counts.lock();
        let recent = stored.take().filter(|counts| counts.scanned_at.elapsed() < max_age);
        let counts = match (recent, self.changes.take()) {
            (Some(counts), Changes::Keys(keys)) => self.read_again(counts, keys)?,
            _ => self.scan()?,
        };
        let references = Arc::clone(&stored.insert(counts).references);
        if self.toolchains.borrow().as_ref() != Some(&references.toolchains) {
            self.toolchains.send_replace(Some(references.toolchains.clone()));
        }
        Ok(references)
    }

    fn read_again(&self, mut counts: ReferenceCounts, keys: BTreeSet<MetaKey>) -> Result<ReferenceCounts, EntityError> {
        for key in keys {
            match self.meta.get(&key)? {
                Some(stored) => self.count(&mut counts, key, &stored.value),
                None => counts.replace(key, Vec::new()),
            }
        }
        Ok(counts)
    }

    fn scan(&self) -> Result<ReferenceCounts, EntityError> {
        REFERENCE_INDEX.count_full_pass();
        let mut counts = ReferenceCounts::new();
        let mut visit = |key: MetaKey, value: Vec<u8>| {
            self.count(&mut counts, key, &value);
            ControlFlow::Continue(())
        };
        self.meta.visit_entities_and_versions(&mut visit)?;
        for table in [Table::ACTION_HISTORIES, Table::UPLOADS] {
            self.meta
                .visit_documents(table, "", &mut |key, stored| visit(MetaKey::Document(table, key), stored.value))?;
        }
        Ok(counts)
    }

    fn count(&self, counts: &mut ReferenceCounts, key: MetaKey, value: &[u8]) {
        if matches!(key, MetaKey::Document(Table::UPLOADS, _)) {
            let chunks = decode_uploads(value).unwrap_or_default().0.into_iter();
            return counts.replace(key, chunks.map(|(hash, chunk)| Reference::Blob(hash.0, chunk.size)).collect());
        }
        let is_current = match &key {
            MetaKey::Document(Table::ARCHIVED_ACTIONS, key) => HoldKey::parse(key).is_some(),
            _ => true,
        };
        let read = || self.version(&key, value).map(|action| counts.references_of(&action, is_current));
        let found = REFERENCE_INDEX.isolate_sync(&format_args!("{key:?}"), read);
        match found {
            Some(references) => counts.replace(key, references.unwrap_or_default()),
            None => self.changes.extend([key]),
        }
    }

    /// The version that `key` holds. A history stands for its stable version.
    fn version(&self, key: &MetaKey, value: &[u8]) -> Option<Action> {
        if let MetaKey::Document(Table::ACTION_HISTORIES, name) = key {
            return stable_version(&self.meta, &FullyQualifiedName::parse(name).ok()?).ok()?;
        }
        let Ok(Entity::Action(action)) = codec::decode(value) else { return None };
        Some(action)
    }
}
