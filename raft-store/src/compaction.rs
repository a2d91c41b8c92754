//! The space that compactions need, and the compactions that return the space of deleted records.
//!
//! RocksDB frees a deleted value only when a compaction happens to rewrite its file, which may be never for an old day.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use parking_lot::Mutex;
use protocol::ActivationId;
use rocksdb::DB;

use crate::{
    apply::after_prefix,
    key_spaces::{CF_DEFAULT, CF_LOG, CF_STATE, LogParts, Records, day_space_prefix},
    options::MAX_COMPACTION_BYTES,
    store::Store,
};

/// The first and the last deleted record, by the prefix of their shard's generation and their day.
type Ranges = BTreeMap<([u8; 8], u32), (ActivationId, ActivationId)>;

#[derive(Debug, Default)]
pub(crate) struct DeletedRanges {
    pending: Mutex<Ranges>,
    is_compacting: AtomicBool,
}

impl DeletedRanges {
    pub fn add(&self, prefix: [u8; 8], ids: &[ActivationId]) {
        for id in ids {
            let mut pending = self.pending.lock();
            let (first, last) = pending.entry((prefix, id.day())).or_insert((*id, *id));
            (*first, *last) = (*id.min(first), *id.max(last));
        }
    }

    /// Aborts a running compaction, because the store is about to close.
    pub fn stop(&self, db: &DB) {
        self.pending.lock().clear();
        if self.is_compacting.load(Ordering::SeqCst) {
            db.cancel_all_background_work(false);
        }
    }
}

impl Store {
    /// Whether [`Self::compact_deleted_records`] has something to do.
    #[doc(hidden)]
    pub fn has_deleted_records(&self) -> bool {
        !self.inner.deleted_ranges.pending.lock().is_empty() && !self.inner.space.is_full()
    }

    /// Rewrites the files that hold deleted records. It leaves them while the disk is full. Blocks.
    #[doc(hidden)]
    pub fn compact_deleted_records(&self) {
        let (inner, ranges) = (&self.inner, &self.inner.deleted_ranges);
        ranges.is_compacting.store(true, Ordering::SeqCst);
        let next = || if inner.space.is_full() { None } else { ranges.pending.lock().pop_first() };
        while let Some(((prefix, day), (first, last))) = next() {
            for space in [day_space_prefix::<Records>(day, &[]), day_space_prefix::<LogParts>(day, &[])] {
                let [from, last] = [first, last].map(|id| [&prefix, &space[..], id.as_bytes()].concat());
                inner.db.compact_range_cf(inner.state(), Some(from), Some(after_prefix(&last)));
            }
        }
        ranges.is_compacting.store(false, Ordering::SeqCst);
    }
}

/// The free bytes that the store needs even without further writes: for flushing its memtables, and for the output of
/// its largest compaction, which exists beside the input until it is complete.
pub(crate) fn working_space(db: &DB) -> u64 {
    let families = [CF_DEFAULT, CF_LOG, CF_STATE].into_iter().filter_map(|name| db.cf_handle(name));
    let (mut unflushed, mut compaction) = (0, 0);
    for family in families {
        let property = |name: &str| db.property_int_value_cf(family, name).ok().flatten().unwrap_or(0);
        unflushed += property("rocksdb.cur-size-all-mem-tables");
        compaction = property("rocksdb.live-sst-files-size").min(MAX_COMPACTION_BYTES).max(compaction);
    }
    unflushed + compaction
}
