//! Copies an old store before this build opens it, because opening rewrites files.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use protocol::level::FeatureLevel;
use rocksdb::DB;

use crate::{
    data_version,
    error::OpenError,
    key_spaces::CF_DEFAULT,
    space::RESERVE_FILE,
    store::{LOCK_FILE, lock},
};

/// A closed store whose data version is below the oldest that is served. No process can open it while this exists.
pub struct OldStore {
    dir: PathBuf,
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
        let database = DB::open_cf_for_read_only(&rocksdb::Options::default(), dir, [CF_DEFAULT], false);
        let version = database.ok().and_then(|database| data_version::read(&database).ok().flatten());
        let is_old = version.is_some_and(|version| FeatureLevel(version) < FeatureLevel::OLDEST_SERVED);
        Ok(is_old.then(|| Self { dir: dir.to_owned(), _lock }))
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
