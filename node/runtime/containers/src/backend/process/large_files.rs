//! Keeps one copy of each large file in the code cache, whatever versions have it and under whatever paths.
//!
//! A container or a build gets a directory of hard links to those copies, mounted read-only.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use protocol::{
    ByteSize,
    large_file::{CodeFile, LargeFile},
};
use whisp_base::task::{self, boxed};

use super::{
    cache::{self, Cache, FillError, Layer},
    code::{open_cache, unless_full},
};
use crate::{
    backend::CreateError,
    built::{FileOffer, ReadLargeFile, is_linkable},
};

/// The only file in a large file's entry of the cache.
const CONTENT: &str = "content";

#[derive(Clone)]
pub(crate) struct LargeFiles {
    pub(super) cache: Arc<Cache>,
}

/// A directory that is removed when this is dropped. Until then, the files that it links stay in the cache.
pub(crate) struct LinkDirectory {
    path: PathBuf,
    source: LargeFiles,
    held: Vec<Arc<Layer>>,
}

impl LargeFiles {
    /// Opens the code cache of the backend's `state_dir`. It leaves `reserve` free on the disk.
    pub fn open(state_dir: &Path, capacity: Option<ByteSize>, reserve: ByteSize) -> io::Result<Self> {
        Ok(Self { cache: open_cache(state_dir, capacity, reserve)? })
    }

    pub async fn stop(&self) {
        self.cache.stop().await;
    }

    pub fn new_directory(&self) -> io::Result<LinkDirectory> {
        Ok(LinkDirectory { path: self.cache.temporary_directory()?, source: self.clone(), held: Vec::new() })
    }

    /// A layer with the offered files at their paths, if there are any.
    pub(super) async fn layer(&self, offer: &FileOffer) -> Result<Option<Arc<Layer>>, FillError> {
        if offer.files.is_empty() {
            return Ok(None);
        }
        let mut directory = self.new_directory().map_err(FillError::failed)?;
        directory.held = self.link_into(&directory.path, offer).await?;
        Ok(Some(Layer::of_links(directory)))
    }

    /// Links the offered files below `root`, which must be empty, and returns their entries of the cache.
    #[boxed]
    pub(super) async fn link_into(&self, root: &Path, offer: &FileOffer) -> Result<Vec<Arc<Layer>>, FillError> {
        let mut entries = Vec::new();
        for file in &offer.files {
            entries.push(self.entry(file, &offer.read).await?);
        }
        let (root, files) = (root.to_owned(), offer.files.clone());
        let link_all = move || {
            let linked = files.iter().zip(&entries).try_for_each(|(file, entry)| link(entry, &root, &file.path));
            linked.map(|()| entries)
        };
        task::blocking(link_all).await.map_err(FillError::failed)?.map_err(FillError::failed)
    }

    async fn entry(&self, file: &CodeFile, read: &ReadLargeFile) -> Result<Arc<Layer>, FillError> {
        let (cache, read, content, mode) =
            (Arc::clone(&self.cache), Arc::clone(read), file.content.clone(), mode(file));
        let fill = move |into: PathBuf| async move {
            if cache.size().held + content.size > cache.capacity() {
                return Err(FillError::NoSpace);
            }
            cache.request_space(content.size).await;
            let copy = File::create_new(into.join(CONTENT)).map_err(FillError::failed)?;
            copy.set_permissions(Permissions::from_mode(mode)).map_err(FillError::failed)?;
            read(content, copy).await.map_err(FillError::Unavailable)
        };
        self.cache.fill(&file_key(file), fill).await
    }
}

impl LinkDirectory {
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Adds the files to which the archive in `/init` can link. Returns whether the cache had room for them.
    pub async fn fill(&mut self, offer: &FileOffer, kind: &str) -> Result<bool, CreateError> {
        let linkable = offer.only(|file| is_linkable(file, kind));
        let Some(held) = unless_full(self.source.link_into(&self.path, &linkable).await)? else { return Ok(false) };
        self.held = held;
        Ok(true)
    }
}

impl Drop for LinkDirectory {
    fn drop(&mut self) {
        cache::remove_now(&self.path);
    }
}

impl std::fmt::Debug for LinkDirectory {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("LinkDirectory").field("path", &self.path).field("held", &self.held).finish()
    }
}

/// Hard links share their mode, so it is part of the key.
pub(super) fn file_key(file: &CodeFile) -> String {
    format!("{}.{:o}", hex::encode(file.content.id()), mode(file))
}

/// The key of the unpacked files of `bulk`.
pub(super) fn bulk_key(bulk: &LargeFile) -> String {
    format!("{}.bulk", hex::encode(bulk.id()))
}

fn mode(file: &CodeFile) -> u32 {
    if file.executable { 0o755 } else { 0o644 }
}

/// A version's paths are checked before it is planned, so `path` stays below `root`.
fn link(entry: &Layer, root: &Path, path: &str) -> io::Result<()> {
    let link = root.join(path);
    fs::create_dir_all(link.parent().unwrap_or(root))?;
    // The node's umask may exclude the container's user.
    for directory in Path::new(path).ancestors().skip(1) {
        fs::set_permissions(root.join(directory), Permissions::from_mode(0o755))?;
    }
    fs::hard_link(entry.path().join(CONTENT), link)
}
