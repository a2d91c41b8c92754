//! What uses the data directory's disk.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use raft_store::Store;
use whisp_admin_api::DiskUsage;
use whisp_apps::sites::Sites;
use whisp_containers::backend::process::disk_stores::{CacheKind, DiskStores};

#[derive(Clone)]
pub(crate) struct DiskMeter {
    pub data_dir: PathBuf,
    pub store: Store,
    pub stores: DiskStores,
    pub sites: Sites,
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
