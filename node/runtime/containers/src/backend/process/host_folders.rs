//! The directories of the host that the operator offers to namespaces, read-only.
//!
//! A folder is checked when the node starts, and again for each container, because its path may be a link that changes.

use std::{
    collections::BTreeMap,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use serde::Deserialize;
use whisp_base::task;
use whisp_sandbox::{FolderMount, ReadOnlyPath, Sandbox};

use super::platform;
use crate::backend::CreateError;

/// Stands for all namespaces.
pub const EVERYONE: &str = "*";

/// These have the host's secrets, devices and sockets.
const SYSTEM_PRIVATE: [&str; 5] = ["/etc", "/proc", "/sys", "/dev", "/run"];

#[derive(Debug, Clone, Default)]
pub struct HostFolderOptions {
    /// By name.
    pub folders: BTreeMap<String, HostFolder>,
    /// The node's directories, which no folder may contain or lie in.
    pub private: Vec<PathBuf>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostFolder {
    pub path: PathBuf,
    pub namespaces: Vec<String>,
}

pub(super) struct HostFolders {
    options: HostFolderOptions,
    /// What every sandbox sees anyway.
    public: Vec<PathBuf>,
    /// By name, why the last container did not get a folder.
    problems: Mutex<BTreeMap<String, String>>,
}

/// The device and inode of a directory, and then of each one above it. Unlike paths, they also identify a bind mount.
struct Ancestry(Vec<(u64, u64)>);

impl HostFolder {
    fn is_offered_to(&self, namespace: &str) -> bool {
        self.namespaces.iter().any(|listed| listed == namespace || listed == EVERYONE)
    }
}

impl HostFolders {
    /// Fails if a folder would expose too much. One that is absent is a warning, because its disk may be mounted later.
    pub fn open(mut options: HostFolderOptions, read_only: &[ReadOnlyPath]) -> io::Result<Arc<Self>> {
        options.private.extend(SYSTEM_PRIVATE.map(PathBuf::from));
        let configured = read_only.iter().map(|entry| entry.host.clone());
        let public = whisp_sandbox::system_paths().map(Path::to_owned).chain(configured).collect();
        let folders = Self { options, public, problems: Mutex::default() };
        for (name, folder) in &folders.options.folders {
            match folders.check_and_report(name, folder) {
                Err(problem) if folder.path.exists() => return Err(io::Error::other(problem)),
                _ => {}
            }
        }
        Ok(Arc::new(folders))
    }

    /// Leaves out a folder that fails its check, so that the namespace's other functions keep working.
    pub async fn mount(self: &Arc<Self>, sandbox: &mut Sandbox, namespace: &str) -> Result<(), CreateError> {
        if !self.options.folders.values().any(|folder| folder.is_offered_to(namespace)) {
            return Ok(());
        }
        let (this, namespace) = (Arc::clone(self), namespace.to_owned());
        let mounts = task::blocking(move || this.mounts_of(&namespace)).await.map_err(platform)?;
        sandbox.mount_folders(mounts).await.map_err(platform)
    }

    pub fn warnings(&self) -> Vec<String> {
        self.problems.lock().values().cloned().collect()
    }

    /// Blocks.
    fn mounts_of(&self, namespace: &str) -> Vec<FolderMount> {
        let offered = self.options.folders.iter().filter(|(_, folder)| folder.is_offered_to(namespace));
        offered.filter_map(|(name, folder)| self.check_and_report(name, folder).ok()).collect()
    }

    fn check_and_report(&self, name: &str, folder: &HostFolder) -> Result<FolderMount, String> {
        let describe = |cause| format!("host_folders.{name}: cannot offer {}: {cause}", folder.path.display());
        let checked = self.check(name, folder).map_err(describe);
        let mut problems = self.problems.lock();
        let known = problems.remove(name);
        if let Err(problem) = &checked {
            if known.is_none() {
                tracing::warn!(problem, "a host folder is unusable");
            }
            problems.insert(name.to_owned(), problem.clone());
        }
        checked
    }

    fn check(&self, name: &str, folder: &HostFolder) -> io::Result<FolderMount> {
        let path = folder.path.canonicalize()?;
        if !path.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        let own = Ancestry::of(&path)?;
        let refuse = |cause: String| Err(io::Error::other(cause));
        if let Some(private) = self.options.private.iter().find(|path| own.contains(path) || own.lies_in(path)) {
            return refuse(format!("it overlaps {}, which containers must not read", private.display()));
        }
        let mut others = self.options.folders.iter().filter(|(other, _)| *other != name);
        if let Some((other, _)) = others.find(|(_, other)| own.contains(&other.path) || own.lies_in(&other.path)) {
            return refuse(format!("it overlaps the folder `{other}`"));
        }
        if !folder.is_offered_to(EVERYONE)
            && let Some(public) = self.public.iter().find(|path| own.lies_in(path))
        {
            return refuse(format!("all namespaces can read {}; move the folder, as to /srv", public.display()));
        }
        Ok(FolderMount { name: name.to_owned(), path, identity: own.0[0] })
    }
}

impl Ancestry {
    fn of(path: &Path) -> io::Result<Self> {
        let real = path.canonicalize()?;
        real.ancestors().map(identity).collect::<io::Result<_>>().map(Self)
    }

    /// Whether `path` is this directory, lies in it, or would lie in it if it existed.
    fn contains(&self, path: &Path) -> bool {
        let existing = path.ancestors().find_map(|path| Self::of(path).ok());
        existing.is_some_and(|other| other.0.contains(&self.0[0]))
    }

    fn lies_in(&self, path: &Path) -> bool {
        identity(path).is_ok_and(|other| self.0.contains(&other))
    }
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    path.metadata().map(|metadata| (metadata.dev(), metadata.ino()))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn a_folder_exposes_neither_the_nodes_directories_nor_another_folder() {
        let root = tempfile::tempdir_in("/tmp").unwrap();
        let at = |path: &str| root.path().join(path);
        for path in ["node/data/blobs", "teams/bob/inner", "models", "archive", "python/lib"] {
            fs::create_dir_all(at(path)).unwrap();
        }
        let open = |path: &str| {
            let folders = [("alice", path), ("bob", "teams/bob")]
                .map(|(name, path)| (name.to_owned(), HostFolder { path: at(path), namespaces: vec![name.into()] }));
            let private = vec![at("node/data"), at("archive/future-backups")];
            HostFolders::open(
                HostFolderOptions { folders: folders.into(), private },
                &[ReadOnlyPath::same(at("python"))],
            )
        };
        for path in ["node", "node/data", "node/data/blobs", "archive", "teams", "teams/bob/inner", "python/lib"] {
            assert!(open(path).is_err(), "{path}");
        }

        let folders = open("link").unwrap();
        for (target, is_offered) in [("models", true), ("node/data", false), ("teams/bob", false), ("models", true)] {
            symlink(at(target), at("link")).unwrap();
            assert_eq!(folders.mounts_of("alice").len(), usize::from(is_offered), "{target}");
            assert_eq!(folders.warnings().is_empty(), is_offered, "{target}");
            fs::remove_file(at("link")).unwrap();
        }
        assert!(folders.mounts_of("carol").is_empty());
    }
}
