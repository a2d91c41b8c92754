//! Reads a store before this build opens it, because opening rewrites files.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use protocol::{SessionId, cluster::NodeTable, codec, command::MetaKey, level::FeatureLevel};
use rocksdb::DB;
use serde::de::DeserializeOwned;

use crate::{
    apply::{self, ReadState},
    data_version,
    error::{OpenError, StoreError},
    key_spaces::{CF_STATE, FIRST_GENERATION, Sessions, Values, current_generation_key, generation_prefix},
    options::{self, Options},
    space::RESERVE_FILE,
    store::{LOCK_FILE, lock},
    types::GroupId,
    view::{Live, View},
};

/// RocksDB creates it whenever it opens a store for writing.
const ROCKSDB_LOCK_FILE: &str = "LOCK";

/// A store that no process can open while this exists.
pub struct ClosedStore {
    dir: PathBuf,
    /// Whether its data version is below the oldest that is served.
    pub is_old: bool,
    /// It grows whenever any release runs on the store, but not when the store is only opened.
    pub last_write: u64,
    _lock: File,
}

impl ClosedStore {
    /// `None` if `dir` has no store, or one whose damage [`Store::open`](crate::Store::open) will report. It changes no
    /// data. Blocks.
    ///
    /// # Errors
    /// [`OpenError`] if another process has the store open.
    pub fn find(dir: &Path) -> Result<Option<Self>, OpenError> {
        if last_opening(dir).is_err() {
            return Ok(None);
        }
        let _lock = lock(dir)?;
        Ok(data_version::peek(dir).map(|(version, last_write)| {
            let is_old = FeatureLevel(version) < FeatureLevel::OLDEST_SERVED;
            Self { dir: dir.to_owned(), is_old, last_write, _lock }
        }))
    }

    /// The files of the database, each with whether it never changes, so that a hard link can stand for its copy.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn files(&self) -> io::Result<Vec<(PathBuf, bool)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if path.is_file() && ![LOCK_FILE, ROCKSDB_LOCK_FILE, RESERVE_FILE].iter().any(|name| path.ends_with(name)) {
                let is_immutable = path.extension().is_some_and(|extension| extension == "sst" || extension == "blob");
                files.push((path, is_immutable));
            }
        }
        Ok(files)
    }
}

/// Whether any release has opened the copy in `dir`, which was made of [`ClosedStore::files`].
pub fn was_copy_opened(dir: &Path) -> bool {
    dir.join(ROCKSDB_LOCK_FILE).exists()
}

/// A text that changes whenever any release opens the store in `dir` for writing: the name of RocksDB's manifest.
///
/// # Errors
/// If there is no store.
pub fn last_opening(dir: &Path) -> io::Result<String> {
    fs::read_to_string(dir.join("CURRENT"))
}

/// What a closed store has applied of the life of its cluster.
pub struct History {
    pub level: FeatureLevel,
    members: usize,
    /// The newest session of each node.
    sessions: Vec<SessionId>,
}

impl History {
    /// Changes nothing in `dir`. Blocks.
    ///
    /// # Errors
    /// [`StoreError`] if the store cannot be read.
    pub fn read(dir: &Path) -> Result<Self, StoreError> {
        let defaults = Options::default();
        let options = options::database(&defaults, options::DEFAULT_BACKGROUND_JOBS);
        let db = DB::open_cf_descriptors_read_only(&options, dir, options::families(&defaults), false)?;
        let family = db.cf_handle(CF_STATE).expect("the family was opened");
        let generation = db.get_cf(family, current_generation_key(GroupId::Meta))?.map(decode).transpose()?;
        let prefix = generation_prefix(GroupId::Meta, generation.unwrap_or(FIRST_GENERATION));
        let meta = View { reads: Live { db: &db, family }, prefix };
        let sessions = apply::entries::<Sessions>(&meta)?.into_iter();
        Ok(Self {
            level: setting(&meta, FeatureLevel::SETTING)?.unwrap_or(FeatureLevel::FIRST),
            members: setting::<NodeTable>(&meta, NodeTable::SETTING)?.unwrap_or_default().members().count(),
            sessions: sessions.map(|(node, newest)| SessionId { node, incarnation: newest.incarnation }).collect(),
        })
    }

    /// Whether the cluster has served since `earlier`. One node of several that has served may have been started by mistake.
    pub fn has_served_since(&self, earlier: &Self) -> bool {
        self.sessions.iter().filter(|session| !earlier.sessions.contains(session)).count() >= self.members.clamp(1, 2)
    }
}

fn setting<T: DeserializeOwned>(meta: &impl ReadState, name: &str) -> Result<Option<T>, StoreError> {
    apply::get::<Values>(meta, &MetaKey::Setting(name.to_owned()))?.map(|stored| decode(stored.value)).transpose()
}

fn decode<T: DeserializeOwned>(bytes: impl AsRef<[u8]>) -> Result<T, StoreError> {
    codec::decode(bytes.as_ref()).map_err(|error| StoreError::unreadable("a value of meta", &error))
}

#[cfg(test)]
mod tests {
    use protocol::NodeId;

    use super::*;
    use crate::{Options, Store, key_spaces::CF_LOG};

    #[test]
    fn a_store_whose_manifest_tracks_a_wal_file_is_read() {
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
            assert_eq!(ClosedStore::find(dir.path()).unwrap().unwrap().is_old, is_old);
            assert_eq!(History::read(dir.path()).unwrap().level, FeatureLevel::FIRST);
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
            ClosedStore::find(dir.path()).unwrap().unwrap().last_write
        };
        let first = after(true);
        assert_eq!(after(false), first);
        assert!(after(true) > first);
    }

    #[test]
    fn a_cluster_has_served_once_two_members_or_the_only_one_have_opened_sessions() {
        let history = |incarnations: &[u64]| History {
            level: FeatureLevel::FIRST,
            members: incarnations.len(),
            sessions: (1..)
                .map(NodeId)
                .zip(incarnations)
                .map(|(node, &incarnation)| SessionId { node, incarnation })
                .collect(),
        };
        assert!(!history(&[1]).has_served_since(&history(&[1])));
        assert!(history(&[2]).has_served_since(&history(&[1])));
        assert!(!history(&[9, 1, 1]).has_served_since(&history(&[1, 1, 1])));
        assert!(history(&[2, 1, 2]).has_served_since(&history(&[1, 1, 1])));
    }
}
