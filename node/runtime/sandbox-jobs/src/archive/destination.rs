//! Creates an archive's entries below one directory, within the limits.
//!
//! No call follows a symbolic link. Every parent of a path is first recorded as a real directory, directories are never
//! replaced, and the last component is always created exclusively.

use std::{
    collections::HashMap,
    fs::File,
    io::{Read, Write},
    os::{fd::OwnedFd, unix::ffi::OsStrExt},
    path::Path,
};

use rustix::{
    fs::{self, AtFlags, FileType, Mode, OFlags, Timespec, Timestamps},
    io::Errno,
};

use super::{
    Limits,
    failure::{Failure, Limit, quote},
};

/// Longest path and link target that Linux accepts, in bytes.
pub(super) const MAX_PATH: usize = 4095;
/// Longest path component that Linux accepts, in bytes.
const MAX_COMPONENT: usize = 255;

const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);

/// What an archive records about a regular file.
pub(super) struct Metadata {
    /// `None` if the archive has no Unix permissions.
    pub mode: Option<u32>,
    /// Seconds since the epoch. Python uses a bundled `.pyc` file only if the time of its source is unchanged.
    pub modified: Option<i64>,
}

pub(super) struct Destination {
    root: OwnedFd,
    limits: Limits,
    bytes: u64,
    entries: u64,
    /// The directories known to exist; the root comes first.
    directories: Vec<Directory>,
    buffer: Vec<u8>,
}

#[derive(Default)]
struct Directory {
    /// Indexes into [`Destination::directories`], by name.
    children: HashMap<Box<[u8]>, usize>,
    /// The archive had an entry for the directory itself.
    listed: bool,
}

/// Splits `name`, resolving `.` and `..` and dropping leading slashes.
pub(super) fn components(name: &[u8], max_depth: usize) -> Result<Vec<&[u8]>, Failure> {
    if name.contains(&0) {
        return Err(Failure::entry(name, "has a NUL byte in its name"));
    }
    if name.len() > MAX_PATH {
        return Err(Failure::entry(name, format!("exceeds the limit of {MAX_PATH} bytes per path")));
    }
    let mut components = Vec::new();
    for component in name.split(|byte| *byte == b'/') {
        match component {
            b"" | b"." => {}
            b".." => {
                components.pop().ok_or_else(|| Failure::Outside(quote(name)))?;
            }
            _ if component.len() > MAX_COMPONENT => {
                return Err(Failure::entry(name, format!("exceeds the limit of {MAX_COMPONENT} bytes per name")));
            }
            _ => components.push(component),
        }
    }
    if components.len() > max_depth {
        return Err(Failure::Exceeds(Limit::Depth(max_depth)));
    }
    Ok(components)
}

impl Destination {
    pub fn open(folder: &Path, limits: Limits) -> Result<Self, Failure> {
        let root = fs::open(folder, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
            .map_err(|errno| Failure::Write { path: quote(folder.as_os_str().as_bytes()), source: errno.into() })?;
        let directories = vec![Directory::default()];
        Ok(Self { root, limits, bytes: 0, entries: 0, directories, buffer: vec![0; 64 << 10] })
    }

    pub fn limits(&self) -> Limits {
        self.limits
    }

    pub fn add_directory(&mut self, name: &[u8]) -> Result<(), Failure> {
        let components = components(name, self.limits.depth)?;
        let index = self.ensure_directory(&components, name)?;
        // The directory was counted when it was created. Counting repeats keeps the number of entries bounded.
        if std::mem::replace(&mut self.directories[index].listed, true) { self.count_entry() } else { Ok(()) }
    }

    pub fn add_file(&mut self, name: &[u8], metadata: &Metadata, content: &mut dyn Read) -> Result<(), Failure> {
        let path = self.prepare(name)?;
        let mode = file_mode(&path, metadata.mode);
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let created = self.replace(&path, || fs::openat(&self.root, &path[..], flags, mode));
        let mut file = File::from(created.map_err(|errno| Failure::write(&path, errno))?);
        loop {
            // Declared sizes are untrusted, so the limit applies to the bytes actually decoded.
            let read = content.read(&mut self.buffer).map_err(|error| Failure::corrupt_entry(name, error))?;
            if read == 0 {
                break;
            }
            self.count_bytes(read)?;
            file.write_all(&self.buffer[..read]).map_err(|error| Failure::write(&path, error))?;
        }
        // `openat` applied the umask.
        fs::fchmod(&file, mode).map_err(|errno| Failure::write(&path, errno))?;
        if let Some(seconds) = metadata.modified {
            let time = Timespec { tv_sec: seconds, tv_nsec: 0 };
            let times = Timestamps { last_access: time, last_modification: time };
            fs::futimens(&file, &times).map_err(|errno| Failure::write(&path, errno))?;
        }
        Ok(())
    }

    /// `target` may point anywhere: it is resolved only later, by the action inside its container.
    pub fn add_symlink(&mut self, name: &[u8], target: &[u8]) -> Result<(), Failure> {
        if target.is_empty() || target.len() > MAX_PATH || target.contains(&0) {
            return Err(Failure::entry(name, format!("is a link whose target is not a path of 1 to {MAX_PATH} bytes")));
        }
        let path = self.prepare(name)?;
        self.count_bytes(target.len())?;
        let created = self.replace(&path, || fs::symlinkat(target, &self.root, &path[..]));
        created.map_err(|errno| Failure::write(&path, errno))
    }

    /// `original` names an earlier entry.
    pub fn add_hard_link(&mut self, name: &[u8], original: &[u8]) -> Result<(), Failure> {
        let original = self.existing_file(original).ok_or_else(|| Failure::HardLink(quote(name)))?;
        let path = self.prepare(name)?;
        // GNU tar stores a file that was named twice as a link to itself.
        if path == original {
            return Ok(());
        }
        let link = || fs::linkat(&self.root, &original[..], &self.root, &path[..], AtFlags::empty());
        self.replace(&path, link).map_err(|errno| Failure::write(&path, errno))
    }

    /// The path of the file or symbolic link `name`, if it exists below known directories.
    fn existing_file(&self, name: &[u8]) -> Option<Vec<u8>> {
        let components = components(name, self.limits.depth).ok()?;
        let (_, parents) = components.split_last()?;
        parents.iter().try_fold(0, |index: usize, parent| self.directories[index].children.get(*parent).copied())?;
        let path = components.join(&b'/');
        (self.file_type(&path).ok()? != FileType::Directory).then_some(path)
    }

    /// Counts the file or link `name`, creates its parents and returns its path.
    fn prepare(&mut self, name: &[u8]) -> Result<Vec<u8>, Failure> {
        let components = components(name, self.limits.depth)?;
        let (_, parents) = components.split_last().ok_or_else(|| Failure::entry(name, "has no file name"))?;
        self.ensure_directory(parents, name)?;
        self.count_entry()?;
        Ok(components.join(&b'/'))
    }

    /// Creates and counts the missing directories of `components`, which entry `name` needs. Returns the last one's index.
    fn ensure_directory(&mut self, components: &[&[u8]], name: &[u8]) -> Result<usize, Failure> {
        let mut index = 0;
        for (depth, component) in components.iter().enumerate() {
            index = match self.directories[index].children.get(*component) {
                Some(child) => *child,
                None => {
                    self.count_entry()?;
                    self.create_directory(&components[..=depth].join(&b'/'), name)?;
                    let child = self.directories.len();
                    self.directories.push(Directory::default());
                    self.directories[index].children.insert((*component).into(), child);
                    child
                }
            };
        }
        Ok(index)
    }

    fn create_directory(&self, path: &[u8], name: &[u8]) -> Result<(), Failure> {
        let failed = |errno: Errno| Failure::write(path, errno);
        match fs::mkdirat(&self.root, path, DIRECTORY_MODE) {
            // `mkdirat` applied the umask.
            Ok(()) => fs::chmodat(&self.root, path, DIRECTORY_MODE, AtFlags::empty()).map_err(failed),
            Err(Errno::EXIST) => match self.file_type(path).map_err(failed)? {
                FileType::Directory => Ok(()),
                FileType::Symlink => {
                    Err(Failure::entry(name, format!("would be written through the link `{}`", quote(path))))
                }
                _ => Err(Failure::entry(name, format!("needs a directory where the file `{}` is", quote(path)))),
            },
            Err(errno) => Err(failed(errno)),
        }
    }

    /// Runs `create`, after removing an earlier file or link at `path` if there is one.
    fn replace<T>(&self, path: &[u8], create: impl Fn() -> Result<T, Errno>) -> Result<T, Errno> {
        match create() {
            Err(Errno::EXIST) => fs::unlinkat(&self.root, path, AtFlags::empty()).and_then(|()| create()),
            created => created,
        }
    }

    fn file_type(&self, path: &[u8]) -> Result<FileType, Errno> {
        fs::statat(&self.root, path, AtFlags::SYMLINK_NOFOLLOW).map(|stat| FileType::from_raw_mode(stat.st_mode))
    }

    /// Counts an entry against the limit. Readers call this for entries that create nothing.
    pub fn count_entry(&mut self) -> Result<(), Failure> {
        self.entries += 1;
        if self.entries > self.limits.entries {
            return Err(Failure::Exceeds(Limit::Entries(self.limits.entries)));
        }
        Ok(())
    }

    fn count_bytes(&mut self, bytes: usize) -> Result<(), Failure> {
        self.bytes += bytes as u64;
        if self.bytes > self.limits.bytes {
            return Err(Failure::Exceeds(Limit::Bytes(self.limits.bytes)));
        }
        Ok(())
    }
}

/// The recorded permissions without set-id and sticky bits; the owner may always read and write.
///
/// Files without permissions are executable, since any of them may be a program. So is `exec`: changing its mode later
/// would copy it from the code cache into the container's memory.
fn file_mode(path: &[u8], recorded: Option<u32>) -> Mode {
    let is_entry_point = path == b"exec" || path.ends_with(b"/exec");
    let mode = recorded.map(|mode| mode & 0o777).filter(|mode| *mode != 0).unwrap_or(0o755);
    Mode::from_raw_mode(mode | if is_entry_point { 0o755 } else { 0o600 })
}
