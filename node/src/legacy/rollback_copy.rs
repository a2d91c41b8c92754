//! The data directory as an older release left it, which that release can still open after the migration.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use protocol::{cluster::ClusterSettings, command::MetaKey, level::FeatureLevel};
use raft_store::{
    Store,
    legacy::{OldStore, last_opening},
};
use whisp_base::task;
use whisp_cluster::raft::Groups;

const DIRECTORY: &str = "before-upgrade";
/// Has a copy while it is written or deleted.
const UNFINISHED: &str = "before-upgrade.unfinished";
const REPORT: &str = "migration.txt";
/// Has the store's [`last_opening`] by this release, or its last write while this release opens it. Another value means
/// that an older release has run since.
const OPENING: &str = "last-opening";

pub(crate) struct RollbackCopy {
    data_dir: PathBuf,
}

impl RollbackCopy {
    pub fn of(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned() }
    }

    fn path(&self) -> PathBuf {
        self.data_dir.join(DIRECTORY)
    }

    /// Copies old data, and then opens the store in `store_dir` with `open`. Blocks.
    ///
    /// An interrupted migration keeps its first copy, so that the copies of all nodes stay from one moment.
    pub fn keep_before<E>(&self, store_dir: &Path, open: impl FnOnce() -> Result<Store, E>) -> Result<Store, E>
    where
        E: From<raft_store::OpenError>,
    {
        let Some(old) = OldStore::find(store_dir)? else { return open() };
        let failed = |source| raft_store::OpenError::Io { dir: self.path(), source };
        let (noted, unopened) = (fs::read_to_string(self.path().join(OPENING)).ok(), old.last_write.to_string());
        if noted != last_opening(store_dir).ok() && noted.as_ref() != Some(&unopened) {
            self.write(&old).map_err(failed)?;
        }
        self.put(OPENING, &unopened).map_err(failed)?;
        drop(old);
        let store = open()?;
        // The store of a node that has not joined yet has the first version too.
        if matches!(store.meta().get(&MetaKey::Setting(ClusterSettings::SETTING.to_owned())), Ok(None)) {
            self.remove().map_err(failed)?;
        } else {
            last_opening(store_dir).and_then(|opening| self.put(OPENING, &opening)).map_err(failed)?;
        }
        Ok(store)
    }

    fn write(&self, store: &OldStore) -> io::Result<()> {
        self.remove()?;
        let unfinished = self.data_dir.join(UNFINISHED);
        DirBuilder::new().recursive(true).mode(0o700).create(unfinished.join("store"))?;
        for (file, is_immutable) in store.files()? {
            copy_into(&file, &unfinished.join("store"), is_immutable)?;
        }
        File::open(unfinished.join("store"))?.sync_all()?;
        for entry in fs::read_dir(&self.data_dir)? {
            let path = entry?.path();
            // The other directories hold caches and logs.
            if path.is_file() || path.ends_with("blobs") {
                copy_into(&path, &unfinished, path.is_dir())?;
            }
        }
        File::open(&unfinished)?.sync_all()?;
        fs::rename(unfinished, self.path())?;
        File::open(&self.data_dir)?.sync_all()
    }

    /// Stores the first report of a migration. A later one may lack what has been held back since.
    pub(super) fn add_report(&self, report: &str) -> io::Result<()> {
        if self.path().exists() && !self.path().join(REPORT).exists() { self.put(REPORT, report) } else { Ok(()) }
    }

    fn put(&self, name: &str, text: &str) -> io::Result<()> {
        let file = tempfile::NamedTempFile::new_in(self.path())?;
        fs::write(&file, text)?;
        file.as_file().sync_all()?;
        file.persist(self.path().join(name))?;
        File::open(self.path())?.sync_all()
    }

    /// What `whisp status` says while the copy exists.
    pub fn warning(&self) -> Option<String> {
        self.path().exists().then(|| {
            format!(
                "the data was migrated from an older release: read {0}/{REPORT}. {0} keeps the old data, also of users \
                 that are deleted later, until you delete it or run `whisp cluster finalize`",
                self.path().display()
            )
        })
    }

    /// Finalizing ends every rollback, and a purge must not leave a namespace's data behind for good.
    pub async fn discard_when_finalized(self, groups: Groups) {
        let mut changes = groups.watch_cluster();
        while self.path().exists() || self.data_dir.join(UNFINISHED).exists() {
            changes.mark_unchanged();
            if groups.feature_level() > FeatureLevel::OLDEST_SERVED {
                return drop(task::blocking(move || self.discard()).await);
            }
            if !matches!(groups.stopped().run_until_cancelled(changes.changed()).await, Some(Ok(()))) {
                return;
            }
        }
    }

    pub fn discard(&self) {
        if let Err(error) = self.remove() {
            tracing::warn!(%error, path = %self.path().display(), "failed to delete the copy of the old data");
        }
    }

    /// A partly deleted copy must not look complete.
    fn remove(&self) -> io::Result<()> {
        let unless_missing =
            |done: io::Result<()>| done.or_else(|it| if it.kind() == ErrorKind::NotFound { Ok(()) } else { Err(it) });
        let unfinished = self.data_dir.join(UNFINISHED);
        unless_missing(fs::remove_dir_all(&unfinished))?;
        unless_missing(fs::rename(self.path(), &unfinished))?;
        unless_missing(fs::remove_dir_all(unfinished))
    }
}

/// Durably copies a file or a tree into `directory`. Files that never change are linked, where the file system allows it.
fn copy_into(source: &Path, directory: &Path, is_immutable: bool) -> io::Result<()> {
    let target = directory.join(source.file_name().ok_or(ErrorKind::InvalidInput)?);
    if source.is_dir() {
        fs::create_dir(&target)?;
        fs::read_dir(source)?.try_for_each(|entry| copy_into(&entry?.path(), &target, is_immutable))?;
    } else if is_immutable && fs::hard_link(source, &target).is_ok() {
        return Ok(());
    } else {
        fs::copy(source, &target)?;
    }
    File::open(target)?.sync_all()
}
