//! Where a file tree's bytes are. Paths are normalized and inside the tree.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Cursor, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use zip::ZipArchive;

use super::{MAX_ENTRIES, spelling::Spellings};
use crate::{
    large_code::{BULK_FILE, FileList, LIST_ENTRY},
    paths::{IGNORES_CASE, resolve},
};

pub(super) enum Storage {
    Folder {
        root: PathBuf,
        follows_links: bool,
        spellings: Spellings,
    },
    /// Files by path. Directories are implied.
    Listed(BTreeMap<String, Content>),
}

pub(super) enum Content {
    Bytes(Vec<u8>),
    /// A file of another storage.
    Borrowed(Arc<Storage>, String),
    /// An entry's index. The archive's clones share its bytes and its directory.
    Zipped(ZipArchive<Cursor<Arc<[u8]>>>, usize),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum EntryKind {
    File,
    Directory,
}

impl Storage {
    pub fn zip(bytes: Arc<[u8]>) -> io::Result<Self> {
        let list = FileList::read(&bytes)?.unwrap_or_default();
        let archive = ZipArchive::new(Cursor::new(bytes))?;
        if archive.len() > MAX_ENTRIES {
            return Err(io::Error::other(format!("it has more than {MAX_ENTRIES} entries")));
        }
        let files = (0..archive.len()).filter_map(|index| {
            let name = archive.name_for_index(index)?.ok()?.replace('\\', "/");
            let path = resolve(".", &name).filter(|path| path != "." && !name.ends_with('/'))?;
            Some((path, Content::Zipped(archive.clone(), index)))
        });
        let large_files = list.files.iter().filter_map(|file| {
            let head = list.heads.get(&file.path).cloned().unwrap_or_default();
            Some((resolve(".", &file.path)?, Content::Bytes(head)))
        });
        let all = large_files.chain(files);
        Ok(Self::Listed(all.filter(|(path, _)| ![LIST_ENTRY, BULK_FILE].contains(&path.as_str())).collect()))
    }

    pub fn kind(&self, path: &str) -> Option<EntryKind> {
        match self {
            Self::Folder { root, follows_links, spellings } => {
                if IGNORES_CASE && !spellings.is_exact(path, |directory| self.list(directory)) {
                    return None;
                }
                let mut ancestors = Path::new(path).ancestors().filter(|it| it.file_name().is_some());
                if !follows_links && ancestors.any(|ancestor| root.join(ancestor).is_symlink()) {
                    return None;
                }
                kind_on_disk(&root.join(path))
            }
            Self::Listed(files) if files.contains_key(path) => Some(EntryKind::File),
            Self::Listed(files) => (path == "." || below(files, path).next().is_some()).then_some(EntryKind::Directory),
        }
    }

    /// The names in the directory `path`.
    pub fn list(&self, path: &str) -> BTreeSet<String> {
        match self {
            Self::Folder { root, .. } => {
                let entries = fs::read_dir(root.join(path)).into_iter().flatten().flatten().take(MAX_ENTRIES);
                entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
            }
            Self::Listed(files) => {
                below(files, path).filter_map(|rest| rest.split('/').next()).map(str::to_owned).collect()
            }
        }
    }

    /// The first `limit` bytes of the file `path`.
    pub fn read(&self, path: &str, limit: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        match self {
            Self::Folder { root, .. } => File::open(root.join(path))?.take(limit).read_to_end(&mut bytes)?,
            Self::Listed(files) => match files.get(path).ok_or(io::ErrorKind::NotFound)? {
                Content::Bytes(all) => all.as_slice().take(limit).read_to_end(&mut bytes)?,
                Content::Borrowed(storage, path) => return storage.read(path, limit),
                Content::Zipped(zip, index) => zip.clone().by_index(*index)?.take(limit).read_to_end(&mut bytes)?,
            },
        };
        Ok(bytes)
    }
}

/// Pipes and devices have none, so they are never opened.
fn kind_on_disk(path: &Path) -> Option<EntryKind> {
    let metadata = path.metadata().ok()?;
    if metadata.is_dir() { Some(EntryKind::Directory) } else { metadata.is_file().then_some(EntryKind::File) }
}

/// The paths of the files below `directory`, relative to it.
fn below<'a>(files: &'a BTreeMap<String, Content>, directory: &str) -> impl Iterator<Item = &'a str> {
    let prefix = if directory == "." { String::new() } else { format!("{directory}/") };
    files.range(prefix.clone()..).map_while(move |(path, _)| path.strip_prefix(&prefix))
}
