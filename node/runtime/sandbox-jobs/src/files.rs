//! Walks and prunes a project. Links are never followed.

use std::{
    fs::{self, File, Metadata, Permissions},
    io::{self, ErrorKind},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Component, Path, PathBuf},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Relative to the root of the walk.
    pub path: PathBuf,
    pub kind: EntryKind,
    /// Zero for a directory.
    pub size: u64,
    /// The modification and status change times, so that a changed file makes an unequal entry. Zero for a directory.
    times: [i64; 4],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryKind {
    Directory,
    Link,
    File,
    Executable,
}

impl EntryKind {
    /// The permissions that archives record.
    pub fn mode(self) -> u32 {
        match self {
            Self::Link => 0o777,
            Self::Directory | Self::Executable => 0o755,
            Self::File => 0o644,
        }
    }
}

impl Entry {
    /// `None` for sockets and pipes.
    fn new(path: PathBuf, metadata: &Metadata) -> Option<Self> {
        let kind = match metadata.file_type() {
            kind if kind.is_dir() => return Some(Self { path, kind: EntryKind::Directory, size: 0, times: [0; 4] }),
            kind if kind.is_symlink() => EntryKind::Link,
            kind if !kind.is_file() => return None,
            _ if metadata.mode() & 0o111 == 0 => EntryKind::File,
            _ => EntryKind::Executable,
        };
        let times = [metadata.mtime(), metadata.mtime_nsec(), metadata.ctime(), metadata.ctime_nsec()];
        Some(Self { path, kind, size: metadata.len(), times })
    }

    /// Ignores the status change time, which moves whenever the node links a large file for another container.
    pub fn is_unmodified_since(&self, earlier: &Self) -> bool {
        self.size == earlier.size && self.times[..2] == earlier.times[..2] && self.path == earlier.path
    }

    pub fn is_directory(&self) -> bool {
        self.kind == EntryKind::Directory
    }
}

/// Everything below `root`, by name, each directory before its contents.
pub(crate) fn walk(root: &Path) -> io::Result<Vec<Entry>> {
    walk_where(root, |_| true)
}

/// Like [`walk`], without the relative paths that are not `wanted` and what is below them.
pub(crate) fn walk_where(root: &Path, wanted: impl Fn(&Path) -> bool) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    let mut pending = children(root, Path::new(""))?;
    while let Some(entry) = pending.pop() {
        if !wanted(&entry.path) {
            continue;
        }
        if entry.is_directory() {
            pending.append(&mut children(root, &entry.path)?);
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// The entries of `directory`, the first name last.
fn children(root: &Path, directory: &Path) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for child in root.join(directory).read_dir().map_err(failed("list", directory))? {
        let child = child?;
        let path = directory.join(child.file_name());
        let metadata = child.metadata().map_err(failed("read", &path))?;
        entries.extend(Entry::new(path, &metadata));
    }
    entries.sort_unstable_by(|left, right| right.path.as_os_str().cmp(left.path.as_os_str()));
    Ok(entries)
}

/// `path` without `.` and `..`. `None` if it is absolute or leads outside.
pub(crate) fn normalize(path: &Path) -> Option<PathBuf> {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::CurDir => {}
            Component::ParentDir if normal.pop() => {}
            _ => return None,
        }
    }
    Some(normal)
}

/// A plan's `path`, normalized.
pub(crate) fn relative(path: &str) -> io::Result<PathBuf> {
    normalize(Path::new(path)).ok_or_else(|| io::Error::other(format!("`{path}` is outside of the project")))
}

/// A plan's `path` below `root`, without a trailing slash.
pub(crate) fn inside(root: &Path, path: &str) -> io::Result<PathBuf> {
    Ok(root.iter().chain(&relative(path)?).collect())
}

/// Creates or replaces a file, and creates its parents.
pub(crate) fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let written = || {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        if path.is_symlink() {
            fs::remove_file(path)?;
        }
        fs::write(path, content)?;
        fs::set_permissions(path, Permissions::from_mode(mode))
    };
    written().map_err(failed("write", path))
}

/// Replaces the files below `root` with copies if they are another user's, as on a kernel without ID-mapped mounts.
/// Package managers change the modes of installed files, which only the owner may do.
pub(crate) fn take_ownership(root: &Path, except: &[PathBuf]) -> io::Result<()> {
    let Some(first) = root.read_dir()?.next() else { return Ok(()) };
    if first?.metadata()?.uid() == rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    let entries = walk_where(root, |path| except.iter().all(|other| other != path))?;
    for entry in entries.iter().filter(|entry| matches!(entry.kind, EntryKind::File | EntryKind::Executable)) {
        let path = root.join(&entry.path);
        let mut original = File::open(&path)?;
        let modified = original.metadata()?.modified()?;
        fs::remove_file(&path)?;
        let mut copy = File::create(&path)?;
        io::copy(&mut original, &mut copy).map_err(failed("copy", &entry.path))?;
        copy.set_permissions(Permissions::from_mode(entry.kind.mode()))?;
        copy.set_modified(modified)?;
    }
    Ok(())
}

/// Removes a file or a tree, if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    let removed = match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => remove_tree(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(()),
        Err(error) => Err(error),
    };
    removed.map_err(failed("remove", path))
}

fn remove_tree(root: &Path) -> io::Result<()> {
    match fs::remove_dir_all(root) {
        // Go makes the directories of its module cache read-only.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            let directories = walk(root)?.into_iter().filter(Entry::is_directory).map(|entry| root.join(entry.path));
            for directory in directories.chain([root.to_owned()]) {
                fs::set_permissions(directory, Permissions::from_mode(0o755))?;
            }
            fs::remove_dir_all(root)
        }
        removed => removed,
    }
}

pub(crate) fn remove_if_empty(directory: &Path) -> io::Result<()> {
    let harmless = [ErrorKind::DirectoryNotEmpty, ErrorKind::NotFound, ErrorKind::NotADirectory];
    match fs::remove_dir(directory) {
        Err(error) if harmless.contains(&error.kind()) => Ok(()),
        removed => removed.map_err(failed("remove", directory)),
    }
}

/// Removes everything below `root` except the relative paths `kept`, their contents and their parents.
pub(crate) fn keep_only(root: &Path, kept: &[PathBuf]) -> io::Result<()> {
    let mut pending = children(root, Path::new(""))?;
    while let Some(entry) = pending.pop() {
        if kept.iter().any(|kept| entry.path.starts_with(kept)) {
            continue;
        }
        if !kept.iter().any(|kept| kept.starts_with(&entry.path)) {
            remove(&root.join(&entry.path))?;
        } else if entry.is_directory() {
            pending.append(&mut children(root, &entry.path)?);
        }
    }
    Ok(())
}

fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::other(format!("cannot {verb} {}: {error}", path.display()))
}
