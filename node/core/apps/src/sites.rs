//! The static files of apps, which the node unpacks from their archives and serves without a container.
//!
//! | module | job |
//! | --- | --- |
//! | `cache` | keeps unpacked sites within the node's limits, and loads each once |
//! | `unpack` | turns a directory of the archive into a site |
//! | `site` | maps a path to a file |
//! | `metadata` | content types and `Cache-Control` |
//! | `content` | holds content in memory or on disk, and streams it |
//! | `asset_index` | recognizes hashed assets, and lists those of an archive |
//!
//! No request reaches the file system by name: a path is only ever a key in a map.

mod archive;
mod asset_index;
mod cache;
mod content;
pub mod metadata;
mod site;
#[cfg(test)]
mod tests;
mod unpack;

use std::{collections::HashSet, path::PathBuf, sync::Arc, time::Duration};

use protocol::{
    ByteSize, FullyQualifiedName,
    app::{App, Form, StaticFiles},
};
use whisp_entities::{
    Entities,
    resolved::ResolvedAction,
    versions::{AssetSource, Selector},
};

use self::{
    archive::ArchiveReader,
    cache::{Cache, Cached, Key},
};
pub use self::{
    asset_index::{AssetIndex, AssetPath},
    content::{ContentReader, SMALL},
    site::{File, Representation, Route, Site},
    unpack::{read_rules, unpack},
};
use crate::launch::{Failure, FailureKind};

/// The static files of all apps on this node.
#[derive(Clone)]
pub struct Sites {
    sites: Arc<Cache<Site>>,
    asset_indexes: Arc<Cache<AssetIndex>>,
    directory: PathBuf,
}

/// Where unpacked files are kept.
pub struct Storage {
    /// `apps.static_memory`.
    pub memory: ByteSize,
    /// The largest index of one site. One that exceeds `memory` evicts all other sites.
    pub max_index: ByteSize,
    /// `apps.static_disk`.
    pub disk: ByteSize,
    /// Holds files without a name, so nothing is left behind.
    pub directory: PathBuf,
    pub is_disk_short: Box<dyn Fn() -> bool + Send + Sync>,
}

/// Why an app's files cannot be served. The text is a clause for the app's owner or the log, not for visitors.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilesError {
    /// The archive is at fault, so a retry fails too.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Unavailable(String),
}

impl From<FilesError> for Failure {
    fn from(error: FilesError) -> Self {
        let kind = match error {
            FilesError::Invalid(_) => FailureKind::DidNotStart,
            FilesError::Unavailable(_) => FailureKind::Unavailable,
        };
        Self::new(kind, format!("The static files cannot be served: {error}."))
    }
}

impl Sites {
    pub fn new(storage: Storage) -> Self {
        let in_memory = Storage {
            memory: asset_index::CACHE_MEMORY,
            max_index: asset_index::CACHE_MEMORY,
            disk: ByteSize::mib(0),
            directory: PathBuf::new(),
            is_disk_short: Box::new(|| false),
        };
        Self {
            directory: storage.directory.clone(),
            sites: Arc::new(Cache::new(storage)),
            asset_indexes: Arc::new(Cache::new(in_memory)),
        }
    }

    pub fn disk_bytes(&self) -> u64 {
        self.sites.disk_bytes()
    }

    /// Removes the sites that have been unused for `idle`, unless their archive is one of `current`.
    pub async fn remove_obsolete(&self, current: &HashSet<[u8; 32]>, idle: Duration) {
        self.sites.remove_obsolete(current, idle).await;
    }

    /// Loads the files of a version that is being rolled out, if it has any.
    pub(crate) async fn check(
        &self,
        entities: &Entities,
        action: &Arc<ResolvedAction>,
        app: &App,
    ) -> Result<(), FilesError> {
        let Some(files) = &app.files else { return Ok(()) };
        let site = self.site(entities, action, files).await?;
        check(&site, app.form, files).map_err(FilesError::Invalid)
    }

    pub async fn site(
        &self,
        entities: &Entities,
        action: &Arc<ResolvedAction>,
        files: &StaticFiles,
    ) -> Result<Arc<Site>, FilesError> {
        let code = action.action.exec.code().ok_or_else(no_archive)?;
        let read = || self.reader(entities, Some(&files.dir)).read(Arc::clone(action));
        self.sites.get(Key { archive: code.sha256, dir: files.dir.clone() }, read).await
    }

    /// The directory `dir` of another version of `app`.
    pub async fn site_of(
        &self,
        entities: &Entities,
        app: &FullyQualifiedName,
        source: &AssetSource,
        dir: &str,
    ) -> Option<Arc<Site>> {
        load(&self.sites, self.reader(entities, Some(dir)), app, source).await
    }

    /// The hashed assets of a version of `app`.
    pub async fn assets_of(
        &self,
        entities: &Entities,
        app: &FullyQualifiedName,
        source: &AssetSource,
    ) -> Option<Arc<AssetIndex>> {
        load(&self.asset_indexes, self.reader(entities, None), app, source).await
    }

    fn reader(&self, entities: &Entities, served: Option<&str>) -> ArchiveReader {
        ArchiveReader {
            entities: entities.clone(),
            directory: self.directory.clone(),
            served: served.map(str::to_owned),
        }
    }
}

/// The cache logs why a load fails.
async fn load<T: Cached>(
    cache: &Arc<Cache<T>>,
    reader: ArchiveReader,
    app: &FullyQualifiedName,
    source: &AssetSource,
) -> Option<Arc<T>> {
    let key = Key { archive: source.sha256, dir: reader.served.clone().unwrap_or_default() };
    let read = || {
        let (name, pin) = (app.clone(), Some(Selector::Revision(source.revision)));
        async move {
            let version = reader.entities.resolve_version(&name.path.namespace, &name, pin).await;
            let version = version.map_err(|error| FilesError::Unavailable(error.text().to_owned()))?;
            reader.read(version).await
        }
    };
    cache.get(key, read).await.ok()
}

fn no_archive() -> FilesError {
    FilesError::Invalid("the app has no archive".to_owned())
}

fn check(site: &Site, form: Form, files: &StaticFiles) -> Result<(), String> {
    let dir = &files.dir;
    match &files.fallback {
        Some(name) if site.file(name).is_none() => {
            Err(format!("the fallback `{name}` is not a file in the directory `{dir}`, or is a dotfile or a link"))
        }
        _ if form == Form::Static && site.is_empty() => {
            Err(format!("the directory `{dir}` has no files other than dotfiles and links"))
        }
        _ => Ok(()),
    }
}
