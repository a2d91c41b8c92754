//! Flushes on request. By itself, RocksDB flushes a memtable only when writes have filled it or the write-ahead log.

use crate::{error::StoreError, store::Store};

impl Store {
    /// Writes the memtables to table files, unless the disk is full. Blocks.
    ///
    /// That frees their memory. It also lets compactions reclaim deleted ranges, which they learn of only from table
    /// files. A node that refuses writes for lack of space would otherwise keep its expired records.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be written.
    pub fn flush_memtables(&self) -> Result<(), StoreError> {
        let inner = &self.inner;
        if inner.space.is_full() {
            return Ok(());
        }
        inner.db.flush()?;
        inner.db.flush_cf(inner.log())?;
        inner.db.flush_cf(inner.state())?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rocksdb::WaitForCompactOptions;

    use super::*;
    use crate::Options;

    /// The size of the state's table files, once no compaction is due.
    fn table_megabytes(store: &Store) -> u64 {
        let (db, state) = (&store.inner.db, store.inner.state());
        db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
        db.property_int_value_cf(state, "rocksdb.live-sst-files-size").unwrap().unwrap() >> 20
    }

    #[test]
    fn a_flush_reclaims_a_deleted_range_without_further_writes() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), Options::default()).unwrap();
        let (db, state) = (&store.inner.db, store.inner.state());
        let checksums = (0..1u32 << 18).map(|number| crc32fast::hash(&number.to_le_bytes()));
        let incompressible: Vec<u8> = checksums.flat_map(u32::to_le_bytes).collect();
        for key in 0..50u8 {
            db.put_cf(state, [key], &incompressible).unwrap();
        }
        db.compact_range_cf(state, Some([0u8]), Some([50u8]));

        db.delete_range_cf(state, [0u8], [45u8]).unwrap();
        assert_eq!(table_megabytes(&store), 50);
        store.flush_memtables().unwrap();
        assert_eq!(table_megabytes(&store), 5);
    }
}
