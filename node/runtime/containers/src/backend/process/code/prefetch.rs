//! Fills the caches for a version that no container has asked for yet. A container that starts meanwhile waits for the
//! same fills. Dependencies that an archive lacks are left to the first start, because installing them runs its scripts.

use std::path::PathBuf;

use protocol::{ByteSize, entity::CodeRef, large_file::CodeFile};
use whisp_plan::large_code::BULK_FILE;

use super::{CodeCache, executable_key};
use crate::{
    backend::{
        CreateError, PrefetchOutcome, PrefetchRequest,
        process::{
            built::Stores,
            cache::FillError,
            large_files::{bulk_key, file_key},
            platform,
        },
    },
    built::{BuildOffer, FileOffer, interpreter_of},
    disk_space::DiskLevels,
};

/// The assumed ratio of unpacked to zipped size. A fill that needs more still stops at the cache's own limits.
const EXPANSION: u64 = 4;

/// The bounds of the code cache.
pub(super) struct CacheLimits {
    pub directory: PathBuf,
    pub capacity: ByteSize,
    pub reserve: ByteSize,
}

impl Stores {
    /// Unpacks one archive at a time, which leaves an unpacker for calls.
    pub async fn prefetch(&self, request: PrefetchRequest) -> Result<PrefetchOutcome, CreateError> {
        let Some(cache) = self.code.as_ref().filter(|cache| cache.unsupported.get().is_none()) else {
            return Ok(PrefetchOutcome::Unneeded);
        };
        let PrefetchRequest { kind, code, read_code, build, .. } = request;
        let archive_bytes = cache.missing_bytes(&code, build.as_ref());
        let toolchain_bytes = build.as_ref().map_or(0, |build| self.missing_toolchain_bytes(build));
        let file_bytes = build.as_ref().map_or(0, |build| cache.missing_file_bytes(&build.files));
        if archive_bytes + toolchain_bytes + file_bytes == 0 {
            return Ok(PrefetchOutcome::Unneeded);
        }
        if !cache.has_room(archive_bytes * EXPANSION + file_bytes, toolchain_bytes * EXPANSION)? {
            return Ok(PrefetchOutcome::NoSpace);
        }
        if let Some(build) = build
            && self.load(build).await?.layers.is_none()
        {
            return Ok(PrefetchOutcome::NoSpace);
        }
        if !cache.lacks(&code) {
            return Ok(PrefetchOutcome::Done);
        }
        let bytes = read_code.await.map_err(CreateError::Platform)?;
        let is_executable = interpreter_of(&kind).is_none();
        let Some(pending) = cache.fill_code(&hex::encode(code.sha256), bytes, is_executable) else {
            return Ok(PrefetchOutcome::Unneeded);
        };
        match pending.await {
            Ok(_) => Ok(PrefetchOutcome::Done),
            Err(FillError::NoSpace) => Ok(PrefetchOutcome::NoSpace),
            Err(FillError::Refused(reason)) => Err(CreateError::Developer(reason)),
            Err(error) => Err(platform(error)),
        }
    }

    fn missing_toolchain_bytes(&self, build: &BuildOffer) -> u64 {
        let downloaded = build.record.toolchains.iter().filter(|pin| pin.at_runtime && !pin.packages.is_empty());
        let missing = downloaded.filter(|pin| !self.toolchains.is_installed(pin));
        missing.flat_map(|pin| &pin.packages).map(|package| package.size).sum()
    }
}

impl CodeCache {
    fn lacks(&self, code: &CodeRef) -> bool {
        let hash = hex::encode(code.sha256);
        code.binary && self.cache.ready(&hash).or_else(|| self.cache.ready(&executable_key(&hash))).is_none()
    }

    /// The zipped size of what is not unpacked yet.
    fn missing_bytes(&self, code: &CodeRef, build: Option<&BuildOffer>) -> u64 {
        let layer = build.and_then(|build| build.record.layer.as_ref());
        let layer_bytes = layer.filter(|layer| self.cache.ready(&layer.sha256).is_none()).map_or(0, |layer| layer.size);
        layer_bytes + if self.lacks(code) { code.size } else { 0 }
    }

    fn missing_file_bytes(&self, offer: &FileOffer) -> u64 {
        let key = |file: &CodeFile| if file.path == BULK_FILE { bulk_key(&file.content) } else { file_key(file) };
        offer.files.iter().filter(|file| self.cache.ready(&key(file)).is_none()).map(|file| file.content.size).sum()
    }

    /// Whether `cache_bytes` fit beside the layers in use, and on the disk together with `other_bytes`.
    fn has_room(&self, cache_bytes: u64, other_bytes: u64) -> Result<bool, CreateError> {
        let CacheLimits { directory, capacity, reserve } = &self.limits;
        let in_use: u64 = self.cache.usage().values().filter(|usage| usage.holders > 0).map(|usage| usage.bytes).sum();
        let disk = rustix::fs::statvfs(directory).map_err(platform)?;
        // Code that may never be called must not make the node reclaim anything.
        let levels = DiskLevels::new(reserve.bytes());
        let spare = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(levels.reclaim());
        Ok(in_use + cache_bytes <= capacity.bytes() && cache_bytes + other_bytes <= spare)
    }
}
