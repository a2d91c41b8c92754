//! Reading the state of one generation of a group.

use rocksdb::{ColumnFamily, DB, DBRawIterator, ReadOptions, Snapshot};

use crate::{
    access_counts,
    apply::{ReadState, Visit},
    error::StoreError,
};

/// Read access to the `state` family, live or through a snapshot.
pub(crate) trait Reads {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;
    /// Whether each of `keys`, which must be sorted, exists.
    fn contains(&self, keys: &[Vec<u8>]) -> Result<Vec<bool>, StoreError> {
        keys.iter().map(|key| Ok(self.get(key)?.is_some())).collect()
    }
    /// An iterator over `from..to`, at the first key.
    fn range(&self, from: &[u8], to: &[u8]) -> DBRawIterator<'_>;
}

/// Reads the live state, and so sees concurrent writes.
pub(crate) struct Live<'a> {
    pub db: &'a DB,
    pub family: &'a ColumnFamily,
}

/// Reads from a RocksDB snapshot.
pub(crate) struct Frozen<'a> {
    pub snapshot: Snapshot<'a>,
    pub family: &'a ColumnFamily,
}

impl Reads for Live<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.db.get_cf(self.family, key)?)
    }

    fn contains(&self, keys: &[Vec<u8>]) -> Result<Vec<bool>, StoreError> {
        let values = self.db.batched_multi_get_cf(self.family, keys, true);
        values.into_iter().map(|value| Ok(value?.is_some())).collect()
    }

    fn range(&self, from: &[u8], to: &[u8]) -> DBRawIterator<'_> {
        let mut iterator = self.db.raw_iterator_cf_opt(self.family, bounded(to));
        iterator.seek(from);
        iterator
    }
}

/// Like [`Frozen`], but borrows the snapshot.
pub(crate) struct FrozenAt<'a> {
    pub snapshot: &'a Snapshot<'a>,
    pub family: &'a ColumnFamily,
}

impl Reads for Frozen<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        FrozenAt { snapshot: &self.snapshot, family: self.family }.get(key)
    }

    fn range(&self, from: &[u8], to: &[u8]) -> DBRawIterator<'_> {
        let mut iterator = self.snapshot.raw_iterator_cf_opt(self.family, bounded(to));
        iterator.seek(from);
        iterator
    }
}

impl Reads for FrozenAt<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.snapshot.get_cf(self.family, key)?)
    }

    fn range(&self, from: &[u8], to: &[u8]) -> DBRawIterator<'_> {
        let mut options = bounded(to);
        // A full scan reads each block once, and must not evict frequently read blocks from the cache.
        options.fill_cache(false);
        let mut iterator = self.snapshot.raw_iterator_cf_opt(self.family, options);
        iterator.seek(from);
        iterator
    }
}

pub(crate) fn bounded(to: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(to);
    options
}

/// The keys under the prefix `[group][generation]`.
pub(crate) struct View<R> {
    pub reads: R,
    pub prefix: [u8; 8],
}

impl<R: Reads> View<R> {
    pub fn full_key(&self, key: &[u8]) -> Vec<u8> {
        [&self.prefix, key].concat()
    }

    /// An iterator over `from..to`; its keys begin with the prefix (see [`View::tail`]).
    pub fn range(&self, from: &[u8], to: &[u8]) -> DBRawIterator<'_> {
        self.reads.range(&self.full_key(from), &self.full_key(to))
    }

    /// Strips the prefix from an iterator's key.
    pub fn tail<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        &key[self.prefix.len()..]
    }
}

impl<R: Reads> ReadState for View<R> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let value = self.reads.get(&self.full_key(key))?;
        access_counts::read(1, key.len() + value.as_ref().map_or(0, Vec::len));
        Ok(value)
    }

    fn contains(&self, mut keys: Vec<Vec<u8>>) -> Result<Vec<bool>, StoreError> {
        for key in &mut keys {
            key.splice(..0, self.prefix);
        }
        access_counts::read(keys.len(), keys.iter().map(Vec::len).sum());
        self.reads.contains(&keys)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        if from >= to {
            return Ok(());
        }
        let mut iterator = self.range(from, to);
        while let Some((key, value)) = iterator.item() {
            access_counts::read(1, key.len() + value.len());
            if visit(self.tail(key), value)?.is_break() {
                return Ok(());
            }
            iterator.next();
        }
        Ok(iterator.status()?)
    }
}
