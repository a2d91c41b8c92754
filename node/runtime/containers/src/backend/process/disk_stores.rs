//! What the back end keeps on disk, as the node's reclaimer sees it.

use std::{collections::HashSet, sync::Arc, time::Duration};

use whisp_base::task::boxed;
use whisp_sandbox::ScratchDisks;

use super::{ProcessBackend, cache::Cache};
use crate::{
    backend::{docker::loads::Loads, toolchains::Toolchains, uploaded},
    disk_space::SpaceRequester,
};

/// A key of the code cache begins with the hash of an archive, a layer or a large file.
const HASH_DIGITS: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheKind {
    /// Unpacked archives and dependency layers.
    Code,
    Installations,
    Images,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct CacheSize {
    /// Bytes that containers or builds have mounted.
    pub held: u64,
    pub unused: u64,
}

/// The default has no stores, like the other back ends.
#[derive(Clone, Default)]
pub struct DiskStores {
    code: Option<Arc<Cache>>,
    installations: Option<Arc<Cache>>,
    images: Option<Arc<Cache>>,
    docker_images: Option<Arc<Loads>>,
    pub toolchains: Option<Arc<Toolchains>>,
    pub scratch: Option<Arc<ScratchDisks>>,
}

impl DiskStores {
    pub(super) fn of(backend: &ProcessBackend) -> Self {
        Self {
            code: Some(Arc::clone(&backend.large_files.cache)),
            installations: backend.builder.as_ref().map(|builder| Arc::clone(builder.cache())),
            images: backend.images.as_ref().map(|images| Arc::clone(images.cache())),
            docker_images: None,
            toolchains: Some(Arc::clone(&backend.toolchains)),
            scratch: backend.host.scratch_disks(),
        }
    }

    pub(crate) fn of_docker(files: &super::large_files::LargeFiles, images: &Arc<Loads>) -> Self {
        Self { code: Some(Arc::clone(&files.cache)), docker_images: Some(Arc::clone(images)), ..Self::default() }
    }

    /// Makes each store ask `requester` before it refuses work for lack of disk space.
    pub fn connect(&self, requester: &SpaceRequester) {
        for cache in [&self.code, &self.installations, &self.images].into_iter().flatten() {
            cache.set_requester(requester.clone());
        }
        if let Some(toolchains) = &self.toolchains {
            toolchains.set_requester(requester.clone());
        }
        if let Some(scratch) = &self.scratch {
            let requester = requester.clone();
            scratch.on_shortage(Box::new(move |free_bytes| {
                let requester = requester.clone();
                Box::pin(async move { requester.make_room(free_bytes).await })
            }));
        }
    }

    pub fn size(&self, kind: CacheKind) -> CacheSize {
        self.cache(kind).map(|cache| cache.size()).unwrap_or_default()
    }

    /// Removes unused entries, least recently used first, until they add up to `bytes`.
    #[boxed]
    pub async fn shrink(&self, kind: CacheKind, bytes: u64) {
        if let Some(cache) = self.cache(kind) {
            cache.shrink(bytes).await;
        }
    }

    /// Removes the code and uploaded images that have been unused for `idle`, unless their hash is one of `current`.
    #[boxed]
    pub async fn remove_obsolete_code(&self, current: &HashSet<[u8; 32]>, idle: Duration) {
        let Some(cache) = &self.code else { return };
        let hash_of = |key: &str| -> Option<[u8; 32]> { hex::FromHex::from_hex(key.get(..HASH_DIGITS)?).ok() };
        let is_obsolete = |key: &str| hash_of(key).is_some_and(|hash| !current.contains(&hash));
        cache.remove_unused(idle, &is_obsolete).await;
        if let Some(images) = &self.images {
            images.remove_unused(idle, &|key| uploaded::is_cache_key(key) && is_obsolete(key)).await;
        }
        if let Some(images) = &self.docker_images {
            images.remove_unused(idle, &is_obsolete).await;
        }
    }

    /// Removes the installations with one of `keys` that have been unused for `idle`.
    #[boxed]
    pub async fn remove_installations(&self, keys: &HashSet<String>, idle: Duration) {
        let Some(cache) = &self.installations else { return };
        cache.remove_unused(idle, &|name| keys.contains(installation_key(name))).await;
    }

    pub fn installation_keys(&self) -> HashSet<String> {
        let names = self.installations.iter().flat_map(|cache| cache.usage().into_keys());
        names.map(|name| installation_key(&name).to_owned()).collect()
    }

    fn cache(&self, kind: CacheKind) -> Option<&Arc<Cache>> {
        match kind {
            CacheKind::Code => self.code.as_ref(),
            CacheKind::Installations => self.installations.as_ref(),
            CacheKind::Images => self.images.as_ref(),
        }
    }
}

/// An installation's name is `KEY.TIME`.
fn installation_key(name: &str) -> &str {
    name.split_once('.').map_or(name, |(key, _)| key)
}
