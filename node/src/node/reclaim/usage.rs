//! What uses the data directory's disk.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use raft_store::Store;
use serde::{Deserialize, Serialize};
use whisp_containers::backend::process::disk_stores::{CacheKind, DiskStores};

use crate::api::AppFiles;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DiskUsage {
    pub store_bytes: u64,
    pub blobs_bytes: u64,
    /// Unpacked archives and dependency layers.
    pub code_bytes: u64,
    pub installations_bytes: u64,
    pub toolchains_bytes: u64,
    pub images_bytes: u64,
    pub sites_bytes: u64,
    pub scratch_bytes: u64,
    pub logs_bytes: u64,
    /// Everything else on the file system, including other programs' files.
    pub other_bytes: u64,
}

impl DiskUsage {
    pub fn categories(&self) -> [(&'static str, u64); 10] {
        [
            ("store", self.store_bytes),
            ("blobs", self.blobs_bytes),
            ("code", self.code_bytes),
            ("installations", self.installations_bytes),
            ("toolchains", self.toolchains_bytes),
            ("images", self.images_bytes),
            ("sites", self.sites_bytes),
            ("scratch", self.scratch_bytes),
            ("logs", self.logs_bytes),
            ("other", self.other_bytes),
        ]
    }
}

#[derive(Clone)]
pub(crate) struct DiskMeter {
    pub data_dir: PathBuf,
    pub store: Store,
    pub stores: DiskStores,
    pub sites: AppFiles,
}

impl DiskMeter {
    /// Blocks while it lists the files of the store, the blobs and the logs. The caches know their sizes.
    pub fn measure(&self) -> DiskUsage {
        let directory = |name: &str| allocated_bytes(&self.data_dir.join(name));
        let cache = |kind: CacheKind| {
            let size = self.stores.size(kind);
            size.held + size.unused
        };
        let own = DiskUsage {
            store_bytes: directory("store"),
            blobs_bytes: directory("blobs") + directory("blob-copies"),
            code_bytes: cache(CacheKind::Code),
            installations_bytes: cache(CacheKind::Installations),
            toolchains_bytes: self.stores.toolchains.as_ref().map_or(0, |toolchains| toolchains.used_bytes()),
            images_bytes: cache(CacheKind::Images),
            sites_bytes: self.sites.disk_bytes(),
            scratch_bytes: self.stores.scratch.as_ref().map_or(0, |scratch| scratch.used_bytes()),
            logs_bytes: directory("logs"),
            other_bytes: 0,
        };
        let own_bytes: u64 = own.categories().iter().map(|(_, bytes)| bytes).sum();
        let disk = rustix::fs::statvfs(&self.data_dir);
        let used = disk.map_or(0, |disk| disk.f_blocks.saturating_sub(disk.f_bfree) * disk.f_frsize);
        DiskUsage { other_bytes: used.saturating_sub(own_bytes), ..own }
    }
}

/// Skips files that are removed meanwhile, and follows no links.
fn allocated_bytes(directory: &Path) -> u64 {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}
