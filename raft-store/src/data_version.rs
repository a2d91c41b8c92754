//! The data version: the feature level that a binary must support to open the database. It is checked before anything
//! else is read.
//!
//! A new database has version 1, whichever binary creates it, so that a node of a level-1 cluster can roll back. The
//! version is raised before the node can receive data of a higher level, and is never lowered.

use std::{
    path::Path,
    sync::atomic::{AtomicU32, Ordering},
};

use parking_lot::Mutex;
use protocol::{codec, level::FeatureLevel};
use rocksdb::{DB, IteratorMode, WriteBatch, WriteOptions};

use crate::{
    error::{OpenError, StoreError},
    key_spaces::{CF_DEFAULT, CF_LOG, CF_STATE},
    options::{self, Options},
    store::Store,
};

/// The version of a new database, and the oldest that this build reads.
pub const FIRST: u32 = FeatureLevel::FIRST.0;
/// The newest version that this build reads.
pub const NEWEST: u32 = FeatureLevel::NEWEST.0;
/// Key in the `default` family.
const KEY: &[u8] = b"data-version";

/// The version of the closed database in `dir` and the number of its last write, if they can be read. It changes nothing. Blocks.
pub(crate) fn peek(dir: &Path) -> Option<(u32, u64)> {
    // With RocksDB's default options, a read-only opening crashes if the manifest tracks a WAL file.
    let options = options::database(&Options::default(), options::DEFAULT_BACKGROUND_JOBS);
    let database = DB::open_cf_for_read_only(&options, dir, [CF_DEFAULT], false).ok()?;
    Some((read(&database).ok()??, database.latest_sequence_number()))
}

/// The version of an open database.
pub(crate) struct DataVersion {
    durable: AtomicU32,
    /// Serializes raises, so that a lower one cannot overwrite a higher one.
    raising: Mutex<()>,
}

impl Store {
    /// The feature level that a binary must support to open this store.
    pub fn data_version(&self) -> FeatureLevel {
        FeatureLevel(self.inner.data_version.durable.load(Ordering::SeqCst))
    }

    /// Durably raises the data version to at least `level`. Binaries below that level then refuse the store. Blocks.
    ///
    /// # Errors
    /// [`StoreError`] if this build does not support `level`, or on a disk error.
    pub fn raise_data_version(&self, level: FeatureLevel) -> Result<(), StoreError> {
        if level.0 > NEWEST {
            return Err(StoreError::Unreadable {
                what: format!("data of feature level {level}"),
                cause: format!("this build supports levels up to {NEWEST}"),
            });
        }
        let _raising = self.inner.data_version.raising.lock();
        if level <= self.data_version() {
            return Ok(());
        }
        self.inner.flusher.write(&self.inner.db, batch(level.0))?;
        self.inner.flusher.sync_blocking()?;
        self.inner.data_version.durable.store(level.0, Ordering::SeqCst);
        Ok(())
    }
}

/// Checks the version of an opened database, or writes it into a new one.
pub(crate) fn check(db: &DB, dir: &Path) -> Result<DataVersion, OpenError> {
    let store = |source: StoreError| OpenError::Store { dir: dir.to_owned(), source };
    let version = match read(db).map_err(store)? {
        Some(found @ FIRST..=NEWEST) => found,
        Some(found) => return Err(OpenError::NewerVersion { dir: dir.to_owned(), found, known: NEWEST }),
        None if is_empty(db).map_err(store)? => {
            write_first(db).map_err(|error| store(error.into()))?;
            FIRST
        }
        None => return Err(OpenError::NoVersion { dir: dir.to_owned() }),
    };
    Ok(DataVersion { durable: AtomicU32::new(version), raising: Mutex::new(()) })
}

/// The version in `db`, if it has one.
pub fn read(db: &DB) -> Result<Option<u32>, StoreError> {
    let Some(bytes) = db.get(KEY)? else { return Ok(None) };
    codec::decode(&bytes).map(Some).map_err(|error| StoreError::unreadable("the data version", &error))
}

fn write_first(db: &DB) -> Result<(), rocksdb::Error> {
    let mut options = WriteOptions::default();
    // The write is synced, because data without a version could not be read back.
    options.set_sync(true);
    db.write_opt(batch(FIRST), &options)
}

fn batch(version: u32) -> WriteBatch {
    let mut batch = WriteBatch::default();
    batch.put(KEY, codec::encode(&version));
    batch
}

/// A crash during creation can leave a database without a version, which then has no data either.
fn is_empty(db: &DB) -> Result<bool, StoreError> {
    for name in [CF_LOG, CF_STATE] {
        let Some(family) = db.cf_handle(name) else { continue };
        if let Some(first) = db.iterator_cf(family, IteratorMode::Start).next() {
            first?;
            return Ok(false);
        }
    }
    Ok(true)
}
