//! Removal of unreferenced blobs within minutes, or within a minute on a low disk.
//!
//! An unreferenced blob may belong to an upload whose action is not committed yet. [`EarlyCollector`] therefore removes a
//! file only after it has stayed unreferenced and unmodified for a grace period, by this node's monotonic clock:
//!
//! - An upload that stores or renews the file during that period changes its modification time, and the period restarts.
//! - An earlier upload has proposed its action by the end of the period, or has given up: its copies are at most
//!   [`MAX_COPY_AGE`] old when the proposal begins, and a proposal is sent for at most 10 s. A node that is paused for
//!   longer loses its session, so `meta` rejects its proposal.
//! - A proposed entry can commit much later, so the caller commits a barrier before it reads the references.
//!
//! The period also lets activations that resolved the replaced version load its code.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    SharedBlobs,
    files::{BlobError, Blobs, Listed, NamedCode},
    upload::MAX_COPY_AGE,
};

/// Allows for the longest proposal, twice over.
const PROPOSAL_ALLOWANCE: Duration = Duration::from_secs(20);

/// Tracks since when this node's blobs have been unreferenced.
#[derive(Debug, Default)]
pub struct EarlyCollector {
    /// The key includes the modification time, so a renewed file is a new entry.
    unreferenced_since: BTreeMap<Listed, Instant>,
}

/// Files whose grace period has ended.
#[derive(Debug)]
pub struct Expired(Vec<Listed>);

impl Expired {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl EarlyCollector {
    pub const GRACE: Duration = MAX_COPY_AGE.saturating_add(PROPOSAL_ALLOWANCE);

    /// The files that have been unreferenced and unmodified for `grace`.
    pub fn expired(&self, grace: Duration) -> Expired {
        let expired = self.unreferenced_since.iter().filter(|(_, since)| since.elapsed() >= grace);
        Expired(expired.map(|(file, _)| *file).collect())
    }

    /// Removes the `expired` files that are still unreferenced and unmodified, and starts the grace period of other
    /// unreferenced files. Returns the number removed. Blocks on the disk.
    ///
    /// Unless `expired` is empty, `named` must include the effect of every entry proposed before [`Self::expired`].
    ///
    /// # Errors
    /// If a file cannot be listed or removed.
    pub fn collect(&mut self, blobs: &SharedBlobs, named: &NamedCode, expired: &Expired) -> Result<u64, BlobError> {
        let is_unreferenced = |file: &&Listed| !named.contains_key(&file.sha256);
        let (mut removed, mut unreferenced_since) = (0, BTreeMap::new());
        for store in blobs.stores() {
            for file in expired.0.iter().filter(is_unreferenced) {
                removed += u64::from(store.remove_unmodified(file)?);
            }
            for file in store.list()?.iter().filter(is_unreferenced) {
                let since = self.unreferenced_since.get(file).copied().unwrap_or_else(Instant::now);
                unreferenced_since.insert(*file, since);
            }
        }
        self.unreferenced_since = unreferenced_since;
        Ok(removed)
    }
}

/// See [`SharedBlobs::retain`].
#[derive(Debug, Clone, Default)]
pub struct RetentionGuard(Arc<()>);

impl SharedBlobs {
    /// While the guard exists, this node removes blobs early only if its disk is low.
    pub fn retain(&self) -> RetentionGuard {
        self.local.retention().clone()
    }

    pub fn is_retained(&self) -> bool {
        Arc::strong_count(&self.local.retention().0) > 1
    }

    /// The blobs that this node keeps, and those that it caches.
    fn stores(&self) -> impl Iterator<Item = &Blobs> {
        [&self.local].into_iter().chain(self.cluster.as_ref().map(|cluster| cluster.cache.files()))
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::File, time::SystemTime};

    use super::*;
    use crate::blobs::files::sha256;

    #[test]
    fn only_a_blob_that_stays_unreferenced_and_unmodified_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let files = Blobs::open(dir.path().join("blobs")).unwrap();
        let blobs = SharedBlobs::alone(files.clone());
        let hash = |code: &str| sha256(code.as_bytes());
        let store = |code: &str| files.store(&hash(code), code.as_bytes()).unwrap();
        let named = |codes: &[&str]| codes.iter().map(|code| (hash(code), 0)).collect::<NamedCode>();
        for code in ["live", "garbage", "committed late", "uploaded again", "just replaced"] {
            store(code);
            let file = File::options().write(true).open(files.path(&hash(code))).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
        let mut collector = EarlyCollector::default();
        let expired = collector.expired(Duration::ZERO);
        assert_eq!(collector.collect(&blobs, &named(&["live", "just replaced"]), &expired).unwrap(), 0);
        assert!(collector.expired(EarlyCollector::GRACE).is_empty(), "the age of a file does not count");

        let expired = collector.expired(Duration::ZERO);
        store("uploaded again");
        store("new upload");
        assert_eq!(collector.collect(&blobs, &named(&["live", "committed late"]), &expired).unwrap(), 1);
        assert!(files.read(&hash("garbage")).is_err());

        let expired = collector.expired(Duration::ZERO);
        assert_eq!(collector.collect(&blobs, &named(&["live"]), &expired).unwrap(), 3);
        assert!(["live", "committed late"].iter().all(|code| files.read(&hash(code)).is_ok()));
    }
}
