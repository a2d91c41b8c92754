//! The data directory as an older release left it, which that release can still open after the migration.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use protocol::{cluster::ClusterSettings, command::MetaKey, level::FeatureLevel};
use raft_store::{
    OpenError, Store,
    legacy::{ClosedStore, History, last_opening, was_copy_opened},
};
use whisp_base::task;
use whisp_cluster::raft::Groups;

const DIRECTORY: &str = "before-upgrade";
/// Has a copy while it is written or deleted.
const UNFINISHED: &str = "before-upgrade.unfinished";
const REPORT: &str = "migration.txt";
/// Exists once the report is stored, which the operator may move away.
const REVIEWED: &str = "reviewed";
/// Has the store's [`last_opening`] by this release, or its last write while this release opens it. Another value means
/// that an older release has run since.
const OPENING: &str = "last-opening";
/// The rest of a data directory holds caches, logs and the operator's own files.
const BESIDE_STORE: [&str; 4] = ["blobs", "data.key", "docker-identity", "restored.toml"];

#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error(
        "cannot keep a copy of the old data in {}: {source}. The copy needs space for the files of `store` other than *.sst \
         and *.blob",
        copy.display()
    )]
    Io { copy: PathBuf, source: io::Error },
    #[error(
        "{} has been used as a data directory, so it may have newer data than the directory around it. To continue with that \
         data, put it in place as \"Going back\" in the manual says. Otherwise move it out of the data directory",
        .0.display()
    )]
    Used(PathBuf),
}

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
    /// A node whose copy is from an earlier moment than those of its peers would forget votes and entries in a rollback. So an
    /// interrupted migration keeps its first copy, unless an older release has served since.
    pub fn keep_before<E>(&self, store_dir: &Path, open: impl FnOnce() -> Result<Store, E>) -> Result<Store, E>
    where
        E: From<OpenError> + From<CopyError>,
    {
        self.check_unused()?;
        let Some(closed) = ClosedStore::find(store_dir)? else { return open() };
        let failed = |source| CopyError::Io { copy: self.path(), source };
        let is_due = if self.path().exists() {
            let history =
                History::read(store_dir).map_err(|source| OpenError::Store { dir: store_dir.into(), source })?;
            if history.level >= FeatureLevel::OLDEST_SERVED {
                // An older release may have raised the level.
                self.discard_unless_reviewed();
                drop(closed);
                return open();
            }
            self.is_outdated(store_dir, &closed, &history)
        } else if closed.is_old {
            true
        } else {
            drop(closed);
            return open();
        };
        if is_due {
            self.remove()?;
            // A part of a copy could leave the older release without space.
            self.write(&closed).map_err(failed).inspect_err(|_| self.discard())?;
        }
        self.put(OPENING, &closed.last_write.to_string()).map_err(failed)?;
        drop(closed);
        let store = open()?;
        // The store of a node that has not joined yet has the first version too.
        if matches!(store.meta().get(&MetaKey::Setting(ClusterSettings::SETTING.to_owned())), Ok(None)) {
            self.remove()?;
        } else {
            last_opening(store_dir).and_then(|opening| self.put(OPENING, &opening)).map_err(failed)?;
        }
        Ok(store)
    }

    fn is_outdated(&self, store_dir: &Path, store: &ClosedStore, history: &History) -> bool {
        let noted = fs::read_to_string(self.path().join(OPENING)).ok();
        let has_older_release_run =
            noted != last_opening(store_dir).ok() && noted != Some(store.last_write.to_string());
        has_older_release_run
            && History::read(&self.path().join("store")).map_or(true, |copied| history.has_served_since(&copied))
    }

    fn check_unused(&self) -> Result<(), CopyError> {
        if was_copy_opened(&self.path().join("store")) { Err(CopyError::Used(self.path())) } else { Ok(()) }
    }

    fn write(&self, store: &ClosedStore) -> io::Result<()> {
        let unfinished = self.data_dir.join(UNFINISHED);
        DirBuilder::new().recursive(true).mode(0o700).create(unfinished.join("store"))?;
        for (file, is_immutable) in store.files()? {
            copy_into(&file, &unfinished.join("store"), is_immutable)?;
        }
        File::open(unfinished.join("store"))?.sync_all()?;
        for path in BESIDE_STORE.map(|name| self.data_dir.join(name)).iter().filter(|path| path.exists()) {
            copy_into(path, &unfinished, path.is_dir())?;
        }
        File::open(&unfinished)?.sync_all()?;
        fs::rename(unfinished, self.path())?;
        File::open(&self.data_dir)?.sync_all()
    }

    /// Stores the first report of a migration. A later one may lack what has been held back since.
    pub(super) fn add_report(&self, report: &str) -> io::Result<()> {
        if self.path().exists() && !self.is_reviewed() {
            self.put(REPORT, report)?;
            self.put(REVIEWED, "")?;
        }
        Ok(())
    }

    fn is_reviewed(&self) -> bool {
        self.path().join(REVIEWED).exists()
    }

    fn put(&self, name: &str, text: &str) -> io::Result<()> {
        let unfinished = self.path().join(format!("{name}.unfinished"));
        fs::write(&unfinished, text)?;
        File::open(&unfinished)?.sync_all()?;
        fs::rename(unfinished, self.path().join(name))?;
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

    /// No node locks out older releases until all have stored their reports, so nobody needs a copy without one.
    pub fn discard_unless_reviewed(&self) {
        if !self.is_reviewed() {
            self.discard();
        }
    }

    fn discard(&self) {
        if let Err(error) = self.remove() {
            tracing::warn!(%error, path = %self.path().display(), "failed to delete the copy of the old data");
        }
    }

    /// A partly deleted copy must not look complete.
    fn remove(&self) -> Result<(), CopyError> {
        self.check_unused()?;
        let unless_missing =
            |done: io::Result<()>| done.or_else(|it| if it.kind() == ErrorKind::NotFound { Ok(()) } else { Err(it) });
        let unfinished = self.data_dir.join(UNFINISHED);
        unless_missing(fs::remove_dir_all(&unfinished))
            .and_then(|()| unless_missing(fs::rename(self.path(), &unfinished)))
            .and_then(|()| unless_missing(fs::remove_dir_all(&unfinished)))
            .map_err(|source| CopyError::Io { copy: self.path(), source })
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
