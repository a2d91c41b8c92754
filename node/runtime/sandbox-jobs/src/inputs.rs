//! The files that an installation sees. Their digest is part of its cache key, so it must see no others.

use std::{
    collections::BTreeSet,
    fs::File,
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use sha2::{Digest, Sha256};

use crate::files::{self, Entry, EntryKind};

pub(crate) struct Inputs<'a> {
    root: &'a Path,
    /// The paths of the plan, and the targets of the links among them.
    paths: Vec<PathBuf>,
    /// Those that exist, with their contents and their parents.
    entries: Vec<Entry>,
}

impl<'a> Inputs<'a> {
    pub fn find(root: &'a Path, named: &[String]) -> io::Result<Self> {
        let mut paths = named.iter().map(|path| files::relative(path)).collect::<io::Result<BTreeSet<_>>>()?;
        loop {
            let is_input = |path: &Path| paths.iter().any(|input| path.starts_with(input) || input.starts_with(path));
            let entries = files::walk_where(root, is_input)?;
            let known = paths.len();
            for link in entries.iter().filter(|entry| entry.kind == EntryKind::Link) {
                let target = link.path.with_file_name(root.join(&link.path).read_link()?);
                paths.extend(files::normalize(&target));
            }
            if paths.len() == known {
                return Ok(Self { root, paths: paths.into_iter().collect(), entries });
            }
        }
    }

    /// Of their names, types and contents.
    pub fn digest(&self) -> io::Result<String> {
        let mut digest = Sha256::new();
        for entry in &self.entries {
            digest.update(entry.path.as_os_str().as_bytes());
            digest.update([0, entry.kind as u8]);
            digest.update(entry.size.to_le_bytes());
            let path = self.root.join(&entry.path);
            match entry.kind {
                EntryKind::Directory => {}
                EntryKind::Link => digest.update(path.read_link()?.as_os_str().as_bytes()),
                EntryKind::File | EntryKind::Executable => io::copy(&mut File::open(path)?, &mut digest).map(drop)?,
            }
        }
        Ok(hex::encode(digest.finalize()))
    }

    pub fn remove_others(&self, kept: &[PathBuf]) -> io::Result<()> {
        files::keep_only(self.root, &[&self.paths[..], kept].concat())
    }

    /// Removes the inputs themselves, which every build gets from its source.
    pub fn remove(self, kept: &[PathBuf]) -> io::Result<()> {
        for entry in self.entries.iter().rev().filter(|entry| !kept.contains(&entry.path)) {
            let remove = if entry.is_directory() { files::remove_if_empty } else { files::remove };
            remove(&self.root.join(&entry.path))?;
        }
        Ok(())
    }
}
