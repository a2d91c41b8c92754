//! The space that compactions need, and the compactions that return the space of deleted records and payloads.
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
    key_spaces::{CF_DEFAULT, CF_LOG, CF_STATE, FireInputs, KeySpace, LogParts, Records, Work, day_space_prefix},
    options::MAX_COMPACTION_BYTES,
    store::Store,
};

/// The first and the last deleted ID, by the full prefix that precedes it in the keys.
type Ranges = BTreeMap<Vec<u8>, (ActivationId, ActivationId)>;

#[derive(Debug, Default)]
pub(crate) struct DeletedRanges {
    pending: Mutex<Ranges>,
    is_compacting: AtomicBool,
}

impl DeletedRanges {
    pub fn add_records(&self, prefix: [u8; 8], ids: &[ActivationId]) {
        for id in ids {
            for space in [day_space_prefix::<Records>(id.day(), &[]), day_space_prefix::<LogParts>(id.day(), &[])] {
                self.add([&prefix, &space[..]].concat(), *id);
            }
        }
    }

    pub fn add_payloads(&self, prefix: [u8; 8]) {
        for space in [Work::NUMBER, FireInputs::NUMBER] {
            for byte in [0, u8::MAX] {
                self.add([&prefix[..], &[space]].concat(), ActivationId::from_bytes([byte; 16]));
            }
        }
    }

    fn add(&self, prefix: Vec<u8>, id: ActivationId) {
        let mut pending = self.pending.lock();
        let (first, last) = pending.entry(prefix).or_insert((id, id));
        (*first, *last) = (id.min(*first), id.max(*last));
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
    /// Whether [`Self::compact_deleted`] has something to do.
    pub fn has_deleted(&self) -> bool {
        !self.inner.deleted_ranges.pending.lock().is_empty() && !self.inner.space.is_full()
    }

    /// Rewrites the files that hold deleted records and payloads. It leaves them while the disk is full. Blocks.
    pub fn compact_deleted(&self) {
        let (inner, ranges) = (&self.inner, &self.inner.deleted_ranges);
        ranges.is_compacting.store(true, Ordering::SeqCst);
        let next = || if inner.space.is_full() { None } else { ranges.pending.lock().pop_first() };
        while let Some((prefix, (first, last))) = next() {
            let [from, last] = [first, last].map(|id| [&prefix[..], id.as_bytes()].concat());
            inner.db.compact_range_cf(inner.state(), Some(from), Some(after_prefix(&last)));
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
