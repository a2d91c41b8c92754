//! Applies layers to one directory tree.
//!
//! Paths and links are resolved as if the tree were the root, so nothing outside it is read or written. Owners, setuid
//! bits, extended attributes, devices and FIFOs are dropped. Nothing else may change the tree meanwhile.
//!
//! Source: opencontainers/image-spec `layer.md`.

use std::{
    collections::HashSet,
    ffi::{OsStr, OsString},
    fs::{self, File, Metadata, Permissions},
    io::{self, Read},
    os::unix::{
        ffi::OsStrExt,
        fs::{PermissionsExt, symlink},
    },
    path::{Component, Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use tar::{Archive, Entry, EntryType};

use crate::layers::owner_mode;

const WHITEOUT_PREFIX: &[u8] = b".wh.";
/// After the prefix, the name of the marker that hides everything that lower layers have in its directory.
const OPAQUE: &[u8] = b".wh..opq";

/// Each entry counts at least this much, as in the cache.
const MIN_ENTRY_BYTES: u64 = 4096;

/// These keep every path well within `PATH_MAX` on the host.
const MAX_PATH_BYTES: usize = 2048;
const MAX_DEPTH: usize = 128;

/// Symbolic links followed in one path, as in Linux.
const MAX_LINKS: usize = 40;

/// Limits on the sum of all layers, including files that a later layer removes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub max_bytes: u64,
    pub max_entries: u64,
}

pub(super) struct Tree {
    root: PathBuf,
    limits: Limits,
    bytes: u64,
    entries: u64,
    /// The current layer's entries and their ancestors, which its whiteouts must not remove.
    current: HashSet<PathBuf>,
}

impl Tree {
    pub fn new(root: &Path, limits: Limits) -> Self {
        Self { root: root.to_owned(), limits, bytes: 0, entries: 0, current: HashSet::new() }
    }

    pub fn apply(&mut self, layer: impl Read) -> io::Result<()> {
        self.current.clear();
        for entry in Archive::new(layer).entries()? {
            let mut entry = entry?;
            self.charge(entry.size())?;
            let name = entry.path()?.into_owned();
            let applied = self.apply_entry(&name, &mut entry);
            applied
                .map_err(|error| io::Error::new(error.kind(), format!("{:.200}: {error}", name.to_string_lossy())))?;
        }
        Ok(())
    }

    /// Creates a directory at `path`, unless the image has something there.
    pub fn add_directory(&mut self, path: &Path) -> io::Result<()> {
        let path = self.resolve(path)?;
        if metadata(&path)?.is_some() { Ok(()) } else { self.create_directories(&path) }
    }

    fn apply_entry(&mut self, name: &Path, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
        let kind = entry.header().entry_type();
        let (Some(parent), Some(file_name)) = (name.parent(), name.file_name()) else {
            // The root itself.
            return Ok(());
        };
        if kind.is_pax_global_extensions() {
            return Ok(());
        }
        let parent = self.resolve(parent)?;
        if let Some(hidden) = file_name.as_bytes().strip_prefix(WHITEOUT_PREFIX) {
            return self.white_out(&parent, hidden);
        }
        let path = self.within_limits(parent.join(file_name))?;
        self.create_directories(&parent)?;
        let keeps_directory = kind.is_dir() && is_directory(&path)?;
        if !keeps_directory {
            // Never write into an existing file, which may be a link.
            remove(&path)?;
        }
        let mode = || entry.header().mode().map(|mode| owner_mode(kind, mode));
        match kind {
            EntryType::Directory => {
                if !keeps_directory {
                    fs::create_dir(&path)?;
                }
                fs::set_permissions(&path, Permissions::from_mode(mode()?))?;
            }
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let mode = mode()?;
                write_file(&path, mode, entry)?;
            }
            EntryType::Symlink => symlink(link_name(entry)?, &path)?,
            EntryType::Link => self.hard_link(&link_name(entry)?, &path)?,
            _ => return Ok(()),
        }
        self.protect(&path);
        Ok(())
    }

    fn white_out(&mut self, directory: &Path, hidden: &[u8]) -> io::Result<()> {
        match hidden {
            OPAQUE => {
                self.create_directories(directory)?;
                self.protect(directory);
                self.remove_lower(directory)
            }
            b"" | b"." | b".." => Err(invalid("the whiteout names no file")),
            name => self.remove_lower(&directory.join(OsStr::from_bytes(name))),
        }
    }

    /// Removes what lower layers have at and below `path`.
    fn remove_lower(&self, path: &Path) -> io::Result<()> {
        if path != self.root && !self.current.contains(path) {
            return remove(path);
        }
        if is_directory(path)? {
            for child in fs::read_dir(path)? {
                self.remove_lower(&child?.path())?;
            }
        }
        Ok(())
    }

    fn protect(&mut self, path: &Path) {
        for ancestor in path.ancestors().take_while(|ancestor| *ancestor != self.root) {
            if !self.current.insert(ancestor.to_owned()) {
                break;
            }
        }
    }

    fn hard_link(&mut self, target: &Path, path: &Path) -> io::Result<()> {
        let missing = || invalid("the target of the hard link is not in the image");
        let (parent, name) = target.parent().zip(target.file_name()).ok_or_else(missing)?;
        let target = self.resolve(parent)?.join(name);
        let found = metadata(&target)?.filter(|found| !found.is_dir()).ok_or_else(missing)?;
        if found.is_symlink() {
            return symlink(fs::read_link(target)?, path);
        }
        match fs::hard_link(&target, path) {
            // Before Linux 5.19, Landlock forbids links between directories.
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                self.charge(found.len())?;
                fs::copy(target, path).map(drop)
            }
            linked => linked,
        }
    }

    /// The host path of `path`, which contains no symbolic link. Its last components need not exist.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let (mut resolved, mut pending, mut links) = (self.root.clone(), reversed_names(path), 0);
        while let Some(name) = pending.pop() {
            if name == ".." {
                if resolved != self.root {
                    resolved.pop();
                }
                continue;
            }
            let next = self.within_limits(resolved.join(name))?;
            if !metadata(&next)?.is_some_and(|found| found.is_symlink()) {
                resolved = next;
                continue;
            }
            links += 1;
            if links > MAX_LINKS {
                return Err(invalid("the path has too many symbolic links"));
            }
            let target = fs::read_link(next)?;
            if target.is_absolute() {
                resolved.clone_from(&self.root);
            }
            pending.extend(reversed_names(&target));
        }
        Ok(resolved)
    }

    /// Creates the directories that an archive implies without listing them. `path` is resolved.
    fn create_directories(&mut self, path: &Path) -> io::Result<()> {
        if is_directory(path)? {
            return Ok(());
        }
        self.create_directories(path.parent().ok_or(io::ErrorKind::NotFound)?)?;
        self.charge(0)?;
        // A directory replaces a file of a lower layer.
        remove(path)?;
        fs::create_dir(path)
    }

    fn within_limits(&self, path: PathBuf) -> io::Result<PathBuf> {
        let inside = &path.as_os_str().as_bytes()[self.root.as_os_str().len()..];
        if inside.len() > MAX_PATH_BYTES || inside.iter().filter(|byte| **byte == b'/').count() > MAX_DEPTH {
            return Err(invalid(format!("the path exceeds {MAX_PATH_BYTES} bytes or {MAX_DEPTH} levels")));
        }
        Ok(path)
    }

    /// Counts an entry of `bytes` against the limits.
    fn charge(&mut self, bytes: u64) -> io::Result<()> {
        let Limits { max_bytes, max_entries } = self.limits;
        self.entries += 1;
        self.bytes = self.bytes.saturating_add(bytes.max(MIN_ENTRY_BYTES));
        if self.entries > max_entries {
            return Err(invalid(format!("the image has more than {max_entries} files")));
        }
        if self.bytes > max_bytes {
            return Err(invalid(format!("the image exceeds {} MB when unpacked (images.max_size)", max_bytes >> 20)));
        }
        Ok(())
    }
}

fn write_file(path: &Path, mode: u32, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
    let mut file = File::create_new(path)?;
    if io::copy(entry, &mut file)? < entry.size() {
        return Err(invalid("the archive is truncated"));
    }
    file.set_permissions(Permissions::from_mode(mode))?;
    // Bytecode and build caches in the image are valid only with the original times.
    let modified = entry.header().mtime().ok().and_then(|time| UNIX_EPOCH.checked_add(Duration::from_secs(time)));
    file.set_modified(modified.unwrap_or(UNIX_EPOCH))
}

fn link_name(entry: &Entry<'_, impl Read>) -> io::Result<PathBuf> {
    Ok(entry.link_name()?.ok_or_else(|| invalid("the link has no target"))?.into_owned())
}

/// The names and `..` components of `path`, last first.
fn reversed_names(path: &Path) -> Vec<OsString> {
    let names = path.components().rev().filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
    names.map(|part| part.as_os_str().to_owned()).collect()
}

/// Does not follow a link at the end of `path`. `None` if nothing is there.
fn metadata(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::symlink_metadata(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        found => found.map(Some),
    }
}

fn is_directory(path: &Path) -> io::Result<bool> {
    Ok(metadata(path)?.is_some_and(|found| found.is_dir()))
}

fn remove(path: &Path) -> io::Result<()> {
    match metadata(path)? {
        Some(found) if found.is_dir() => fs::remove_dir_all(path),
        Some(_) => fs::remove_file(path),
        None => Ok(()),
    }
}

fn invalid(cause: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause.into())
}
