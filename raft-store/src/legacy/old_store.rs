//! Copies an old store before this build opens it, because opening rewrites files.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use protocol::level::FeatureLevel;

use crate::{
    data_version,
    error::OpenError,
    space::RESERVE_FILE,
    store::{LOCK_FILE, lock},
};

/// A closed store whose data version is below the oldest that is served. No process can open it while this exists.
pub struct OldStore {
    dir: PathBuf,
    /// It grows whenever any release runs on the store, but not when the store is only opened.
    pub last_write: u64,
    _lock: File,
}

impl OldStore {
    /// `None` if `dir` has a later store, none, or one whose damage [`Store::open`](crate::Store::open) will report. It
    /// changes no data. Blocks.
    ///
    /// # Errors
    /// [`OpenError`] if another process has the store open.
    pub fn find(dir: &Path) -> Result<Option<Self>, OpenError> {
        if last_opening(dir).is_err() {
            return Ok(None);
        }
        let _lock = lock(dir)?;
        let old = data_version::peek(dir).filter(|(version, _)| FeatureLevel(*version) < FeatureLevel::OLDEST_SERVED);
        Ok(old.map(|(_, last_write)| Self { dir: dir.to_owned(), last_write, _lock }))
    }

    /// The files of the database, each with whether it never changes, so that a hard link can stand for its copy.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn files(&self) -> io::Result<Vec<(PathBuf, bool)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if path.is_file() && !path.ends_with(LOCK_FILE) && !path.ends_with(RESERVE_FILE) {
                let is_immutable = path.extension().is_some_and(|extension| extension == "sst" || extension == "blob");
                files.push((path, is_immutable));
            }
        }
        Ok(files)
    }
}

/// A text that changes whenever any release opens the store in `dir` for writing: the name of RocksDB's manifest.
///
/// # Errors
/// If there is no store.
pub fn last_opening(dir: &Path) -> io::Result<String> {
    fs::read_to_string(dir.join("CURRENT"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Store, key_spaces::CF_LOG};

    #[test]
    fn a_store_whose_manifest_tracks_a_wal_file_is_found_only_while_it_is_old() {
        for (level, is_old) in [(FeatureLevel::FIRST, true), (FeatureLevel::OLDEST_SERVED, false)] {
            let dir = tempfile::tempdir().unwrap();
            let store = Store::open(dir.path(), Options::default()).unwrap();
            store.raise_data_version(level).unwrap();
            let (db, log) = (&store.inner.db, store.inner.db.cf_handle(CF_LOG).unwrap());
            // The flush of one family closes the WAL file, which the other family still needs.
            db.put("other", "value").unwrap();
            db.put_cf(&log, "key", "value").unwrap();
            db.flush_cf(&log).unwrap();
            db.flush_wal(true).unwrap();
            drop(store);
            assert_eq!(OldStore::find(dir.path()).unwrap().is_some(), is_old);
        }
    }

    #[test]
    fn the_last_write_grows_with_a_write_to_any_family_but_not_with_an_opening() {
        let dir = tempfile::tempdir().unwrap();
        let after = |writes: bool| {
            let store = Store::open(dir.path(), Options::default()).unwrap();
            if writes {
                store.inner.db.put_cf(&store.inner.db.cf_handle(CF_LOG).unwrap(), "key", "value").unwrap();
                store.inner.db.flush_wal(true).unwrap();
            }
            drop(store);
            OldStore::find(dir.path()).unwrap().unwrap().last_write
        };
        let first = after(true);
        assert_eq!(after(false), first);
        assert!(after(true) > first);
    }
}
