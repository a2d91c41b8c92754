//! The directory of an installation. No path or link in a package can make it read or write outside.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read},
    os::unix::fs::{MetadataExt, OpenOptionsExt, symlink},
    path::{Component, Path, PathBuf},
};

use crate::budget::DiskBudget;

/// Charged for each file, link and directory, so that the size limit also bounds inodes.
const ENTRY_BYTES: u64 = 4096;
/// Of a file that is edited in memory.
const MAX_EDITED_BYTES: u64 = 1 << 30;

pub(crate) struct Prefix {
    root: PathBuf,
    pub budget: DiskBudget,
}

impl Prefix {
    pub fn new(root: &Path, budget: DiskBudget) -> io::Result<Self> {
        Ok(Self { root: root.canonicalize()?, budget })
    }

    /// Creates or replaces a file. Of `mode`, only the permission to execute is kept.
    pub fn write(&mut self, path: &Path, mode: u32, content: &mut dyn Read) -> io::Result<File> {
        let mode = if mode & 0o111 == 0 { 0o644 } else { 0o755 };
        let mut file = File::options().write(true).create_new(true).mode(mode).open(self.vacate(path)?)?;
        self.budget.copy(content, &mut file)?;
        Ok(file)
    }

    pub fn symlink(&mut self, path: &Path, target: &Path) -> io::Result<()> {
        symlink(target, self.vacate(path)?)
    }

    pub fn hard_link(&mut self, path: &Path, original: &Path) -> io::Result<()> {
        fs::hard_link(self.locate(original)?, self.vacate(path)?)
    }

    pub fn has(&self, path: &Path) -> bool {
        self.root.join(path).symlink_metadata().is_ok()
    }

    /// Changes the content of a regular file, and leaves anything else alone.
    pub fn edit(&mut self, path: &Path, change: impl FnOnce(Vec<u8>) -> io::Result<Vec<u8>>) -> io::Result<()> {
        let path = self.locate(path)?;
        let metadata = path.symlink_metadata()?;
        if !metadata.is_file() {
            return Ok(());
        }
        if metadata.size() > MAX_EDITED_BYTES {
            return Err(ErrorKind::FileTooLarge.into());
        }
        let content = change(fs::read(&path)?)?;
        self.budget.charge((content.len() as u64).saturating_sub(metadata.size()))?;
        fs::write(path, content)
    }

    /// Creates the directory `path` with its parents, and returns its real path.
    pub fn create_dir(&mut self, path: &Path) -> io::Result<PathBuf> {
        let mut real = self.root.clone();
        for component in path.components().filter(|component| *component != Component::CurDir) {
            let Component::Normal(name) = component else { return Err(outside()) };
            real.push(name);
            match real.symlink_metadata() {
                Ok(metadata) if metadata.is_symlink() => {
                    real = real.canonicalize().ok().filter(|real| real.starts_with(&self.root)).ok_or_else(outside)?;
                }
                Ok(_) => {}
                Err(_) => {
                    self.budget.charge(ENTRY_BYTES)?;
                    fs::create_dir(&real)?;
                }
            }
        }
        Ok(real)
    }

    /// The real path of `path`, whose last component is not followed.
    fn locate(&mut self, path: &Path) -> io::Result<PathBuf> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or_else(outside)?;
        Ok(self.create_dir(parent)?.join(name))
    }

    fn vacate(&mut self, path: &Path) -> io::Result<PathBuf> {
        self.budget.charge(ENTRY_BYTES)?;
        let real = self.locate(path)?;
        match fs::remove_file(&real) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(real),
        }
    }
}

fn outside() -> io::Error {
    io::Error::other("the path leads outside the toolchain")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefix(root: &Path, max_bytes: u64, reserve: u64) -> Prefix {
        fs::create_dir_all(root).unwrap();
        Prefix::new(root, DiskBudget::new(root, max_bytes, reserve).unwrap()).unwrap()
    }

    #[test]
    fn nothing_outside_is_written_or_linked() {
        let outer = tempfile::tempdir().unwrap();
        let (root, other) = (outer.path().join("root"), outer.path().join("other"));
        fs::write(&other, "kept").unwrap();
        let mut prefix = prefix(&root, 1 << 20, 0);
        prefix.symlink("up".as_ref(), "..".as_ref()).unwrap();
        for path in [Path::new("../other"), Path::new("up/other"), &other] {
            assert!(prefix.write(path, 0o644, &mut io::empty()).is_err(), "{path:?}");
            assert!(prefix.hard_link("copy".as_ref(), path).is_err(), "{path:?}");
            assert!(prefix.edit(path, |_| Ok(Vec::new())).is_err(), "{path:?}");
        }
        prefix.symlink("link".as_ref(), &other).unwrap();
        prefix.edit("link".as_ref(), |_| Ok(Vec::new())).unwrap();
        let file = prefix.write("link".as_ref(), 0o6777, &mut io::empty()).unwrap();
        assert_eq!(file.metadata().unwrap().mode() & 0o7022, 0);
        assert_eq!(fs::read_to_string(other).unwrap(), "kept");

        prefix.symlink("here".as_ref(), ".".as_ref()).unwrap();
        prefix.write("./here/lib/a".as_ref(), 0o644, &mut io::empty()).unwrap();
        assert!(root.join("lib/a").is_file());
    }

    #[test]
    fn writing_stops_at_the_size_limit_and_at_the_disk_reserve() {
        let root = tempfile::tempdir().unwrap();
        for (reserve, message) in [(0, "more than the 1 MB allowed"), (u64::MAX, "disk is nearly full")] {
            let written =
                prefix(root.path(), 1 << 20, reserve).write("a".as_ref(), 0, &mut io::repeat(0).take(2 << 20));
            assert!(written.unwrap_err().to_string().contains(message));
        }
    }
}
