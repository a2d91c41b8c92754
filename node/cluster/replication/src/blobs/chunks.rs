//! Stores and reads [large files](protocol::large_file), with one chunk in memory at a time.

use std::{
    io::{self, Write},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use protocol::{
    NodeId,
    large_file::{ChunkHash, LargeFile},
    peer::blobs::ReadBlobPart,
};
use whisp_base::{background, mapped, task::boxed};
use whisp_transport::peers::Transfer;

use super::{Cluster, ShareError, SharedBlobs, blocking, files::BlobError, repair::Check, store_in, upload::Content};

const CONCURRENT_PROBES: usize = 64;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A node whose disk is short must still start containers, so it joins a layer up to this size in memory.
const MAX_JOINED_IN_MEMORY: u64 = 512 << 20;

impl SharedBlobs {
    /// Like [`Self::store`], but sends from this node's disk. Otherwise a slow voter would keep many chunks in memory.
    #[boxed]
    pub async fn store_chunk(&self, hash: ChunkHash, chunk: Bytes) -> Result<Option<Vec<NodeId>>, ShareError> {
        let size = chunk.len();
        store_in(&self.local, hash.0, chunk).await?;
        let Some(cluster) = &self.cluster else { return Ok(None) };
        let voters = cluster.voters();
        cluster.store(hash.0, Content::Stored { size }, &voters).await?;
        Ok(Some(voters))
    }

    /// Those of `chunks` that neither this node nor a reachable voter has. Checks lengths, and transfers no chunk.
    #[boxed]
    pub async fn unavailable_chunks(&self, chunks: Vec<(ChunkHash, u64)>) -> Vec<ChunkHash> {
        let mut unavailable = Vec::new();
        let local = self.local.clone();
        let known = self.missing().filter(|missing| missing.is_lost);
        let is_here = move |(hash, size): &(ChunkHash, u64)| {
            local.look(&hash.0).is_some_and(|file| Check::Length.trusts(&file, *size))
        };
        let absent: Vec<_> = background::blocking(move || chunks.into_iter().filter(|it| !is_here(it)).collect()).await;
        for batch in absent.chunks(CONCURRENT_PROBES) {
            let mut probes = Vec::new();
            for &(hash, size) in batch {
                // A peer's damaged copy has the right length.
                let is_lost = known.as_ref().is_some_and(|missing| missing.blobs.contains(&hash.0));
                probes.push(async move {
                    match &self.cluster {
                        Some(cluster) if !is_lost && cluster.is_on_other_voter(hash, size).await => None,
                        _ => Some(hash),
                    }
                });
            }
            unavailable.extend(join_all(probes).await.into_iter().flatten());
        }
        unavailable
    }

    /// Writes the verified content of `file` to `to`, on the blocking pool.
    pub async fn copy_large<W: Write + Send + 'static>(&self, file: &LargeFile, mut to: W) -> Result<W, ShareError> {
        let chunks = Vec::from_iter(file.sized_chunks());
        for (hash, size) in chunks {
            let chunk = self.read_once(&hash.blob(size)).await?;
            let write = move || to.write_all(&chunk).and_then(|()| to.flush()).map(|()| to);
            let failed = |source| BlobError::Io { doing: "copy", path: self.local.path(&hash.0), source };
            to = blocking(write).await?.map_err(failed)?;
        }
        Ok(to)
    }

    /// The content of `file`, which concurrent readers share. Above a few megabytes, it is a mapped copy.
    #[boxed]
    pub async fn read_large(&self, file: &LargeFile) -> Result<Bytes, ShareError> {
        self.local.snapshots().get_joined(file.id(), self.join(file)).await
    }

    async fn join(&self, file: &LargeFile) -> Result<Bytes, ShareError> {
        let room = self.cluster.as_ref().map_or(u64::MAX, |cluster| cluster.catalog.spare_bytes());
        if file.size <= mapped::MAX_IN_MEMORY || file.size > room {
            if file.size > MAX_JOINED_IN_MEMORY {
                return Err(ShareError::NoSpace);
            }
            return Ok(self.copy_large(file, Vec::<u8>::with_capacity(file.size as usize)).await?.into());
        }
        let local = self.local.clone();
        let (_, path) = blocking(move || local.begin_upload()).await??;
        let failed = |source: io::Error| BlobError::Io { doing: "join chunks in", path: path.clone(), source };
        let temporary = path.clone();
        let copy = blocking(move || mapped::create_unnamed(&temporary)).await?.map_err(failed)?;
        let copy = self.copy_large(file, copy).await?;
        // SAFETY: the file has no name and no other descriptor.
        Ok(unsafe { mapped::map(&copy) }.map_err(failed)?)
    }
}

impl Cluster {
    /// Asks for the chunk's last byte.
    async fn is_on_other_voter(&self, hash: ChunkHash, size: u64) -> bool {
        let probe = ReadBlobPart { sha256: hash.0, offset: size.saturating_sub(1) };
        let mut answers = FuturesUnordered::new();
        for voter in self.voters() {
            if voter != self.voters.here() {
                answers.push(async move { self.peers.transfer(voter, &probe, Transfer::new(PROBE_TIMEOUT)).await });
            }
        }
        while let Some(answer) = answers.next().await {
            if matches!(answer, Ok(Some(part)) if part.chunk.len() == 1) {
                return true;
            }
        }
        false
    }
}
