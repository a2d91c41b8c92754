//! LRU cache of code blobs fetched from peers, so that an action's next container starts without a download. Blobs that
//! this node must keep are stored separately.

use std::{path::PathBuf, time::SystemTime};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::ByteSize;
use whisp_base::eviction::{self, EvictionCandidate};

use crate::blobs::files::{BlobError, Blobs, NamedCode};

/// Default cache capacity.
pub const DEFAULT_CACHE: ByteSize = ByteSize::mib(1024);

/// On-disk cache; a file's modification time is its last use. All methods may block on disk I/O.
pub struct CodeCache {
    files: Blobs,
    limit: u64,
    /// Upper bound on the bytes in the cache.
    bytes: Mutex<u64>,
}

impl CodeCache {
    /// Copies under `dir`, which is made if it is not there; together they take about `limit` at most.
    ///
    /// # Errors
    /// If it cannot be made.
    pub fn open(dir: PathBuf, limit: ByteSize) -> Result<Self, BlobError> {
        // The size is unknown, so make the first insert scan the directory.
        let bytes = Mutex::new(u64::MAX);
        Ok(Self { files: Blobs::open_copies(dir)?, limit: limit.bytes(), bytes })
    }

    /// The bytes named `sha256`, if they are here and whole. `room` is as for [`Blobs::load`].
    pub(super) fn read(&self, sha256: &[u8; 32], room: u64) -> Option<Bytes> {
        let bytes = self.files.load(sha256, room);
        let used = match &bytes {
            Ok(_) => self.files.touch(sha256).map(drop),
            Err(error) if error.is_missing() => Ok(()),
            // A crash has torn it.
            Err(_) => self.files.remove(sha256),
        };
        if let Err(error) = used {
            tracing::debug!(%error, "failed to update cached code blob; it may have been evicted");
        }
        bytes.ok()
    }

    /// As [`Blobs::load`]; it does not count as a use.
    pub(super) fn peek(&self, sha256: &[u8; 32], room: u64) -> Result<Bytes, BlobError> {
        self.files.load(sha256, room)
    }

    /// As [`Blobs::read_part`].
    pub(super) fn read_part(&self, sha256: &[u8; 32], offset: u64, most: usize) -> Result<Option<Vec<u8>>, BlobError> {
        self.files.read_part(sha256, offset, most)
    }

    /// Keeps a copy, in place of older ones if need be.
    pub(super) fn store(&self, sha256: &[u8; 32], code: &[u8]) -> Result<(), BlobError> {
        self.files.store(sha256, code)?;
        let mut bytes = self.bytes.lock();
        *bytes = bytes.saturating_add(code.len() as u64);
        self.evict(&mut bytes)
    }

    /// Removes a blob that this node now stores durably.
    pub(super) fn forget(&self, sha256: &[u8; 32]) {
        // If this fails, eviction removes the file later.
        let _ = self.files.remove(sha256);
    }

    /// Moves the blobs that `kept` has not renewed for a day into the cache, and returns their number.
    pub(super) fn take_over(&self, kept: &Blobs, now: SystemTime) -> Result<u64, BlobError> {
        let taken = kept.hand_over(&self.files, now)?;
        if taken > 0 {
            let mut bytes = self.bytes.lock();
            *bytes = u64::MAX;
            self.evict(&mut bytes)?;
        }
        Ok(taken)
    }

    /// The cached files. Any of them may be removed.
    pub(super) fn files(&self) -> &Blobs {
        &self.files
    }

    /// As [`Blobs::collect`].
    pub(super) fn collect(&self, named: &NamedCode, now: SystemTime) -> Result<u64, BlobError> {
        self.files.collect(named, now)
    }

    /// Once over the limit, evicts the least recently used blobs down to 7/8 of it, so that not every insert scans the
    /// directory.
    fn evict(&self, bytes: &mut u64) -> Result<(), BlobError> {
        if *bytes <= self.limit {
            return Ok(());
        }
        let files = self.files.list()?;
        *bytes = files.iter().map(|file| file.size).sum();
        if *bytes <= self.limit {
            return Ok(());
        }
        let excess = *bytes - (self.limit - self.limit / 8);
        // Files are ordered by their modification time.
        let candidates = files.iter().map(|file| EvictionCandidate {
            key: file,
            last_use: file,
            bytes: [file.size],
            is_expired: false,
        });
        for file in eviction::victims(candidates, [excess]) {
            match self.files.remove(&file.sha256) {
                Err(error) if !error.is_missing() => return Err(error),
                _ => *bytes -= file.size,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::File, time::Duration};

    use whisp_base::clock;

    use super::*;
    use crate::blobs::files::sha256;

    fn copy(cache: &CodeCache, text: &str) -> [u8; 32] {
        let hash = sha256(text.as_bytes());
        cache.store(&hash, text.as_bytes()).unwrap();
        hash
    }

    fn age(cache: &CodeCache, hash: &[u8; 32], by: Duration) {
        let file = File::options().write(true).open(cache.files.path(hash)).unwrap();
        file.set_modified(clock::now() - by).unwrap();
    }

    #[test]
    fn the_least_recently_used_copies_go() {
        let dir = tempfile::tempdir().unwrap();
        let open = || CodeCache::open(dir.path().join("copies"), ByteSize(100)).unwrap();
        let cache = open();
        let [a, b, c] = ["a", "b", "c"].map(|text| copy(&cache, &text.repeat(30)));
        for (hash, minutes) in [(a, 3), (b, 2), (c, 1)] {
            age(&cache, &hash, Duration::from_secs(60 * minutes));
        }
        assert!(cache.read(&a, 0).is_some(), "now it is the youngest");
        // What was there before a restart counts as well.
        let cache = open();
        let d = copy(&cache, &"d".repeat(30));
        assert!(cache.read(&b, 0).is_none() && cache.read(&c, 0).is_none(), "of 120 bytes 88 may remain");
        assert!(cache.read(&a, 0).is_some() && cache.read(&d, 0).is_some());

        std::fs::write(cache.files.path(&a), "torn").unwrap();
        assert!(cache.read(&a, 0).is_none() && !cache.files.path(&a).exists());
    }

    #[test]
    fn what_a_node_need_not_keep_any_more_becomes_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let kept = Blobs::open(dir.path().join("blobs")).unwrap();
        let cache = CodeCache::open(dir.path().join("copies"), ByteSize(100)).unwrap();
        let [old, young] = ["old", "young"].map(|text| {
            let hash = sha256(text.as_bytes());
            kept.store(&hash, text.as_bytes()).unwrap();
            hash
        });
        let file = File::options().write(true).open(kept.path(&old)).unwrap();
        file.set_modified(clock::now() - Duration::from_secs(25 * 3600)).unwrap();
        assert_eq!(cache.take_over(&kept, clock::now()).unwrap(), 1);
        assert!(kept.read(&old).is_err() && kept.read(&young).is_ok());
        assert_eq!(cache.read(&old, 0).unwrap().as_ref(), b"old");
    }
}
