//! Private copies of the large blobs that are in use.
//!
//! A mapping of the blob's own file would show later damage to its readers, and end the node with SIGBUS if the file
//! were truncated. Readers map a verified copy without a name instead, and share it until the last one is done.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;

use super::files::BlobError;

#[derive(Debug, Default)]
pub(super) struct Snapshots(Mutex<HashMap<[u8; 32], Weak<Snapshot>>>);

#[derive(Default)]
struct Snapshot {
    copying: Mutex<()>,
    content: OnceLock<Bytes>,
    /// Takes the place of both for a file of several chunks.
    joined: tokio::sync::OnceCell<Bytes>,
}

/// Keeps a snapshot available to other readers.
struct Reader {
    content: Bytes,
    _snapshot: Arc<Snapshot>,
}

impl AsRef<[u8]> for Reader {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl Snapshots {
    /// The content of the blob `sha256`. Calls `copy` unless another reader has it.
    pub fn get(&self, sha256: [u8; 32], copy: impl FnOnce() -> Result<Bytes, BlobError>) -> Result<Bytes, BlobError> {
        let snapshot = self.entry(sha256);
        let _copying = snapshot.copying.lock();
        let content = snapshot.content.get().cloned().map_or_else(copy, Ok)?;
        snapshot.content.get_or_init(|| content.clone());
        Ok(Bytes::from_owner(Reader { content, _snapshot: Arc::clone(&snapshot) }))
    }

    /// Like [`Self::get`], for the large file `id`.
    pub async fn get_joined<E>(&self, id: [u8; 32], join: impl Future<Output = Result<Bytes, E>>) -> Result<Bytes, E> {
        let snapshot = self.entry(id);
        let content = snapshot.joined.get_or_try_init(|| join).await?.clone();
        Ok(Bytes::from_owner(Reader { content, _snapshot: snapshot }))
    }

    fn entry(&self, sha256: [u8; 32]) -> Arc<Snapshot> {
        let mut all = self.0.lock();
        all.retain(|_, snapshot| snapshot.strong_count() > 0);
        let snapshot = all.get(&sha256).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(sha256, Arc::downgrade(&snapshot));
        snapshot
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::File, os::unix::fs::FileExt};

    use whisp_base::mapped::MAX_IN_MEMORY;

    use super::*;
    use crate::blobs::files::{Blobs, sha256};

    #[test]
    fn damage_to_a_large_blob_spares_its_readers_and_fails_the_next_read() {
        let content = vec![7; MAX_IN_MEMORY as usize + 1];
        let hash = sha256(&content);
        let truncate: fn(&File) = |file| file.set_len(10).unwrap();
        let overwrite: fn(&File) = |file| file.write_all_at(b"x", 0).unwrap();
        for (damage, room) in [(truncate, u64::MAX), (overwrite, u64::MAX), (truncate, 0)] {
            let dir = tempfile::tempdir().unwrap();
            let blobs = Blobs::open_copies(dir.path().to_owned()).unwrap();
            blobs.store(&hash, &content).unwrap();
            let in_use = blobs.load(&hash, room).unwrap();
            assert_eq!(blobs.load(&hash, room).unwrap().as_ptr(), in_use.as_ptr(), "readers share one copy");

            let file = File::options().write(true).open(blobs.path(&hash)).unwrap();
            damage(&file);
            assert!(in_use == content);
            drop(in_use);
            assert!(matches!(blobs.load(&hash, room), Err(BlobError::Corrupted(_))));
            assert_eq!(dir.path().read_dir().unwrap().count(), 1);
        }
    }
}
