//! The cache directory. A layer is a subdirectory named `KEY-BYTES`; any other entry is unfinished or discarded.
//! The layers are valid only while `.stamp` matches the node.

use std::{
    fs::{self, DirBuilder, Metadata, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

const STAMP: &str = ".stamp";

/// Space charged at least for each file or directory, so that the capacity also bounds inodes.
const MIN_ENTRY_BYTES: u64 = 4096;

/// How long layers stay valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Durability {
    /// Layers are never synced, since that would delay the store's writes. The stamp holds the boot ID.
    UntilReboot,
    /// The file system is synced before a layer is committed.
    Synced,
}

#[derive(Debug)]
pub(in super::super) struct Disk {
    directory: PathBuf,
    durability: Durability,
    /// Free space that the cache leaves to the store.
    pub(super) reserve: u64,
}

/// A layer found on disk.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub key: String,
    pub path: PathBuf,
    pub bytes: u64,
}

impl Disk {
    pub fn open(directory: &Path, reserve: u64, durability: Durability) -> io::Result<Self> {
        // Layers belong to sandbox users and may be world-writable, so only the node may enter.
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        Ok(Self { directory: directory.canonicalize()?, durability, reserve })
    }

    /// Returns the usable layers, and the paths that the caller must [`remove`].
    pub(super) fn scan(&self) -> io::Result<(Vec<Stored>, Vec<PathBuf>)> {
        let user = rustix::process::geteuid().as_raw();
        let stamp = match self.durability {
            Durability::UntilReboot => {
                let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
                boot.map(|boot| format!("{} {user} {boot}", env!("CARGO_PKG_VERSION")))
            }
            Durability::Synced => Some(format!("synced {user}")),
        };
        let current = stamp.is_some() && fs::read_to_string(self.directory.join(STAMP)).ok() == stamp;
        let (mut layers, mut garbage) = (Vec::new(), Vec::new());
        for entry in fs::read_dir(&self.directory)?.collect::<io::Result<Vec<_>>>()? {
            let name = entry.file_name().to_string_lossy().into_owned();
            match name.split_once('-').and_then(|(key, bytes)| Some((key, bytes.parse().ok()?))) {
                Some((key, bytes)) if current => layers.push(Stored { key: key.to_owned(), path: entry.path(), bytes }),
                // Rename stale layers before writing the stamp, so that a crash cannot make them valid again.
                Some(_) => garbage.push(self.discard(&entry.path())?),
                None if name == STAMP => {}
                None => garbage.push(entry.path()),
            }
        }
        if !current {
            fs::write(self.directory.join(STAMP), stamp.unwrap_or_default())?;
        }
        Ok((layers, garbage))
    }

    fn temporary_path(&self) -> PathBuf {
        self.directory.join(format!("tmp.{:016x}", rand::random::<u64>()))
    }

    /// Creates an empty directory to fill.
    pub fn create(&self) -> io::Result<PathBuf> {
        let path = self.temporary_path();
        fs::create_dir(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        Ok(path)
    }

    /// Turns the filled `directory` into the layer `key`.
    pub(super) fn commit(&self, directory: &Path, key: &str) -> io::Result<Stored> {
        let mut bytes = MIN_ENTRY_BYTES;
        walk(directory, |_, metadata| {
            bytes += (metadata.blocks() * 512).max(MIN_ENTRY_BYTES);
            Ok(())
        })?;
        if self.durability == Durability::Synced {
            // One call is much cheaper than an fsync for each of many small files.
            rustix::fs::syncfs(fs::File::open(directory)?)?;
        }
        let path = self.directory.join(format!("{key}-{bytes}"));
        fs::rename(directory, &path)?;
        Ok(Stored { key: key.to_owned(), path, bytes })
    }

    /// Invalidates a layer in one step. Returns the path to [`remove`].
    pub fn discard(&self, layer: &Path) -> io::Result<PathBuf> {
        let path = self.temporary_path();
        fs::rename(layer, &path)?;
        Ok(path)
    }

    /// Bytes by which the free space falls short of the reserve.
    pub fn shortfall(&self) -> u64 {
        self.shortfall_for(0)
    }

    /// The shortfall after writing `bytes`.
    pub fn shortfall_for(&self, bytes: u64) -> u64 {
        let free = rustix::fs::statvfs(&self.directory).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        // If the disk cannot be queried, writing to it reports the cause.
        free.map_or(0, |free| self.reserve.saturating_add(bytes).saturating_sub(free))
    }
}

/// Removes a tree without following links.
pub(in super::super) fn remove(path: &Path) {
    let mut removed = fs::remove_dir_all(path);
    if removed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::DirectoryNotEmpty) {
        // An unpacker that was just killed may have created one last file.
        removed = fs::remove_dir_all(path);
    }
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(path = %path.display(), %error, "failed to remove cached files");
        }
        _ => {}
    }
}

/// Lets every user read and write below `root`, and execute what its owner can.
pub(super) fn make_world_writable(root: &Path) -> io::Result<()> {
    walk(root, |path, metadata| {
        if metadata.is_symlink() {
            return Ok(());
        }
        fs::set_permissions(path, Permissions::from_mode(if metadata.mode() & 0o100 == 0 { 0o666 } else { 0o777 }))
    })
}

/// Visits everything below `root` without following links. Nothing else may modify the tree meanwhile.
fn walk(root: &Path, mut visit: impl FnMut(&Path, &Metadata) -> io::Result<()>) -> io::Result<()> {
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let (path, metadata) = (entry.path(), entry.metadata()?);
            visit(&path, &metadata)?;
            if metadata.is_dir() {
                directories.push(path);
            }
        }
    }
    Ok(())
}
